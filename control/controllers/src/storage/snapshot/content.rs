//! What to do about one VolumeSnapshotContent. In a pool, its data are a PoolVolume.

use fairlead_api::{
    quantity::Quantity,
    storage::{
        copies::{self, Disk, PoolVolume, PoolVolumeSpec},
        pool,
        snapshot::VolumeSnapshotContent,
    },
    tenant,
};
use fairlead_objects::{Cache, Object, ObjectName, pools};
use jiff::Timestamp;

use super::{Drivers, set_error};
use crate::storage::{pool_volume::check_backlog, set_finalizer};

/// Keeps a content until its driver has dealt with the data.
pub(super) const PROTECTION: &str =
    "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection";

/// The objects as they should be.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) content: VolumeSnapshotContent,
    pub(super) record: Option<PoolVolume>,
    /// Whether the content is to be deleted, because its snapshot has been removed by force.
    pub(super) is_orphan: bool,
}

pub(super) fn plan(
    seen: &VolumeSnapshotContent,
    cache: &Cache,
    drivers: Drivers,
    now: Timestamp,
) -> Plan {
    let mut plan = Plan {
        content: seen.clone(),
        record: None,
        is_orphan: false,
    };
    if drivers.include(Some(&seen.spec.driver)) {
        set_finalizer(&mut plan.content, PROTECTION, true);
    }
    if seen.spec.driver != pool::DRIVER {
        return plan;
    }
    let snapshot = cache.volume_snapshots.get(&snapshot_name(seen));
    let snapshot = snapshot.filter(|it| Some(it.uid()) == snapshot_uid(seen));
    let is_doomed = seen.spec.deletion_policy == "Delete";
    let name = ObjectName::cluster(handle(seen).unwrap_or_default());
    let record = cache.pool_volumes.get(&name).map(AsRef::as_ref);
    let record = record.filter(|record: &&PoolVolume| record.spec.is_snapshot);
    if seen.is_terminating() && snapshot.is_none_or(|it| it.is_terminating()) {
        match record.filter(|_| is_doomed) {
            None => set_finalizer(&mut plan.content, PROTECTION, false),
            Some(_) if pools::is_needed_as_source(&name.name, cache) => {}
            Some(record) => plan.record = Some(condemned(record)),
        }
        return plan;
    }
    let was_made_for = |uid: &str| seen.metadata.name == Some(format!("snapcontent-{uid}"));
    if is_doomed
        && snapshot.is_none()
        && seen.spec.source.volume_handle.is_some()
        && snapshot_uid(seen).is_some_and(was_made_for)
    {
        plan.is_orphan = true;
        return plan;
    }
    let is_taken = seen.status.snapshot_handle.is_some();
    let source = seen.spec.source.volume_handle.as_deref();
    let outcome = match (
        record,
        source.filter(|_| !is_taken && !name.name.is_empty()),
    ) {
        (Some(record), Some(_)) if is_stranded(record, cache) => {
            plan.record = Some(condemned(record));
            Err(format!(
                "the volume has left the node {}; the snapshot is taken again once that node has answered, or is deleted",
                record.spec.nodes.concat()
            ))
        }
        (Some(record), _) => readiness(record),
        (None, Some(source)) => new_record(seen, &name.name, source, cache).map(|record| {
            plan.record = Some(record);
            false
        }),
        (None, None) => Err(format!("no pool has the snapshot {:?}", name.name)),
    };
    let status = &mut plan.content.status;
    status.ready_to_use = Some(outcome == Ok(true));
    if let (Ok(true), Some(record)) = (&outcome, record) {
        let nanos = now.as_second().saturating_mul(1_000_000_000);
        status.creation_time = status.creation_time.or(Some(nanos));
        status.snapshot_handle = Some(name.name);
        status.restore_size = Some(record.spec.size_bytes);
    }
    match outcome {
        Ok(_) => status.error = None,
        Err(message) => set_error(&mut status.error, message, now),
    }
    plan
}

/// The snapshot that may use a content.
pub(super) fn snapshot_name(content: &VolumeSnapshotContent) -> ObjectName {
    let named = content.spec.volume_snapshot_ref.clone();
    ObjectName::new(
        named.namespace.unwrap_or_default(),
        named.name.unwrap_or_default(),
    )
}

