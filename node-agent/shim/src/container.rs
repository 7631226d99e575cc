//! One container in the shim's care, from the step that creates it to its written exit.

use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use fairlead_files::{Survives, write_atomically};
use jiff::Timestamp;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::unistd::pipe2;
use rustix::buffer::spare_capacity;

use super::attachment::Attachments;
use super::create::{ERROR_FILE, PID_FILE};
use super::log_file::{LogFile, Rotation, Stream};
use super::pace::Pace;
use super::protocol::{
    CONFINEMENT_FILE, ContainerRecord, ContainerState, Descriptor, EXIT_FILE, Exit, Phase,
    SPEC_FILE, Sandbox,
};
use super::{rootfs, terminal};
use crate::hooks::{POSTSTOP_FILE, POSTSTOP_STEP};
use crate::sys;

/// How long output is still read after the container's end: something outside may hold the pipe.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// Exit code of a container that could not start, as container runtimes report it.
const START_ERROR_CODE: i32 = 128;

/// What the shim waits for next.
enum Stage {
    /// The create step runs.
    Creating {
        step: Child,
        ended: OwnedFd,
        /// Delivers the terminal, if the container has one.
        console: Option<UnixStream>,
    },
    /// The container runs.
    Running { ended: OwnedFd },
    /// It has ended; its last output is being read.
    Draining { exit: Exit, until: Instant },
    /// The step for its `poststop` hooks runs.
    Finishing {
        exit: Exit,
        step: Child,
        ended: OwnedFd,
    },
    /// The exit is on disk.
    Ended,
}

/// A pipe of the container's output.
pub(super) struct Output {
    pub(super) stream: Stream,
    pub(super) pipe: fs::File,
}

/// A container and everything the shim holds for it.
pub(super) struct Container {
    pub(super) state: ContainerState,
    dir: PathBuf,
    stage: Stage,
    pub(super) outputs: Vec<Output>,
    /// The input pipe or the terminal. It is held open between attached clients.
    input: Option<OwnedFd>,
    log: Option<LogFile>,
    kill_at: Option<Instant>,
}

impl Container {
    /// A container of an earlier shim, known only by the files it left.
    pub(super) fn ended(mut record: ContainerRecord, exit: Exit, dir: PathBuf) -> Self {
        record.layers = Vec::new();
        Self {
            state: ContainerState {
                record,
                phase: Phase::Exited(exit),
            },
            dir,
            stage: Stage::Ended,
            outputs: Vec::new(),
            input: None,
            log: None,
            kill_at: None,
        }
    }

    /// Begins to create a container. A failure is the container's end, not the shim's: it is
    /// reported as an exit.
    pub(super) fn create(sandbox: &Sandbox, pod_dir: &Path, record: ContainerRecord) -> Self {
        let dir = record.dir(pod_dir);
        let mut container = Self {
            state: ContainerState {
                record,
                phase: Phase::Creating,
            },
            dir,
            stage: Stage::Ended,
            outputs: Vec::new(),
            input: None,
            log: None,
            kill_at: None,
        };
        if let Err(message) = container.begin(sandbox) {
            container.fail(sandbox, message);
        }
        container.state.record.layers = Vec::new();
        container
    }

    fn begin(&mut self, sandbox: &Sandbox) -> Result<(), String> {
        let record = &self.state.record;
        rootfs::mount_overlay(record, &self.dir, sandbox)?;
        let log = LogFile::open(&record.log_path, Rotation::default())
            .map_err(|error| format!("cannot open {}: {error}", record.log_path.display()))?;
        let fail = |error: &dyn std::fmt::Display| format!("cannot start the create step: {error}");
        let (stdout, stdout_writer) = output_pipe().map_err(|error| fail(&error))?;
        let (stderr, stderr_writer) = output_pipe().map_err(|error| fail(&error))?;
        let mut console = None;
        let stdin = if record.tty {
            let (ours, steps) = UnixStream::pair().map_err(|error| fail(&error))?;
            console = Some(ours);
            Stdio::from(OwnedFd::from(steps))
        } else if record.stdin {
            let (reader, writer) = pipe2(OFlag::O_CLOEXEC).map_err(|error| fail(&error))?;
            self.input = Some(writer);
            Stdio::from(reader)
        } else {
            Stdio::null()
        };
        let step = Command::new("/proc/self/exe")
            .args(&sandbox.step_args)
            .arg("create")
            .arg(&self.dir)
            .stdin(stdin)
            .stdout(stdout_writer)
            .stderr(stderr_writer)
            .spawn()
            .map_err(|error| fail(&error))?;
        let ended = sys::pidfd_open(step.id() as i32).map_err(|error| fail(&error))?;
        self.outputs = vec![
            Output {
                stream: Stream::Stdout,
                pipe: stdout,
            },
            Output {
                stream: Stream::Stderr,
                pipe: stderr,
            },
        ];
        self.log = Some(log);
        self.stage = Stage::Creating {
            step,
            ended,
            console,
        };
        Ok(())
    }

