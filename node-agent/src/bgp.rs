//! Keeps the speaker's routes in step with the maps: an address is announced only while the maps hold it.

mod held;
mod plan;
mod view;
mod wanted;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use fairlead_api::BackendId;
use fairlead_bgp::Speaker;
use fairlead_dataplane::Dataplane;
use fairlead_plan::desired::inquiry::server_checks;
use fairlead_proto::octets;
use fairlead_proto_bgp::Settings;
use fairlead_views::{bgp as views, vitals::BgpSession};
use tokio::{
    process::Command,
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until, timeout},
};

pub(crate) use self::wanted::Wanted;
use self::{
    held::Held,
    plan::{Plan, Stage, plan},
};

/// How long routes carry the community `graceful-shutdown` before they are withdrawn.
const NOTICE: Duration = Duration::from_secs(1);
/// The time that routers get to act on a withdrawal, while the node still forwards.
const CONVERGENCE: Duration = Duration::from_secs(1);
/// A shutdown waits this long for systemd or the speaker.
const CLOSING_MAX: Duration = Duration::from_secs(5);
/// How often the speaker is asked about its sessions, for the control plane.
const LOOK_PERIOD: Duration = Duration::from_secs(2);
/// A plan reads all services. The pause after it is so many times as long as it took.
const PAUSE_FACTOR: u32 = 10;

/// The node's side of BGP. Without a peer it has no process and no timer.
pub(crate) struct Bgp {
    speaker: Speaker,
    dataplane: Arc<Dataplane>,
    addresses: Vec<IpAddr>,
    /// `None` until the node knows. The speaker keeps the routes of the last agent meanwhile.
    wanted: watch::Sender<Option<Arc<Wanted>>>,
    is_shutting_down: watch::Sender<bool>,
    judged: watch::Sender<BTreeSet<BackendId>>,
    /// As in the last [`Plan`].
    withheld: watch::Sender<BTreeMap<String, Vec<String>>>,
}

impl Bgp {
    /// Adopts the speaker of `folder`, if one runs. The folder must not survive a reboot. `addresses` are the node's own.
    pub(crate) fn open(folder: PathBuf, addresses: Vec<IpAddr>, dataplane: Arc<Dataplane>) -> Self {
        Self {
            // The link follows the running binary even when an upgrade has replaced the file.
            speaker: Speaker::start("/proc/self/exe".into(), folder),
            dataplane,
            addresses,
            wanted: watch::Sender::default(),
            is_shutting_down: watch::Sender::default(),
            judged: watch::Sender::default(),
            withheld: watch::Sender::default(),
        }
    }

    /// Takes the checked backends whose health the dataplane knows. Any other looks healthy, even if it is down.
    pub(crate) fn judged(&self) -> watch::Sender<BTreeSet<BackendId>> {
        self.judged.clone()
    }

    pub(crate) fn follow(&self, wanted: Wanted) {
        if self.wanted.borrow().as_deref() != Some(&wanted) {
            self.wanted.send_replace(Some(Arc::new(wanted)));
        }
    }

    /// Plans after every change. Never returns.
    pub(crate) async fn keep(&self) {
        let (mut wanted, mut stopping) =
            (self.wanted.subscribe(), self.is_shutting_down.subscribe());
        let (mut in_force, mut unhealthy) = (self.dataplane.in_force(), self.dataplane.unhealthy());
        let (mut judged, mut drain_ends) = (self.judged.subscribe(), self.dataplane.drain_ends());
        let mut departure = Departure::default();
        loop {
            let begun = Instant::now();
            let known = wanted.borrow_and_update().clone();
            let is_stopping = *stopping.borrow_and_update();
            let is_in_use = has_peers(&known);
            if let Some(known) = known {
                let stage = departure.advance(known.is_drained, is_stopping, begun);
                let backends = judged.borrow_and_update().clone();
                self.announce(known, stage, Some(backends)).await;
            }
            sleep((begun.elapsed() * PAUSE_FACTOR).min(NOTICE)).await;
            let notice_end = departure.notice_end.filter(|end| *end > begun);
            // `self` holds all the senders.
            tokio::select! {
                _ = wanted.changed() => {}
                _ = stopping.changed() => {}
                _ = in_force.changed(), if is_in_use => {}
                _ = unhealthy.changed(), if is_in_use => {}
                _ = drain_ends.changed(), if is_in_use => {}
                _ = judged.changed(), if is_in_use => {}
                () = sleep_until(notice_end.unwrap_or(begun)), if notice_end.is_some() => {}
            }
        }
    }

    async fn announce(
        &self,
        wanted: Arc<Wanted>,
        stage: Stage,
        judged: Option<BTreeSet<BackendId>>,
    ) {
        if let Some(mut plan) = self.plan(wanted, stage, judged).await {
            plan.settings.addresses = self.addresses.iter().copied().map(octets).collect();
            self.withheld.send_replace(plan.withheld);
            self.speaker.set(plan.settings);
        }
    }

    /// `None` until a restarted agent has applied a state, and while `judged` lacks one of its checked backends.
    async fn plan(
        &self,
        wanted: Arc<Wanted>,
        stage: Stage,
        judged: Option<BTreeSet<BackendId>>,
    ) -> Option<Plan> {
        if wanted.peers.is_empty() {
            return Some(Plan::default());
        }
        let dataplane = Arc::clone(&self.dataplane);
        let planning = spawn_blocking(move || {
            let lapsed = dataplane.lapsed();
            let (desired, is_below) = (dataplane.applied()?, |id| dataplane.is_below_quorum(id));
            if let Some(judged) = judged
                && !server_checks(&desired)
                    .iter()
                    .all(|check| judged.contains(&check.backend))
            {
                return None;
            }
            let held = Held::of(&desired, &lapsed, is_below, &wanted.failover_vips);
            Some(plan(&wanted, &held, stage))
        });
        planning.await.ok().flatten()
    }

