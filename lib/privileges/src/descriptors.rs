//! Passes descriptors between processes, each on one byte of a Unix socket.

use std::{
    io::{self, IoSlice, IoSliceMut},
    os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd},
};

use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};

/// Writes one byte to a Unix socket, which carries a copy of `descriptor`, if given.
///
/// # Errors
/// The socket is closed, or would block.
pub fn send(to: &impl AsRawFd, descriptor: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let numbers = descriptor.map(|descriptor| [descriptor.as_raw_fd()]);
    let rights = numbers
        .as_ref()
        .map(|numbers| ControlMessage::ScmRights(numbers));
    let (byte, flags) = ([IoSlice::new(&[0])], MsgFlags::MSG_NOSIGNAL);
    sendmsg::<()>(to.as_raw_fd(), &byte, rights.as_slice(), flags, None)?;
    Ok(())
}

/// Reads one byte from a Unix socket, and the descriptors that it carries: at most two.
///
/// # Errors
/// The socket fails, or would block.
#[allow(unsafe_code, reason = "nix returns received descriptors as numbers")]
pub fn receive(from: &impl AsRawFd) -> io::Result<Vec<OwnedFd>> {
    let mut byte = [0];
    let mut parts = [IoSliceMut::new(&mut byte)];
    let mut control = nix::cmsg_space!([RawFd; 2]);
    let flags = MsgFlags::MSG_CMSG_CLOEXEC;
    let message = recvmsg::<()>(from.as_raw_fd(), &mut parts, Some(&mut control), flags)?;
    let mut descriptors = Vec::new();
    for control in message.cmsgs()? {
        if let ControlMessageOwned::ScmRights(received) = control {
            for number in received {
                // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
                descriptors.push(unsafe { OwnedFd::from_raw_fd(number) });
            }
        }
    }
    Ok(descriptors)
}
