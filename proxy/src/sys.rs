//! The calls that have no safe wrapper.

#![allow(unsafe_code, reason = "these calls have no safe wrapper")]

use std::{io, mem::MaybeUninit, net::TcpListener, ptr};

use nix::libc;
use tokio::io::{Interest, ReadBuf, unix::AsyncFd};

/// Registers a listening socket with the runtime. Unlike tokio's listener, it leaves accepted sockets unregistered.
pub(crate) fn register(listener: TcpListener) -> io::Result<AsyncFd<TcpListener>> {
    // SAFETY: the listener owns its descriptor, which therefore stays open and the same until it is dropped.
    Ok(unsafe { AsyncFd::register_with_interest(listener, Interest::READABLE) }?)
}

/// Begins to load the first two cache lines of `value`, without waiting for them.
pub(crate) fn prefetch<T: ?Sized>(value: &T) {
    let start = ptr::from_ref(value).cast::<i8>();
    for line in [start, start.wrapping_add(64)] {
        #[cfg(target_arch = "x86_64")]
        // SAFETY: every such CPU has the instruction, and it faults at no address.
        unsafe {
            std::arch::x86_64::_mm_prefetch(line, std::arch::x86_64::_MM_HINT_T0);
        }
        #[cfg(target_arch = "aarch64")]
        // SAFETY: as above.
        unsafe {
            std::arch::asm!("prfm pldl1keep, [{}]", in(reg) line, options(nostack, readonly));
        }
    }
}

/// [`release`] for the unfilled part of `buffer`.
pub(crate) fn release_unfilled(buffer: &mut ReadBuf<'_>) {
    // SAFETY: bytes only become zero, so none becomes uninitialised.
    release(unsafe { buffer.unfilled_mut() });
}

/// Returns the whole pages in `space` to the kernel. At their next use they come back, filled with zeros.
pub(crate) fn release(space: &mut [MaybeUninit<u8>]) {
    // SAFETY: it takes no pointer.
    let Ok(page) = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }) else {
        return;
    };
    let before = space.as_ptr().align_offset(page).min(space.len());
    let pages = &mut space[before..];
    let length = pages.len() - pages.len() % page;
    if length > 0 {
        // SAFETY: the range is borrowed exclusively. In a heap or a stack, the call acts like writing zeros (madvise(2)).
        unsafe { libc::madvise(pages.as_mut_ptr().cast(), length, libc::MADV_DONTNEED) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_changes_nothing_but_unfilled_bytes() {
        let mut bytes = vec![1_u8; 400_000];
        let mut buffer = ReadBuf::new(&mut bytes[..300_000]);
        buffer.advance(100_000);
        release_unfilled(&mut buffer);
        let mut others = bytes[..100_000].iter().chain(&bytes[300_000..]);
        assert!(others.all(|&byte| byte == 1));
        assert_eq!(bytes[200_000], 0);
    }
}
