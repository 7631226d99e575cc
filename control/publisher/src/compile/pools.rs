//! What a node is told about the volumes and snapshots in its pool.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use bytes::Bytes;
use fairlead_api::{
    codec::Codec,
    storage::{
        self,
        copies::{Assignment, KEY_SECRET, PoolVolume},
        pool,
    },
};
use fairlead_objects::{Cache, Object, ObjectName, pod_state::has_ended};
use fairlead_store::Key;
use k8s_openapi::api::core::v1::Secret;

use crate::{keys::ObjectKey, nodes::internal_addresses};

/// DRBD takes a secret of less than 64 bytes.
const SECRET_DIGITS: usize = 48;

/// Where the store keeps the key of all volumes' secrets.
pub(super) fn key_location() -> Key {
    ObjectName::new("kube-system", KEY_SECRET).key(Secret::resource())
}

/// The nodes that a change of records, pools or peers' addresses may concern.
pub(super) fn nodes_with_changes(before: &Cache, now: &Cache) -> BTreeSet<String> {
    let mut nodes = BTreeSet::new();
    for (_, old, new) in now.pool_volumes.since(&before.pool_volumes) {
        for volume in old.into_iter().chain(new) {
            let holders = volume.spec.nodes.iter().chain(&volume.status.retired);
            nodes.extend(holders.cloned());
        }
    }
    for (name, old, new) in now.storage_pools.since(&before.storage_pools) {
        if old.map(|it| &it.spec) != new.map(|it| &it.spec) {
            nodes.insert(name.name.clone());
        }
    }
    for (name, old, new) in now.nodes.since(&before.nodes) {
        if old.and_then(|it| internal_addresses(it)) != new.and_then(|it| internal_addresses(it)) {
            let held = now.pool_volumes.iter().filter(|it| it.concerns(&name.name));
            nodes.extend(held.flat_map(|it| it.spec.nodes.clone()));
        }
    }
    nodes
}

/// One object for each of the node's `records` that has begun.
pub(super) fn assignments(
    cache: &Cache,
    node: &str,
    records: &[&PoolVolume],
) -> BTreeMap<ObjectKey, Bytes> {
    let held = Vec::from_iter(records.iter().copied().filter(|it| it.status.epoch > 0));
    if held.is_empty() {
        return BTreeMap::new();
    }
    let (wanted, key) = (wanted(cache, node), key(cache));
    let own_pool = cache.storage_pools.get(&ObjectName::cluster(node));
    let overcommit_percent = own_pool.map_or(100, |it| it.overcommit_percent());
    let objects = held.into_iter().map(|volume| {
        let name = volume.object_name().name;
        let has_peer = volume.is_replicated() && volume.spec.nodes.iter().any(|own| own == node);
        let key = key.as_deref().filter(|_| has_peer);
        let assignment = Assignment {
            volume: abridged(volume),
            addresses: addresses(cache, volume),
            secret: key.map(|key| secret(key, volume)).unwrap_or_default(),
            is_wanted: wanted.contains(name.as_str()),
            overcommit_percent,
        };
        let json = serde_json::to_vec(&assignment).expect("an API type always serialises");
        let location = ("PoolVolume".to_owned(), String::new(), name);
        (location, Bytes::from(json))
    });
    objects.collect()
}

/// The names of the records that the node's pods need.
fn wanted<'a>(cache: &'a Cache, node: &str) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    for pod in cache.pods_on(node).filter(|pod| !has_ended(pod)) {
        for claim in storage::claim_names(pod) {
            let claim = ObjectName::new(pod.namespace_name(), claim);
            let claim = cache.persistent_volume_claims.get(&claim);
            names.extend(claim.and_then(|it| pool::handle(cache.volume_of(it)?)));
        }
    }
    names
}

/// Without what means nothing to a node, and changes often or can be large.
fn abridged(volume: &PoolVolume) -> PoolVolume {
    let mut volume = volume.clone();
    volume.metadata.managed_fields = None;
    volume.metadata.resource_version = None;
    volume.spec.trusted_nodes.clear();
    for copy in &mut volume.status.copies {
        copy.synced_percent = None;
    }
    volume
}

