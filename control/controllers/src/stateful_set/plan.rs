//! What to do about one StatefulSet.

use std::{collections::BTreeMap, ops::Range};

use fairlead_objects::{Cache, Object, pod_state};
use jiff::Timestamp;
use k8s_openapi::{
    Resource as _,
    api::{
        apps::v1::{StatefulSet, StatefulSetStatus},
        core::v1::{PersistentVolumeClaim, Pod},
    },
    apimachinery::pkg::apis::meta::v1::OwnerReference,
};

use super::replica;
use crate::{
    replica_set::claim::{self, Claims},
    workload::{
        Alarm, BURST, BURST_BYTES, Identity,
        amount::{Round, scaled},
        count, decoded_bytes,
        history::{History, REVISION_LABEL},
        identity, label, unless_zero,
    },
};

const HASH_LABEL: &str = "controller.kubernetes.io/hash";

/// The writes for one StatefulSet.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) history: History,
    pub(super) status: StatefulSetStatus,
    pub(super) claims: Claims,
    /// Volume claims, and the owners that they are to have.
    pub(super) hand_over: Vec<(Identity, Option<Vec<OwnerReference>>)>,
    pub(super) delete: Vec<Identity>,
    /// To be created before the pods.
    pub(super) volume_claims: Vec<PersistentVolumeClaim>,
    pub(super) create: Vec<Pod>,
    pub(super) alarm: Alarm,
}

/// A StatefulSet, and the plan so far.
struct Planner<'a> {
    set: &'a StatefulSet,
    cache: &'a Cache,
    now: Timestamp,
    /// The set's pods by ordinal.
    pods: BTreeMap<i64, &'a Pod>,
    /// The ordinals that should have a pod.
    wanted: Range<i64>,
    /// Whether a pod waits for those before it.
    is_ordered: bool,
    /// The names of the revision that an update leaves, and of the one that it goes to.
    current: String,
    newest: String,
    /// The memory of the pods and claims that the plan creates.
    planned_bytes: usize,
    plan: Plan,
}

/// Compares a set with the pods, revisions and volume claims of its namespace.
pub(super) fn plan(set: &StatefulSet, cache: &Cache, now: Timestamp) -> Plan {
    let (spec, namespace) = (&set.spec, set.object_name().namespace);
    let pods = claim::candidates(set, &cache.pods);
    let (owned, mut claims) = claim::sort(set, &pods, |pod| replica::ordinal(set, pod).is_some());
    let misnamed = owned
        .iter()
        .copied()
        .filter(|pod| replica::ordinal(set, pod).is_none());
    claims.release.extend(misnamed.map(identity));
    let revisions: Vec<_> = cache
        .controller_revisions
        .in_namespace(&namespace)
        .map(AsRef::as_ref)
        .collect();
    let status = set.status.clone().unwrap_or_default();
    let mut history = History::plan(
        set,
        &spec.template,
        status.collision_count,
        &revisions,
        HASH_LABEL,
    );
    let newest = history.newest.object_name().name;
    let current = status
        .current_revision
        .clone()
        .filter(|name| history.has(name))
        .unwrap_or_else(|| newest.clone());
    let in_use = owned
        .iter()
        .filter_map(|pod| label(*pod, REVISION_LABEL))
        .chain([current.as_str()]);
    history.limit(spec.revision_history_limit, &in_use.collect());
    let start = i64::from(
        spec.ordinals
            .as_ref()
            .and_then(|ordinals| ordinals.start)
            .unwrap_or(0),
    );
    let mut planner = Planner {
        set,
        cache,
        now,
        pods: owned
            .into_iter()
            .filter_map(|pod| Some((replica::ordinal(set, pod)?, pod)))
            .collect(),
        wanted: start..start + i64::from(spec.replicas.unwrap_or(1)),
        is_ordered: spec.pod_management_policy.as_deref() != Some("Parallel"),
        current,
        newest,
        planned_bytes: 0,
        plan: Plan {
            history,
            status,
            claims,
            ..Plan::default()
        },
    };
    planner.count();
    planner.apply_retention();
    if planner.fill() && planner.shrink() {
        planner.roll();
    }
    planner.plan
}

