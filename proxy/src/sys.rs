//! The calls that have no safe wrapper.

#![allow(unsafe_code, reason = "these calls have no safe wrapper")]

use std::{
    io,
    mem::{self, MaybeUninit},
    net::TcpListener,
    os::fd::{AsRawFd, BorrowedFd},
    time::Duration,
};

use nix::libc;
use tokio::io::{Interest, ReadBuf, unix::AsyncFd};

/// Registers a listening socket with the runtime. Unlike tokio's listener, it leaves accepted sockets unregistered.
pub(crate) fn register(listener: TcpListener) -> io::Result<AsyncFd<TcpListener>> {
    // SAFETY: the listener owns its descriptor, which therefore stays open and the same until it is dropped.
    Ok(unsafe { AsyncFd::register_with_interest(listener, Interest::READABLE) }?)
}

/// How long ago the peer of a TCP socket last took bytes, if more are waiting for it.
pub(crate) fn since_delivery(socket: BorrowedFd<'_>) -> Option<Duration> {
    let (socket, mut unsent) = (socket.as_raw_fd(), 0 as libc::c_int);
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: any bytes are a valid `tcp_info`. The calls write one `int`, and at most `length` bytes (tcp(7)).
    let (info, results) = unsafe {
        let mut info: libc::tcp_info = mem::zeroed();
        let space = (&raw mut info).cast();
        let results = [
            libc::ioctl(socket, libc::SIOCOUTQNSD as _, &raw mut unsent),
            libc::getsockopt(
                socket,
                libc::SOL_TCP,
                libc::TCP_INFO,
                space,
                &raw mut length,
            ),
        ];
        (info, results)
    };
    // Take the older time: the kernel retransmits to a dead peer, and a peer with a closed window acknowledges probes.
    let ms = info.tcpi_last_data_sent.max(info.tcpi_last_ack_recv);
    (results == [0, 0] && unsent > 0).then(|| Duration::from_millis(ms.into()))
}

/// The unused part of a socket's send buffer.
pub(crate) fn free_send_bytes(socket: BorrowedFd<'_>) -> Option<usize> {
    let mut info = [0_u32; libc::SK_MEMINFO_WMEM_QUEUED as usize + 1];
    let mut length = size_of_val(&info) as libc::socklen_t;
    let (socket, space) = (socket.as_raw_fd(), info.as_mut_ptr().cast());
    // SAFETY: the call writes at most `length` bytes (getsockopt(2)).
    let result = unsafe {
        libc::getsockopt(
            socket,
            libc::SOL_SOCKET,
            libc::SO_MEMINFO,
            space,
            &raw mut length,
        )
    };
    let [size, used] =
        [libc::SK_MEMINFO_SNDBUF, libc::SK_MEMINFO_WMEM_QUEUED].map(|at| info[at as usize]);
    (result == 0).then(|| size.saturating_sub(used) as usize)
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
