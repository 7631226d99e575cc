//! The shim itself: one thread, one `poll`, everything it waits for in it.

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use fairlead_files::{Survives, mount_tmpfs, remove_tree_if_any, write_atomically};
use fairlead_stream::pod::StdioOptions;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::pipe2;

use super::attachment::Attachments;
use super::client::Client;
use super::container::Container;
use super::execution::Execution;
use super::identity::Identity;
use super::orphans::Orphans;
use super::pace::Pace;
use super::protocol::{
    ContainerRecord, IDENTITY_FILE, PROCESSES, Request, Response, SANDBOX_FILE, SOCKET, Sandbox,
};
use super::session::Session;
use super::startup::{announce, detach, ended_containers, isolate, listen};
use super::{processes, sysctls};
use crate::sys;

/// How long a shutdown waits for killed containers and attached clients before it ends regardless.
const SHUTDOWN_MAX: Duration = Duration::from_secs(10);
/// The containers' time between their stop signal and SIGKILL, after the shim has got SIGTERM.
const TERMINATION_GRACE: Duration = Duration::from_secs(10);

/// Serves the pod of `pod_dir` until the agent or SIGTERM ends it.
pub(super) fn run(pod_dir: &Path) -> Result<(), String> {
    let fail = |what: &str, error: &dyn std::fmt::Display| format!("cannot {what}: {error}");
    let sandbox: Sandbox = fs::read(pod_dir.join(SANDBOX_FILE))
        .map_err(|error| fail("read the sandbox", &error))
        .and_then(|bytes| {
            serde_json::from_slice(&bytes).map_err(|error| fail("understand the sandbox", &error))
        })?;
    detach().map_err(|error| fail("leave the agent's session", &error))?;
    let orphans = Orphans::watch().map_err(|error| fail("watch for orphans", &error))?;
    let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
    let termination = SignalFd::with_flags(&SigSet::from(Signal::SIGTERM), flags)
        .map_err(|error| fail("watch for SIGTERM", &error))?;
    isolate(&sandbox).map_err(|error| fail("make the pod's namespaces", &error))?;
    sysctls::apply(&sandbox)?;
    sandbox.tmpfs.iter().try_for_each(mount_tmpfs)?;
    processes::ensure(&sandbox, pod_dir)?;
    let containers = ended_containers(pod_dir).map_err(|error| fail("read past exits", &error))?;
    let listener = listen(pod_dir).map_err(|error| fail("listen", &error))?;
    let identity = Identity::of(std::process::id() as i32)
        .ok_or_else(|| "cannot read this process' start time".to_owned())?;
    write_atomically(
        &pod_dir.join(IDENTITY_FILE),
        identity.0.as_bytes(),
        Survives::ProcessCrash,
    )
    .map_err(|error| fail("write the shim's identity", &error))?;
    announce().map_err(|error| fail("say that the shim is ready", &error))?;
    Shim {
        pod_dir: pod_dir.to_owned(),
        pace: Pace::new(sandbox.is_of_tenant),
        sandbox,
        containers,
        listener,
        clients: Vec::new(),
        executions: Vec::new(),
        attachments: Attachments::default(),
        orphans,
        termination,
        next_client: 0,
        shutdown: None,
    }
    .serve()
    .map_err(|error| fail("wait for events", &error))
}

struct Shim {
    pod_dir: PathBuf,
    sandbox: Sandbox,
    containers: Vec<Container>,
    listener: UnixListener,
    clients: Vec<Client>,
    executions: Vec<Execution>,
    attachments: Attachments,
    pace: Pace,
    orphans: Orphans,
    termination: SignalFd,
    next_client: u64,
    /// The client that asked for it, if any, and when it is done regardless.
    shutdown: Option<(Option<u64>, Instant)>,
}

/// What a descriptor in the poll set belongs to, by index.
#[derive(Clone, Copy)]
enum Source {
    Listener,
    Client(usize),
    Process(usize),
    Output(usize, usize),
    Execution(usize),
    ExecutionOutput(usize),
    Attachment,
    Orphans,
    Termination,
}

