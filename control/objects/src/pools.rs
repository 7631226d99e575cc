//! Where a volume fits in the nodes' pools. The controllers and the scheduler choose alike.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fairlead_api::network::SILENT_SINCE;
use fairlead_api::storage::{
    self, SELECTED_NODE,
    copies::{self, PORTS, PoolVolume},
    pool::{self, Parameters, StoragePool},
    snapshot,
};
use k8s_openapi::api::{
    core::v1::{Node, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim},
    storage::v1::StorageClass,
};

use crate::{Cache, Delta, Object, ObjectName, annotation, trusted, volume_matching};

const ZONE: &str = "topology.kubernetes.io/zone";
const CLAIM: (&str, &str) = ("", "PersistentVolumeClaim");
const SNAPSHOT: (&str, &str) = (snapshot::GROUP, "VolumeSnapshot");

/// The record behind a PersistentVolume.
pub fn record<'a>(volume: &PersistentVolume, cache: &'a Cache) -> Option<&'a Arc<PoolVolume>> {
    let name = ObjectName::cluster(pool::handle(volume)?);
    cache.pool_volumes.get(&name)
}

/// The parameters of a class whose volumes lie in pools; `None` for other classes.
pub fn parameters(class: &StorageClass) -> Option<Parameters> {
    let given = class.parameters.clone().unwrap_or_default();
    let parameters = Parameters::parse(&given).ok();
    parameters.filter(|_| class.provisioner == pool::DRIVER)
}

/// What each copy of a claim's volume will take of its pool.
pub fn footprint_bytes(claim: &PersistentVolumeClaim, parameters: Parameters) -> i64 {
    copies::footprint_bytes(storage::requested_bytes(claim), parameters.replicas == 2)
}

/// What a node's pool can still promise; 0 without a pool.
pub fn capacity_bytes(cache: &Cache, node: &str) -> i64 {
    let records = cache.pool_volumes.iter().map(AsRef::as_ref);
    let found = cache.storage_pools.get(&ObjectName::cluster(node));
    found.map_or(0, |it| {
        it.capacity_bytes(pool::promised_bytes(records, node))
    })
}

/// What the pool of each node has promised.
pub fn promises(cache: &Cache) -> BTreeMap<&str, i64> {
    let mut sums = BTreeMap::<&str, i64>::new();
    for record in cache.pool_volumes.iter() {
        let nodes = record.spec.nodes.iter().chain(&record.status.retired);
        for node in BTreeSet::from_iter(nodes) {
            let sum = sums.entry(node.as_str()).or_default();
            *sum = sum.saturating_add(record.footprint_bytes());
        }
    }
    sums
}

/// What each pool can still promise, once the claims that have selected its node have their records.
pub fn capacities_after_selected(cache: &Cache) -> BTreeMap<String, i64> {
    let mut sums = promises(cache);
    for claim in cache.persistent_volume_claims.iter() {
        if storage::volume_name(claim).is_none()
            && !is_populated(claim)
            && let Some(node) = annotation(claim.as_ref(), SELECTED_NODE)
            && let Some(own) = volume_matching::class(claim, cache).and_then(|it| parameters(it))
        {
            let name = ObjectName::cluster(format!("pvc-{}", claim.uid()));
            if cache.pool_volumes.get(&name).is_none() {
                let sum = sums.entry(node).or_default();
                *sum = sum.saturating_add(footprint_bytes(claim, own));
            }
        }
    }
    capacities(cache, &sums)
}

fn capacities(cache: &Cache, promises: &BTreeMap<&str, i64>) -> BTreeMap<String, i64> {
    let capacities = cache.storage_pools.iter().map(|found| {
        let node = found.object_name().name;
        let promised = promises.get(node.as_str()).copied().unwrap_or_default();
        (node, found.capacity_bytes(promised))
    });
    capacities.collect()
}

/// Whether a change of a pool can make a volume fit, or no longer fit. Its use changes much more often.
pub fn changes_capacity(delta: &Delta<StoragePool>) -> bool {
    let offer = |side: &Option<Arc<StoragePool>>| {
        let found = side.as_ref()?;
        let capacity = found.capacity_bytes(found.status.promised_bytes);
        Some((capacity, found.can_replicate()))
    };
    offer(&delta.previous) != offer(&delta.current)
}

