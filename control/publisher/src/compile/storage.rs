//! The claims, volumes and CSI objects that a node needs.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use fairlead_api::storage::{self, local};
use fairlead_objects::{Cache, Object, ObjectName};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};

use crate::keys::ObjectKey;

/// The nodes that a change of these objects may concern.
pub(super) fn nodes_with_changes(before: &Cache, now: &Cache) -> BTreeSet<String> {
    if now.csi_drivers.since(&before.csi_drivers).next().is_some() {
        return now
            .nodes
            .iter()
            .map(|node| node.object_name().name)
            .collect();
    }
    let mut nodes = BTreeSet::new();
    let claims = now
        .persistent_volume_claims
        .since(&before.persistent_volume_claims);
    let mut claims: BTreeSet<ObjectName> = claims.map(|(name, ..)| name.clone()).collect();
    for (_, old, new) in now.persistent_volumes.since(&before.persistent_volumes) {
        for volume in old.into_iter().chain(new) {
            nodes.extend(local::node(volume).map(str::to_owned));
            claims.extend(
                storage::claim_of(volume).map(|(namespace, name)| ObjectName::new(namespace, name)),
            );
        }
    }
    let pods = claims.iter().flat_map(|claim| now.pods_using(claim));
    nodes.extend(pods.filter_map(|pod| pod.spec.as_ref()?.node_name.clone()));
    for (_, old, new) in now.volume_attachments.since(&before.volume_attachments) {
        nodes.extend(
            old.into_iter()
                .chain(new)
                .map(|one| one.spec.node_name.clone()),
        );
    }
    for (name, old, new) in now.nodes.since(&before.nodes) {
        if old.map(|node| &node.metadata.labels) != new.map(|node| &node.metadata.labels) {
            nodes.insert(name.name.clone());
        }
    }
    nodes
}

/// The objects behind the volumes of a node's pods, and the local volumes that are `held` on the node.
pub(super) fn objects(
    cache: &Cache,
    node: &Node,
    held: &[&PersistentVolume],
) -> BTreeMap<ObjectKey, Bytes> {
    let name = node.object_name().name;
    let mut objects = BTreeMap::new();
    for pod in cache.pods_on(&name) {
        let claims = storage::claim_names(pod)
            .map(|claim| ObjectName::new(pod.object_name().namespace, claim));
        objects.extend(
            claims
                .filter_map(|claim| cache.persistent_volume_claims.get(&claim))
                .map(|claim| entry(claim.as_ref())),
        );
        let mut drivers: Vec<_> = storage::volumes(pod)
            .filter_map(|volume| Some(&volume.csi.as_ref()?.driver))
            .collect();
        for volume in volumes(cache, pod) {
            // The agent checks the volume's node affinity, for pods that no scheduler has placed.
            let mut labelled = Node::default();
            labelled.metadata.name = Some(name.clone());
            labelled.metadata.labels.clone_from(&node.metadata.labels);
            objects.extend([entry(volume), entry(&labelled)]);
            if let Some(source) = storage::csi(volume) {
                drivers.push(&source.driver);
                let attachment = ObjectName::cluster(storage::attachment_name(source, &name));
                objects.extend(
                    cache
                        .volume_attachments
                        .get(&attachment)
                        .map(|one| entry(one.as_ref())),
                );
            }
        }
        let drivers = drivers
            .into_iter()
            .filter_map(|driver| cache.csi_drivers.get(&ObjectName::cluster(driver)));
        objects.extend(drivers.map(|driver| entry(driver.as_ref())));
    }
    objects.extend(held.iter().map(|volume| entry(*volume)));
    objects
}

/// The Secrets that a pod's node passes to CSI drivers and iSCSI targets, whether or not they exist.
pub(super) fn secrets(cache: &Cache, pod: &Pod) -> Vec<ObjectKey> {
    let inline = storage::volumes(pod)
        .filter_map(|volume| volume.csi.as_ref()?.node_publish_secret_ref.as_ref());
    let inline = inline.map(|secret| (pod.object_name().namespace, secret.name.clone()));
    let sources = volumes(cache, pod).filter_map(storage::csi);
    let named = sources.flat_map(|source| {
        [
            &source.node_stage_secret_ref,
            &source.node_publish_secret_ref,
            &source.node_expand_secret_ref,
        ]
    });
    let targets = volumes(cache, pod).filter_map(|volume| volume.spec.as_ref()?.iscsi.as_ref());
    let named = named
        .chain(targets.map(|target| &target.secret_ref))
        .flatten()
        .filter_map(|secret| secret.namespace.clone().zip(secret.name.clone()));
    inline
        .chain(named)
        .map(|(namespace, name)| ("Secret".to_owned(), namespace, name))
        .collect()
}

/// A pod's claims, whether or not they exist.
pub(super) fn claims(pod: &Pod) -> Vec<ObjectKey> {
    let (kind, namespace) = ("PersistentVolumeClaim", pod.object_name().namespace);
    storage::claim_names(pod)
        .map(|name| (kind.to_owned(), namespace.clone(), name))
        .collect()
}

/// The volumes that are bound to a pod's claims.
fn volumes<'a>(cache: &'a Cache, pod: &'a Pod) -> impl Iterator<Item = &'a PersistentVolume> {
    storage::claim_names(pod).filter_map(move |name| {
        let claim = cache
            .persistent_volume_claims
            .get(&ObjectName::new(pod.object_name().namespace, name))?;
        cache.volume_of(claim).map(AsRef::as_ref)
    })
}

pub(super) fn entry<K: Object>(object: &K) -> (ObjectKey, Bytes) {
    let ObjectName { namespace, name } = object.object_name();
    let json = serde_json::to_vec(object).expect("an API type always serialises");
    ((K::KIND.to_owned(), namespace, name), json.into())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fairlead_objects::Table;
    use serde_json::{Value, json};

    use super::*;

    fn put<K: Object>(table: &mut Table<K>, value: Value) {
        let object: K = serde_json::from_value(value).unwrap();
        table.set(object.object_name(), Some(Arc::new(object)));
    }

    #[test]
    fn node_gets_a_volume_only_if_it_is_bound_to_its_pod() {
        let node: Node = serde_json::from_value(json!({"metadata": {"name": "n1"}})).unwrap();
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
        let pod = json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": {"nodeName": "n1", "containers": [], "volumes": volumes}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let mut cache = Cache::with([node.clone()], [pod.clone()]);
        let claim = json!({"metadata": {"name": "data", "namespace": "shop", "uid": "own"}, "spec": {"volumeName": "v"}});
        put(&mut cache.persistent_volume_claims, claim);
        for (uid, kinds, secret_count) in [
            ("foreign", vec!["PersistentVolumeClaim"], 0),
            (
                "own",
                vec!["Node", "PersistentVolume", "PersistentVolumeClaim"],
                1,
            ),
        ] {
            let before = cache.clone();
            let source = json!({"driver": "d", "volumeHandle": "h", "nodeStageSecretRef": {"namespace": "storage", "name": "key"}});
            let spec = json!({"csi": source, "claimRef": {"namespace": "shop", "name": "data", "uid": uid}});
            put(
                &mut cache.persistent_volumes,
                json!({"metadata": {"name": "v"}, "spec": spec}),
            );
            assert_eq!(
                nodes_with_changes(&before, &cache),
                ["n1".to_owned()].into()
            );
            assert_eq!(
                Vec::from_iter(objects(&cache, &node, &[]).into_keys().map(|key| key.0)),
                kinds
            );
            assert_eq!(secrets(&cache, &pod).len(), secret_count);
        }
    }
}
