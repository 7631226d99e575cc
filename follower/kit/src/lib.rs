//! Runs the real log shipper for tests and benchmarks, and plays its agent, a container and a receiver.
//!
//! Everything here panics if it fails. Refuses to know: the shipper's insides.

#![forbid(unsafe_code)]

mod container;
mod receiver;

use std::{
    panic::Location,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use fairlead_proto_follower::log_output::Output;
use fairlead_proto_follower::{Configuration, Pipeline, PipelineStatus, Reply, Request};
use fairlead_supervisor::{Connection, Daemon, Supervisor};
use tempfile::TempDir;
use testkit::Deadline;
use tokio::{
    net::UnixStream,
    process::{Child, Command},
};

pub use self::{container::Container, receiver::Receiver};

/// The name of the node in the records.
pub const NODE: &str = "node-1";
const SOCKET: &str = "follower.sock";
const DEADLINE: Duration = Duration::from_secs(120);

/// A shipper's process. It is killed when dropped.
pub struct Follower {
    process: Child,
    agent: Connection,
    program: PathBuf,
    folder: TempDir,
    logs: Option<PathBuf>,
    generation: u64,
}

impl Follower {
    /// Without pipelines. In the shipper's own tests, `program` is `env!("CARGO_BIN_EXE_fairlead-follower")`.
    pub async fn start(program: impl Into<PathBuf>) -> Self {
        Self::start_reading(program, None).await
    }

    /// As [`start`](Self::start). With `logs`, it can read only that folder.
    pub async fn start_reading(program: impl Into<PathBuf>, logs: Option<PathBuf>) -> Self {
        let (program, folder) = (program.into(), tempfile::tempdir().unwrap());
        let (process, agent) = launch(&program, folder.path(), logs.as_deref()).await;
        Self {
            process,
            agent,
            program,
            folder,
            logs,
            generation: 0,
        }
    }

    /// The process's id.
    pub fn pid(&self) -> u32 {
        self.process.id().expect("the log shipper runs")
    }

    /// The folder of its positions and its configuration.
    pub fn state(&self) -> PathBuf {
        self.folder.path().join("state")
    }

    /// Kills it with SIGKILL, and waits until it has ended.
    pub async fn kill(&mut self) {
        self.process.kill().await.unwrap();
    }

    /// Starts another process with the same state, and returns the earlier one. It gets no configuration.
    pub async fn start_again(&mut self) -> Child {
        let (process, agent) =
            launch(&self.program, self.folder.path(), self.logs.as_deref()).await;
        self.agent = agent;
        std::mem::replace(&mut self.process, process)
    }

    /// Replaces all pipelines, and waits until each follows its new settings.
    pub async fn configure(&mut self, pipelines: &[Pipeline]) {
        assert_eq!(self.offer(pipelines).await.error, "");
        let generation = self.generation;
        for pipeline in pipelines {
            (self.until(&pipeline.key, |status| status.generation == generation)).await;
        }
    }

    /// Sends a configuration that may be refused.
    pub async fn offer(&mut self, pipelines: &[Pipeline]) -> Reply {
        self.generation += 1;
        let configuration = Some(Configuration {
            generation: self.generation,
            node: NODE.into(),
            pipelines: pipelines.to_vec(),
        });
        self.ask(&Request { configuration }).await
    }

    /// The status of the pipeline with this key, once it has started.
    pub async fn status(&mut self, key: &str) -> Option<PipelineStatus> {
        let mut all = self.ask(&Request::default()).await.pipelines.into_iter();
        all.find(|status| status.key == key)
    }

    /// Waits for a status that meets the condition.
    pub async fn until(
        &mut self,
        key: &str,
        condition: impl Fn(&PipelineStatus) -> bool,
    ) -> PipelineStatus {
        let (deadline, look) = (deadline(), async || self.status(key).await);
        let met = deadline.until_seen(key, look, |last| last.as_ref().is_some_and(&condition));
        met.await.unwrap().expect("it has met the condition")
    }

    async fn ask(&mut self, request: &Request) -> Reply {
        let reply = tokio::time::timeout(DEADLINE, self.agent.request(request)).await;
        reply.expect("the log shipper answers").unwrap()
    }
}

/// A pipeline with the default settings, and without sources.
pub fn pipeline(key: &str, output: Output) -> Pipeline {
    Pipeline {
        key: key.into(),
        name: key.into(),
        output: Some(output),
        ..Pipeline::default()
    }
}

/// Waits until the condition holds. A failure names the caller's line.
#[track_caller]
pub fn until(condition: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    let what = format!("the condition at {}", Location::caller());
    async move { deadline().until_async(&what, condition).await.unwrap() }
}

fn deadline() -> Deadline {
    Deadline::after(DEADLINE).every_ms(10)
}

async fn launch(program: &Path, folder: &Path, logs: Option<&Path>) -> (Child, Connection) {
    let socket = folder.join(SOCKET);
    let _of_the_earlier_process = std::fs::remove_file(&socket);
    let mut process = Command::new(program)
        .arg("--socket")
        .arg(&socket)
        .arg("--state")
        .arg(folder.join("state"))
        .args(
            logs.into_iter()
                .flat_map(|logs| [Path::new("--read"), logs]),
        )
        .env("RUST_LOG", "warn")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    until(async || {
        assert_eq!(process.try_wait().unwrap(), None);
        UnixStream::connect(&socket).await.is_ok()
    })
    .await;
    // The supervisor adopts the process.
    let mut supervisor = Supervisor::new(Daemon {
        name: "the log shipper",
        program: program.into(),
        arguments: Vec::new(),
        socket,
        pause_max: Duration::ZERO,
    });
    (process, supervisor.connect().await.unwrap())
}
