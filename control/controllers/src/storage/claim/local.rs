//! The control plane's part in local volumes: it writes the PersistentVolume, and the node follows it. For a
//! volume in a pool, `pool_volume` goes on from there.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::{
    codec,
    storage::{
        self, RESIZE_PENDING, SELECTED_NODE,
        local::{self, CONFIRMED_BYTES, DRIVER},
        pool::Parameters,
    },
};
use fairlead_objects::{Cache, Object, ObjectName, annotation, pools, volume_matching};
use fairlead_writer::EventType;
use jiff::Timestamp;
use k8s_openapi::{
    api::{
        core::v1::{
            PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimCondition,
            PersistentVolumeClaimSpec,
        },
        storage::v1::StorageClass,
    },
    apimachinery::pkg::apis::meta::v1::Time,
};
use serde_json::{Value, json};

use super::Plan;
use crate::{
    storage::{PROVISIONED_BY, leftovers, pool_volume::check_capacity, remove_annotation},
    workload::identity,
};

const HOSTNAME: &str = "kubernetes.io/hostname";

/// Plans the volume of an unbound claim. `pending` is the one that waits for its node.
pub(super) fn provision(
    plan: &mut Plan,
    class: &StorageClass,
    pending: Option<&PersistentVolume>,
    cache: &Cache,
) {
    let selected = annotation(&plan.claim, SELECTED_NODE).map(str::to_owned);
    let node = selected.filter(|node| cache.nodes.get(&ObjectName::cluster(node)).is_some());
    if node.is_none() {
        remove_annotation(&mut plan.claim, SELECTED_NODE);
    }
    if let Some(volume) = pending {
        let is_misplaced = class.provisioner == DRIVER && local::node(volume) != node.as_deref();
        plan.abandon = is_misplaced.then(|| identity(volume));
        return;
    }
    let spec = plan.claim.spec.clone().unwrap_or_default();
    let in_pool = pools::parameters(class);
    let obstacle = match (&node, in_pool) {
        (Some(_), _) => {
            let takes_source = in_pool.is_some() && !pools::is_populated(&plan.claim);
            let namespace = plan.claim.object_name().namespace;
            let unsupported = unsupported(&spec, takes_source).map(str::to_owned);
            unsupported.or_else(|| leftovers::check_volumes(cache, &namespace).err())
        }
        (None, Some(parameters)) => check_source(&plan.claim, parameters, cache).err(),
        (None, None) => None,
    };
    if let Some(why) = obstacle {
        let message = format!(
            "failed to provision volume with StorageClass {:?}: {why}",
            class.object_name().name
        );
        return plan.tell(EventType::Warning, "ProvisioningFailed", message);
    }
    let Some(node) = node else { return };
    let name = format!("pvc-{}", plan.claim.uid());
    // An abandoned volume of that name must go first.
    if cache
        .persistent_volumes
        .get(&ObjectName::cluster(&name))
        .is_some()
    {
        return;
    }
    let found = cache.nodes.get(&ObjectName::cluster(&node));
    let on_node = node_term(
        &node,
        found.and_then(|found| found.metadata.labels.as_ref()),
    );
    let driver = &class.provisioner;
    let attributes = (driver == DRIVER).then(|| json!({local::NODE: node}));
    let has_one_copy = in_pool.is_none_or(|parameters| parameters.replicas == 1);
    let affinity = has_one_copy.then(|| json!({"required": {"nodeSelectorTerms": [on_node]}}));
    let volume = json!({
        "metadata": {"name": name, "annotations": {PROVISIONED_BY: driver, CONFIRMED_BYTES: "0"}},
        "spec": {
            "accessModes": spec.access_modes.map(BTreeSet::from_iter),
            "capacity": {"storage": spec.resources.and_then(|resources| resources.requests?.remove("storage"))},
            "claimRef": volume_matching::reference(&plan.claim),
            "csi": {"driver": driver, "volumeHandle": name, "volumeAttributes": attributes},
            "mountOptions": class.mount_options,
            "nodeAffinity": affinity,
            "persistentVolumeReclaimPolicy": class.reclaim_policy.as_deref().unwrap_or("Delete"),
            "storageClassName": class.metadata.name,
            "volumeMode": spec.volume_mode,
        },
    });
    plan.volume = codec::from_value(&volume).ok();
    let message = format!(
        "Node {node} is provisioning volume for claim \"{}\"",
        plan.claim.object_name()
    );
    plan.tell(EventType::Normal, "Provisioning", message);
}

/// Selects the node. Kubernetes' scheduler checks a volume only against labels, and a label alone need not be unique.
fn node_term(node: &str, labels: Option<&BTreeMap<String, String>>) -> Value {
    let naming = |key: &str| json!([{"key": key, "operator": "In", "values": [node]}]);
    let mut term = json!({"matchFields": naming("metadata.name")});
    let label = labels.and_then(|labels| labels.get(HOSTNAME));
    if label.is_some_and(|value| value == node) {
        term["matchExpressions"] = naming(HOSTNAME);
    }
    term
}

