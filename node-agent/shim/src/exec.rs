//! The step that runs one command in a running container and ends as it ended.

use std::convert::identity;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::Write as _;
use std::os::fd::AsFd;
use std::path::Path;

use libcontainer::container::builder::ContainerBuilder;
use libcontainer::syscall::syscall::SyscallType;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;
use serde_json::Value;

use super::confinement::Confinement;
use super::create::{STATE_DIR, explain, join_unified, load};
use super::protocol::SPEC_FILE;
use crate::sys;

/// The exit code that says the time was over (as timeout(1) does).
pub(super) const TIMED_OUT: i32 = 124;
/// The exit code that says the command could not be run (as a shell does).
const CANNOT_RUN: i32 = 126;

/// Runs `argv` in the container of `container_dir`, for at most `timeout_ms`. Its output goes to
/// this process' own.
pub(super) fn run(container_dir: &Path, timeout_ms: &OsStr, argv: &[OsString]) -> i32 {
    match exec(container_dir, timeout_ms, argv) {
        Ok(code) => code,
        Err(message) => {
            let _ = writeln!(std::io::stderr(), "{message}");
            CANNOT_RUN
        }
    }
}

fn exec(container_dir: &Path, timeout_ms: &OsStr, argv: &[OsString]) -> Result<i32, String> {
    let timeout_ms: u32 = timeout_ms
        .to_str()
        .and_then(|text| text.parse().ok())
        .ok_or("the timeout is not a number of milliseconds")?;
    let pid = start(container_dir, &describe(container_dir, argv)?, identity)?;
    wait(pid, timeout_ms).map_err(|error| format!("cannot wait for the command: {error}"))
}

/// Starts an OCI process in the container, under the container's confinement. `connect` sets its
/// standard streams.
pub(super) fn start(
    container_dir: &Path,
    description: &Value,
    connect: impl FnOnce(ContainerBuilder) -> ContainerBuilder,
) -> Result<Pid, String> {
    sys::reset_signals().map_err(|error| format!("cannot reset signals: {error}"))?;
    let (sandbox, record) = load(container_dir)?;
    join_unified(&sandbox, &record)?;
    let mut builder = ContainerBuilder::new(record.id, SyscallType::default());
    if let Some(confinement) = Confinement::load(container_dir)? {
        builder = builder.with_executor(confinement);
    }
    // Beside the container's own files, for commands may run at the same time.
    let process = container_dir.join(format!("exec-{}.json", std::process::id()));
    fs::write(&process, description.to_string())
        .map_err(|error| format!("cannot write {}: {error}", process.display()))?;
    let started = connect(builder)
        .with_root_path(container_dir.join(STATE_DIR))
        .and_then(|builder| {
            builder
                .as_tenant()
                .with_process(Some(&process))
                .with_detach(true)
                .build()
        });
    // It goes with the container's directory otherwise.
    let _ = fs::remove_file(&process);
    let pid = started.map_err(|error| explain(&error))?;
    // libcontainer has a nix of its own, and so a Pid of its own.
    Ok(Pid::from_raw(pid.as_raw()))
}

/// Describes the command as the container's own process but for what it runs: its user, its rights, its environment
/// and its directory are the same.
pub(super) fn describe(container_dir: &Path, argv: &[OsString]) -> Result<Value, String> {
    let argv: Option<Vec<_>> = argv.iter().map(|argument| argument.to_str()).collect();
    let argv = argv.ok_or("the command is not UTF-8")?;
    let fail = |error: &dyn std::fmt::Display| format!("cannot describe the command: {error}");
    let spec = fs::read(container_dir.join(SPEC_FILE)).map_err(|error| fail(&error))?;
    let spec: Value = serde_json::from_slice(&spec).map_err(|error| fail(&error))?;
    let mut process = spec["process"].clone();
    process["args"] = argv.into();
    process["terminal"] = false.into();
    Ok(process)
}

fn wait(pid: Pid, timeout_ms: u32) -> std::io::Result<i32> {
    let pidfd = sys::pidfd_open(pid.as_raw())?;
    let mut ended = [PollFd::new(pidfd.as_fd(), PollFlags::POLLIN)];
    let timeout = PollTimeout::try_from(timeout_ms).unwrap_or(PollTimeout::MAX);
    let timed_out = poll(&mut ended, timeout)? == 0;
    if timed_out {
        kill(pid, Signal::SIGKILL)?;
    }
    let code = reap(pid)?;
    Ok(if timed_out { TIMED_OUT } else { code.into() })
}

/// Waits for a command, and returns its exit code, or 128 + n after signal n.
pub(super) fn reap(pid: Pid) -> std::io::Result<u8> {
    match waitpid(pid, None)? {
        WaitStatus::Exited(_, code) => Ok(code as u8),
        WaitStatus::Signaled(_, signal, _) => Ok(128 + signal as u8),
        other => Err(std::io::Error::other(format!("unexpected end: {other:?}"))),
    }
}