impl Shim {
    fn serve(mut self) -> io::Result<()> {
        loop {
            let ready = self.wait()?;
            let mut changed = false;
            // Later indices first: handling an event may remove its entry.
            for source in ready.into_iter().rev() {
                changed |= self.handle(source);
            }
            self.orphans.reap(|pid| {
                self.containers.iter().any(|one| one.awaits(pid))
                    || self
                        .executions
                        .iter()
                        .any(|one| one.step.id() as i32 == pid)
            });
            let now = Instant::now();
            for container in &mut self.containers {
                changed |= container.tick(now, &self.sandbox);
            }
            self.attachments.flush(|id| {
                let mut containers = self.containers.iter();
                !containers.any(|one| one.state.record.id == id && !one.has_ended())
            });
            if changed {
                self.publish();
            }
            if self.shutdown_is_over(now) {
                self.attachments.abort();
                return Ok(());
            }
            self.clients.iter_mut().for_each(Client::flush);
            self.clients.retain(|client| !client.gone);
        }
    }

    /// Sleeps until something happens and says what, in the order of the poll set.
    fn wait(&self) -> io::Result<Vec<Source>> {
        let pause = self.pace.pause_until(Instant::now());
        let mut sources = vec![Source::Listener];
        let mut fds = vec![PollFd::new(self.listener.as_fd(), PollFlags::POLLIN)];
        let mut add = |source, fd, flags| {
            sources.push(source);
            fds.push(PollFd::new(fd, flags));
        };
        add(Source::Orphans, self.orphans.as_fd(), PollFlags::POLLIN);
        add(
            Source::Termination,
            self.termination.as_fd(),
            PollFlags::POLLIN,
        );
        for (index, client) in self.clients.iter().enumerate() {
            let mut flags = PollFlags::POLLIN;
            if client.is_behind() {
                flags |= PollFlags::POLLOUT;
            }
            add(Source::Client(index), client.stream(), flags);
        }
        for (index, container) in self.containers.iter().enumerate() {
            if let Some(fd) = container.waited() {
                add(Source::Process(index), fd, PollFlags::POLLIN);
            }
            // A pause or a slow client makes the container wait.
            let waits = pause.is_some() || self.attachments.is_behind(&container.state.record.id);
            if container.is_running() && waits {
                continue;
            }
            for (pipe, output) in container.outputs.iter().enumerate() {
                add(
                    Source::Output(index, pipe),
                    output.pipe.as_fd(),
                    PollFlags::POLLIN,
                );
            }
        }
        for (index, execution) in self.executions.iter().enumerate() {
            add(
                Source::Execution(index),
                execution.ended.as_fd(),
                PollFlags::POLLIN,
            );
            if let Some(pipe) = execution.pipe.as_ref().filter(|_| pause.is_none()) {
                add(
                    Source::ExecutionOutput(index),
                    pipe.as_fd(),
                    PollFlags::POLLIN,
                );
            }
        }
        for (fd, flags) in self.attachments.awaited() {
            add(Source::Attachment, fd, flags);
        }
        let deadline = self
            .containers
            .iter()
            .filter_map(Container::deadline)
            .chain(self.shutdown.map(|(_, deadline)| deadline))
            .chain(pause)
            .min();
        let timeout = deadline.map_or(PollTimeout::NONE, |deadline| {
            let left = deadline.saturating_duration_since(Instant::now());
            // Rounded up, or the last millisecond would be spun away.
            PollTimeout::try_from(left.as_millis() + 1).unwrap_or(PollTimeout::MAX)
        });
        match poll(&mut fds, timeout) {
            Ok(_) => {}
            Err(nix::errno::Errno::EINTR) => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        }
        Ok(sources
            .into_iter()
            .zip(&fds)
            .filter(|(_, fd)| fd.any().unwrap_or(true))
            .map(|(source, _)| source)
            .collect())
    }

    /// Handles one event; says whether a container's state changed.
    fn handle(&mut self, source: Source) -> bool {
        match source {
            Source::Listener => {
                self.accept();
                false
            }
            Source::Client(index) => {
                let (client, requests) = {
                    let client = &mut self.clients[index];
                    (client.id, client.receive())
                };
                requests.into_iter().fold(false, |changed, request| {
                    self.dispatch(client, request) | changed
                })
            }
            Source::Process(index) => self.containers[index].process_ended(&self.sandbox),
            Source::Output(index, pipe) => {
                self.containers[index].read_output(pipe, &mut self.attachments, &mut self.pace);
                false
            }
            Source::Termination => {
                self.terminate();
                false
            }
            // Every turn of the loop serves these.
            Source::Attachment | Source::Orphans => false,
            Source::ExecutionOutput(index) => {
                if let Some(execution) = self.executions.get_mut(index) {
                    self.pace.charge(execution.read());
                }
                false
            }
            Source::Execution(index) => {
                let mut execution = self.executions.remove(index);
                let client = execution.client;
                self.reply(client, &Response::Executed(execution.finish()));
                false
            }
        }
    }

