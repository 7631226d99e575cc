//! Returns memory of this process to the kernel.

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

/// Unmaps the pages of the embedded eBPF object. The kernel maps them again when they are read.
pub(crate) fn unmap_object() {
    let object = crate::object::embedded().unwrap_or_default();
    // SAFETY: sysconf takes an integer.
    let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) }.unsigned_abs() as usize;
    let Some(aligned) = object.get(object.as_ptr().align_offset(page)..) else {
        return;
    };
    let (start, length) = (aligned.as_ptr().cast_mut(), aligned.len() / page * page);
    // SAFETY: the range lies within a constant without relocations. Its pages are therefore the unchanged pages of
    // the program's file, and the next read finds the same bytes.
    unsafe { libc::madvise(start.cast(), length, libc::MADV_DONTNEED) };
}
