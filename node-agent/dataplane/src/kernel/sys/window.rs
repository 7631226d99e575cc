//! Maps an array's values into this process.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::slice;
use std::sync::atomic::{AtomicU32, AtomicU64};

use aya::Pod;

use super::memory::page_bytes;

/// A range of an array that was created with `BPF_F_MMAPABLE`. The programs share this memory.
#[derive(Debug)]
pub(crate) struct Window {
    memory: *mut libc::c_void,
    /// Bytes of the first page that come before the range.
    skip: usize,
    /// Bytes of the range.
    size: usize,
}

// SAFETY: the mapping belongs to no thread, and is accessed only by atomic or volatile operations.
unsafe impl Send for Window {}
// SAFETY: as above.
unsafe impl Sync for Window {}

impl Window {
    /// Maps `size` bytes from `offset` on. Fails if they are not all in the array.
    pub(crate) fn open(map: BorrowedFd<'_>, offset: usize, size: usize) -> io::Result<Self> {
        let skip = offset % page_bytes();
        // SAFETY: a new mapping at an address of the kernel's choice touches no other memory.
        let memory = unsafe {
            libc::mmap(
                std::ptr::null_mut(),
                skip + size,
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_SHARED,
                map.as_raw_fd(),
                (offset - skip) as libc::off_t,
            )
        };
        if memory == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { memory, skip, size })
    }

    /// The range as words of four bytes.
    pub(crate) fn u32s(&self) -> &[AtomicU32] {
        // SAFETY: the range stays mapped while `self` lives, and other writers store whole words.
        unsafe { slice::from_raw_parts(self.first(), self.size / 4) }
    }

    /// The range as words of eight bytes.
    pub(crate) fn u64s(&self) -> &[AtomicU64] {
        // SAFETY: as above.
        unsafe { slice::from_raw_parts(self.first(), self.size / 8) }
    }

    /// Copies the value at `index`. If a program is writing it, the copy may mix old and new words.
    pub(crate) fn read<V: Pod>(&self, index: usize) -> V {
        assert!(index < self.size / size_of::<V>(), "the value is mapped");
        // SAFETY: the value is mapped and aligned, and any bytes are a valid `Pod`.
        unsafe { self.first::<V>().add(index).read_volatile() }
    }

    fn first<V>(&self) -> *const V {
        let first = self.memory.wrapping_byte_add(self.skip).cast::<V>();
        assert!(first.is_aligned(), "a window begins at a whole value");
        first
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        // SAFETY: the mapping is this value's own, and no reference into it outlives it.
        unsafe { libc::munmap(self.memory, self.skip + self.size) };
    }
}
