//! Returns memory of this process to the kernel.

use std::ops::Range;
use std::ptr;

/// Above the size of a Maglev table, so that building one takes no system call.
const THRESHOLD_BYTES: libc::c_int = 512 << 10;

/// Makes glibc return large blocks, and the top of each heap, as soon as they are freed.
///
/// By default, every freed block raises both thresholds to its size, up to 32 and 64 MiB (mallopt(3)).
pub(crate) fn fix_heap_thresholds() {
    for parameter in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
        // SAFETY: mallopt takes two integers, and locks the heap itself.
        unsafe { libc::mallopt(parameter, THRESHOLD_BYTES) };
    }
}

/// Makes all threads that have not allocated yet share at most `count` heaps.
pub(crate) fn limit_heaps(count: libc::c_int) {
    // SAFETY: mallopt takes two integers, and locks the heap itself.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, count) };
}

/// Returns the free pages between the heaps' live blocks.
pub(crate) fn trim_heaps() {
    // SAFETY: malloc_trim touches only free blocks, and locks each heap itself.
    unsafe { libc::malloc_trim(0) };
}

/// Unmaps the pages of the embedded eBPF object.
pub(crate) fn unmap_object() {
    let object = crate::object::embedded().unwrap_or_default().as_ptr_range();
    // SAFETY: the object is a constant without relocations.
    unsafe { unmap(object.start.addr()..object.end.addr()) };
}

/// The size of a page: 4 KiB on x86-64, and 4, 16 or 64 KiB on arm64.
pub(super) fn page_bytes() -> usize {
    // SAFETY: sysconf takes an integer.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) }.unsigned_abs() as usize
}

/// Unmaps the whole pages in `range`. The kernel maps them again when they are used.
///
/// # Safety
/// They are unchanged pages of the program's file, so that the next use finds the same bytes.
unsafe fn unmap(range: Range<usize>) {
    let page = page_bytes();
    let start = range.start.next_multiple_of(page);
    let length = range.end.saturating_sub(start) / page * page;
    // SAFETY: the caller guarantees that no data is lost.
    unsafe {
        libc::madvise(
            ptr::without_provenance_mut(start),
            length,
            libc::MADV_DONTNEED,
        )
    };
}
