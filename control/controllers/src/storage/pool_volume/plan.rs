//! What to do about one record, its PersistentVolume and its claim.

use std::collections::BTreeSet;

use fairlead_api::storage::{
    self, SELECTED_NODE,
    copies::{self, Disk, PoolVolume},
    local::{self, CONFIRMED_BYTES, FAILED_NODES},
    pool,
};
use fairlead_copies::record::is_rolled_back;
use fairlead_objects::{Cache, Object, ObjectName, annotate, annotation, pools, trusted};
use fairlead_writer::EventType::{self, Normal, Warning};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};

use super::placement::{check_capacity, place};
use crate::{
    storage::{remove_annotation, set_finalizer},
    workload::{Identity, PlannedEvent, identity, planned_event},
};

/// The objects of one volume. A snapshot, and data that is retained without a PersistentVolume, have only a record.
#[derive(Clone, Copy)]
pub(super) struct Seen<'a> {
    pub(super) claim: Option<&'a PersistentVolumeClaim>,
    pub(super) volume: Option<&'a PersistentVolume>,
    pub(super) record: Option<&'a PoolVolume>,
}

impl<'a> Seen<'a> {
    pub(super) fn of(name: &ObjectName, cache: &'a Cache) -> Self {
        let record: Option<&PoolVolume> = cache.pool_volumes.get(name).map(AsRef::as_ref);
        let volumes = &cache.persistent_volumes;
        // One that a person has written for retained data may have any name.
        let mut candidates = volumes.get(name).into_iter().chain(volumes.iter());
        let volume = candidates.find(|it| pool::handle(it) == Some(name.name.as_str()));
        let volume: Option<&PersistentVolume> = volume.map(AsRef::as_ref);
        let claim = volume.and_then(|volume| {
            let (namespace, name) = storage::claim_of(volume)?;
            let key = ObjectName::new(namespace, name);
            let claim = cache.persistent_volume_claims.get(&key)?;
            (storage::claim_uid(volume) == Some(claim.uid())).then_some(&**claim)
        });
        Self {
            claim,
            volume,
            record,
        }
    }
}

/// The objects as they should be, in the order of their writes.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) claim: Option<PersistentVolumeClaim>,
    pub(super) volume: Option<PersistentVolume>,
    pub(super) record: Option<PoolVolume>,
    /// Of the claim.
    pub(super) events: Vec<PlannedEvent>,
    /// The record to delete; once that is gone, the PersistentVolume.
    pub(super) removal: Option<Identity>,
}

pub(super) fn plan(seen: Seen<'_>, cache: &Cache) -> Plan {
    let mut plan = Plan {
        claim: seen.claim.cloned(),
        volume: seen.volume.cloned(),
        record: seen.record.cloned(),
        events: Vec::new(),
        removal: None,
    };
    match (seen.volume, seen.record) {
        (_, Some(record)) if record.spec.is_deleted => plan.finish_deletion(record, cache),
        (Some(volume), Some(record)) if local::is_pending(volume) => {
            plan.await_nodes(volume, record, selection(seen), cache);
        }
        (Some(volume), Some(record)) if local::is_condemned(volume) => {
            if !pools::is_needed_as_source(&record.object_name().name, cache) {
                plan.delete_data();
            }
        }
        (Some(volume), Some(record)) => {
            plan.resize(volume, record, cache);
            plan.remember_trust(cache);
        }
        (Some(volume), None) if local::is_pending(volume) => {
            plan.create(volume, selection(seen), cache);
        }
        (Some(volume), None) if local::is_condemned(volume) => {
            plan.removal = Some(identity(volume));
        }
        (Some(_), None) | (None, _) => {}
    }
    if let Some(volume) = &mut plan.volume {
        let is_deletable =
            storage::reclaim_policy(volume) == "Delete" && storage::claim_uid(volume).is_some();
        let owns_data = plan.record.is_some() && (is_deletable || local::is_pending(volume));
        set_finalizer(volume, local::FINALIZER, owns_data);
    }
    plan
}

/// A claim that waits for its volume, and the node that it has selected.
type Selection<'a> = Option<(&'a PersistentVolumeClaim, &'a str)>;

