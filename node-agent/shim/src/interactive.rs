//! The step that runs a client's command in a container. Its standard input is the [`Session`].

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use fairlead_stream::pod::StdioOptions;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::Value;

use super::exec;
use super::protocol::Descriptor;
use super::session::Session;
use super::stdio::{Streams, receive_master};
use crate::sys;

/// The `TERM` of a command with a terminal, unless its container has one.
const DEFAULT_TERM: &str = "xterm";
/// The time between SIGHUP and SIGKILL for a command whose client has left.
const HANGUP_GRACE_MS: u16 = 2000;
/// How long a command may take to start. The agent gives up after as long.
const START_WAIT_MAX: Duration = Duration::from_secs(15);

/// Runs `argv` with the [`StdioOptions`] that `stdio` holds as JSON.
pub(super) fn run(container_dir: &Path, stdio: &OsStr, argv: &[OsString]) -> Result<(), String> {
    let connection = io::stdin().as_fd().try_clone_to_owned();
    let session = Session(connection.map_err(|error| error.to_string())?);
    let outcome = serve(&session, container_dir, stdio, argv);
    session.finish(outcome.map_err(|error| error.to_string()));
    Ok(())
}

fn serve(session: &Session, dir: &Path, stdio: &OsStr, argv: &[OsString]) -> io::Result<u8> {
    let stdio: StdioOptions = serde_json::from_slice(stdio.as_encoded_bytes())?;
    let deadline = Instant::now() + START_WAIT_MAX;
    exec::begin(dir).map_err(io::Error::other)?;
    let mut process = exec::describe(dir, argv).map_err(io::Error::other)?;
    let (mut pipes, mut console) = (Vec::new(), None);
    let streams = if stdio.tty {
        let is_term =
            |variable: &Value| variable.as_str().is_some_and(|it| it.starts_with("TERM="));
        if let Some(environment) = process["env"].as_array_mut()
            && !environment.iter().any(is_term)
        {
            environment.push(format!("TERM={DEFAULT_TERM}").into());
        }
        let (ours, socket) = UnixStream::pair()?;
        console = Some(ours);
        Streams::Terminal {
            socket: socket.into(),
            is_console: false,
        }
    } else {
        Streams::Given([
            connect(Descriptor::Stdin, stdio.stdin, &mut pipes)?,
            connect(Descriptor::Stdout, stdio.stdout, &mut pipes)?,
            connect(Descriptor::Stderr, stdio.stderr, &mut pipes)?,
        ])
    };
    let pid = exec::start(dir, process, streams, deadline).map_err(io::Error::other)?;
    let descriptors = console.map_or(Ok(pipes), |console| {
        share_terminal(receive_master(console)?, stdio)
    });
    let exited = descriptors
        .and_then(|descriptors| session.open(descriptors))
        .and_then(|()| wait(pid, session));
    if !matches!(exited, Ok(true)) {
        // The command leads its group. It is not reaped yet, so the id cannot have been reused.
        let _ = killpg(pid, Signal::SIGKILL);
    }
    exited.and(exec::reap(pid))
}

/// Returns the command's end of a new pipe, or /dev/null if the client does not want this stream.
fn connect(
    which: Descriptor,
    wanted: bool,
    ours: &mut Vec<(Descriptor, OwnedFd)>,
) -> io::Result<OwnedFd> {
    if !wanted {
        return Ok(File::options()
            .read(true)
            .write(true)
            .open("/dev/null")?
            .into());
    }
    let (reader, writer) = io::pipe()?;
    let (near, far) = if which == Descriptor::Stdin {
        (writer.into(), reader.into())
    } else {
        (reader.into(), writer.into())
    };
    ours.push((which, near));
    Ok(far)
}

fn share_terminal(master: OwnedFd, stdio: StdioOptions) -> io::Result<Vec<(Descriptor, OwnedFd)>> {
    [Descriptor::Terminal, Descriptor::Stdout]
        .into_iter()
        .chain(stdio.stdin.then_some(Descriptor::Stdin))
        .map(|which| Ok((which, master.try_clone()?)))
        .collect()
}

/// Returns true if the command exits while its client is there. Otherwise hangs up on the command,
/// and gives it time to exit.
fn wait(pid: Pid, session: &Session) -> io::Result<bool> {
    let pidfd = sys::pidfd_open(pid.as_raw())?;
    let mut fds = [pidfd.as_fd(), session.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
    poll(&mut fds, PollTimeout::NONE)?;
    if fds[1].any() == Some(false) {
        return Ok(true);
    }
    killpg(pid, Signal::SIGHUP)?;
    poll(&mut fds[..1], HANGUP_GRACE_MS)?;
    Ok(false)
}
