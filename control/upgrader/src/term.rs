//! The rounds of one leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    sync::Arc,
    time::Duration,
};

use fairlead_api::{
    Revision, error_chain,
    upgrade::{Upgrade, UpgradeMachine},
};
use fairlead_objects::{Informer, Object, panic::contain_async};
use fairlead_outbound::ask_nodes;
use fairlead_upgrade::relay::{self, Reply};
use fairlead_writer::Writer;
use jiff::Timestamp;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::{
    Config, PAUSE, await_change, checks, cordon,
    facts::Facts,
    gather, plan, pods,
    work::{self, Task},
};

type Failure = Box<dyn Error + Send + Sync>;

pub(crate) struct Term {
    informer: Informer,
    config: Arc<Config>,
    writer: Writer,
    begun: Timestamp,
    /// The agents that had an order in the last round.
    ordered: BTreeSet<String>,
}

impl Term {
    pub(crate) fn new(informer: Informer, config: Arc<Config>) -> Self {
        Self {
            writer: Writer::new(informer.store().clone(), informer.registry().rules()),
            informer,
            config,
            begun: Timestamp::now(),
            ordered: BTreeSet::new(),
        }
    }

    pub(crate) async fn run(mut self) {
        loop {
            match contain_async("upgrader", &"unknown", self.round()).await {
                Some(Ok(Some(idle_since))) => await_change(self.informer.store(), idle_since).await,
                Some(Ok(None)) | None => {}
                Some(Err(error)) => warn!(error = &*error as &dyn Error, "an Upgrade must wait"),
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the revision that it has seen, if nothing is left to do.
    async fn round(&mut self) -> Result<Option<Revision>, Failure> {
        // A deposed leader must give no order.
        let revision = self.informer.store().linearizable().await?.revision();
        self.informer.reached(revision).await;
        let objects = self.informer.cache();
        let cordoned = cordon::apply(&self.writer, &objects).await;
        let open = (objects.upgrades.iter()).filter(|it| !it.status.phase.is_final());
        let open = Vec::from_iter(open.cloned());
        drop(objects);
        self.withdraw_orders(&open).await;
        for upgrade in &open {
            self.advance(upgrade).await?;
        }
        cordoned?;
        Ok(open.is_empty().then_some(revision))
    }

    /// An order that a stopped runner has not taken must not wait for that runner's next start.
    async fn withdraw_orders(&mut self, open: &[Arc<Upgrade>]) {
        let mut ordered = BTreeSet::new();
        for upgrade in open {
            let agents = (upgrade.status.machines.iter()).filter(|it| it.member.is_empty());
            let has_order = |it: &&UpgradeMachine| {
                work::request(upgrade, it).is_some_and(|request| request.order.is_some())
            };
            ordered.extend(agents.filter(has_order).map(|it| it.name.clone()));
        }
        let former = Vec::from_iter(self.ordered.difference(&ordered).cloned());
        ask_nodes::<Reply>(&*self.config.nodes, former, relay::STREAM).await;
        self.ordered = ordered;
    }

    async fn advance(&self, upgrade: &Upgrade) -> Result<(), Failure> {
        let status = plan::advance(upgrade, &self.work(upgrade).await);
        if status == upgrade.status {
            return Ok(());
        }
        let name = upgrade.object_name();
        if (status.phase, &status.message) != (upgrade.status.phase, &upgrade.status.message) {
            info!(upgrade = %name, phase = ?status.phase, state = ?status.message, "progress");
        }
        // A pause that came meanwhile must hold before the next step begins.
        let change = |stored: &mut Upgrade| {
            if stored.spec == upgrade.spec && stored.status == upgrade.status {
                stored.status = status.clone();
            }
        };
        let uid = upgrade.metadata.uid.as_deref();
        self.writer.update_uncounted(&name, uid, change).await?;
        Ok(())
    }

    /// Does what the stored status asks for.
    async fn work(&self, upgrade: &Upgrade) -> Facts {
        let store = self.informer.store();
        let now = Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default();
        let mut members = gather::members(store).await;
        let leader = members
            .iter()
            .find(|it| it.is_leader)
            .map(|it| it.name.clone());
        let leads = |machine: &UpgradeMachine| leader.as_ref() == Some(&machine.member);
        let (mut refusal, mut backup) = (None, None);
        let task = work::task(upgrade, now);
        let unchosen = match task {
            Some(Task::Check(_) | Task::Drain(_)) => {
                gather::unchosen(store, &members, &upgrade.status.machines).await
            }
            Some(Task::BackUp | Task::HandOver(_)) | None => BTreeMap::new(),
        };
        match task {
            Some(Task::BackUp) => {
                let seconds = work::wait_seconds(&upgrade.spec).unsigned_abs();
                let limit = Duration::from_secs(seconds.into());
                let late = || format!("it did not end in {seconds} s (spec.limits.waitSeconds)");
                let written = timeout(limit, (self.config.back_up)()).await;
                backup = Some(written.unwrap_or_else(|_| Err(late())));
            }
            Some(Task::Check(machine)) => {
                let (catalog, snapshot) = (self.informer.registry().catalog(), store.snapshot());
                refusal = checks::refusal(&upgrade.spec.checks, &machine.name, &catalog, &snapshot);
            }
            Some(Task::HandOver(machine)) if leads(machine) => {
                refusal = store.hand_over(None).await.err().map(|it| it.to_string());
                members = gather::members(store).await;
            }
            Some(Task::Drain(machine)) => refusal = self.drain(upgrade, machine).await.err(),
            Some(Task::HandOver(_)) | None => {}
        }
        let machines = upgrade.status.machines.iter();
        let requests = machines.filter_map(|it| Some((it, work::request(upgrade, it)?)));
        let requests = Vec::from_iter(requests);
        let replies = gather::replies(store, &*self.config.nodes, &requests).await;
        let sessions = (self.config.sessions)().into_iter();
        let connected = sessions.filter(|it| it.connected && it.error.is_empty());
        let findings = self.config.findings.borrow().clone();
        Facts {
            now,
            leading_since: (store.pauses().last())
                .map_or(self.begun, |it| it.wall_ended.max(self.begun)),
            objects: self.informer.cache(),
            members,
            connected: connected.map(|it| it.node).collect(),
            replies,
            unchosen,
            findings: findings.unwrap_or_default(),
            refusal,
            backup,
        }
    }

    /// Evicts the pods that leave. For each other one, it asks whether an eviction would be allowed.
    async fn drain(&self, upgrade: &Upgrade, machine: &UpgradeMachine) -> Result<(), String> {
        let (objects, client) = (self.informer.cache(), (self.config.client)()?);
        let mut outcome = Ok(());
        for (pod, leaves) in pods::of_drain(&objects, &upgrade.spec, machine) {
            if pod.metadata.deletion_timestamp.is_some() {
                continue;
            }
            let name = pod.object_name();
            let eviction = json!({
                "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name.name},
                "deleteOptions": {"preconditions": {"uid": pod.metadata.uid}},
            });
            let (namespace, query) = (&name.namespace, if leaves { "" } else { "?dryRun=All" });
            let path = format!("/api/v1/namespaces/{namespace}/pods/{}/eviction", name.name);
            match client.post(&(path + query), &eviction).await {
                Ok(_) => {}
                Err(fairlead_client::Error::Refused { code, .. }) if code == 404 => {}
                Err(error) => {
                    outcome = outcome.and(Err(format!("{name}: {}", error_chain(&error))))
                }
            }
        }
        outcome
    }
}
