//! The process's allocator: mimalloc, except for blocks of 4 KiB.
//!
//! rustls and h2 each hold such a buffer for as long as a connection lives. mimalloc lays these across two pages and
//! writes into them, so they are always resident. Here each has a page of its own, which is resident only from its first
//! use until `Stream::trim_at_next_read` returns it.
//!
//! An idle HTTP/2 client thus takes 23 KiB instead of 35, with one worker or two. Trimming alone would leave 31 KiB.

#![allow(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::{
    alloc::{GlobalAlloc, Layout},
    ptr, slice,
    sync::{Mutex, MutexGuard, PoisonError},
};

use mimalloc::MiMalloc;

use crate::sys;

const PAGE_BYTES: usize = 4 << 10;
/// Pages come from mimalloc in chunks, which are never freed.
const CHUNK_PAGES: usize = 1024;
const CHUNK: Layout = match Layout::from_size_align(CHUNK_PAGES * PAGE_BYTES, PAGE_BYTES) {
    Ok(layout) => layout,
    Err(_) => panic!("its alignment is a power of two"),
};
/// This many free pages stay resident, which spares new connections a page fault.
const WARM_MAX: usize = 256;

// The lists allocate while they are locked, so they must never ask for a page themselves.
const _: () = assert!(WARM_MAX * size_of::<usize>() < PAGE_BYTES);
const _: () = assert!(CHUNK_PAGES * size_of::<usize>() > PAGE_BYTES);

/// The program's `#[global_allocator]`.
pub struct Allocator(Mutex<Pages>);

/// The addresses of the free pages.
struct Pages {
    warm: Vec<usize>,
    /// This list has the capacity for all pages.
    cold: Vec<usize>,
    count: usize,
}

impl Allocator {
    /// An allocator that holds no memory yet.
    pub const fn new() -> Self {
        Self(Mutex::new(Pages {
            warm: Vec::new(),
            cold: Vec::new(),
            count: 0,
        }))
    }

    fn pages(&self) -> MutexGuard<'_, Pages> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_page(&self) -> *mut u8 {
        let mut pages = self.pages();
        let page = (pages.warm.pop()).or_else(|| pages.cold.pop());
        (page.or_else(|| pages.grow())).map_or(ptr::null_mut(), ptr::with_exposed_provenance_mut)
    }

    /// # Safety
    /// `page` comes from `take_page`, and nobody uses it any more.
    unsafe fn put_page(&self, page: *mut u8) {
        let mut pages = self.pages();
        if pages.warm.len() < WARM_MAX {
            return pages.warm.push(page.addr());
        }
        drop(pages);
        // SAFETY: the caller has given the page up, and no list has it yet.
        sys::release(unsafe { slice::from_raw_parts_mut(page.cast(), PAGE_BYTES) });
        self.pages().cold.push(page.addr());
    }
}

impl Default for Allocator {
    fn default() -> Self {
        Self::new()
    }
}

impl Pages {
    /// Adds a chunk while both lists are empty, and takes its first page.
    fn grow(&mut self) -> Option<usize> {
        self.warm.try_reserve_exact(WARM_MAX).ok()?;
        self.cold.try_reserve_exact(self.count + CHUNK_PAGES).ok()?;
        // SAFETY: the layout's size is not zero.
        let chunk = ptr::NonNull::new(unsafe { MiMalloc.alloc(CHUNK) })?;
        let first = chunk.expose_provenance().get();
        self.count += CHUNK_PAGES;
        (self.cold).extend((1..CHUNK_PAGES).map(|index| first + index * PAGE_BYTES));
        Some(first)
    }
}

fn is_page(size: usize, layout: Layout) -> bool {
    size == PAGE_BYTES && layout.align() <= PAGE_BYTES
}

// SAFETY: a block is freed with the layout that it was allocated with, so it returns to where it came from. A page is
// either in one list or allocated.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if is_page(layout.size(), layout) {
            return self.take_page();
        }
        // SAFETY: mimalloc has the same contract.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if !is_page(layout.size(), layout) {
            // SAFETY: mimalloc has the same contract.
            return unsafe { MiMalloc.alloc_zeroed(layout) };
        }
        let page = self.take_page();
        if !page.is_null() {
            // SAFETY: the page has this size, and no other user.
            unsafe { page.write_bytes(0, PAGE_BYTES) };
        }
        page
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the layout tells where the block came from, and the caller has given it up.
        unsafe {
            match is_page(layout.size(), layout) {
                true => self.put_page(block),
                false => MiMalloc.dealloc(block, layout),
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if !is_page(layout.size(), layout) && !is_page(size, layout) {
            // SAFETY: the block is mimalloc's, which has the same contract.
            return unsafe { MiMalloc.realloc(block, layout, size) };
        }
        // SAFETY: the caller promises a valid size. Both blocks hold the bytes that are copied, and do not overlap.
        unsafe {
            let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                moved.copy_from_nonoverlapping(block, size.min(layout.size()));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator::new();

    #[test]
    fn blocks_keep_their_bytes_while_others_come_and_go() {
        let byte = |index: usize| (index % 251) as u8;
        let block = |index| vec![byte(index); PAGE_BYTES];
        let mut blocks: Vec<_> = (0..3 * CHUNK_PAGES).map(block).collect();
        for size in [2 * PAGE_BYTES, PAGE_BYTES, 1, PAGE_BYTES] {
            for (index, block) in blocks.iter_mut().enumerate().step_by(2) {
                block.resize(size, byte(index));
                block.shrink_to_fit();
            }
            assert!(vec![0_u8; PAGE_BYTES].iter().all(|&byte| byte == 0));
        }
        for (index, kept) in blocks.iter().enumerate() {
            assert!(*kept == block(index), "{index}");
            assert_eq!(kept.as_ptr().addr() % PAGE_BYTES, 0);
        }
    }
}