impl Planner<'_> {
    fn is_available(&mut self, pod: &Pod) -> bool {
        pod_state::phase(pod) == "Running"
            && self
                .plan
                .alarm
                .is_available(pod, self.set.spec.min_ready_seconds, self.now)
    }

    fn is_healthy(&mut self, pod: &Pod) -> bool {
        !pod.is_terminating() && self.is_available(pod)
    }

    fn delete(&mut self, pod: &Pod) {
        if !pod.is_terminating() && !self.plan.delete.iter().any(|(_, uid)| uid == pod.uid()) {
            self.plan.delete.push(identity(pod));
        }
    }

    /// The lowest ordinal that an update reaches; `None` if pods change only when somebody deletes them.
    fn partition(&self) -> Option<i64> {
        let strategy = self.set.spec.update_strategy.clone().unwrap_or_default();
        let partition = strategy
            .rolling_update
            .and_then(|rolling| rolling.partition)
            .unwrap_or(0);
        (strategy.type_.as_deref() != Some("OnDelete"))
            .then_some(self.wanted.start + i64::from(partition))
    }

    fn count(&mut self) {
        let pods: Vec<&Pod> = self.pods.values().copied().collect();
        let available = count(pods.iter().filter(|pod| self.is_available(pod)).count());
        let ready = count(
            pods.iter()
                .filter(|pod| pod_state::phase(pod) == "Running" && pod_state::is_ready(pod))
                .count(),
        );
        let of_revision = |name: &str| {
            count(
                pods.iter()
                    .filter(|pod| {
                        !pod.is_terminating() && label(**pod, REVISION_LABEL) == Some(name)
                    })
                    .count(),
            )
        };
        let (all, updated) = (count(pods.len()), of_revision(&self.newest));
        if [all, ready, updated] == [self.set.spec.replicas.unwrap_or(1); 3] {
            self.current.clone_from(&self.newest);
        }
        self.plan.status = StatefulSetStatus {
            replicas: all,
            ready_replicas: unless_zero(ready),
            available_replicas: Some(available),
            current_replicas: unless_zero(of_revision(&self.current)),
            updated_replicas: unless_zero(updated),
            current_revision: Some(self.current.clone()),
            update_revision: Some(self.newest.clone()),
            collision_count: Some(self.plan.history.collisions.unwrap_or(0)),
            observed_generation: self.set.metadata.generation,
            conditions: self.plan.status.conditions.take(),
        };
    }

    fn apply_retention(&mut self) {
        for (ordinal, pod) in &self.pods {
            let names = replica::claim_names(self.set, *ordinal);
            for stored in names.filter_map(|name| self.cache.persistent_volume_claims.get(&name)) {
                let owners = replica::owners(self.set, pod, !self.wanted.contains(ordinal), stored);
                if owners != stored.metadata.owner_references {
                    self.plan
                        .hand_over
                        .push((identity(stored.as_ref()), owners));
                }
            }
        }
    }

    /// Creates missing pods and removes ended ones, from the lowest ordinal up. Returns whether the plan may go on.
    fn fill(&mut self) -> bool {
        for ordinal in self.wanted.clone() {
            let pod = self.pods.get(&ordinal).copied();
            match pod {
                None => self.create(ordinal),
                Some(pod) if pod_state::has_ended(pod) => self.delete(pod),
                Some(pod) if pod_state::phase(pod) == "Pending" && !pod.is_terminating() => {
                    self.create_volume_claims(ordinal)
                }
                Some(_) => {}
            }
            if self.plan.create.len() == BURST
                || self.planned_bytes >= BURST_BYTES
                || (self.is_ordered && !pod.is_some_and(|pod| self.is_healthy(pod)))
            {
                return false;
            }
        }
        true
    }

    fn create(&mut self, ordinal: i64) {
        // The claim of a pod that scaling removed is about to be deleted. The new pod needs a new one.
        let is_stale = |stored: &PersistentVolumeClaim| {
            stored.is_terminating() || claim::controller(stored, Pod::KIND).is_some()
        };
        let stored = &self.cache.persistent_volume_claims;
        if replica::claim_names(self.set, ordinal)
            .any(|name| stored.get(&name).is_some_and(|stored| is_stale(stored)))
        {
            return;
        }
        self.create_volume_claims(ordinal);
        let is_held_back = self
            .partition()
            .is_some_and(|partition| ordinal < partition);
        let earlier = is_held_back
            .then(|| self.plan.history.template(&self.current))
            .flatten();
        let pod = match earlier {
            Some(template) => replica::pod(self.set, ordinal, &self.current, &template),
            None => replica::pod(self.set, ordinal, &self.newest, &self.set.spec.template),
        };
        self.planned_bytes += decoded_bytes(&pod);
        self.plan.create.push(pod);
    }

    fn create_volume_claims(&mut self, ordinal: i64) {
        let stored = &self.cache.persistent_volume_claims;
        let wanted = replica::volume_claims(self.set, ordinal);
        for missing in wanted.filter(|wanted| stored.get(&wanted.object_name()).is_none()) {
            self.planned_bytes += decoded_bytes(&missing);
            self.plan.volume_claims.push(missing);
        }
    }

    /// Removes surplus pods, from the highest ordinal down. Returns whether the plan may go on.
    fn shrink(&mut self) -> bool {
        let surplus = self
            .pods
            .iter()
            .filter(|(ordinal, _)| !self.wanted.contains(ordinal));
        let surplus: Vec<&Pod> = surplus.map(|(_, pod)| *pod).collect();
        let (true, Some((last, others))) = (self.is_ordered, surplus.split_last()) else {
            surplus
                .iter()
                .rev()
                .take(BURST)
                .for_each(|pod| self.delete(pod));
            return true;
        };
        // An unhealthy pod goes only if it is the first unhealthy one.
        if self.is_available(last) || others.iter().all(|pod| self.is_healthy(pod)) {
            self.delete(last);
        }
        false
    }

    /// Replaces pods of other revisions, from the highest ordinal down to the partition.
    fn roll(&mut self) {
        let Some(partition) = self.partition() else {
            return;
        };
        let rolling = self
            .set
            .spec
            .update_strategy
            .as_ref()
            .and_then(|strategy| strategy.rolling_update.as_ref());
        let limit = rolling.and_then(|rolling| rolling.max_unavailable.as_ref());
        let limit = limit
            .map(|limit| scaled(limit, self.set.spec.replicas.unwrap_or(1), Round::Down).max(1));
        let pods: Vec<_> = self
            .wanted
            .clone()
            .rev()
            .map(|ordinal| (ordinal, self.pods.get(&ordinal).copied()))
            .collect();
        let is_outdated = |planner: &Self, pod: &Pod| {
            !pod.is_terminating() && label(pod, REVISION_LABEL) != Some(&planner.newest)
        };
        let (mut unavailable, mut being_replaced) = (0, 0);
        for (_, pod) in &pods {
            if !pod.is_some_and(|pod| self.is_healthy(pod)) {
                unavailable += 1;
                being_replaced += i32::from(!pod.is_some_and(|pod| is_outdated(self, pod)));
            }
        }
        for (_, pod) in pods
            .into_iter()
            .take_while(|(ordinal, _)| *ordinal >= partition)
        {
            match (pod.filter(|pod| is_outdated(self, pod)), limit) {
                (Some(pod), None) => return self.delete(pod),
                (None, None) if !pod.is_some_and(|pod| self.is_healthy(pod)) => return,
                (Some(pod), Some(limit)) => {
                    // A pod that is not ready waits only for other replacements, so an update can fix a set whose
                    // pods are all broken.
                    let is_ready = pod_state::is_ready(pod);
                    let ahead = if is_ready {
                        unavailable
                    } else {
                        being_replaced
                    };
                    if ahead < limit {
                        self.delete(pod);
                        unavailable += i32::from(is_ready);
                        being_replaced += 1;
                    }
                }
                (None, _) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
