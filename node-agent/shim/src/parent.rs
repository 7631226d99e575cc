//! The process that forks an agent's shims.
//!
//! Each `execve` of the agent's binary writes about 0.8 MB: the relocated pointers, the libraries' data, the stack.
//! Forked shims share these pages. The parent knows no pod, and ends with its agent.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, PipeReader, Write as _};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl::set_name;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use nix::unistd::{ForkResult, dup2_stderr, dup2_stdin, dup2_stdout};

use crate::identity::Identity;
use crate::orphans::Orphans;
use crate::{serve, sys};

/// `NAME_MAX`: a pod's uid names its directory.
const UID_BYTES_MAX: usize = 255;

/// The agent's connection to the parent. Dropping it ends the parent, but no shim.
pub struct ShimParent(OwnedFd);

/// The ends of a new shim's pipes.
pub struct Forked {
    /// Its [`Identity`] as a line, and then [`READY`](crate::protocol::READY).
    pub stdout: PipeReader,
    /// Why it did not start.
    pub stderr: PipeReader,
}

/// A pod's uid, and the standard output and error of its shim.
type Order = (Vec<u8>, [OwnedFd; 2]);

impl ShimParent {
    /// Also returns the standard input for the step `serve`, which is the parent.
    pub fn pair() -> io::Result<(Self, OwnedFd)> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let (own, other) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
        Ok((Self(own), other))
    }

    /// Orders a shim for a pod, without waiting.
    ///
    /// # Errors
    /// The parent has ended, or has stopped reading.
    pub fn fork(&self, uid: &str) -> io::Result<Forked> {
        let ((stdout, out), (stderr, errors)) = (io::pipe()?, io::pipe()?);
        sys::send_with_fds(self.0.as_fd(), uid.as_bytes(), &[out.into(), errors.into()])?;
        Ok(Forked { stdout, stderr })
    }
}

/// Returns in the parent when the agent has gone, and in each shim when its pod has.
pub(super) fn run(pods_dir: &Path) -> Result<(), String> {
    match fork_shims().map_err(|error| format!("cannot fork shims: {error}"))? {
        Some((uid, outputs)) => {
            greet(outputs).map_err(|error| format!("cannot greet the agent: {error}"))?;
            serve::run(&pods_dir.join(OsStr::from_bytes(&uid)))
        }
        None => Ok(()),
    }
}

/// Returns its order in each child.
fn fork_shims() -> io::Result<Option<Order>> {
    set_name(c"shim-parent")?;
    let (agent, shims) = (io::stdin(), Orphans::watch()?);
    loop {
        let mut awaited =
            [agent.as_fd(), shims.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        match poll(&mut awaited, PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        shims.reap(|_| false);
        let (mut uid, mut fds) = ([0; UID_BYTES_MAX], Vec::new());
        let length = match sys::receive_with_fds(agent.as_fd(), &mut uid, &mut fds) {
            Ok(0) => return Ok(None),
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            Err(error) => return Err(error),
        };
        let outputs = <[OwnedFd; 2]>::try_from(fds);
        let [stdout, stderr] = outputs.map_err(|_| io::Error::other("an order has no pipes"))?;
        match sys::fork() {
            Ok(ForkResult::Child) => return Ok(Some((uid[..length].to_vec(), [stdout, stderr]))),
            Ok(ForkResult::Parent { .. }) => {}
            Err(error) => {
                let _agent_gave_up = writeln!(File::from(stderr), "cannot fork a shim: {error}");
            }
        }
    }
}

/// Lets go of the parent's socket, and tells the agent whom to kill if the start hangs. Fails if the agent has given
/// up, and may have ordered another shim.
fn greet([stdout, stderr]: [OwnedFd; 2]) -> io::Result<()> {
    dup2_stdout(stdout)?;
    dup2_stderr(stderr)?;
    dup2_stdin(File::open("/dev/null")?)?;
    let identity = Identity::of(std::process::id() as i32);
    let identity = identity.ok_or_else(|| io::Error::other("/proc lacks this process"))?;
    writeln!(io::stdout(), "{}", identity.0)
}