    /// Stops the containers and then the shim, so that the machine's shutdown waits for neither.
    fn terminate(&mut self) {
        while let Ok(Some(_)) = self.termination.read_signal() {}
        let deadline = Instant::now() + TERMINATION_GRACE + SHUTDOWN_MAX;
        self.shutdown.get_or_insert((None, deadline));
        for container in self.containers.iter_mut().filter(|one| !one.has_ended()) {
            container.stop(TERMINATION_GRACE);
        }
    }

    fn accept(&mut self) {
        while let Ok((stream, _)) = self.listener.accept() {
            if stream.set_nonblocking(true).is_err() {
                continue;
            }
            self.next_client += 1;
            self.clients.push(Client::new(self.next_client, stream));
        }
    }

    fn dispatch(&mut self, client: u64, request: Result<Request, String>) -> bool {
        let request = match request {
            Ok(request) => request,
            Err(message) => {
                self.reply(client, &Response::Failed(message));
                return false;
            }
        };
        let (result, changed) = match request {
            Request::Start { record } => (self.start(*record), true),
            Request::Stop { id, grace_ms } => (
                self.container(&id).map(|container| {
                    container.stop(Duration::from_millis(grace_ms));
                }),
                false,
            ),
            Request::Remove { id } => (self.remove(&id), true),
            Request::ReopenLog { id } => (
                self.container(&id).and_then(|container| {
                    container
                        .reopen_log()
                        .map_err(|error| format!("cannot open the log: {error}"))
                }),
                false,
            ),
            Request::Exec {
                id,
                argv,
                timeout_ms,
            } => {
                match self.execute(client, &id, &argv, timeout_ms) {
                    // Answered when the command has ended.
                    Ok(()) => return false,
                    Err(message) => (Err(message), false),
                }
            }
            Request::Spawn { id, argv, stdio } => {
                self.start_session(client, |shim, session| {
                    shim.spawn(client, session, &id, &argv, stdio)
                });
                return false;
            }
            Request::Attach { id, stdio } => {
                self.start_session(client, |shim, session| {
                    let input = shim.running(&id)?.share_input(stdio.stdin)?;
                    shim.attachments.add(id, session, stdio, input)
                });
                return false;
            }
            Request::Watch => {
                if let Some(client) = self.clients.iter_mut().find(|entry| entry.id == client) {
                    client.watches = true;
                }
                let state = self.state();
                self.reply(client, &state);
                return false;
            }
            Request::Shutdown => {
                self.shutdown = Some((Some(client), Instant::now() + SHUTDOWN_MAX));
                for container in &mut self.containers {
                    container.kill(&self.sandbox);
                }
                return false;
            }
        };
        let response = result.map_or_else(Response::Failed, |()| Response::Done);
        self.reply(client, &response);
        changed
    }

    fn start(&mut self, record: ContainerRecord) -> Result<(), String> {
        if self.shutdown.is_some() {
            return Err("the pod is shutting down".to_owned());
        }
        // Asked twice, for instance by an agent that did not live to hear the response.
        if self
            .containers
            .iter()
            .any(|container| container.state.record.id == record.id)
        {
            return Ok(());
        }
        processes::ensure(&self.sandbox, &self.pod_dir)?;
        self.containers
            .push(Container::create(&self.sandbox, &self.pod_dir, record));
        Ok(())
    }

    fn remove(&mut self, id: &str) -> Result<(), String> {
        let container = self.container(id)?;
        if !container.has_ended() {
            return Err(format!("container {id} has not ended"));
        }
        let record = &container.state.record;
        record
            .remove_files()
            .map_err(|error| format!("cannot remove the files of {id}: {error}"))?;
        let dir = container.dir();
        remove_tree_if_any(dir)
            .map_err(|error| format!("cannot remove {}: {error}", dir.display()))?;
        self.containers
            .retain(|container| container.state.record.id != id);
        Ok(())
    }