/// The best node for another copy of a volume of `bytes`. `except` has the nodes of its copies.
pub fn second_node(
    cache: &Cache,
    class: Option<&StorageClass>,
    bytes: i64,
    port: Option<u32>,
    except: &[String],
) -> Option<String> {
    let nodes = second_nodes(cache, class, bytes, port, except);
    nodes.into_iter().next()
}

/// All nodes that can take such a copy: first those without taints, then those in another zone, then by their capacity.
/// A volume that exists is known by its port and `except`, and gets only the nodes that it trusts.
pub fn second_nodes(
    cache: &Cache,
    class: Option<&StorageClass>,
    bytes: i64,
    port: Option<u32>,
    except: &[String],
) -> Vec<String> {
    let node = |name: &str| cache.nodes.get(&ObjectName::cluster(name));
    let zone = |name: &str| node(name)?.metadata.labels.as_ref()?.get(ZONE);
    let records = cache.pool_volumes.iter();
    let rivals = Vec::from_iter(records.filter(|it| port.is_some() && it.spec.port == port));
    let mut same_port = rivals.iter();
    let own = same_port.find(|it| it.spec.nodes.iter().all(|node| except.contains(node)));
    let class = class.or_else(|| class_of(own?, cache));
    let mut ranked = Vec::new();
    for (name, capacity) in capacities(cache, &promises(cache)) {
        if let Some(found) = node(&name)
            && capacity >= copies::footprint_bytes(bytes, true)
            && takes_copies(found)
            && can_replicate(cache, &name)
            && class.is_none_or(|class| volume_matching::allows(class, found))
            && own.is_none_or(|own| trusted::allows(&own.spec.trusted_nodes, found))
            && !except.contains(&name)
            && !rivals.iter().any(|rival| rival.concerns(&name))
        {
            let mut taints = found.spec.iter().flat_map(|it| it.taints.iter().flatten());
            let is_tainted = taints.any(|taint| taint.effect != "PreferNoSchedule");
            let is_near = except.iter().any(|other| zone(other) == zone(&name));
            ranked.push((is_tainted, is_near, Reverse(capacity), name));
        }
    }
    ranked.sort();
    ranked.into_iter().map(|(.., name)| name).collect()
}

/// A retained volume has no claim that names its class.
fn class_of<'a>(record: &PoolVolume, cache: &'a Cache) -> Option<&'a StorageClass> {
    let mut volumes = cache.persistent_volumes.iter();
    let volume = volumes.find(|it| pool::handle(it) == record.metadata.name.as_deref())?;
    let name = ObjectName::cluster(volume.spec.as_ref()?.storage_class_name.as_deref()?);
    cache.storage_classes.get(&name).map(AsRef::as_ref)
}

/// Keeps the nodes that [`trusted`] terms allow. Any node can report a pool, and a copy shows it all data.
pub fn keep_trusted(nodes: &mut Vec<String>, terms: &[NodeSelectorTerm], cache: &Cache) {
    nodes.retain(|name| {
        let node = cache.nodes.get(&ObjectName::cluster(name));
        node.is_some_and(|node| trusted::allows(terms, node))
    });
}

/// Whether a node's pool can hold a copy of a replicated volume.
pub fn can_replicate(cache: &Cache, node: &str) -> bool {
    let found = cache.storage_pools.get(&ObjectName::cluster(node));
    found.is_some_and(|found| found.can_replicate())
}

fn takes_copies(node: &Node) -> bool {
    let status = node.status.iter();
    let mut conditions = status.flat_map(|status| status.conditions.iter().flatten());
    let is_cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
    let is_down = conditions.any(|it| it.type_ == "Ready" && it.status != "True");
    let is_silent = annotation(node, SILENT_SINCE).is_some();
    !is_cordoned && !is_down && !is_silent && !node.is_terminating()
}

/// A port that is free on these nodes. It prefers one that no volume has, so that a copy can move to any node.
pub fn free_port(cache: &Cache, nodes: &[String]) -> Option<u32> {
    let (mut anywhere, mut here) = (BTreeSet::<u32>::new(), BTreeSet::<u32>::new());
    for record in cache.pool_volumes.iter() {
        anywhere.extend(record.spec.port);
        if nodes.iter().any(|node| record.concerns(node)) {
            here.extend(record.spec.port);
        }
    }
    let first_outside = |taken: &BTreeSet<u32>| {
        let mut ports = PORTS;
        ports.find(|port| !taken.contains(port))
    };
    first_outside(&anywhere).or_else(|| first_outside(&here))
}