    /// The descriptor that becomes readable when what the shim waits for has ended.
    pub(super) fn waited(&self) -> Option<BorrowedFd<'_>> {
        match &self.stage {
            Stage::Creating { ended, .. }
            | Stage::Running { ended }
            | Stage::Finishing { ended, .. } => Some(ended.as_fd()),
            Stage::Draining { .. } | Stage::Ended => None,
        }
    }

    /// Whether the shim needs the exit code of the process `pid` for this container.
    pub(super) fn awaits(&self, pid: i32) -> bool {
        match &self.stage {
            // The container may exit before the shim has seen the end of its create step.
            Stage::Creating { step, .. } => {
                step.id() as i32 == pid || self.created_pid() == Some(pid)
            }
            Stage::Running { .. } => {
                matches!(self.state.phase, Phase::Running { pid: own, .. } if own == pid)
            }
            Stage::Finishing { step, .. } => step.id() as i32 == pid,
            Stage::Draining { .. } | Stage::Ended => false,
        }
    }

    /// When [`Self::tick`] has something to do, should nothing else happen.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match &self.stage {
            Stage::Draining { until, .. } => Some(*until),
            Stage::Creating { .. } | Stage::Running { .. } => self.kill_at,
            Stage::Finishing { .. } | Stage::Ended => None,
        }
    }

    /// Handles the end of the awaited process. Says whether the state changed.
    pub(super) fn process_ended(&mut self, sandbox: &Sandbox) -> bool {
        match std::mem::replace(&mut self.stage, Stage::Ended) {
            Stage::Creating {
                mut step, console, ..
            } => {
                let created = step.wait().is_ok_and(|status| status.success());
                if !created {
                    let message = fs::read_to_string(self.dir.join(ERROR_FILE))
                        .unwrap_or_else(|_| "the create step died".to_owned());
                    self.reap_halfway_created();
                    self.fail(sandbox, message);
                } else if let Err(message) = self.adopt(console) {
                    self.reap_halfway_created();
                    self.fail(sandbox, message);
                }
                true
            }
            Stage::Running { ended } => {
                let (code, signal) = reap(ended.as_fd());
                let id = &self.state.record.id;
                let exit = Exit {
                    started_at: match self.state.phase {
                        Phase::Running { started_at, .. } => Some(started_at),
                        Phase::Creating | Phase::Exited(_) => None,
                    },
                    finished_at: Timestamp::now(),
                    code,
                    signal,
                    oom_killed: sandbox.cgroups.oom_killed(id),
                    message: None,
                    reason: None,
                };
                self.stage = Stage::Draining {
                    exit,
                    until: Instant::now() + DRAIN_MAX,
                };
                self.conclude_if_drained(sandbox)
            }
            Stage::Finishing {
                mut exit, mut step, ..
            } => {
                let failures = if step.wait().is_ok_and(|status| status.success()) {
                    fs::read_to_string(self.dir.join(POSTSTOP_FILE)).unwrap_or_default()
                } else {
                    "the poststop step died".to_owned()
                };
                add_message(&mut exit, &failures);
                self.record(sandbox, exit);
                true
            }
            other => {
                self.stage = other;
                false
            }
        }
    }

    /// Reads what a pipe holds. It drops no other pipe, because the same turn may still read
    /// those. [`Self::tick`] concludes the container afterwards.
    pub(super) fn read_output(
        &mut self,
        index: usize,
        attachments: &mut Attachments,
        pace: &mut Pace,
    ) {
        // Not on the stack and not zeroed, so that only the pages that a read fills take memory.
        let mut chunk = Vec::with_capacity(64 * 1024);
        let output = &mut self.outputs[index];
        let stream = output.stream;
        let ended = match rustix::io::read(&output.pipe, spare_capacity(&mut chunk)) {
            Ok(0) => true,
            Ok(_) => {
                pace.charge_lines(&chunk);
                attachments.copy(&self.state.record.id, stream, &chunk);
                if let Some(log) = &mut self.log {
                    // A full disk must not stop the container: its output is lost instead.
                    let _ = log.append(stream, &chunk);
                }
                false
            }
            Err(error) => !matches!(
                error.kind(),
                io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted
            ),
        };
        if !ended {
            return;
        }
        self.outputs.remove(index);
        if let Some(log) = &mut self.log {
            let _ = log.finish(stream);
        }
    }

    /// Does what has come due. Says whether the state changed.
    pub(super) fn tick(&mut self, now: Instant, sandbox: &Sandbox) -> bool {
        if self.kill_at.is_some_and(|at| at <= now) {
            self.kill_at = None;
            self.kill(sandbox);
        }
        self.conclude_if_drained(sandbox)
    }

    /// Asks the container to end, and sets the time when it is made to. A later request can only
    /// bring that time forward.
    pub(super) fn stop(&mut self, grace: Duration) {
        let at = Instant::now() + grace;
        if self.kill_at.is_none()
            && let Stage::Running { ended } = &self.stage
        {
            // An error means that it has just ended, which is what was asked.
            let _ = sys::pidfd_send_signal(ended.as_fd(), self.state.record.stop_signal);
        }
        self.kill_at = Some(self.kill_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Ends the container now.
    pub(super) fn kill(&mut self, sandbox: &Sandbox) {
        match &self.stage {
            // Ending pid 1 of a pid namespace ends all of it.
            Stage::Running { ended } => {
                let _ = sys::pidfd_send_signal(ended.as_fd(), libc::SIGKILL);
            }
            Stage::Creating { ended, .. } => {
                let _ = sys::pidfd_send_signal(ended.as_fd(), libc::SIGKILL);
                let _ = sandbox.cgroups.kill_container(&self.state.record.id);
            }
            Stage::Draining { .. } | Stage::Finishing { .. } | Stage::Ended => {}
        }
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Running { .. })
    }

    /// The descriptors through which an attached client writes and resizes.
    pub(super) fn share_input(
        &mut self,
        wants_stdin: bool,
    ) -> io::Result<Vec<(Descriptor, OwnedFd)>> {
        let (record, mut shared) = (&self.state.record, Vec::new());
        let Some(input) = &self.input else {
            return Ok(shared);
        };
        if record.tty {
            shared.push((Descriptor::Terminal, input.try_clone()?));
        }
        if record.stdin && wants_stdin {
            shared.push((Descriptor::Stdin, input.try_clone()?));
            if record.closes_stdin() {
                self.input = None;
            }
        }
        Ok(shared)
    }

    /// Whether nothing is left to wait for.
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.stage, Stage::Ended)
    }

    /// Opens the log anew.
    pub(super) fn reopen_log(&mut self) -> io::Result<()> {
        self.log.as_mut().map_or(Ok(()), LogFile::reopen)
    }

    /// The container's directory below the pod's.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The create step is done: what it started is the shim's child now.
    fn adopt(&mut self, console: Option<UnixStream>) -> Result<(), String> {
        if let Some(console) = console {
            let fail = |error| format!("cannot receive the container's terminal: {error}");
            let master = terminal::receive_master(console).map_err(fail)?;
            self.input = Some(master.try_clone().map_err(fail)?);
            self.outputs = vec![Output {
                stream: Stream::Stdout,
                pipe: master.into(),
            }];
        }
        let pid = self
            .created_pid()
            .ok_or("the create step left no process id")?;
        let ended = sys::pidfd_open(pid)
            .map_err(|error| format!("cannot watch the container's process {pid}: {error}"))?;
        self.state.phase = Phase::Running {
            pid,
            started_at: Timestamp::now(),
        };
        self.stage = Stage::Running { ended };
        Ok(())
    }

    fn created_pid(&self) -> Option<i32> {
        fs::read_to_string(self.dir.join(PID_FILE))
            .ok()?
            .trim()
            .parse()
            .ok()
    }

    /// A create step that failed after its container had a process leaves that to the shim.
    fn reap_halfway_created(&self) {
        if let Some(ended) = self.created_pid().and_then(|pid| sys::pidfd_open(pid).ok()) {
            let _ = sys::pidfd_send_signal(ended.as_fd(), libc::SIGKILL);
            reap(ended.as_fd());
        }
    }

    fn fail(&mut self, sandbox: &Sandbox, message: String) {
        self.outputs.clear();
        self.conclude(
            sandbox,
            Exit {
                started_at: None,
                finished_at: Timestamp::now(),
                code: START_ERROR_CODE,
                signal: None,
                oom_killed: false,
                message: Some(message),
                reason: Some("StartError".to_owned()),
            },
        );
    }

    /// Concludes an ended container whose output has been read, or waited for long enough.
    fn conclude_if_drained(&mut self, sandbox: &Sandbox) -> bool {
        let Stage::Draining { exit, until } = &self.stage else {
            return false;
        };
        if !self.outputs.is_empty() && Instant::now() < *until {
            return false;
        }
        let exit = exit.clone();
        self.outputs.clear();
        self.conclude(sandbox, exit);
        true
    }

    /// Records the exit, after the container's `poststop` hooks if it has any. Its devices may then go to another pod.
    fn conclude(&mut self, sandbox: &Sandbox, mut exit: Exit) {
        if self.dir.join(POSTSTOP_FILE).exists() {
            let _ = sandbox.cgroups.kill_container(&self.state.record.id);
            let step = Command::new("/proc/self/exe")
                .args(&sandbox.step_args)
                .arg(POSTSTOP_STEP)
                .arg(&self.dir)
                .stdin(Stdio::null())
                .stderr(Stdio::null())
                .spawn();
            match step.and_then(|step| Ok((sys::pidfd_open(step.id() as i32)?, step))) {
                Ok((ended, step)) => {
                    self.stage = Stage::Finishing { exit, step, ended };
                    return;
                }
                Err(error) => add_message(
                    &mut exit,
                    &format!("cannot run the poststop hooks: {error}"),
                ),
            }
        }
        self.record(sandbox, exit);
    }

    /// Writes the exit, then frees what only a running container needs.
    fn record(&mut self, sandbox: &Sandbox, exit: Exit) {
        self.kill_at = None;
        self.log = None;
        self.input = None;
        self.stage = Stage::Ended;
        // If the disk refuses, the agent still learns it over the socket; only an agent that
        // comes after this shim's death would find the container lost.
        let _ = write_atomically(
            &self.dir.join(EXIT_FILE),
            &serde_json::to_vec(&exit).expect("an exit is plain data"),
            Survives::ProcessCrash,
        );
        self.state.phase = Phase::Exited(exit);
        let id = &self.state.record.id;
        let _ = sandbox.cgroups.kill_container(id);
        rootfs::unmount(&self.dir);
        for name in [SPEC_FILE, CONFINEMENT_FILE] {
            let _goes_with_the_run = fs::remove_file(self.dir.join(name));
        }
        let _ = sandbox.cgroups.remove_container(id);
    }
}

