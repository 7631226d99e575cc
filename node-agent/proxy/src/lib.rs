//! The agent's side of the node's proxy. It runs the process while the node has a listener, sends it the items as
//! they change, and tells how far it has come.
//!
//! Refuses to know: what an item means, other than its namespace and a listener's port; the maps; the session.

#![forbid(unsafe_code)]

mod access_log;
mod keeper;
mod outlet;
mod wanted;

use std::{
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use fairlead_proto_node::ProxyStatus;
use fairlead_proto_proxy::{Traffic, Update};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinHandle,
    time::timeout,
};

pub use crate::wanted::Items;
use crate::{
    keeper::Keeper,
    outlet::{Outlet, Progress},
    wanted::Wanted,
};

/// How long a question about the traffic may take, and how many may wait.
const QUESTION_MAX: Duration = Duration::from_secs(5);
const QUESTIONS_MAX: usize = 16;

/// How to run the proxy.
#[derive(Clone, Debug)]
pub struct Config {
    /// The file `fairlead-proxy`.
    pub program: PathBuf,
    /// Where the proxy listens for the agent.
    pub socket: PathBuf,
    /// The folder of the proxy's state. It exists only while the node has a listener.
    pub state: PathBuf,
    /// The folder of the access log.
    pub logs: PathBuf,
    /// The arguments besides those for these paths.
    pub arguments: Vec<OsString>,
}

impl Config {
    /// The present file of the access log.
    pub fn access_log(&self) -> PathBuf {
        self.logs.join("access.log")
    }
}

/// Stands for all updates up to some moment.
#[derive(Clone, Copy, Debug)]
pub struct Ticket(u64);

/// A task keeps the proxy running until this is dropped. The process outlives it.
pub struct ProxyHandle {
    wanted: watch::Sender<Wanted>,
    progress: watch::Receiver<Progress>,
    status: watch::Receiver<Option<ProxyStatus>>,
    questions: mpsc::Sender<oneshot::Sender<Traffic>>,
    keeper: JoinHandle<()>,
}

impl ProxyHandle {
    /// Adopts or starts the proxy if it has a state on disk. Must be called in a runtime.
    pub fn start(config: Config) -> Self {
        let (wanted, followed) = watch::channel(Wanted::default());
        let (questions, asked) = mpsc::channel(QUESTIONS_MAX);
        let outlet = Outlet::default();
        Self {
            wanted,
            progress: outlet.progress.subscribe(),
            status: outlet.status.subscribe(),
            questions,
            keeper: tokio::spawn(Keeper::new(config, followed, asked, outlet).run()),
        }
    }

    /// Takes a change in, and returns at once. The first must be a whole state.
    pub fn update(&self, update: Update) {
        self.wanted.send_modify(|wanted| wanted.take(update));
    }

    /// The ticket for all updates so far.
    pub fn ticket(&self) -> Ticket {
        Ticket(self.wanted.borrow().serial)
    }

    /// Waits until the proxy serves by the updates of `ticket`, or is broken. A proxy that does not answer for 5 s
    /// counts as broken.
    pub async fn reached(&self, ticket: Ticket) {
        let mut progress = self.progress.clone();
        let is_over = |now: &Progress| now.is_away || now.serial >= ticket.0;
        let _keeper_ended = progress.wait_for(is_over).await;
    }

    /// The ports at which the proxy listens, and its lasting faults. `None` while they are unknown.
    pub fn status(&self) -> watch::Receiver<Option<ProxyStatus>> {
        self.status.clone()
    }

    /// The newest items, by key. They include TLS keys. Empty until the control plane has sent them.
    pub fn items(&self) -> Items {
        self.wanted.borrow().items.clone().unwrap_or_default()
    }

    /// The proxy's counters. `None` if no proxy runs, or if it does not answer in time.
    pub async fn traffic(&self) -> Option<Traffic> {
        let (responder, answered) = oneshot::channel();
        self.questions.try_send(responder).ok()?;
        timeout(QUESTION_MAX, answered).await.ok()?.ok()
    }

    /// Ends the proxy and its predecessors with their connections, and removes its state and its logs. No agent may be running.
    ///
    /// # Errors
    /// It does not end, or its state cannot be removed.
    pub async fn destroy(config: &Config) -> io::Result<()> {
        fairlead_supervisor::kill(&config.socket).await?;
        remove_folder(&config.state).and_then(|()| remove_folder(&config.logs))
    }
}

impl Drop for ProxyHandle {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

fn remove_folder(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
