//! The task that starts, feeds and stops the process.

use std::{
    ffi::OsString, fs::DirBuilder, io, os::unix::fs::DirBuilderExt, pin::pin, time::Duration,
};

use fairlead_proto_proxy::{ReadTraffic, Reply, Request, Traffic, request};
use fairlead_supervisor::{Connection, Daemon, Supervisor};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{sleep, timeout},
};

use crate::{Config, access_log, outlet::Outlet, remove_folder, wanted::Wanted};

/// A proxy that takes longer to start or to answer leaves the VIPs, and rollouts go on without it.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(5);
/// A proxy that takes this much longer still is killed.
const HUNG_MAX: Duration = Duration::from_secs(25);
/// How often a proxy is asked for its faults. The question also finds one that hangs.
const LOOK_PERIOD: Duration = Duration::from_secs(2);
/// How long a proxy serves after its last listener has gone, because other nodes may learn of that later.
const LINGER: Duration = Duration::from_secs(1);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Keeper {
    config: Config,
    supervisor: Supervisor,
    wanted: watch::Receiver<Wanted>,
    questions: mpsc::Receiver<oneshot::Sender<Traffic>>,
    outlet: Outlet,
}

impl Keeper {
    pub(crate) fn new(
        config: Config,
        wanted: watch::Receiver<Wanted>,
        questions: mpsc::Receiver<oneshot::Sender<Traffic>>,
        outlet: Outlet,
    ) -> Self {
        let mut arguments: Vec<OsString> = vec![
            "--socket".into(),
            config.socket.clone().into(),
            "--state".into(),
            config.state.clone().into(),
            "--access-log".into(),
            config.access_log().into(),
        ];
        arguments.extend_from_slice(&config.arguments);
        let supervisor = Supervisor::new(Daemon {
            name: "the proxy of this node",
            program: config.program.clone(),
            arguments,
            socket: config.socket.clone(),
            pause_max: RESTART_PAUSE_MAX,
        })
        .minding("--address");
        Self {
            config,
            supervisor,
            wanted,
            questions,
            outlet,
        }
    }

    pub(crate) async fn run(mut self) {
        loop {
            let wanted = self.wanted.borrow_and_update().clone();
            let is_needed = match wanted.items {
                Some(_) => !wanted.is_idle(),
                None => self.config.state.exists(),
            };
            let outcome = if is_needed {
                self.serve().await
            } else {
                self.rest(&wanted).await
            };
            if let Err(error) = outcome {
                self.outlet.give_up(&error);
                let is_idle = async { self.wanted.wait_for(Wanted::is_idle).await.is_ok() };
                tokio::select! {
                    () = self.supervisor.back_off(&error) => {}
                    true = is_idle, if is_needed => {}
                }
            }
        }
    }

    /// Stops a proxy that is no longer needed, and waits for the next update.
    async fn rest(&mut self, wanted: &Wanted) -> io::Result<()> {
        if wanted.is_idle() {
            patiently(&self.outlet, self.supervisor.retire_predecessor()).await?;
            patiently(&self.outlet, fairlead_supervisor::stop(&self.config.socket)).await?;
            remove_folder(&self.config.state)?;
        }
        self.outlet.serves(wanted, Vec::new());
        loop {
            tokio::select! {
                _ = self.wanted.changed() => return Ok(()),
                // A dropped question means that no proxy runs.
                Some(_question) = self.questions.recv() => {}
            }
        }
    }

    /// Keeps one process current, until it fails or is no longer needed.
    async fn serve(&mut self) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.config.state)?;
        std::fs::create_dir_all(&self.config.logs)?;
        let mut connection = patiently(&self.outlet, self.supervisor.connect()).await?;
        let outcome = self.converse(&mut connection).await;
        if matches!(&outcome, Err(error) if error.kind() == io::ErrorKind::TimedOut) {
            connection.kill().await?;
        }
        outcome
    }

    async fn converse(&mut self, connection: &mut Connection) -> io::Result<()> {
        let mut sent = None;
        loop {
            let wanted = self.wanted.borrow_and_update().clone();
            if wanted.is_idle() {
                sleep(LINGER).await;
                return Ok(());
            }
            // An empty request asks only for the faults.
            let request = Request {
                request: wanted.since(sent.as_ref()).map(request::Request::Update),
            };
            let reply: Reply = patiently(&self.outlet, connection.request(&request)).await?;
            self.outlet.serves(&wanted, reply.faults);
            if let Err(error) = access_log::restore(&self.config) {
                tracing::debug!(%error, "cannot restore the proxy's access log");
            }
            sent = wanted.items;
            // If the saved state was unusable, only the predecessor can serve until the control plane answers.
            if sent.is_some() || reply.generation > 0 {
                let retiring = self.supervisor.retire_predecessor();
                let retiring = tokio::spawn(async move {
                    if let Err(error) = retiring.await {
                        tracing::warn!(%error, "the previous proxy does not stop: end its process");
                    }
                });
                // One that hangs is killed later, which updates must not wait for.
                let _goes_on = timeout(RESPONSE_WAIT_MAX, retiring).await;
            }
            tokio::select! {
                _ = self.wanted.changed() => {}
                () = sleep(LOOK_PERIOD) => {}
                Some(question) = self.questions.recv() => {
                    let request = Request { request: Some(request::Request::ReadTraffic(ReadTraffic {})) };
                    let reply: Reply = patiently(&self.outlet, connection.request(&request)).await?;
                    let _nobody_waits = question.send(reply.traffic.unwrap_or_default());
                }
                error = connection.closed() => return Err(error),
            }
        }
    }
}

/// Waits for the process, but does not let the cluster wait as long.
async fn patiently<T>(outlet: &Outlet, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let mut work = pin!(work);
    if let Ok(outcome) = timeout(RESPONSE_WAIT_MAX, &mut work).await {
        return outcome;
    }
    let silence = io::Error::new(io::ErrorKind::TimedOut, "it does not answer");
    outlet.give_up(&silence);
    timeout(HUNG_MAX, work).await.unwrap_or(Err(silence))
}