    fn execute(
        &mut self,
        client: u64,
        id: &str,
        argv: &[String],
        timeout_ms: u64,
    ) -> Result<(), String> {
        let dir = self.container(id)?.dir().to_owned();
        let fail = |error: &dyn std::fmt::Display| format!("cannot start the exec step: {error}");
        let (reader, writer) = pipe2(OFlag::O_CLOEXEC).map_err(|error| fail(&error))?;
        fcntl(&reader, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).map_err(|error| fail(&error))?;
        let stderr = writer.try_clone().map_err(|error| fail(&error))?;
        let step = Command::new("/proc/self/exe")
            .args(&self.sandbox.step_args)
            .arg("exec")
            .arg(dir)
            .arg(timeout_ms.to_string())
            .args(argv)
            .stdin(Stdio::null())
            .stdout(writer)
            .stderr(stderr)
            .spawn()
            .map_err(|error| fail(&error))?;
        let ended = sys::pidfd_open(step.id() as i32).map_err(|error| fail(&error))?;
        let pipe = Some(fs::File::from(reader));
        self.executions.push(Execution {
            client,
            step,
            ended,
            pipe,
            output: Vec::new(),
        });
        Ok(())
    }

    /// Turns a client's connection into a session, or tells the client why `start` failed.
    fn start_session(
        &mut self,
        client: u64,
        start: impl FnOnce(&mut Self, Session) -> io::Result<()>,
    ) {
        let Some(index) = self.clients.iter().position(|entry| entry.id == client) else {
            return;
        };
        let connection = self.clients[index].stream().try_clone_to_owned();
        match connection.and_then(|connection| start(self, Session(connection))) {
            Ok(()) => self.clients[index].gone = true,
            Err(error) => self.clients[index].send(&Response::Failed(error.to_string())),
        }
    }

    /// Starts a step that serves the session. The shim only reaps it.
    fn spawn(
        &mut self,
        client: u64,
        session: Session,
        id: &str,
        argv: &[String],
        stdio: StdioOptions,
    ) -> io::Result<()> {
        let step = Command::new("/proc/self/exe")
            .args(&self.sandbox.step_args)
            .arg("interactive")
            .arg(self.running(id)?.dir())
            .arg(serde_json::to_string(&stdio)?)
            .args(argv)
            .stdin(session.0)
            .stderr(Stdio::null())
            .spawn()?;
        let ended = sys::pidfd_open(step.id() as i32)?;
        self.executions.push(Execution {
            client,
            step,
            ended,
            pipe: None,
            output: Vec::new(),
        });
        Ok(())
    }

    fn running(&mut self, id: &str) -> io::Result<&mut Container> {
        let container = self.container(id).ok().filter(|one| one.is_running());
        container.ok_or_else(|| io::Error::other("the container is not running"))
    }

    fn container(&mut self, id: &str) -> Result<&mut Container, String> {
        self.containers
            .iter_mut()
            .find(|container| container.state.record.id == id)
            .ok_or_else(|| format!("no container {id}"))
    }

    fn state(&self) -> Response {
        Response::State(
            self.containers
                .iter()
                .map(|container| container.state.clone())
                .collect(),
        )
    }

    fn publish(&mut self) {
        let state = self.state();
        for client in self.clients.iter_mut().filter(|client| client.watches) {
            client.send(&state);
        }
    }

    fn reply(&mut self, client: u64, response: &Response) {
        if let Some(client) = self.clients.iter_mut().find(|entry| entry.id == client) {
            client.send(response);
        }
    }

    /// Whether a shutdown was asked for and nothing runs any more; if so, answers it.
    fn shutdown_is_over(&mut self, now: Instant) -> bool {
        let Some((client, deadline)) = self.shutdown else {
            return false;
        };
        let is_idle =
            self.containers.iter().all(Container::has_ended) && self.attachments.is_empty();
        if !is_idle && now < deadline {
            return false;
        }
        self.publish();
        // The first process of a shared namespace ignores SIGTERM.
        let _ = self.sandbox.cgroups.kill_container(PROCESSES);
        if let Some(client) = client {
            self.reply(client, &Response::Done);
        }
        self.clients.iter_mut().for_each(Client::flush_and_end);
        let _ = fs::remove_file(self.pod_dir.join(SOCKET));
        true
    }
}
