//! The leader's work: compiling states, assigning VIPs, marking silent nodes, releasing pods.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use fairlead_api::Revision;
use fairlead_ingress::is_for_proxies;
use fairlead_objects::{Cache, Change, Changed, Informer, Object, Observer};
use fairlead_registry::{step_aside, step_aside_if};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};
use tracing::{debug, warn};

use crate::{
    announcements::{self, Announcer},
    bgp,
    compile::{self, Input, Memory},
    identities::Identities,
    liveness::LOOK_PERIOD,
    log_pipelines,
    rejected::{Reporter, Topic},
    reports::is_declared_dead,
    shared::Shared,
    silence::Marker,
};

/// One term of this member as the leader.
pub(crate) struct Term<'a> {
    pub(crate) shared: &'a Shared,
}

impl Term<'_> {
    /// Compiles after every change that matters, until dropped or the store closes.
    pub(crate) async fn publish(&self) {
        let snapshot = loop {
            match self.shared.store.linearizable().await {
                Ok(snapshot) => break snapshot,
                Err(cause) => {
                    warn!(
                        error = &cause as &dyn std::error::Error,
                        "the lead is not confirmed yet"
                    );
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        };
        let predecessor_heard = self.shared.store.leadership().borrow().predecessor_heard;
        self.shared.liveness.begin(predecessor_heard);
        self.shared.departures.begin();
        let (base, mut identities) = (snapshot.revision(), Identities::load(&snapshot));
        // For the whole term it would keep the old version of every object that changes.
        drop(snapshot);
        let (informer, config) = (&self.shared.informer, &self.shared.config);
        let pending = Arc::new(PendingChanges::default());
        let observed = Arc::clone(&pending);
        let observer: Arc<Observer> =
            Arc::new(move |change: &Change, _: &Cache| observed.record(change));
        informer.follow(&observer).await;
        pending.demand_compilation();
        let compiling = async {
            // An empty cache would empty every node.
            informer.reached(base).await;
            let mut memory = Memory::default();
            loop {
                pending.changed.notified().await;
                tokio::join!(tokio::time::sleep(config.gather), self.shared.pace.wait());
                if !pending.must_compile.swap(false, Ordering::Relaxed)
                    && memory.absorb_unused_objects(&informer.cache())
                {
                    continue;
                }
                if let Err(cause) = self.compile(informer, &mut identities, &mut memory).await {
                    warn!(
                        error = &cause as &dyn std::error::Error,
                        "not published; trying again"
                    );
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    identities = Identities::load(&self.shared.store.snapshot());
                    // The ids may have changed.
                    memory = Memory::default();
                    pending.demand_compilation();
                }
            }
        };
        let claiming = async {
            loop {
                self.shared.logs.claimed.notified().await;
                pending.demand_compilation();
            }
        };
        tokio::select! {
            () = compiling => {}
            () = claiming => {}
            () = log_pipelines::keep_statuses(self.shared) => {}
            () = bgp::keep_statuses(self.shared) => {}
            () = crate::crowded_out::keep_statuses(self.shared) => {}
            () = self.announce(informer) => {}
            () = self.mark_silence(informer, base) => {}
            () = self.let_pods_go() => {}
            () = self.report(Topic::Rejected, informer, base) => {}
            () = self.report(Topic::Unannounced, informer, base) => {}
            () = self.report(Topic::CrowdedOut, informer, base) => {}
        }
    }

    /// Gives every VIP an announcing node, whenever the nodes or the VIPs change.
    async fn announce(&self, informer: &Informer) {
        let announcer = Announcer::new(self.shared.writer.clone(), &self.shared.recorder);
        let mut states = self.shared.states.subscribe();
        let mut look = Instant::now();
        let mut before = None;
        loop {
            tokio::select! {
                // The sender lives as long as `self`.
                _ = states.changed() => {}
                () = sleep_until(look) => {}
            }
            look = Instant::now() + LOOK_PERIOD;
            let Some(state) = states.borrow_and_update().clone() else {
                continue;
            };
            let next_change = self.shared.liveness.next_look(state.announcers.iter());
            let node_states = self.shared.liveness.node_states(state.announcers.iter());
            let now = (state.generation, node_states);
            if before.as_ref() == Some(&now) {
                look = next_change;
                continue;
            }
            let cache = informer.cache();
            let (written, has_failed) = announcer
                .reconcile(&cache, &state.vips, &state.reaches, &now.1)
                .await;
            before = (!has_failed).then_some(now);
            // Wait until the cache has these writes before planning again.
            if let Some(revision) = written {
                informer.reached(revision).await;
            }
        }
    }

    /// Marks nodes that fall silent, and those that are back.
    async fn mark_silence(&self, informer: &Informer, base: Revision) {
        let marker = Marker::new(self.shared.writer.clone(), &self.shared.recorder);
        // "Most nodes" can only be counted once all nodes are known.
        informer.reached(base).await;
        loop {
            let cache = informer.cache();
            let expected = cache.nodes.iter().filter(|node| !is_declared_dead(node));
            let names: BTreeSet<_> = expected.map(|node| node.object_name().name).collect();
            let look = self.shared.liveness.next_look(names.iter());
            self.shared.liveness.expect(names);
            // Wait until the cache has a written mark before planning again.
            let written = marker.reconcile(&cache, &self.shared.liveness).await;
            if let Some(revision) = written {
                informer.reached(revision).await;
            }
            sleep_until(look).await;
        }
    }

    /// Tells users of each new state's problems.
    async fn report(&self, topic: Topic, informer: &Informer, base: Revision) {
        informer.reached(base).await;
        let (writer, recorder) = (self.shared.writer.clone(), &self.shared.recorder);
        let mut reporter = Reporter::new(topic, writer, recorder, &informer.cache());
        let mut states = self.shared.states.subscribe();
        loop {
            let state = states.borrow_and_update().clone();
            if let Some(problems) = state.map(|state| topic.problems(&state).clone()) {
                match reporter.reconcile(&informer.cache(), &problems).await {
                    // The next round must see these conditions.
                    Ok(Some(revision)) => informer.reached(revision).await,
                    Ok(None) => {}
                    Err(cause) => {
                        warn!(
                            error = &cause as &dyn std::error::Error,
                            "a Service's condition is not written; trying again"
                        );
                        tokio::time::sleep(Duration::from_secs(1)).await;
                        continue;
                    }
                }
            }
            // The sender lives as long as `self`.
            let _ = states.changed().await;
        }
    }

    /// Releases the pods to which no node sends new connections any more.
    async fn let_pods_go(&self) {
        let Shared {
            departures,
            progress,
            states,
            ..
        } = self.shared;
        let (mut changes, mut progress) = (states.subscribe(), progress.watch());
        loop {
            let is_held = |generation| !self.shared.may_forward_by_older(generation);
            // Only a new state brings further pods.
            if departures.let_go(is_held) {
                progress.moved().await;
            } else {
                // The sender lives as long as `self`.
                let _ = changes.changed().await;
            }
        }
    }

    async fn compile(
        &self,
        informer: &Informer,
        identities: &mut Identities,
        memory: &mut Memory,
    ) -> Result<(), crate::identities::Error> {
        let (mut cache, begun) = (informer.cache(), Instant::now());
        step_aside(|| memory.compile_proxies(&mut cache));
        let before = memory.cluster().filter(|_| !identities.is_short());
        let wanted = step_aside_if(before.is_none(), || {
            compile::wanted(&cache, before, identities)
        });
        identities.ensure(&wanted, &self.shared.store).await?;
        if identities.is_crowded() {
            let all = step_aside(|| compile::wanted(&cache, None, identities));
            // The first frees the ids of the Services that give way, and the second hands them on.
            identities.ensure(&all, &self.shared.store).await?;
            identities.ensure(&all, &self.shared.store).await?;
        }
        memory.set_claims(self.shared.logs.claims());
        let input = Input {
            cache: &cache,
            identities,
            parameters: &self.shared.config.parameters,
            node_port: self.shared.config.node_port,
        };
        // The first compilation covers the whole cluster, and so does one after a change of the networks.
        let compiled = step_aside(|| compile::compile(&input, memory));
        let exists = |node: &str| compiled.workloads.contains_key(node);
        self.shared.progress.retain(exists);
        self.shared.stragglers.retain(exists);
        debug!(
            generation = compiled.generation.0,
            services = compiled.dataplane.services.len(),
            "compiled"
        );
        self.shared.compilations.observe(begun.elapsed());
        self.shared.departures.record(&compiled, &cache);
        let (nodes, sessions) = (cache.nodes.count(), self.shared.sessions().len());
        self.shared
            .pace
            .begin(compiled.generation, begun, nodes, sessions);
        self.shared.states.send_replace(Some(Arc::new(compiled)));
        Ok(())
    }
}

/// What has happened since the last compilation.
#[derive(Default)]
struct PendingChanges {
    changed: Notify,
    /// A change of a ConfigMap or Secret leaves this unset, because most of them concern no node.
    must_compile: AtomicBool,
}

impl PendingChanges {
    fn record(&self, change: &Change) {
        match change.changed {
            _ if is_for_proxies(change) => self.demand_compilation(),
            _ if !concerns_nodes(change) => {}
            Changed::Other(_) => self.changed.notify_one(),
            _ => self.demand_compilation(),
        }
    }

    fn demand_compilation(&self) {
        self.must_compile.store(true, Ordering::Relaxed);
        self.changed.notify_one();
    }
}

/// Whether a change can affect any node's state.
fn concerns_nodes(change: &Change) -> bool {
    match &change.changed {
        Changed::Service(_)
        | Changed::ServiceCIDR(_)
        | Changed::ClusterNetworkPolicy(_)
        | Changed::EndpointSlice(_)
        | Changed::Namespace(_)
        | Changed::NetworkPolicy(_)
        | Changed::Node(_)
        | Changed::NodePolicy(_)
        | Changed::Pod(_)
        | Changed::PrefixList(_)
        | Changed::PersistentVolume(_)
        | Changed::PersistentVolumeClaim(_)
        | Changed::ResourceClaim(_)
        | Changed::VolumeAttachment(_)
        | Changed::CSIDriver(_)
        | Changed::Vpc(_)
        | Changed::Subnet(_)
        | Changed::VpcRoute(_)
        | Changed::VpcPeering(_)
        | Changed::NatGateway(_)
        | Changed::FloatingIp(_) => true,
        Changed::PoolVolume(_) => true,
        Changed::StoragePool(delta) => {
            let (before, now) = (delta.previous.as_ref(), delta.current.as_ref());
            before.map(|pool| &pool.spec) != now.map(|pool| &pool.spec)
        }
        Changed::Lease(delta) => delta
            .sides()
            .any(|lease| announcements::is_announcement(lease)),
        Changed::Other(_) => matches!(
            change.resource.kind.as_str(),
            "ConfigMap" | "Secret" | fairlead_api::attachment::KIND
        ),
        changed => log_pipelines::is_news(changed) || bgp::is_news(changed),
    }
}
