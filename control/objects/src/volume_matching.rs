//! Which volume suits a claim. The binder and the scheduler choose alike.

use std::sync::Arc;

use fairlead_api::{
    selector::LabelSelector,
    storage::{self, pool},
    volume_backup::{is_owned_by_run, restore_source},
};
use k8s_openapi::api::{
    core::v1::{Node, ObjectReference, PersistentVolume, PersistentVolumeClaim},
    storage::v1::StorageClass,
};

use crate::{Cache, Object, ObjectName, annotate, annotation};

/// Marks a claim whose binding is complete.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Marks an object whose reference to the other one was not written by its author.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// The predecessor of `spec.storageClassName`. It wins if both are given.
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
/// The provisioner of a class whose volumes are made by hand.
pub const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// `None` if the claim leaves its class to the default; empty if it wants none.
pub fn class_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    annotation(claim, CLASS_ANNOTATION)
        .or_else(|| claim.spec.as_ref()?.storage_class_name.as_deref())
}

/// The class of a claim, if it exists.
pub fn class<'a>(claim: &PersistentVolumeClaim, cache: &'a Cache) -> Option<&'a Arc<StorageClass>> {
    cache
        .storage_classes
        .get(&ObjectName::cluster(class_name(claim)?))
}

/// Whether the scheduler chooses the claim's volume.
pub fn is_delayed(class: &StorageClass) -> bool {
    class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
}

/// Whether a class's `allowedTopologies` allow a node.
pub fn allows(class: &StorageClass, node: &Node) -> bool {
    let label = |key: &str| node.metadata.labels.as_ref()?.get(key);
    let terms = class.allowed_topologies.as_deref().unwrap_or_default();
    let is_allowed = terms.iter().any(|term| {
        let mut rules = term.match_label_expressions.iter().flatten();
        rules.all(|rule| label(&rule.key).is_some_and(|value| rule.values.contains(value)))
    });
    terms.is_empty() || is_allowed
}

/// Whether a volume is bound to this claim, or reserved for a claim of its name.
pub fn is_reserved(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let name = claim.object_name();
    storage::claim_of(volume) == Some((name.namespace.as_str(), name.name.as_str()))
        && storage::claim_uid(volume).is_none_or(|uid| uid == claim.uid())
}

/// Why a volume cannot serve a claim.
pub fn mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<&'static str> {
    let (offer, demand) = (volume.spec.as_ref()?, claim.spec.as_ref()?);
    let class = annotation(volume, CLASS_ANNOTATION).or(offer.storage_class_name.as_deref());
    let differ = |one: Option<&str>, other: Option<&str>| {
        one.unwrap_or_default() != other.unwrap_or_default()
    };
    let mut modes = demand.access_modes.iter().flatten();
    if volume.is_terminating() {
        Some("the volume is marked for deletion")
    } else if storage::capacity_bytes(volume) < storage::requested_bytes(claim) {
        Some("requested PV is too small")
    } else if storage::is_block(volume) != (demand.volume_mode.as_deref() == Some("Block")) {
        Some("incompatible volumeMode")
    } else if !modes.all(|mode| storage::has_mode(volume, mode)) {
        Some("incompatible accessMode")
    } else if differ(
        offer.volume_attributes_class_name.as_deref(),
        demand.volume_attributes_class_name.as_deref(),
    ) {
        Some("volumeAttributesClassName does not match")
    } else {
        differ(class, class_name(claim)).then_some(OTHER_CLASS)
    }
}

const OTHER_CLASS: &str = "storageClassName does not match";

/// The volume that is reserved for a claim, whatever its class and labels. A claim that restores a backup takes only
/// one that names its uid.
pub fn reserved<'a>(
    claim: &PersistentVolumeClaim,
    cache: &'a Cache,
) -> Option<&'a Arc<PersistentVolume>> {
    let mut volumes = cache.persistent_volumes.iter();
    volumes.find(|volume| {
        is_reserved(volume, claim)
            && (storage::claim_uid(volume).is_some() || restore_source(claim).is_none())
            && matches!(mismatch(volume, claim), None | Some(OTHER_CLASS))
    })
}

/// The free volumes that suit a claim: first those with the fewest access modes, then the smallest. None suits a claim
/// that restores a backup, nor one that a backup or a pool fills from its data source.
pub fn available<'a>(
    claim: &PersistentVolumeClaim,
    cache: &'a Cache,
) -> Vec<&'a Arc<PersistentVolume>> {
    let has_source = claim
        .spec
        .iter()
        .any(|it| it.data_source.is_some() || it.data_source_ref.is_some());
    let is_in_pool = class(claim, cache).is_some_and(|it| it.provisioner == pool::DRIVER);
    let is_copy = has_source && (is_in_pool || is_owned_by_run(&claim.metadata));
    if is_copy || restore_source(claim).is_some() {
        return Vec::new();
    }
    let selector = claim.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let Ok(selector) = selector.map(LabelSelector::from_object).transpose() else {
        return Vec::new();
    };
    let suits = |volume: &&Arc<PersistentVolume>| {
        storage::claim_of(volume).is_none()
            && storage::phase(volume) == "Available"
            && mismatch(volume, claim).is_none()
            && selector.as_ref().is_none_or(|selector| {
                selector.matches(&volume.metadata.labels.clone().unwrap_or_default())
            })
    };
    let mut volumes: Vec<_> = cache.persistent_volumes.iter().filter(suits).collect();
    volumes.sort_by_cached_key(|volume| {
        let modes = volume
            .spec
            .as_ref()
            .and_then(|spec| spec.access_modes.as_ref());
        (modes.map_or(0, Vec::len), storage::capacity_bytes(volume))
    });
    volumes
}

/// Makes a volume name a claim.
pub fn reserve(volume: &mut PersistentVolume, claim: &PersistentVolumeClaim) {
    if storage::claim_uid(volume) == Some(claim.uid()) {
        return;
    }
    if !is_reserved(volume, claim) {
        annotate(volume, BOUND_BY_CONTROLLER, "yes");
    }
    volume.spec.get_or_insert_default().claim_ref = Some(reference(claim));
}

/// The `claimRef` that names a claim.
pub fn reference(claim: &PersistentVolumeClaim) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("PersistentVolumeClaim".to_owned()),
        namespace: claim.metadata.namespace.clone(),
        name: claim.metadata.name.clone(),
        uid: claim.metadata.uid.clone(),
        resource_version: claim.metadata.resource_version.clone(),
        ..ObjectReference::default()
    }
}
