//! The standard streams of a process in a container.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, IntoRawFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt, fchown};

use libcontainer::syscall::syscall::create_syscall;
use libcontainer::tty::setup_console;
use nix::fcntl::{FcntlArg, OFlag, fcntl, open};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::stat::Mode;
use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout};

use crate::failure::Cannot;
use crate::sys;

/// Where the streams come from.
pub(super) enum Streams {
    /// They are the step's own.
    Inherited,
    /// Input, output and errors.
    Given([OwnedFd; 3]),
    /// A new terminal of the container. Its master side is sent to `socket`.
    Terminal {
        socket: OwnedFd,
        /// Whether it also becomes `/dev/console`.
        is_console: bool,
    },
}

impl Streams {
    /// Gives the streams to the calling process, which already has the container's root. They get the owner `uid`,
    /// because only the owner can reopen one as `/dev/stdout`.
    pub(super) fn connect(self, uid: u32) -> Result<(), String> {
        match self {
            Self::Inherited => {}
            Self::Given(given) => (0..3)
                .try_for_each(|number| replace(number, given[number].as_fd()))
                .cannot("connect the standard streams")?,
            Self::Terminal { socket, is_console } => {
                setup_console(&*create_syscall(), socket.into_raw_fd(), is_console)
                    .cannot("open a terminal by /dev/ptmx")?;
            }
        }
        let (stdin, stdout, stderr) = (io::stdin(), io::stdout(), io::stderr());
        let mut streams = [stdin.as_fd(), stdout.as_fd(), stderr.as_fd()]
            .into_iter()
            .enumerate();
        streams
            .try_for_each(|(number, stream)| {
                if is_null(&File::from(stream.try_clone_to_owned()?).metadata()?) {
                    // Through the node's /dev/null, the container could change that file's mode.
                    Ok(replace(number, own_null()?.as_fd())?)
                } else {
                    fchown(stream, Some(uid), None)
                }
            })
            .cannot("hand the standard streams to the container's user")
    }
}

/// Takes the master side of a terminal, which is already queued on `socket`.
pub(super) fn receive_master(socket: impl AsFd) -> io::Result<OwnedFd> {
    let mut fds = Vec::new();
    sys::receive_with_fds(socket.as_fd(), &mut [0; 64], &mut fds)?;
    let master = fds
        .pop()
        .ok_or_else(|| io::Error::other("the process sent no terminal"))?;
    fcntl(&master, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    Ok(master)
}

fn replace(number: usize, by: BorrowedFd<'_>) -> nix::Result<()> {
    match number {
        0 => dup2_stdin(by),
        1 => dup2_stdout(by),
        _ => dup2_stderr(by),
    }
}

fn is_null(file: &fs::Metadata) -> bool {
    file.file_type().is_char_device() && file.rdev() == libc::makedev(1, 3)
}

/// The container's `/dev/null`, or an empty file if the container has replaced that.
fn own_null() -> io::Result<OwnedFd> {
    let flags = OFlag::O_RDWR | OFlag::O_NOFOLLOW | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
    // Its replacement may have a lease.
    if let Ok(found) = open("/dev/null", flags | OFlag::O_NONBLOCK, Mode::empty()).map(File::from)
        && is_null(&found.metadata()?)
    {
        fcntl(&found, FcntlArg::F_SETFL(OFlag::empty()))?;
        return Ok(found.into());
    }
    Ok(memfd_create("null", MFdFlags::MFD_CLOEXEC)?)
}