/// The group and the kind, the namespace and the name of a claim's data source.
fn named_source(claim: &PersistentVolumeClaim) -> Option<((&str, &str), Option<&str>, &str)> {
    let spec = claim.spec.as_ref()?;
    let (group, kind, namespace, name) = match (&spec.data_source_ref, &spec.data_source) {
        (Some(it), _) => (&it.api_group, &it.kind, it.namespace.as_deref(), &it.name),
        (None, Some(it)) => (&it.api_group, &it.kind, None, &it.name),
        (None, None) => return None,
    };
    let group = group.as_deref().unwrap_or_default();
    Some(((group, kind.as_str()), namespace, name.as_str()))
}

/// Whether a claim's data source is neither a claim nor a snapshot, so that another controller must bring its volume.
pub fn is_populated(claim: &PersistentVolumeClaim) -> bool {
    named_source(claim).is_some_and(|(kind, ..)| kind != CLAIM && kind != SNAPSHOT)
}

/// The volume or the snapshot whose content a claim starts with. The new volume begins on its `status.primary`.
///
/// # Errors
/// Why that source cannot be used, or not yet.
pub fn source<'a>(
    claim: &PersistentVolumeClaim,
    cache: &'a Cache,
) -> Result<Option<&'a Arc<PoolVolume>>, String> {
    let Some((kind, namespace, name)) = named_source(claim).filter(|_| !is_populated(claim)) else {
        return Ok(None);
    };
    let refuse = |why: &str| format!("spec.dataSource: {} {name:?} {why}", kind.1);
    if namespace.is_some_and(|it| !it.is_empty() && it != claim.namespace_name()) {
        return Err(refuse("must be in the claim's namespace"));
    }
    let key = ObjectName::new(claim.namespace_name(), name);
    let found = if kind == CLAIM {
        record_of_claim(&key, cache)
    } else {
        record_of_snapshot(&key, cache)
    };
    let found = found.map_err(refuse)?;
    let mode = claim.spec.as_ref().and_then(|it| it.volume_mode.as_deref());
    let size = found.spec.size_bytes;
    if found.spec.is_deleted {
        Err(refuse(DELETED))
    } else if !found.is_settled() || found.confirmed_bytes() == 0 {
        Err(refuse(NOT_READY))
    } else if found.spec.is_block != (mode == Some("Block")) {
        Err(refuse("has another volumeMode"))
    } else if storage::requested_bytes(claim) < size {
        Err(refuse(&format!("has {size} bytes: request at least that")))
    } else {
        Ok(Some(found))
    }
}

const MISSING: &str = "does not exist";
const DELETED: &str = "is being deleted";
const NOT_READY: &str = "is not ready yet";
const ELSEWHERE: &str = "is not in a pool";

fn record_of_claim<'a>(
    name: &ObjectName,
    cache: &'a Cache,
) -> Result<&'a Arc<PoolVolume>, &'static str> {
    let claim = cache.persistent_volume_claims.get(name).ok_or(MISSING)?;
    if claim.is_terminating() {
        return Err(DELETED);
    }
    record(cache.volume_of(claim).ok_or(NOT_READY)?, cache).ok_or(ELSEWHERE)
}

fn record_of_snapshot<'a>(
    name: &ObjectName,
    cache: &'a Cache,
) -> Result<&'a Arc<PoolVolume>, &'static str> {
    let found = cache.volume_snapshots.get(name).ok_or(MISSING)?;
    if found.is_terminating() {
        return Err(DELETED);
    }
    let named = found.status.bound_volume_snapshot_content_name.as_deref();
    let named = ObjectName::cluster(named.ok_or(NOT_READY)?);
    let content = cache.volume_snapshot_contents.get(&named);
    let content = content.filter(|content| snapshot::are_bound(found, content));
    let content = content.ok_or(NOT_READY)?;
    if content.spec.driver != pool::DRIVER {
        return Err(ELSEWHERE);
    }
    let handle = content.status.snapshot_handle.as_deref();
    let handle = ObjectName::cluster(handle.ok_or(NOT_READY)?);
    let held = cache.pool_volumes.get(&handle);
    held.filter(|held| held.spec.is_snapshot).ok_or(ELSEWHERE)
}

/// Whether a volume or a snapshot that starts with this record's content has still to be made. Until then it must stay.
pub fn is_needed_as_source(name: &str, cache: &Cache) -> bool {
    let mut records = cache.pool_volumes.iter();
    records.any(|it| it.spec.source == name && !it.spec.is_deleted && it.confirmed_bytes() == 0)
}
