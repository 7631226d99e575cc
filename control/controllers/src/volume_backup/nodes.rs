//! The nodes on which a mover may run. They see the data, and the Secret that opens all backups.

use fairlead_api::{
    placement, storage,
    volume_backup::{BackupOperation, VolumeBackup, VolumeBackupRun},
};
use fairlead_objects::{Cache, Object, ObjectName, pools, trusted};
use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolumeClaim, Pod,
};
use serde_json::{Value, json};

use super::mover::Placement;

/// A volume that more nodes reach does not lie on the nodes' own disks.
const HOME_NODES_MAX: usize = 2;

/// Writes a pod's `nodeName`, `nodeSelector` and `affinity`.
pub(super) fn confine(
    spec: &mut Value,
    placement: Placement<'_>,
    run: &VolumeBackupRun,
    settings: &VolumeBackup,
    cache: &Cache,
) {
    if !settings.spec.node_selector.is_empty() {
        spec["nodeSelector"] = json!(settings.spec.node_selector);
    }
    let mut terms = trusted_terms(run, cache);
    match placement {
        Placement::Anywhere if run.spec.operation == BackupOperation::Restore => {
            if let Some(preferred) = near_source(run, cache) {
                spec["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] =
                    preferred;
            }
        }
        Placement::Anywhere | Placement::AtVolume => {}
        Placement::Beside(node) => spec["nodeName"] = node.into(),
        Placement::Scheduled(node) => {
            if terms.is_empty() {
                terms.push(NodeSelectorTerm::default());
            }
            for term in &mut terms {
                term.match_fields = Some(vec![NodeSelectorRequirement {
                    key: "metadata.name".to_owned(),
                    operator: "In".to_owned(),
                    values: Some(vec![node.to_owned()]),
                }]);
            }
        }
    }
    if !terms.is_empty() {
        spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({"nodeSelectorTerms": terms});
    }
}

/// Whether a pod has the placement [`Placement::Scheduled`].
pub(super) fn is_pinned(pod: &Pod) -> bool {
    let mut terms = trusted::required_terms(pod).iter();
    terms.any(|term| term.match_fields.is_some())
}

/// # Errors
/// That the pod's rules allow none of the nodes on which it could do its work.
pub(super) fn check(
    pod: &Pod,
    placement: Placement<'_>,
    data: Option<&PersistentVolumeClaim>,
    settings: &VolumeBackup,
    cache: &Cache,
) -> Result<(), String> {
    let selector = &settings.spec.node_selector;
    if selector.is_empty() && trusted::of_pod(pod).is_empty() {
        return Ok(());
    }
    let nodes = cache.nodes.iter().map(|node| &**node);
    let possible = Vec::from_iter(nodes.filter(|node| match placement {
        Placement::Beside(name) | Placement::Scheduled(name) => node.object_name().name == name,
        Placement::Anywhere | Placement::AtVolume => {
            data.is_none_or(|claim| reaches(claim, node, cache))
        }
    }));
    if possible.is_empty() || possible.iter().any(|node| placement::allows(pod, node)) {
        return Ok(());
    }
    let is_selected = |node: &&Node| {
        let label = |key: &str| node.metadata.labels.as_ref()?.get(key);
        selector
            .iter()
            .all(|(key, value)| label(key) == Some(value))
    };
    let rule = if possible.iter().any(is_selected) {
        "the labels below node-restriction.kubernetes.io that the claim's pods select, or last selected"
    } else {
        "the labels of the VolumeBackup's spec.nodeSelector"
    };
    let fault = match possible.as_slice() {
        [only] => format!(
            "its pod must run on the node {}, which lacks",
            only.object_name().name
        ),
        _ => "each node on which its pod could run lacks".to_owned(),
    };
    Err(format!(
        "{fault} {rule}: label a node that you trust, or change the selector"
    ))
}

/// Prefers the nodes that hold the saved claim, because its pods could run there.
fn near_source(run: &VolumeBackupRun, cache: &Cache) -> Option<Value> {
    let (namespace, repository) = (run.namespace_name(), run.repository());
    let (_, name) = repository.split_once('/').filter(|it| it.0 == namespace)?;
    let key = ObjectName::new(namespace, name);
    let found = cache.persistent_volume_claims.get(&key);
    let claim = found.filter(|claim| cache.volume_of(claim).is_some())?;
    let nodes = cache.nodes.iter().map(|node| &**node);
    let homes = nodes.filter(|node| reaches(claim, node, cache));
    let terms = Vec::from_iter(homes.take(HOME_NODES_MAX + 1).map(|node| {
        let field =
            json!({"key": "metadata.name", "operator": "In", "values": [node.metadata.name]});
        json!({"weight": 100, "preference": {"matchFields": [field]}})
    }));
    let is_local = (1..=HOME_NODES_MAX).contains(&terms.len());
    is_local.then_some(Value::Array(terms))
}

/// A claim that is new or gone has the terms of the claim whose backups it reads, if that is in the namespace.
fn trusted_terms(run: &VolumeBackupRun, cache: &Cache) -> Vec<NodeSelectorTerm> {
    let (namespace, repository) = (run.namespace_name(), run.repository());
    let of_claim = |name: &str| trusted::of_claim(&ObjectName::new(namespace, name), cache);
    let source = repository.split_once('/').filter(|it| it.0 == namespace);
    let terms = of_claim(&run.spec.claim_name).or_else(|| of_claim(source?.1));
    terms.unwrap_or_default()
}

fn reaches(claim: &PersistentVolumeClaim, node: &Node, cache: &Cache) -> bool {
    let name = node.object_name().name;
    let Some(volume) = cache.volume_of(claim) else {
        let source = pools::source(claim, cache).ok().flatten();
        return source.is_none_or(|it| it.status.primary == name);
    };
    storage::reaches(volume, node)
        && pools::record(volume, cache).is_none_or(|it| it.is_current(&name))
}
