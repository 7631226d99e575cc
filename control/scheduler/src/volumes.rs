//! Where a pod's claims allow it to run, and which volumes it gets there.
//!
//! Source of the messages: the plugins `VolumeBinding`, `VolumeRestrictions` and `NodeVolumeLimits` of kube-scheduler.

use std::{collections::BTreeSet, sync::Arc};

use fairlead_api::{
    quantity::Quantity,
    selector::LabelSelector,
    storage::{self, SELECTED_NODE, local},
};
use fairlead_objects::{
    Cache, Object, ObjectName, annotation,
    volume_matching::{self, BIND_COMPLETED},
};
use k8s_openapi::api::{
    core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod},
    storage::v1::StorageClass,
};

use crate::{devices::Outlook, node_info::NodeInfo, pools::PoolNeeds};

/// For each claim. Its author can write any number of names into the annotation.
const AVOIDED_MAX: usize = 256;

const AFFINITY: &str = "node(s) didn't match PersistentVolume's node affinity";
const NO_VOLUME: &str = "node(s) didn't find available persistent volumes to bind";
pub(crate) const NO_SPACE: &str = "node(s) did not have enough free storage";
const TOO_MANY: &str = "node(s) exceed max volume count";
const NO_DRIVER: &str = "node(s) didn't have the volume's CSI driver";
pub(crate) const IN_USE: &str = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod";

/// What a pod's claims need from its node.
#[derive(Default)]
pub(crate) struct Needs {
    cache: Cache,
    /// Why no node will do.
    pub(crate) obstacle: Option<String>,
    /// The claims that only one pod may use.
    pub(crate) exclusive: Vec<ObjectName>,
    /// The nodes that have failed to provision one of the claims.
    pub(crate) avoided: BTreeSet<String>,
    pub(crate) pools: PoolNeeds,
    /// For a pod with ResourceClaims.
    pub(crate) devices: Option<Outlook>,
    claims: Vec<ObjectName>,
    bound: Vec<Arc<PersistentVolume>>,
    waiting: Vec<Waiting>,
}

/// A claim that waits for its first pod.
struct Waiting {
    claim: Arc<PersistentVolumeClaim>,
    class: Arc<StorageClass>,
    /// The best first.
    volumes: Vec<Arc<PersistentVolume>>,
    /// Whether a volume is set aside for it, so that no other may be made.
    is_reserved: bool,
}

/// A waiting claim and its volume; `None` if one is to be provisioned.
pub(crate) type Choice = (Arc<PersistentVolumeClaim>, Option<Arc<PersistentVolume>>);

impl Needs {
    pub(crate) fn of(pod: &Pod, cache: &Cache) -> Self {
        let mut needs = Self::default();
        if storage::claim_names(pod).next().is_some() {
            needs.cache = cache.clone();
            needs.obstacle = needs.gather(pod, cache).err();
        }
        needs
    }

    fn gather(&mut self, pod: &Pod, cache: &Cache) -> Result<(), String> {
        for source in storage::volumes(pod) {
            let Some(name) = storage::claim_name(pod, source) else {
                continue;
            };
            let key = ObjectName::new(pod.object_name().namespace, &name);
            let claim = cache.persistent_volume_claims.get(&key).ok_or_else(|| match source.ephemeral {
                Some(_) => format!("waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}"),
                None => format!("persistentvolumeclaim {name:?} not found"),
            })?;
            if claim.is_terminating() {
                return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
            }
            storage::check_owner(pod, source, claim)?;
            if self.claims.contains(&key) {
                continue;
            }
            let mut modes = claim
                .spec
                .iter()
                .flat_map(|spec| spec.access_modes.iter().flatten());
            if modes.any(|mode| mode == "ReadWriteOncePod") {
                self.exclusive.push(key.clone());
            }
            self.claims.push(key);
            let named = storage::volume_name(claim);
            if let Some(named) =
                named.filter(|_| annotation(claim.as_ref(), BIND_COMPLETED).is_some())
            {
                let lost = || {
                    format!(
                        "persistentvolumeclaim {name:?} bound to non-existent persistentvolume {named:?}"
                    )
                };
                self.bound
                    .push(cache.volume_of(claim).ok_or_else(lost)?.clone());
                self.pools.add_bound(claim, cache);
                continue;
            }
            let class = volume_matching::class(claim, cache)
                .filter(|class| named.is_none() && volume_matching::is_delayed(class));
            let class = class
                .ok_or("pod has unbound immediate PersistentVolumeClaims")?
                .clone();
            let failed = annotation(claim.as_ref(), local::FAILED_NODES).into_iter();
            let failed = failed.flat_map(|nodes| nodes.split(',')).take(AVOIDED_MAX);
            self.avoided.extend(failed.map(str::to_owned));
            let reserved =
                volume_matching::reserved(claim, cache).filter(|volume| !local::is_pending(volume));
            let volumes = reserved.map_or_else(
                || volume_matching::available(claim, cache),
                |volume| vec![volume],
            );
            if reserved.is_none() {
                self.pools.add_waiting(claim, &class, cache)?;
            }
            self.waiting.push(Waiting {
                claim: claim.clone(),
                class,
                volumes: volumes.into_iter().cloned().collect(),
                is_reserved: reserved.is_some(),
            });
        }
        self.waiting
            .sort_by_key(|one| storage::requested_bytes(&one.claim));
        Ok(())
    }

