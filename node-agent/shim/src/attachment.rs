//! Copies between containers and the clients that are attached to them.

use std::io::{self, PipeWriter, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use fairlead_stream::pod::StdioOptions;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::PollFlags;

use super::conduit::Conduit;
use super::log_file::Stream;
use super::protocol::Descriptor;
use super::session::Session;

/// The limit on one backlog. Only an ended container can reach it: its pipes are read without
/// back-pressure, so that its log is complete.
const BACKLOG_BYTES_MAX: usize = 2 << 20;
/// The limit on a pod's [`Attachments::inputs`], which pile up if a container does not read.
const INPUTS_MAX: usize = 64;

/// A pod's attached clients. A client may outlast its container while it reads the last output.
#[derive(Default)]
pub(super) struct Attachments {
    clients: Vec<Attachment>,
    /// Each may outlast its client, until the container has read all of it.
    inputs: Vec<Conduit>,
}

struct Attachment {
    container: String,
    session: Session,
    taps: Vec<Tap>,
}

/// One client's copy of one output.
struct Tap {
    stream: Stream,
    pipe: PipeWriter,
    backlog: Vec<u8>,
}

impl Attachments {
    /// Sends the agent `descriptors`, and a new pipe for each output that it wants.
    pub(super) fn add(
        &mut self,
        container: String,
        session: Session,
        stdio: StdioOptions,
        mut descriptors: Vec<(Descriptor, OwnedFd)>,
    ) -> io::Result<()> {
        // With a terminal, that comes first, and the input is no pipe.
        if let [(Descriptor::Stdin, pipe)] = descriptors.as_mut_slice() {
            if self.inputs.len() >= INPUTS_MAX {
                return Err(io::Error::other(format!(
                    "the pod has the open or unread input of {INPUTS_MAX} clients: attach without stdin"
                )));
            }
            let (conduit, of_agent) = Conduit::new(Descriptor::Stdin, pipe.try_clone()?)?;
            *pipe = of_agent;
            self.inputs.push(conduit);
        }
        let stdout = stdio.stdout.then_some((Stream::Stdout, Descriptor::Stdout));
        let stderr = stdio.stderr.then_some((Stream::Stderr, Descriptor::Stderr));
        let mut taps = Vec::new();
        for (stream, which) in stdout.into_iter().chain(stderr) {
            let (reader, pipe) = io::pipe()?;
            fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
            descriptors.push((which, reader.into()));
            taps.push(Tap {
                stream,
                pipe,
                backlog: Vec::new(),
            });
        }
        session.open(descriptors)?;
        self.clients.push(Attachment {
            container,
            session,
            taps,
        });
        Ok(())
    }

    /// Queues a container's output for its clients.
    pub(super) fn copy(&mut self, container: &str, stream: Stream, data: &[u8]) {
        let clients = self
            .clients
            .iter_mut()
            .filter(|one| one.container == container);
        for tap in clients.flat_map(|client| &mut client.taps) {
            if tap.stream == stream && tap.backlog.len() < BACKLOG_BYTES_MAX {
                tap.backlog.extend_from_slice(data);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Whether a client of this container has a backlog.
    pub(super) fn is_behind(&self, container: &str) -> bool {
        self.clients
            .iter()
            .any(|one| one.container == container && one.full_pipes().next().is_some())
    }

    /// The events after which [`Self::flush`] has work.
    pub(super) fn awaited(&self) -> impl Iterator<Item = (BorrowedFd<'_>, PollFlags)> {
        let of_clients = self.clients.iter().flat_map(|one| {
            let pipes = one.full_pipes().map(|pipe| (pipe, PollFlags::POLLOUT));
            pipes.chain([(one.session.as_fd(), PollFlags::POLLIN)])
        });
        of_clients.chain(self.inputs.iter().map(Conduit::awaited))
    }

    /// Writes the inputs and the backlogs. Removes clients that have left, or have all output of an ended container.
    pub(super) fn flush(&mut self, has_ended: impl Fn(&str) -> bool) {
        self.inputs.retain_mut(Conduit::advance);
        self.clients.retain_mut(|one| {
            one.taps.retain_mut(Tap::flush);
            let is_done = has_ended(&one.container) && one.full_pipes().next().is_none();
            if is_done {
                // As in Kubernetes, only the pod's status has the container's exit code.
                one.session.finish(Ok(0));
            }
            !is_done && one.session.is_open()
        });
    }

    /// Tells the remaining clients that their output is incomplete.
    pub(super) fn abort(self) {
        for one in self.clients {
            let reason = "the pod ended before the client had read all output: see its log";
            one.session.finish(Err(reason.to_owned()));
        }
    }
}

impl Attachment {
    fn full_pipes(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let full = self.taps.iter().filter(|tap| !tap.backlog.is_empty());
        full.map(|tap| tap.pipe.as_fd())
    }
}

impl Tap {
    /// Returns false if the reader is gone.
    fn flush(&mut self) -> bool {
        while !self.backlog.is_empty() {
            match self.pipe.write(&self.backlog) {
                Ok(count) => drop(self.backlog.drain(..count)),
                Err(error) => return error.kind() == io::ErrorKind::WouldBlock,
            }
        }
        true
    }
}
