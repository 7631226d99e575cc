//! Moves bytes from one socket to another inside the kernel, with splice(2).

use std::{
    cell::Cell,
    io::{self, PipeReader, PipeWriter},
    task::{Context, Poll, ready},
};

use nix::fcntl::{FcntlArg, SpliceFFlags, fcntl, splice};
use tokio::{io::Interest, net::TcpStream};

const PIPE_BYTES: usize = 256 << 10;
/// For each thread. All processes of a user share a limit on their pipes' memory (pipe(7)).
const PIPES_MAX: usize = 16;
const FLAGS: SpliceFFlags = SpliceFFlags::SPLICE_F_NONBLOCK;

thread_local! {
    static PIPES: Cell<usize> = const { Cell::new(0) };
}

/// It is filled only when it is empty. So a call that would block always waits for its socket.
pub(crate) struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
    held: usize,
}

impl Pipe {
    /// `None` if the thread has its share of pipes, or the kernel gives no more.
    pub(crate) fn new() -> Option<Self> {
        if PIPES.get() == PIPES_MAX {
            return None;
        }
        let (reader, writer) = io::pipe().ok()?;
        fcntl(&writer, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES as i32)).ok()?;
        PIPES.set(PIPES.get() + 1);
        Some(Self {
            reader,
            writer,
            held: 0,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.held == 0
    }

    /// Takes at most `bytes_max`, and tells how many. 0 means that the stream has ended.
    pub(crate) fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        from: &TcpStream,
        bytes_max: u64,
    ) -> Poll<io::Result<usize>> {
        let count = bytes_max.min(PIPE_BYTES as u64) as usize;
        let fill = || Ok(splice(from, None, &self.writer, None, count, FLAGS)?);
        loop {
            ready!(from.poll_read_ready(cx))?;
            match from.try_io(Interest::READABLE, fill) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                filled => {
                    self.held = filled?;
                    return Poll::Ready(Ok(self.held));
                }
            }
        }
    }

    /// Sends some of its bytes.
    pub(crate) fn poll_drain(
        &mut self,
        cx: &mut Context<'_>,
        to: &TcpStream,
    ) -> Poll<io::Result<()>> {
        let drain = || Ok(splice(&self.reader, None, to, None, self.held, FLAGS)?);
        loop {
            ready!(to.poll_write_ready(cx))?;
            match to.try_io(Interest::WRITABLE, drain) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => {
                    self.held -= sent?;
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        PIPES.set(PIPES.get() - 1);
    }
}
