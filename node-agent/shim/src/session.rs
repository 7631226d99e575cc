//! An agent's connection that serves one `exec` or `attach`.
//!
//! The agent gets the process' terminal, or pipes that lead to its own. It closes the connection when
//! its client leaves, and the kernel closes it if the agent dies.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};

use super::protocol::{Descriptor, Response};
use crate::sys;

/// The connection. It becomes readable when the agent closes it.
pub(super) struct Session(pub(super) OwnedFd);

impl Session {
    /// Passes the descriptors to the agent, and closes them here.
    pub(super) fn open(&self, descriptors: Vec<(Descriptor, OwnedFd)>) -> io::Result<()> {
        let (names, fds): (_, Vec<_>) = descriptors.into_iter().unzip();
        self.send(&Response::Opened(names), &fds)
    }

    /// Reports the exit code or the failure.
    pub(super) fn finish(&self, outcome: Result<u8, String>) {
        let _agent_left = self.send(
            &outcome.map_or_else(Response::Failed, Response::Exited),
            &[],
        );
    }

    pub(super) fn is_open(&self) -> bool {
        recv(self.0.as_raw_fd(), &mut [0], MsgFlags::MSG_DONTWAIT) == Err(Errno::EAGAIN)
    }

    fn send(&self, response: &Response, fds: &[OwnedFd]) -> io::Result<()> {
        let line = serde_json::to_string(response)? + "\n";
        sys::send_with_fds(self.as_fd(), line.as_bytes(), fds)
    }
}

impl AsFd for Session {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