fn add_message(exit: &mut Exit, text: &str) {
    if !text.is_empty() {
        let earlier = exit.message.take().map(|message| message + "; ");
        exit.message = Some(earlier.unwrap_or_default() + text);
    }
}

fn output_pipe() -> nix::Result<(fs::File, OwnedFd)> {
    let (reader, writer) = pipe2(OFlag::O_CLOEXEC)?;
    fcntl(&reader, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    Ok((fs::File::from(reader), writer))
}

/// Collects an ended child: its exit code as a shell counts, and its signal.
fn reap(pidfd: BorrowedFd<'_>) -> (i32, Option<i32>) {
    // If it is not ours to wait for, nobody can say how it ended.
    sys::reap(pidfd).unwrap_or((255, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit() -> Exit {
        Exit {
            started_at: None,
            finished_at: Timestamp::now(),
            code: 0,
            signal: None,
            oom_killed: false,
            message: None,
            reason: None,
        }
    }

    #[test]
    fn state_lacks_the_images_layers() {
        let record = ContainerRecord {
            layers: vec!["layer".to_owned(); 500],
            ..ContainerRecord::default()
        };
        let container = Container::ended(record, exit(), PathBuf::new());
        assert!(container.state.record.layers.is_empty());
    }

    #[test]
    fn both_pipes_are_read_after_the_drain_deadline() {
        let exit = exit();
        let record = ContainerRecord::default();
        let mut container = Container::ended(record, exit.clone(), PathBuf::new());
        let until = Instant::now();
        container.stage = Stage::Draining { exit, until };
        for stream in [Stream::Stdout, Stream::Stderr] {
            let pipe = fs::File::open("/dev/null").unwrap();
            container.outputs.push(Output { stream, pipe });
        }
        for index in [1, 0] {
            container.read_output(index, &mut Attachments::default(), &mut Pace::new(false));
        }
        assert!(container.outputs.is_empty());
    }
}
