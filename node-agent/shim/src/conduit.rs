//! Copies between a container's pipe and a pipe that only the agent gets.
//!
//! The agent must never hold a container's pipe. A process that waits in splice(2) keeps that pipe's lock, and then each
//! read, write and close of the other end waits too, in spite of `O_NONBLOCK` and of SIGKILL.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::PollFlags;

use super::execution::PIPE_BYTES_MAX;
use super::protocol::Descriptor;

const CHUNK_BYTES: usize = 64 << 10;

/// One direction of copying. Dropping it closes both pipes.
pub(super) struct Conduit {
    from: File,
    to: File,
    /// Read, and not yet written.
    held: Vec<u8>,
    /// How much more it reads, once it no longer waits for the writer.
    left_bytes: Option<usize>,
}

impl Conduit {
    /// Takes our end of a container's pipe. Also returns the end that the agent gets in its place.
    pub(super) fn new(which: Descriptor, pipe: OwnedFd) -> io::Result<(Self, OwnedFd)> {
        let (reader, writer) = io::pipe()?;
        let (reader, writer) = (OwnedFd::from(reader), OwnedFd::from(writer));
        let (from, to, of_agent) = if which == Descriptor::Stdin {
            (reader, pipe, writer)
        } else {
            (pipe, writer, reader)
        };
        for end in [&from, &to] {
            fcntl(end, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        }
        let conduit = Self {
            from: from.into(),
            to: to.into(),
            held: Vec::new(),
            left_bytes: None,
        };
        Ok((conduit, of_agent))
    }

    /// The event after which [`Self::advance`] has work.
    pub(super) fn awaited(&self) -> (BorrowedFd<'_>, PollFlags) {
        if self.held.is_empty() && self.left_bytes.is_none() {
            (self.from.as_fd(), PollFlags::POLLIN)
        } else {
            (self.to.as_fd(), PollFlags::POLLOUT)
        }
    }

    /// Makes space for the last output in the agent's pipe, so that it outlasts the pod if the client is slow.
    pub(super) fn widen(&self) {
        let _otherwise_it_waits = fcntl(&self.to, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES_MAX as i32));
    }

    /// From now on, it ends as soon as it has passed on what the pipe holds.
    pub(super) fn stop_waiting(&mut self) {
        self.left_bytes.get_or_insert(PIPE_BYTES_MAX);
    }

    /// Copies at most one chunk. Returns false once it has ended.
    pub(super) fn advance(&mut self) -> bool {
        if self.held.is_empty() {
            let mut chunk = [0; CHUNK_BYTES];
            let space = self.left_bytes.unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            match self.from.read(&mut chunk[..space]) {
                Ok(0) => return false,
                Ok(count) => self.held.extend_from_slice(&chunk[..count]),
                Err(error) => {
                    return error.kind() == ErrorKind::WouldBlock && self.left_bytes.is_none();
                }
            }
            self.left_bytes = self.left_bytes.map(|left| left - self.held.len());
        }
        match self.to.write(&self.held) {
            Ok(count) => {
                self.held.drain(..count);
                true
            }
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn agent_gets_all_output_by_another_pipe_although_a_writer_stays() {
        let (reader, writer) = io::pipe().unwrap();
        let mut of_container = File::from(OwnedFd::from(writer));
        let (mut conduit, of_agent) = Conduit::new(Descriptor::Stdout, reader.into()).unwrap();
        let mut of_agent = File::from(of_agent);
        let inode = |file: &File| file.metadata().unwrap().ino();
        assert_ne!(inode(&of_agent), inode(&of_container));
        assert!(conduit.advance());
        of_container.write_all(b"last").unwrap();
        conduit.stop_waiting();
        while conduit.advance() {}
        drop(conduit);
        assert_eq!(io::read_to_string(&mut of_agent).unwrap(), "last");
    }

    #[test]
    fn input_and_its_end_reach_the_container() {
        let (of_container, writer) = io::pipe().unwrap();
        let (mut conduit, of_agent) = Conduit::new(Descriptor::Stdin, writer.into()).unwrap();
        File::from(of_agent).write_all(b"typed").unwrap();
        while conduit.advance() {}
        drop(conduit);
        assert_eq!(io::read_to_string(of_container).unwrap(), "typed");
    }
}