fn selection(seen: Seen<'_>) -> Selection<'_> {
    let (claim, volume) = (seen.claim?, seen.volume?);
    let is_elsewhere = storage::volume_name(claim).is_some() && !storage::are_bound(claim, volume);
    let node = annotation(claim, SELECTED_NODE)?;
    (!is_elsewhere && !claim.is_terminating() && !volume.is_terminating()).then_some((claim, node))
}

impl Plan {
    fn tell(&mut self, kind: EventType, reason: &str, message: String) {
        self.events.push(planned_event(kind, reason, message));
    }

    fn create(&mut self, volume: &PersistentVolume, selection: Selection<'_>, cache: &Cache) {
        let reaches = |name: &str| {
            let node = cache.nodes.get(&ObjectName::cluster(name));
            node.is_some_and(|node| storage::reaches(volume, node))
        };
        if let Some((claim, node)) = selection.filter(|(_, node)| reaches(node)) {
            match place(volume, claim, node, cache) {
                Ok(record) => self.record = Some(record),
                Err(why) => self.give_back(node, &why),
            }
        }
        self.removal = self.record.is_none().then(|| identity(volume));
    }

    fn await_nodes(
        &mut self,
        volume: &PersistentVolume,
        record: &PoolVolume,
        selection: Selection<'_>,
        cache: &Cache,
    ) {
        let mut copies = record.status.copies.iter();
        let failed = copies
            .find(|it| !it.problem.is_empty() && it.size_bytes == 0 && record.is_current(&it.node));
        let failed = failed.map(|copy| (&copy.node, copy.problem.as_str()));
        let dead = record.status.current.iter().find(|it| is_dead(it, cache));
        let failed = failed.or(dead.map(|node| (node, "it does not answer")));
        // A restored record may not know that the volume was made, and used.
        let failed = failed.filter(|_| !is_rolled_back(record));
        if !selection.is_some_and(|(_, node)| record.concerns(node)) {
            self.delete_data();
        } else if record.confirmed_bytes() > 0 {
            self.confirm(record);
            let name = volume.object_name();
            let message = format!("Successfully provisioned volume {name}");
            self.tell(Normal, "ProvisioningSucceeded", message);
        } else if let Some((node, why)) = failed {
            self.give_back(node, why);
            self.delete_data();
        }
    }

    /// Sends the claim back to the scheduler, which then prefers other nodes.
    fn give_back(&mut self, node: &str, why: &str) {
        let Some(claim) = &mut self.claim else { return };
        let earlier = annotation(&*claim, FAILED_NODES).unwrap_or_default();
        let failed = BTreeSet::from_iter(earlier.split_terminator(',').chain([node]));
        let failed = Vec::from_iter(failed).join(",");
        annotate(claim, FAILED_NODES, &failed);
        remove_annotation(claim, SELECTED_NODE);
        let message = format!("node {node} failed to provision the volume: {why}");
        self.tell(Warning, "ProvisioningFailed", message);
    }

    fn confirm(&mut self, record: &PoolVolume) {
        if let Some(volume) = &mut self.volume {
            annotate(volume, CONFIRMED_BYTES, &usable_bytes(record).to_string());
        }
    }

    fn resize(&mut self, volume: &PersistentVolume, record: &PoolVolume, cache: &Cache) {
        let (confirmed, usable) = (local::confirmed_bytes(volume), usable_bytes(record));
        if usable > confirmed.unwrap_or(0) {
            self.confirm(record);
            if confirmed.is_some() {
                let message = format!("Successfully resized volume {}", volume.object_name());
                self.tell(Normal, "FileSystemResizeSuccessful", message);
            }
        }
        let wanted = storage::capacity_bytes(volume);
        if wanted > record.spec.size_bytes {
            let more =
                copies::footprint_bytes(wanted, record.is_replicated()) - record.footprint_bytes();
            let nodes = record.spec.nodes.iter();
            let mut nodes = nodes.filter(|node| exists(node, cache));
            match nodes.try_for_each(|node| check_capacity(cache, node, more)) {
                Ok(()) => self.record.get_or_insert_default().spec.size_bytes = wanted,
                Err(why) => self.tell(Warning, "VolumeResizeFailed", why),
            }
        } else if usable > 0
            && usable < wanted
            && let Some(copy) = record
                .status
                .copies
                .iter()
                .find(|it| !it.problem.is_empty())
        {
            let message = format!("node {}: {}", copy.node, copy.problem);
            self.tell(Warning, "VolumeResizeFailed", message);
        }
    }

    /// A pod without such rules, as for a quick look at the files, must not open the volume to all nodes.
    fn remember_trust(&mut self, cache: &Cache) {
        if let (Some(claim), Some(record)) = (&self.claim, &mut self.record)
            && let Some(terms) = trusted::of_claim(&claim.object_name(), cache)
            && !terms.is_empty()
        {
            record.spec.trusted_nodes = terms;
        }
    }

    fn delete_data(&mut self) {
        if let Some(record) = &mut self.record {
            record.spec.is_deleted = true;
        }
    }

    fn finish_deletion(&mut self, record: &PoolVolume, cache: &Cache) {
        // The claim's next volume needs the record's name.
        let is_awaited = self.volume.as_ref().is_some_and(local::is_pending);
        let has_deleted = |node: &String| {
            !exists(node, cache)
                || (is_awaited && is_dead(node, cache))
                || record.copy(node).is_some_and(|it| it.disk == Disk::Deleted)
        };
        let mut nodes = record.spec.nodes.iter().chain(&record.status.retired);
        // No node hears of a record before its first epoch.
        if (record.status.epoch == 0 || nodes.all(has_deleted))
            && let Some(planned) = &mut self.record
        {
            set_finalizer(planned, pool::FINALIZER, false);
            self.removal = Some(identity(record));
        }
    }
}

/// A node cannot confirm more than it was asked for.
fn usable_bytes(record: &PoolVolume) -> i64 {
    record.confirmed_bytes().min(record.spec.size_bytes)
}

fn exists(node: &str, cache: &Cache) -> bool {
    cache.nodes.get(&ObjectName::cluster(node)).is_some()
}

/// Whether the node of this name has no [lease](has_lease).
pub(crate) fn is_dead(node: &str, cache: &Cache) -> bool {
    let found = cache.nodes.get(&ObjectName::cluster(node));
    !has_lease(found.map(AsRef::as_ref))
}

/// Whether a node exists, and its Lease has not run out.
pub(crate) fn has_lease(node: Option<&Node>) -> bool {
    node.is_some_and(|node| {
        let status = node.status.iter();
        let mut conditions = status.flat_map(|it| it.conditions.iter().flatten());
        !conditions.any(|it| it.type_ == "Ready" && it.status == "Unknown")
    })
}