/// Its uid, once they are bound.
pub(super) fn snapshot_uid(content: &VolumeSnapshotContent) -> Option<&str> {
    let uid = content.spec.volume_snapshot_ref.uid.as_deref();
    uid.filter(|uid| !uid.is_empty())
}

/// The name of a content's record.
fn handle(content: &VolumeSnapshotContent) -> Option<String> {
    let given = content.spec.source.snapshot_handle.clone();
    let known = given.or_else(|| content.status.snapshot_handle.clone());
    known.or_else(|| snapshot_uid(content).map(|uid| format!("snapshot-{uid}")))
}

fn condemned(record: &PoolVolume) -> PoolVolume {
    let mut record = record.clone();
    record.spec.is_deleted = true;
    record
}

/// Whether the source has failed over before its former node took the snapshot.
fn is_stranded(record: &PoolVolume, cache: &Cache) -> bool {
    let name = ObjectName::cluster(&record.spec.source);
    let has_left = |primary: &String| !record.spec.nodes.contains(primary);
    let source = cache.pool_volumes.get(&name);
    record.confirmed_bytes() == 0 && source.is_some_and(|it| has_left(&it.status.primary))
}

/// Whether the node has the snapshot, or what it fails at.
fn readiness(record: &PoolVolume) -> Result<bool, String> {
    match record.copy(&record.status.primary) {
        _ if record.spec.is_deleted => Err("its data are being deleted".to_owned()),
        Some(copy) if copy.size_bytes > 0 && copy.disk == Disk::UpToDate => Ok(true),
        Some(copy) if !copy.problem.is_empty() => {
            Err(format!("node {}: {}", copy.node, copy.problem))
        }
        Some(_) | None => Ok(false),
    }
}

fn new_record(
    content: &VolumeSnapshotContent,
    name: &str,
    source: &str,
    cache: &Cache,
) -> Result<PoolVolume, String> {
    let found = cache.pool_volumes.get(&ObjectName::cluster(source));
    let found = found.filter(|it| !it.spec.is_deleted);
    let found = found.ok_or_else(|| format!("no pool has the volume {source}"))?;
    if !found.is_settled() || found.confirmed_bytes() == 0 {
        return Err(format!(
            "the volume {source} is not ready: see `netctl volume copies`"
        ));
    }
    let (node, size_bytes) = (&found.status.primary, found.spec.size_bytes);
    let namespace = snapshot_name(content).namespace;
    check_share(&namespace, size_bytes, cache)?;
    check_backlog(cache, node, &namespace)?;
    if pools::capacity_bytes(cache, node) < copies::footprint_bytes(size_bytes, false) {
        return Err(format!(
            "the pool of the node {node} has no capacity for {} MiB: delete snapshots, or add a disk; see `netctl volume pools`",
            size_bytes >> 20
        ));
    }
    let mut record = PoolVolume::default();
    record.metadata.name = Some(name.to_owned());
    set_finalizer(&mut record, pool::FINALIZER, true);
    record.spec = PoolVolumeSpec {
        nodes: vec![node.clone()],
        size_bytes,
        namespace,
        is_block: found.spec.is_block,
        is_snapshot: true,
        source: source.to_owned(),
        trusted_nodes: found.spec.trusted_nodes.clone(),
        ..PoolVolumeSpec::default()
    };
    Ok(record)
}

/// A tenant's snapshots may add up to as much as its claims.
fn check_share(namespace: &str, more_bytes: i64, cache: &Cache) -> Result<(), String> {
    let name = ObjectName::new(namespace, tenant::OBJECT_NAME);
    let quota = cache.resource_quotas.get(&name);
    let hard = quota.and_then(|quota| quota.spec.as_ref()?.hard.as_ref());
    let Some(limit) = Quantity::from_list(hard, "requests.storage").map(Quantity::value) else {
        return Ok(());
    };
    let specs = cache.pool_volumes.iter().map(|record| &record.spec);
    let own = specs.filter(|spec| spec.is_snapshot && spec.namespace == namespace);
    let total = own.fold(more_bytes, |sum, spec| sum.saturating_add(spec.size_bytes));
    if total <= limit {
        return Ok(());
    }
    Err(format!(
        "the namespace's snapshots would take {} MiB, and its quota requests.storage allows {} MiB: delete a snapshot, or ask for a larger quota",
        total >> 20,
        limit >> 20
    ))
}
