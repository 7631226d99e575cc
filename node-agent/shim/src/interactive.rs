//! The step that runs a client's command in a container. Its standard input is the [`Session`].

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::fchown;
use std::path::Path;

use fairlead_stream::pod::StdioOptions;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use super::create::process_uid;
use super::exec;
use super::protocol::Descriptor;
use super::session::Session;
use super::terminal::ConsoleSocket;
use crate::sys;

/// The `TERM` of a command with a terminal, unless its container has one.
const DEFAULT_TERM: &str = "xterm";
/// The time between SIGHUP and SIGKILL for a command whose client has left.
const HANGUP_GRACE_MS: u16 = 2000;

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
    let mut process = exec::describe(dir, argv).map_err(io::Error::other)?;
    let uid = process_uid(&process);
    let (pid, descriptors) = if stdio.tty {
        process["terminal"] = true.into();
        if let Some(environment) = process["env"].as_array_mut() {
            // The container's own TERM comes later and wins.
            environment.insert(0, format!("TERM={DEFAULT_TERM}").into());
        }
        let console = ConsoleSocket::bind(dir)?;
        let pid = exec::start(dir, &process, |builder| {
            builder.with_console_socket(Some(&console.path))
        });
        (
            pid,
            console
                .receive(uid)
                .and_then(|master| share_terminal(master, stdio)),
        )
    } else {
        let mut ours = Vec::new();
        let stdin = connect(Descriptor::Stdin, stdio.stdin, uid, &mut ours)?;
        let stdout = connect(Descriptor::Stdout, stdio.stdout, uid, &mut ours)?;
        let stderr = connect(Descriptor::Stderr, stdio.stderr, uid, &mut ours)?;
        let pid = exec::start(dir, &process, |builder| {
            builder
                .with_stdin(stdin)
                .with_stdout(stdout)
                .with_stderr(stderr)
        });
        (pid, Ok(ours))
    };
    let pid = pid.map_err(io::Error::other)?;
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
    uid: Option<u32>,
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
    // Only the owner can reopen a pipe as /dev/stdout.
    fchown(&reader, uid, None)?;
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
