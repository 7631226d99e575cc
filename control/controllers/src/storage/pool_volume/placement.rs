//! The record of a new volume: its nodes and its port.

use std::collections::BTreeSet;

use fairlead_api::network::SILENT_SINCE;
use fairlead_api::storage::{
    self,
    copies::{self, PoolVolume},
    local::FAILED_NODES,
    pool,
};
use fairlead_objects::{Cache, Object, ObjectName, annotation, pools, trusted, volume_matching};
use k8s_openapi::api::{
    core::v1::{NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim},
    storage::v1::StorageClass,
};

use crate::tenant::is_tenant;

/// With this many deleted volumes and snapshots on a node, a tenant gets no new one there.
const DELETED_MAX: usize = 32;

/// # Errors
/// Why the volume cannot begin on `node`.
pub(super) fn place(
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
    node: &str,
    cache: &Cache,
) -> Result<PoolVolume, String> {
    let class = volume_matching::class(claim, cache).ok_or("its StorageClass is gone")?;
    let parameters = pools::parameters(class).ok_or("its StorageClass is not one of pools")?;
    let source = pools::source(claim, cache)?;
    if let Some(home) = source.map(|it| &it.status.primary).filter(|it| *it != node) {
        return Err(format!("its data source is on node {home}"));
    }
    let (bytes, is_replicated) = (storage::capacity_bytes(volume), parameters.replicas == 2);
    check_capacity(cache, node, copies::footprint_bytes(bytes, is_replicated))?;
    check_backlog(cache, node, claim.namespace_name())?;
    let mut record = PoolVolume::default();
    record.metadata.name = pool::handle(volume).map(str::to_owned);
    record.metadata.finalizers = Some(vec![pool::FINALIZER.to_owned()]);
    let spec = &mut record.spec;
    spec.nodes = vec![node.to_owned()];
    spec.size_bytes = bytes;
    spec.namespace = claim.namespace_name().to_owned();
    spec.is_block = storage::is_block(volume);
    spec.source = source.map(|it| it.object_name().name).unwrap_or_default();
    spec.trusted_nodes = trusted::of_new_volume(claim, source.map(|it| &**it), cache);
    if is_replicated {
        let other = second(claim, class, &spec.trusted_nodes, bytes, node, cache)?;
        spec.nodes.push(other);
        let port = pools::free_port(cache, &spec.nodes);
        spec.port = Some(port.ok_or("its nodes use all ports of replication")?);
        spec.rebuild_after_seconds = parameters.rebuild_after_seconds;
        spec.verify_every_seconds = parameters.verify_every_seconds;
    }
    Ok(record)
}

/// # Errors
/// Why a node's pool cannot promise `bytes` more, and what to do.
pub(in crate::storage) fn check_capacity(
    cache: &Cache,
    node: &str,
    bytes: i64,
) -> Result<(), String> {
    let capacity = pools::capacity_bytes(cache, node);
    match cache.storage_pools.get(&ObjectName::cluster(node)) {
        None => Err(format!(
            "node {node} has no pool: run `fairlead disk add` there"
        )),
        Some(found) if !found.status.problem.is_empty() => Err(format!(
            "the pool of node {node} fails: {}",
            found.status.problem
        )),
        Some(_) if capacity < bytes => Err(format!(
            "the pool of node {node} lacks {} MiB: delete volumes or snapshots, or add a disk",
            (bytes - capacity).unsigned_abs().div_ceil(1 << 20)
        )),
        Some(_) => Ok(()),
    }
}

/// A deleted record counts towards no quota, but holds its space and its port until its nodes have answered.
///
/// # Errors
/// Why a tenant must wait for a new volume or snapshot on `node`.
pub(in crate::storage) fn check_backlog(
    cache: &Cache,
    node: &str,
    namespace: &str,
) -> Result<(), String> {
    let home = cache.namespaces.get(&ObjectName::cluster(namespace));
    if home.is_none_or(|home| !is_tenant(home)) {
        return Ok(());
    }
    let found = cache.nodes.get(&ObjectName::cluster(node));
    if found.is_some_and(|found| annotation(&**found, SILENT_SINCE).is_some()) {
        return Err(format!("node {node} does not answer: wait for its return"));
    }
    let records = cache.pool_volumes.iter();
    let deleted = records
        .filter(|it| it.spec.is_deleted && it.spec.namespace == namespace && it.concerns(node));
    if deleted.count() < DELETED_MAX {
        return Ok(());
    }
    Err(format!(
        "{DELETED_MAX} of the namespace's volumes and snapshots on node {node} are still being deleted: wait for that"
    ))
}

fn second(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    terms: &[NodeSelectorTerm],
    bytes: i64,
    first: &str,
    cache: &Cache,
) -> Result<String, String> {
    // A user can select any node, and DRBD on the second node will trust it.
    let found = cache.nodes.get(&ObjectName::cluster(first));
    if !found.is_some_and(|found| volume_matching::allows(class, found)) {
        return Err(format!(
            "node {first} is outside the allowedTopologies of its StorageClass"
        ));
    }
    if !pools::can_replicate(cache, first) {
        return Err(format!(
            "node {first} cannot replicate: see `kubectl describe storagepool {first}`"
        ));
    }
    let failed = annotation(claim, FAILED_NODES).unwrap_or_default();
    let shared = nodes_of_siblings(claim, cache);
    let mut nodes = pools::second_nodes(cache, Some(class), bytes, None, &[first.to_owned()]);
    pools::keep_trusted(&mut nodes, terms, cache);
    let rank = |node: &String| {
        (
            failed.split(',').any(|it| it == node),
            !shared.contains(node),
        )
    };
    let best = nodes.into_iter().min_by_key(rank);
    best.ok_or_else(|| {
        "no other ready and allowed node has a pool with capacity for the second copy".to_owned()
    })
}

/// The nodes with copies of the other claims of the claim's pods. A pod can only fail over to a node that has all.
fn nodes_of_siblings(claim: &PersistentVolumeClaim, cache: &Cache) -> BTreeSet<String> {
    let name = claim.object_name();
    let pods = cache.pods_using(&name);
    let siblings = pods.flat_map(|pod| storage::claim_names(pod));
    let records = siblings.filter_map(|sibling| {
        let key = ObjectName::new(&name.namespace, sibling);
        let sibling = cache.persistent_volume_claims.get(&key)?;
        let unbound = || ObjectName::cluster(format!("pvc-{}", sibling.uid()));
        match cache.volume_of(sibling) {
            Some(volume) => pools::record(volume, cache),
            None => cache.pool_volumes.get(&unbound()),
        }
    });
    records.flat_map(|it| it.spec.nodes.clone()).collect()
}