/// Of the first family that all its nodes have. A node that is gone has no address.
fn addresses(cache: &Cache, volume: &PoolVolume) -> BTreeMap<String, IpAddr> {
    let known = Vec::from_iter(volume.spec.nodes.iter().filter_map(|name| {
        let (first, other) = internal_addresses(cache.nodes.get(&ObjectName::cluster(name))?)?;
        Some((name, Vec::from_iter([first].into_iter().chain(other))))
    }));
    let of_family = |like: &IpAddr| -> Option<BTreeMap<String, IpAddr>> {
        let chosen = known.iter().map(|(name, all)| {
            let address = all.iter().find(|it| it.is_ipv4() == like.is_ipv4())?;
            Some((String::clone(name), *address))
        });
        chosen.collect()
    };
    let mut candidates = known.iter().flat_map(|(_, all)| all);
    candidates.find_map(of_family).unwrap_or_default()
}

fn key(cache: &Cache) -> Option<String> {
    let secret = Secret::from_json(cache.others.get(&key_location())?).ok()?;
    let key = String::from_utf8(secret.data?.remove("key")?.0).ok();
    key.filter(|key| !key.is_empty())
}

/// It changes with the nodes, so a node that was replaced cannot connect again.
fn secret(key: &str, volume: &PoolVolume) -> String {
    let mut nodes = volume.spec.nodes.clone();
    nodes.sort();
    let mut secret = storage::digest(&format!("{key}/{}/{}", volume.uid(), nodes.join(",")));
    secret.truncate(SECRET_DIGITS);
    secret
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::Node;
    use serde_json::{Value, json};

    use super::*;

    fn node(name: &str, addresses: &[&str]) -> Node {
        let addresses = addresses.iter();
        let addresses = addresses.map(|it| json!({"type": "InternalIP", "address": it}));
        let status = json!({"addresses": Value::from_iter(addresses)});
        serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
    }

    fn volume(uid: &str, nodes: [&str; 2]) -> PoolVolume {
        let volume = json!({
            "metadata": {"name": "v", "uid": uid},
            "spec": {"nodes": nodes, "port": 28_000},
            "status": {"epoch": 1, "retired": ["c"], "copies": [{"node": "a", "syncedPercent": 5}]},
        });
        serde_json::from_value(volume).unwrap()
    }

    #[test]
    fn record_goes_to_its_nodes_with_addresses_of_one_family() {
        let nodes = [node("a", &["10.0.0.1", "fd00::1"]), node("b", &["fd00::2"])];
        let before = Cache::with(nodes, []);
        let (mut cache, record) = (before.clone(), Arc::new(volume("u", ["a", "b"])));
        cache.pool_volumes.set(record.object_name(), Some(record));
        let concerned = Vec::from_iter(nodes_with_changes(&before, &cache));
        assert_eq!(concerned, ["a", "b", "c"]);
        let holdings = crate::compile::workload::Holdings::of(&cache);
        let of = |node| assignments(&cache, node, holdings.records(node));
        let counts = ["a", "b", "c", "d"].map(|node| of(node).len());
        assert_eq!(counts, [1, 1, 1, 0]);
        let (_, json) = of("a").pop_first().unwrap();
        let sent: Assignment = serde_json::from_slice(&json).unwrap();
        assert_eq!(
            json!(sent.addresses),
            json!({"a": "fd00::1", "b": "fd00::2"})
        );
        assert_eq!(sent.volume.status.copies[0].synced_percent, None);
        assert!(sent.secret.is_empty() && !sent.is_wanted);
    }

    #[test]
    fn secret_is_that_of_one_volume_on_two_nodes() {
        let own = secret("k", &volume("u", ["a", "b"]));
        assert_eq!(own.len(), 48);
        assert_eq!(own, secret("k", &volume("u", ["b", "a"])));
        assert_ne!(own, secret("k", &volume("u", ["a", "c"])));
        assert_ne!(own, secret("k", &volume("other", ["a", "b"])));
        assert_ne!(own, secret("other", &volume("u", ["a", "b"])));
    }
}