    /// Withdraws the VIPs, and waits until routers have acted. With `false`, the shutdown was cancelled.
    pub(crate) async fn set_shutting_down(&self, begins: bool) {
        self.is_shutting_down.send_replace(begins);
        if begins && self.has_peers() {
            sleep(NOTICE + CONVERGENCE).await;
        }
    }

    /// For the agent's end, after [`Self::keep`]. Withdraws the VIPs that a VRRP partner has taken.
    pub(crate) async fn follow_hand_over(&self) {
        let wanted = self.wanted.borrow().clone();
        let Some(wanted) = wanted.filter(|it| !it.failover_vips.is_empty()) else {
            return;
        };
        let stage = Departure::default().advance(wanted.is_drained, false, Instant::now());
        // The checks have ended, so no further backend will be judged.
        self.announce(wanted, stage, None).await;
        self.wait_for_speaker().await;
    }

    /// For the agent's end. If the machine is shutting down, this closes the sessions. systemd would kill the speaker,
    /// and routers would then keep its routes for a graceful restart.
    pub(crate) async fn close(&self) {
        if !self.has_peers() || !is_machine_stopping().await {
            return;
        }
        self.speaker.set(Settings::default());
        self.wait_for_speaker().await;
        sleep(CONVERGENCE).await;
    }

    async fn wait_for_speaker(&self) {
        if timeout(CLOSING_MAX, self.speaker.settled()).await.is_err() {
            tracing::warn!("the BGP speaker has not withdrawn the routes in time");
        }
    }

    fn has_peers(&self) -> bool {
        has_peers(&self.wanted.borrow())
    }

    /// The view `bgp`.
    pub(crate) async fn view(&self) -> Vec<views::Peer> {
        let wanted = self.wanted.borrow().clone();
        let Some(wanted) = wanted.filter(|it| !it.peers.is_empty()) else {
            return Vec::new();
        };
        let status = self.speaker.status().await;
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let (now, withheld) = (now.unwrap_or_default().as_secs(), self.withheld.borrow());
        let peers = wanted.peers.iter().map(|wanted| {
            let mut peer = view::peer(wanted, &status, now);
            let reasons = withheld.get(&wanted.name).into_iter().flatten();
            peer.withheld.extend(reasons.cloned());
            peer
        });
        peers.collect()
    }

    pub(crate) async fn metrics(&self) -> String {
        view::metrics(&self.view().await)
    }

    /// The sessions for the node's vitals.
    pub(crate) async fn sessions(&self) -> Vec<BgpSession> {
        view::vitals(self.view().await)
    }

    /// Waits until the sessions differ from `known`, and returns them.
    pub(crate) async fn changed_sessions(&self, known: &[BgpSession]) -> Vec<BgpSession> {
        loop {
            if known.is_empty() {
                // `self` holds the sender.
                drop(self.wanted.subscribe().wait_for(has_peers).await);
            }
            sleep(LOOK_PERIOD).await;
            let sessions = self.sessions().await;
            if sessions != known {
                return sessions;
            }
        }
    }
}

/// Times the notice before a drain or a shutdown.
#[derive(Default)]
struct Departure {
    has_served: bool,
    notice_end: Option<Instant>,
}

impl Departure {
    fn advance(&mut self, is_drained: bool, is_stopping: bool, now: Instant) -> Stage {
        if !is_drained && !is_stopping {
            (self.has_served, self.notice_end) = (true, None);
            return Stage::Serving;
        }
        // An agent that starts on a drained node must not bring the routes back for a notice.
        let notice = if self.has_served {
            NOTICE
        } else {
            Duration::ZERO
        };
        match now < *self.notice_end.get_or_insert(now + notice) {
            true => Stage::Leaving,
            false if is_stopping => Stage::Gone,
            false => Stage::Drained,
        }
    }
}

fn has_peers(wanted: &Option<Arc<Wanted>>) -> bool {
    wanted.as_ref().is_some_and(|it| !it.peers.is_empty())
}

/// Tells a shutdown from a restart of the agent, which both end it by SIGTERM.
async fn is_machine_stopping() -> bool {
    let mut command = Command::new("systemctl");
    command.arg("is-system-running").kill_on_drop(true);
    let asked = timeout(CLOSING_MAX, command.output()).await;
    matches!(asked, Ok(Ok(response)) if response.stdout.trim_ascii() == b"stopping")
}

#[cfg(test)]
mod tests {
    use super::{Stage::*, *};

    #[test]
    fn only_a_node_that_has_served_gives_notice() {
        let (mut departure, start) = (Departure::default(), Instant::now());
        for (notices, is_drained, is_stopping, expected) in [
            (0, true, false, Drained),
            (1, false, false, Serving),
            (2, true, false, Leaving),
            (3, true, false, Drained),
            (3, true, true, Gone),
            (4, false, false, Serving),
            (5, false, true, Leaving),
            (6, false, true, Gone),
        ] {
            let stage = departure.advance(is_drained, is_stopping, start + NOTICE * notices);
            assert_eq!(stage, expected, "after {notices}");
        }
    }
}