/// Version 0.2 named a volume's node only by its field. This gives such a volume the term of a new one.
pub(in crate::storage) fn add_label_rule(
    volume: &mut PersistentVolume,
    cache: &Cache,
) -> Option<()> {
    local::source(volume).and(annotation(volume, PROVISIONED_BY))?;
    let required = volume
        .spec
        .as_mut()?
        .node_affinity
        .as_mut()?
        .required
        .as_mut()?;
    let [term] = &mut required.node_selector_terms[..] else {
        return None;
    };
    let name = term
        .match_fields
        .as_ref()?
        .first()?
        .values
        .as_ref()?
        .first()?
        .clone();
    let node = cache.nodes.get(&ObjectName::cluster(&name))?;
    if json!(*term) == node_term(&name, None) {
        *term = codec::from_value(&node_term(&name, node.metadata.labels.as_ref())).ok()?;
    }
    Some(())
}

/// The scheduler selects no node for a claim that fails this check, and tells only its pods why.
fn check_source(
    claim: &PersistentVolumeClaim,
    parameters: Parameters,
    cache: &Cache,
) -> Result<(), String> {
    let bytes = pools::footprint_bytes(claim, parameters);
    match pools::source(claim, cache)? {
        Some(source) => check_capacity(cache, &source.status.primary, bytes),
        None => Ok(()),
    }
}

fn unsupported(spec: &PersistentVolumeClaimSpec, takes_source: bool) -> Option<&'static str> {
    if spec
        .access_modes
        .iter()
        .flatten()
        .any(|mode| mode.ends_with("Many"))
    {
        Some(
            "spec.accessModes: a local volume is on one node: use ReadWriteOnce or ReadWriteOncePod",
        )
    } else if spec.selector.is_some() {
        Some("spec.selector: a new volume has no labels")
    } else if !takes_source && (spec.data_source.is_some() || spec.data_source_ref.is_some()) {
        Some(
            "spec.dataSource: a local volume starts empty; one in a pool can start from a claim or a snapshot",
        )
    } else {
        let attributes = spec
            .volume_attributes_class_name
            .as_deref()
            .unwrap_or_default();
        (!attributes.is_empty())
            .then_some("spec.volumeAttributesClassName: a local volume has no attributes")
    }
}

/// Asks the node for the size that a bound claim requests, and shows the claim the size that the node has confirmed.
pub(super) fn expand(
    claim: &mut PersistentVolumeClaim,
    volume: &mut PersistentVolume,
    now: Timestamp,
) {
    let Some(confirmed) = local::source(volume).and(local::confirmed_bytes(volume)) else {
        return;
    };
    let (requested, capacity) = (
        storage::requested_bytes(claim),
        storage::capacity_bytes(volume),
    );
    // A request that the node cannot meet may be lowered again.
    if requested != capacity && requested > confirmed {
        let size = claim
            .spec
            .as_ref()
            .and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get("storage"));
        volume.spec.get_or_insert_default().capacity =
            size.map(|size| [("storage".to_owned(), size.clone())].into());
    }
    let (is_pending, was_pending) = (
        storage::capacity_bytes(volume) > confirmed,
        storage::is_resize_pending(claim),
    );
    let status = claim.status.get_or_insert_default();
    if !is_pending {
        status.capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.clone());
        if was_pending {
            status
                .conditions
                .get_or_insert_default()
                .retain(|condition| condition.type_ != RESIZE_PENDING);
            status
                .conditions
                .take_if(|conditions| conditions.is_empty());
        }
    } else if !was_pending {
        status
            .conditions
            .get_or_insert_default()
            .push(PersistentVolumeClaimCondition {
                type_: RESIZE_PENDING.to_owned(),
                status: "True".to_owned(),
                message: Some("Waiting for the node to grow the volume.".to_owned()),
                last_transition_time: Some(Time(now)),
                ..PersistentVolumeClaimCondition::default()
            });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_names_its_node_by_the_label_if_the_node_has_it() {
        let by_label = json!([{"key": HOSTNAME, "operator": "In", "values": ["n1"]}]);
        for (label, expected) in [
            (Some("n1"), by_label),
            (Some("other"), Value::Null),
            (None, Value::Null),
        ] {
            let labels =
                label.map(|value| BTreeMap::from([(HOSTNAME.to_owned(), value.to_owned())]));
            let term = node_term("n1", labels.as_ref());
            assert_eq!(term["matchExpressions"], expected, "{label:?}");
            assert_eq!(term["matchFields"][0]["values"][0], "n1");
        }
    }
}