    /// Whether a claim must be bound before the pod is.
    pub(crate) fn waits(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Why the claims rule out a node.
    pub(crate) fn refusal(&self, info: &NodeInfo) -> Option<&'static str> {
        let node = info.node.as_ref().filter(|_| !self.claims.is_empty())?;
        if !self
            .bound
            .iter()
            .all(|volume| storage::reaches(volume, node))
        {
            return Some(AFFINITY);
        }
        self.choose(node)
            .err()
            .or_else(|| self.driver_refusal(info))
    }

    /// What becomes of the waiting claims on a node.
    pub(crate) fn choose(&self, node: &Node) -> Result<Vec<Choice>, &'static str> {
        let mut choices: Vec<Choice> = Vec::new();
        for Waiting {
            claim,
            class,
            volumes,
            is_reserved,
        } in &self.waiting
        {
            let is_free = |volume: &&Arc<PersistentVolume>| {
                choices
                    .iter()
                    .all(|(_, taken)| taken.as_ref() != Some(*volume))
            };
            let volume = volumes
                .iter()
                .filter(is_free)
                .find(|volume| storage::reaches(volume, node));
            let volume = match (annotation(claim.as_ref(), SELECTED_NODE), volume) {
                (Some(selected), _) if Some(selected) == node.metadata.name.as_deref() => None,
                (Some(_), _) => return Err(NO_VOLUME),
                (None, Some(volume)) => Some(volume.clone()),
                (None, None) if *is_reserved || !provisions_on(class, node) => {
                    return Err(NO_VOLUME);
                }
                (None, None) if !self.has_space(claim, class, node) => return Err(NO_SPACE),
                (None, None) => None,
            };
            choices.push((claim.clone(), volume));
        }
        let new = choices.iter().filter(|(_, volume)| volume.is_none());
        let name = node.metadata.name.as_deref().unwrap_or_default();
        self.pools
            .check_new(new.map(|(claim, _)| claim.uid()), name, &self.cache)?;
        Ok(choices)
    }

    /// Goes by the CSIStorageCapacities, if the driver publishes them.
    fn has_space(&self, claim: &PersistentVolumeClaim, class: &StorageClass, node: &Node) -> bool {
        let driver = self
            .cache
            .csi_drivers
            .get(&ObjectName::cluster(&class.provisioner));
        if driver.is_none_or(|driver| driver.spec.storage_capacity != Some(true)) {
            return true;
        }
        let labels = node.metadata.labels.clone().unwrap_or_default();
        self.cache.csi_storage_capacities.iter().any(|offer| {
            let size = offer
                .maximum_volume_size
                .as_ref()
                .or(offer.capacity.as_ref());
            let topology = offer
                .node_topology
                .as_ref()
                .and_then(|selector| LabelSelector::from_object(selector).ok());
            Some(&offer.storage_class_name) == class.metadata.name.as_ref()
                && size
                    .and_then(Quantity::from_field)
                    .is_some_and(|size| size.value() >= storage::requested_bytes(claim))
                && topology.is_some_and(|topology| topology.matches(&labels))
        })
    }

    fn driver_refusal(&self, info: &NodeInfo) -> Option<&'static str> {
        let own = self.cache.csi_nodes.get(&ObjectName::cluster(&info.name));
        let drivers: BTreeSet<&str> = self
            .claims
            .iter()
            .filter_map(|claim| self.driver(claim))
            .collect();
        drivers.into_iter().find_map(|name| {
            let Some(driver) =
                own.and_then(|own| own.spec.drivers.iter().find(|driver| driver.name == name))
            else {
                let object = self.cache.csi_drivers.get(&ObjectName::cluster(name))?;
                return (object.spec.prevent_pod_scheduling_if_missing == Some(true))
                    .then_some(NO_DRIVER);
            };
            let limit = usize::try_from(driver.allocatable.as_ref()?.count?).ok()?;
            let claims = info
                .pod_infos()
                .flat_map(|pod_info| &pod_info.claims)
                .chain(&self.claims);
            let claims: BTreeSet<_> = claims
                .filter(|claim| self.driver(claim) == Some(name))
                .collect();
            (claims.len() > limit).then_some(TOO_MANY)
        })
    }

    /// The driver that serves a claim, or will.
    fn driver(&self, claim: &ObjectName) -> Option<&str> {
        let claim = self.cache.persistent_volume_claims.get(claim)?;
        match self.cache.volume_of(claim) {
            Some(volume) => Some(&storage::csi(volume)?.driver),
            None => Some(&volume_matching::class(claim, &self.cache)?.provisioner),
        }
    }
}

