//! The framing of `netlink(7)`, for the protocols whose messages no library of ours decodes.

use std::io;
use std::iter;
use std::os::fd::{AsRawFd, BorrowedFd};

use nix::sys::socket::{MsgFlags, recv, send};

/// Bytes of `struct nlmsghdr` of linux/netlink.h.
const HEADER: usize = 16;
/// The size in bytes of the kernel's largest datagram.
pub(super) const DATAGRAM_MAX: usize = 1 << 15;

/// Sends a request, and calls `visit` with the payload of each message of the reply.
pub(super) fn ask(
    socket: BorrowedFd<'_>,
    (kind, flags): (u16, i32),
    payload: &[u8],
    mut visit: impl FnMut(&[u8]),
) -> io::Result<()> {
    let mut request = Vec::with_capacity(HEADER + payload.len());
    request.extend(((HEADER + payload.len()) as u32).to_ne_bytes());
    request.extend(kind.to_ne_bytes());
    request.extend(((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes());
    // Sequence number and port id stay zero: only one request is pending at a time.
    request.extend([0; 8]);
    request.extend(payload);
    send(socket.as_raw_fd(), &request, MsgFlags::empty())?;

    let mut datagram = vec![0; DATAGRAM_MAX];
    loop {
        let length = recv(socket.as_raw_fd(), &mut datagram, MsgFlags::empty())?;
        for (kind, payload) in split(&datagram[..length]) {
            match i32::from(kind) {
                libc::NLMSG_DONE => return Ok(()),
                libc::NLMSG_ERROR => {
                    return match payload.first_chunk().map(|code| i32::from_ne_bytes(*code)) {
                        None | Some(0) => Ok(()),
                        Some(code) => Err(io::Error::from_raw_os_error(-code)),
                    };
                }
                _ => visit(payload),
            }
        }
    }
}

/// The kind and the payload of each message in a datagram.
pub(super) fn split(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    iter::from_fn(move || {
        let length = u32::from_ne_bytes(*rest.first_chunk()?) as usize;
        let payload = rest.get(HEADER..length)?;
        let kind = u16::from_ne_bytes([rest[4], rest[5]]);
        rest = &rest[length.next_multiple_of(4).min(rest.len())..];
        Some((kind, payload))
    })
}
