//! Starts, feeds and stops the log shipper's process.

use std::{
    ffi::OsString, fs::DirBuilder, io, os::unix::fs::DirBuilderExt, path::PathBuf, time::Duration,
};

use fairlead_proto_follower::{Configuration, Pipeline, PipelineStatus, Reply, Request};
use fairlead_supervisor::{Connection, Daemon, Supervisor};
use tokio::time::timeout;

use super::Config;

/// A shipper that takes longer to answer is killed.
const HUNG_MAX: Duration = Duration::from_secs(30);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(30);
/// The flag for a folder that the shipper may read.
const READ: &str = "--read";

pub(super) struct Follower {
    supervisor: Supervisor,
    socket: PathBuf,
    state: PathBuf,
    node: String,
    /// With the pipelines that it was sent last.
    running: Option<(Connection, Option<Vec<Pipeline>>)>,
    generation: u64,
}

impl Follower {
    pub(super) fn new(config: &Config) -> Self {
        let mut arguments: Vec<OsString> = vec![
            "--socket".into(),
            config.socket.clone().into(),
            "--state".into(),
            config.state.clone().into(),
        ];
        for folder in config.readable_folders() {
            arguments.extend([OsString::from(READ), folder.into()]);
        }
        let supervisor = Supervisor::new(Daemon {
            name: "the log shipper of this node",
            program: config.program.clone(),
            arguments,
            socket: config.socket.clone(),
            pause_max: RESTART_PAUSE_MAX,
        });
        Self {
            supervisor: supervisor.minding(READ),
            socket: config.socket.clone(),
            state: config.state.clone(),
            node: config.pods.node_name.to_string(),
            running: None,
            // A shipper may still have a generation of the last agent.
            generation: jiff::Timestamp::now().as_millisecond().unsigned_abs(),
        }
    }

    /// Whether a shipper runs, or has left its positions.
    pub(super) fn exists(&self) -> bool {
        self.state.exists()
    }

    /// Gives the shipper its work, and returns the statuses. Without `pipelines`, it goes on by its own files.
    pub(super) async fn ask(
        &mut self,
        pipelines: Option<Vec<Pipeline>>,
    ) -> io::Result<Vec<PipelineStatus>> {
        let (mut connection, sent) = match self.running.take() {
            Some(running) => running,
            None => (self.start().await?, None),
        };
        let news = pipelines.filter(|pipelines| sent.as_ref() != Some(pipelines));
        self.generation += u64::from(news.is_some());
        let configuration = news.clone().map(|pipelines| Configuration {
            generation: self.generation,
            node: self.node.clone(),
            pipelines,
        });
        let request = Request { configuration };
        let answered = timeout(HUNG_MAX, connection.request::<Reply>(&request)).await;
        let Ok(reply) = answered else {
            connection.kill().await?;
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "it does not answer",
            ));
        };
        let reply = reply?;
        if !reply.error.is_empty() {
            return Err(io::Error::other(reply.error));
        }
        self.running = Some((connection, news.or(sent)));
        Ok(reply.pipelines)
    }

    /// Whether a status follows the last configuration.
    pub(super) fn has_obeyed(&self, status: &PipelineStatus) -> bool {
        status.generation == self.generation
    }

    async fn start(&mut self) -> io::Result<Connection> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.state)?;
        // Two shippers would send each line twice, so an upgrade ends the old one first.
        self.supervisor.connect_alone().await
    }

    /// Ends the shipper, and removes its positions but those in claims.
    pub(super) async fn stop(&mut self) -> io::Result<()> {
        self.running = None;
        if self.exists() {
            fairlead_supervisor::stop(&self.socket).await?;
            fairlead_files::remove_tree_if_any(&self.state)?;
        }
        Ok(())
    }

    pub(super) async fn back_off(&mut self, error: &io::Error) {
        self.supervisor.back_off(error).await;
    }
}