fn provisions_on(class: &StorageClass, node: &Node) -> bool {
    class.provisioner != volume_matching::NO_PROVISIONER && volume_matching::allows(class, node)
}

#[cfg(test)]
mod tests {
    use control_fixtures::{patched, storage::*, terminating};
    use serde_json::{Value, json};

    use super::*;
    use crate::state::State;

    fn place(cache: &Cache, names: &[&str]) -> String {
        let state = State::default();
        for node in cache.nodes.iter() {
            state.set_node(&node.object_name().name, Some(node.clone()));
        }
        let placements = names.iter().map(|name| {
            let pod = user(name, spec(json!({"nodeName": null})));
            state.try_place_in(&pod, cache).unwrap_or_else(|why| why)
        });
        placements.collect::<Vec<_>>().join(" ")
    }

    fn in_zone(zone: &str) -> Value {
        let term =
            json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": [zone]}]});
        spec(json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}))
    }

    #[test]
    fn pod_goes_where_its_claim_can_be_served() {
        let annotated = |key: &str, value: &str| json!({"metadata": {"annotations": {key: value}}});
        for (own, offered, expected) in [
            (vec![bound()], vec![taken(), in_zone("n2")], "n2"),
            (
                vec![bound()],
                vec![taken(), in_zone("n9")],
                "2 node(s) didn't match PersistentVolume's node affinity.",
            ),
            (
                vec![bound()],
                vec![],
                "bound to non-existent persistentvolume \"v\".",
            ),
            (
                vec![bound(), terminating()],
                vec![taken()],
                "\"data\" is being deleted.",
            ),
            (
                vec![json!({"metadata": {"name": "other"}})],
                vec![],
                "0/2 nodes are available: persistentvolumeclaim \"data\" not found.",
            ),
            (
                vec![of_class("now")],
                vec![],
                "pod has unbound immediate PersistentVolumeClaims.",
            ),
            (
                vec![of_class("manual")],
                vec![of_class("manual"), in_zone("n2")],
                "n2",
            ),
            (
                vec![of_class("manual")],
                vec![],
                "2 node(s) didn't find available persistent volumes to bind.",
            ),
            (vec![of_class("local")], vec![], "n1"),
            (
                vec![of_class("local"), annotated(SELECTED_NODE, "n2")],
                vec![],
                "n2",
            ),
            (
                vec![of_class("local"), annotated(local::FAILED_NODES, "n1")],
                vec![],
                "n2",
            ),
            (
                vec![of_class("local"), annotated(local::FAILED_NODES, "n1,n2")],
                vec![],
                "n1",
            ),
        ] {
            let mut cache = world();
            put(&mut cache.persistent_volume_claims, claim(&own));
            put(&mut cache.persistent_volumes, volume("v", &offered));
            let placed = place(&cache, &["a"]);
            assert!(placed.ends_with(expected), "{own:?}: {placed}");
        }
    }

    #[test]
    fn new_volume_goes_to_a_pool_with_capacity() {
        for (sizes, class, expected) in [
            (&[][..], "pool", "had no pool (see `fairlead disk add`)."),
            (&[0, 1][..], "pool", "n2"),
            (&[1, 0][..], "pool", "did not have enough free storage."),
            (&[3, 2][..], "replicated", "n1"),
            (&[3, 1][..], "replicated", "with capacity for a copy."),
        ] {
            let mut cache = with_pools(sizes);
            let rival = json!({"metadata": {"name": "rival", "uid": "c2", "annotations": {SELECTED_NODE: "n1"}}});
            let claims = &mut cache.persistent_volume_claims;
            put(claims, claim(&[of_class("pool"), rival]));
            put(claims, claim(&[of_class(class)]));
            let placed = place(&cache, &["a"]);
            assert!(placed.ends_with(expected), "{sizes:?}: {placed}");
        }
    }

    #[test]
    fn restore_waits_for_its_snapshot_and_begins_on_its_node() {
        let mut cache = with_pools(&[4, 4]);
        let own = claim(&[of_class("pool"), from_snapshot()]);
        put(&mut cache.persistent_volume_claims, own);
        assert!(place(&cache, &["a"]).ends_with("\"own\" does not exist."));
        add_snapshot(&mut cache, "n2");
        assert_eq!(place(&cache, &["a"]), "n2");
    }

    #[test]
    fn pods_of_two_copies_share_one_node_with_a_current_copy() {
        for (status, expected) in [
            (json!({}), "n1 n1"),
            (json!({"primary": "n2", "current": ["n2"]}), "n2 n2"),
            (json!({"primary": "n2", "previous": "n1"}), "n2 n2"),
        ] {
            let mut cache = with_pools(&[4, 4, 4]);
            put(&mut cache.persistent_volume_claims, claim(&[bound()]));
            put(
                &mut cache.persistent_volumes,
                volume("v", &[taken(), in_pool()]),
            );
            put(
                &mut cache.pool_volumes,
                two_copies(&[json!({"status": status})]),
            );
            assert_eq!(place(&cache, &["a", "b"]), expected);
        }
    }

    #[test]
    fn claim_for_one_pod_keeps_a_second_off_all_nodes() {
        let mut cache = world();
        put(
            &mut cache.persistent_volume_claims,
            claim(&[bound(), spec(json!({"accessModes": ["ReadWriteOncePod"]}))]),
        );
        put(&mut cache.persistent_volumes, volume("v", &[taken()]));
        assert_eq!(
            place(&cache, &["a", "b"]),
            format!("n1 0/2 nodes are available: 2 {IN_USE}.")
        );
        let state = State::default();
        state.set_node("n1", cache.nodes.iter().next().cloned());
        let mover = fairlead_api::volume_backup::mover::IMAGE;
        for (name, image) in [("a", mover), ("b", "db"), ("c", mover)] {
            let own = json!({"nodeName": null, "containers": [{"name": "c", "image": image}]});
            let placed = state.try_place_in(&user(name, spec(own)), &cache);
            assert_eq!(placed.as_deref(), Ok("n1"), "{name}");
        }
    }

    #[test]
    fn drivers_capacity_and_limit_rule_out_nodes() {
        let mut cache = world();
        put(
            &mut cache.persistent_volume_claims,
            claim(&[of_class("disk")]),
        );
        let driver =
            json!({"metadata": {"name": "disk.example.com"}, "spec": {"storageCapacity": true}});
        put(&mut cache.csi_drivers, patched(driver, &[]));
        let offer = json!({"metadata": {"name": "a"}, "storageClassName": "disk", "capacity": "1Gi", "nodeTopology": {"matchLabels": {"zone": "n2"}}});
        put(&mut cache.csi_storage_capacities, patched(offer, &[]));
        assert_eq!(place(&cache, &["a"]), "n2");
        let drivers =
            json!([{"name": "disk.example.com", "nodeID": "a", "allocatable": {"count": 0}}]);
        put(
            &mut cache.csi_nodes,
            patched(
                json!({"metadata": {"name": "n2"}, "spec": {"drivers": drivers}}),
                &[],
            ),
        );
        assert_eq!(
            place(&cache, &["a"]),
            format!("0/2 nodes are available: 1 {NO_SPACE}, 1 {TOO_MANY}.")
        );
    }
}
