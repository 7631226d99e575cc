//! [`Failover`], the agent's handle on its virtual routers and the sync of flows.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use fairlead_dataplane::Dataplane;
use fairlead_plan::desired::Changes;
use fairlead_proto::octets;
use fairlead_proto_node::Announcement;
use tokio::runtime::{self, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::addresses::{Addresses, Claim};
use crate::checks::Checks;
use crate::metrics::Metrics;
use crate::notifier::Notifier;
use crate::router::{Command, Router};
use crate::settings::{RouterKey, RouterSettings, SyncSettings};
use crate::status::{Status, Statuses};
use crate::sync::{Completions, FlowSync};

/// The time after which a failed change of the maps is tried again, and the interfaces' addresses are checked.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The virtual routers of a balancer, and its sync of flows. Without either, it runs nothing.
pub struct Failover {
    dataplane: Arc<Dataplane>,
    node: String,
    /// The routers' own thread. The agent's threads may wait for the maps' lock, and a late
    /// advertisement would cause a takeover.
    runtime: Option<Runtime>,
    routers: BTreeMap<RouterKey, Running>,
    statuses: watch::Sender<Statuses>,
    changes: watch::Receiver<Statuses>,
    /// Whether the maps have missed a change.
    is_behind: bool,
    addresses: Addresses,
    checks: Checks,
    notifier: Notifier,
    sync: Option<FlowSync>,
    completions: watch::Sender<Completions>,
}

struct Running {
    settings: RouterSettings,
    commands: mpsc::UnboundedSender<Command>,
    task: JoinHandle<()>,
    /// The [`Status::announcements`] that were carried out.
    announcements: u64,
}

impl Failover {
    /// A handle without routers, for the node called `node`.
    ///
    /// # Errors
    /// The sockets for the routers' addresses cannot be opened.
    pub fn new(dataplane: Arc<Dataplane>, node: String) -> io::Result<Self> {
        let (statuses, changes) = watch::channel(Statuses::new());
        Ok(Self {
            dataplane,
            node,
            runtime: None,
            routers: BTreeMap::new(),
            statuses,
            changes,
            is_behind: false,
            addresses: Addresses::open()?,
            checks: Checks::default(),
            notifier: Notifier::default(),
            sync: None,
            completions: watch::Sender::default(),
        })
    }

    /// The source of the routers' and the sync's metrics.
    pub fn metrics(&self) -> Metrics {
        Metrics {
            statuses: self.statuses.subscribe(),
            completions: self.completions.subscribe(),
        }
    }

    /// The announcements that belong into a whole state with these routers.
    pub fn announcements(&self, routers: &[RouterSettings]) -> Vec<Announcement> {
        let held = routers.iter().filter(|router| self.holds(router));
        let addresses = held.flat_map(|router| &router.announced);
        addresses.map(|one| self.announcement(*one)).collect()
    }

    /// Runs exactly these routers and this sync. A router that stays keeps its state. Call it after
    /// the state with [`Self::announcements`] has been applied.
    ///
    /// # Errors
    /// The routers' thread cannot be started.
    pub async fn configure(
        &mut self,
        routers: Vec<RouterSettings>,
        sync: Option<SyncSettings>,
    ) -> io::Result<()> {
        // The sync comes first, because a new router must know whether to wait for flows.
        if self.sync.as_ref().map(FlowSync::settings) != sync.as_ref() {
            if let Some(old) = self.sync.take() {
                old.stop().await;
            }
            let start = |settings| FlowSync::start(settings, &self.dataplane, &self.completions);
            self.sync = sync.map(start);
        }
        let checks = routers.iter().flat_map(RouterSettings::checks);
        self.checks.configure(checks.collect()).await;
        let keys: BTreeSet<RouterKey> = routers.iter().map(RouterSettings::key).collect();
        self.routers.retain(|key, _| keys.contains(key));
        self.statuses
            .send_modify(|statuses| statuses.retain(|key, _| keys.contains(key)));
        for settings in routers {
            match self.routers.get_mut(&settings.key()) {
                Some(running) => {
                    running.settings = settings.clone();
                    let _ended = running.commands.send(Command::Change(Box::new(settings)));
                }
                None => self.start(settings)?,
            }
        }
        Ok(())
    }

    /// Waits until [`Self::follow`] is due. It may be cancelled.
    pub async fn changed(&mut self) {
        tokio::select! {
            _ = self.changes.changed() => {}
            () = tokio::time::sleep(RETRY_PAUSE), if self.is_behind || self.addresses.is_due() => {}
        }
    }

    /// Carries out the routers' present roles: on the interfaces, in the dataplane, and then by the
    /// notify scripts. It must not run while a whole state is being built or applied.
    pub async fn follow(&mut self) {
        let statuses = self.changes.borrow_and_update().clone();
        let is_due_again = self.routers.iter().any(|(key, running)| {
            let status = &statuses[key];
            status.holds && status.announcements != running.announcements
        });
        if is_due_again {
            self.addresses.announce_again();
        }
        let routers = with_statuses(&self.routers, &statuses);
        let masters = routers.iter().filter(|(_, status)| status.is_master());
        let routes = Vec::from_iter(masters.flat_map(|(router, _)| &router.routes));
        self.addresses.set(&claims(&routers), &routes).await;
        self.announce(&statuses, is_due_again).await;
        self.notifier
            .follow(&with_statuses(&self.routers, &statuses));
    }

    /// Makes the dataplane announce the addresses that the routers hold.
    async fn announce(&mut self, statuses: &Statuses, is_due_again: bool) {
        let mut changes = Changes::default();
        for (router, status) in with_statuses(&self.routers, statuses) {
            for &address in &router.announced {
                if self.dataplane.answers_for(address) != status.holds {
                    let wanted = status.holds.then(|| self.announcement(address));
                    changes.announcements.insert(octets(address), wanted);
                }
            }
        }
        let yields = changes.announcements.values().any(Option::is_none);
        if !changes.announcements.is_empty() {
            let generation = self.dataplane.generation();
            if let Err(error) = self.dataplane.apply(Arc::new(changes), generation).await {
                let error = &error as &dyn std::error::Error;
                tracing::error!(error, "the VIPs could not be taken or given up");
                self.is_behind = true;
                return;
            }
        }
        // The new master lacks the flows since the last round.
        if let Some(sync) = self.sync.as_ref().filter(|_| yields) {
            sync.hurry();
        }
        self.is_behind = false;
        for (key, running) in &mut self.routers {
            running.announcements = statuses[key].announcements;
        }
        if is_due_again {
            self.dataplane.announce_again();
        }
    }

    /// Hands the addresses to a partner before the agent ends. Without a partner, the dataplane keeps
    /// its own, but those on interfaces are removed too.
    pub async fn hand_over(&mut self) {
        self.flush().await;
        for running in self.routers.values() {
            let _ended = running.commands.send(Command::Leave);
        }
        self.addresses.set(&[], &[]).await;
        for running in self.routers.values_mut() {
            let _panicked = (&mut running.task).await;
        }
        let statuses = self.statuses.borrow().clone();
        self.announce(&statuses, false).await;
        self.flush().await;
    }

    /// Runs the notify scripts for the agent's end. Call it after [`Self::hand_over`].
    pub async fn stop(mut self) {
        self.checks.configure(BTreeSet::new()).await;
        self.notifier.stop().await;
    }

    async fn flush(&mut self) {
        if let Some(sync) = &mut self.sync {
            sync.flush().await;
        }
    }

    /// A router that does not run yet holds its addresses if the maps announce them.
    fn holds(&self, router: &RouterSettings) -> bool {
        let status = self.statuses.borrow().get(&router.key()).cloned();
        match status {
            Some(status) => status.holds,
            None => (router.announced.iter()).any(|one| self.dataplane.answers_for(*one)),
        }
    }

    fn announcement(&self, address: IpAddr) -> Announcement {
        Announcement {
            address: octets(address),
            node: self.node.clone(),
            uplinks: Vec::new(),
        }
    }

    fn start(&mut self, settings: RouterSettings) -> io::Result<()> {
        let (key, holds) = (settings.key(), self.holds(&settings));
        let runtime = match self.runtime.take() {
            Some(runtime) => runtime,
            None => runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .thread_name("vrrp")
                .enable_all()
                .build()?,
        };
        let status = Status {
            holds,
            group: settings.group_name().map(str::to_owned),
            ..Status::default()
        };
        self.statuses.send_modify(|statuses| {
            statuses.insert(key.clone(), status);
        });
        let (statuses, completions) = (self.statuses.clone(), self.completions.subscribe());
        let results = self.checks.results();
        let router = Router::new(settings.clone(), holds, statuses, completions, results);
        let (commands, received) = mpsc::unbounded_channel();
        let running = Running {
            settings,
            commands,
            task: self.runtime.insert(runtime).spawn(router.run(received)),
            announcements: 0,
        };
        self.routers.insert(key, running);
        Ok(())
    }
}

/// Every router that runs has a status.
fn with_statuses<'a>(
    routers: &'a BTreeMap<RouterKey, Running>,
    statuses: &Statuses,
) -> Vec<(&'a RouterSettings, Status)> {
    let routers = routers.iter();
    let pairs = routers.map(|(key, running)| (&running.settings, statuses[key].clone()));
    pairs.collect()
}

fn claims<'a>(routers: &[(&'a RouterSettings, Status)]) -> Vec<Claim<'a>> {
    let mut claims = Vec::new();
    for (router, status) in routers {
        claims.extend(router.assigned.iter().map(|one| (one, status.is_master())));
    }
    claims
}

impl Drop for Failover {
    fn drop(&mut self) {
        // A plain drop would block, which panics inside the agent's runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
