//! Unmaps pages of the program's own file. Most of its code runs only at the start, but would stay resident.
//!
//! Refuses to know: heaps, and when a program has started.

use std::{ops::Range, ptr};

/// Unmaps the pages of the program's code. The kernel maps them again when they are used.
pub fn unmap_code() {
    // The linker defines both (end(3)).
    unsafe extern "C" {
        static __executable_start: u8;
        static etext: u8;
    }
    // SAFETY: all segments up to the end of the code are read-only and have no relocations.
    unsafe { unmap((&raw const __executable_start).addr()..(&raw const etext).addr()) };
}

/// The size of a page: 4 KiB on x86-64, and 4, 16 or 64 KiB on arm64.
pub fn page_bytes() -> usize {
    // SAFETY: sysconf takes an integer.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) }.unsigned_abs() as usize
}

/// Unmaps the whole pages in `range`.
///
/// # Safety
/// They are unchanged pages of the program's file, so that the next use finds the same bytes.
pub unsafe fn unmap(range: Range<usize>) {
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
