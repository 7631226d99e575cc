//! What the control plane and the nodes read from claims and persistent volumes.
//!
//! Source of the annotations: `k8s.io/component-helpers/storage/volume`.

pub mod copies;
pub mod local;
pub mod pool;
pub mod snapshot;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, Pod, Volume,
};
use k8s_openapi::api::storage::v1::CSIDriver;
use k8s_openapi::apimachinery::pkg::api::resource;
use sha2::{Digest, Sha256};

use crate::placement;
use crate::quantity::Quantity;

/// The annotation of a claim with the node that the scheduler chose for its first pod.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The finalizer that keeps a claim while a pod uses it.
pub const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// The finalizer that keeps a volume while it is bound.
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// The condition of a claim whose volume has grown, while its node has not followed yet.
pub const RESIZE_PENDING: &str = "FileSystemResizePending";

/// The volumes in a pod's spec.
pub fn volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten())
}

/// Whether a container mounts the volume, has it as a device, or reads variables from it.
pub fn is_used(pod: &Pod, volume: &Volume) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let containers = spec
        .init_containers
        .iter()
        .flatten()
        .chain(&spec.containers);
    let lists = containers.map(|it| (&it.volume_mounts, &it.volume_devices, &it.env));
    let ephemeral = spec.ephemeral_containers.iter().flatten();
    let mut lists =
        lists.chain(ephemeral.map(|it| (&it.volume_mounts, &it.volume_devices, &it.env)));
    lists.any(|(mounts, devices, variables)| {
        let sources = variables.iter().flatten().flat_map(|it| &it.value_from);
        let files = sources.flat_map(|it| &it.file_key_ref);
        let mounts = mounts.iter().flatten().map(|it| &it.name);
        let devices = devices.iter().flatten().map(|it| &it.name);
        let mut names = mounts.chain(devices).chain(files.map(|it| &it.volume_name));
        names.any(|name| *name == volume.name)
    })
}

/// The claim behind a volume of a pod: the one that it names, or the one that is made from its template.
pub fn claim_name(pod: &Pod, volume: &Volume) -> Option<String> {
    if let Some(source) = &volume.persistent_volume_claim {
        return Some(source.claim_name.clone());
    }
    volume.ephemeral.as_ref()?;
    Some(format!("{}-{}", pod.metadata.name.as_deref()?, volume.name))
}

/// The names of all claims of a pod.
pub fn claim_names(pod: &Pod) -> impl Iterator<Item = String> {
    volumes(pod).filter_map(|volume| claim_name(pod, volume))
}

/// Checks that an `ephemeral` volume does not lead to somebody else's claim of the same name.
///
/// # Errors
/// Upstream's message.
pub fn check_owner(
    pod: &Pod,
    volume: &Volume,
    claim: &PersistentVolumeClaim,
) -> Result<(), String> {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    let is_owned = owners.any(|owner| {
        owner.controller == Some(true) && Some(&owner.uid) == pod.metadata.uid.as_ref()
    });
    if volume.ephemeral.is_none() || is_owned {
        return Ok(());
    }
    let [namespace, claim, pod] = [
        &pod.metadata.namespace,
        &claim.metadata.name,
        &pod.metadata.name,
    ]
    .map(|name| name.as_deref().unwrap_or_default());
    Err(format!(
        "PVC {namespace}/{claim} was not created for pod {namespace}/{pod} (pod is not owner)"
    ))
}

/// The volume that a claim names.
pub fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    let name = claim.spec.as_ref()?.volume_name.as_deref();
    name.filter(|name| !name.is_empty())
}

/// The namespace and the name of the claim that a volume is bound to, or is reserved for.
pub fn claim_of(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some((
        claim.namespace.as_deref().unwrap_or_default(),
        claim.name.as_deref().unwrap_or_default(),
    ))
}

/// The uid of that claim. A reservation has none.
pub fn claim_uid(volume: &PersistentVolume) -> Option<&str> {
    let uid = volume.spec.as_ref()?.claim_ref.as_ref()?.uid.as_deref();
    uid.filter(|uid| !uid.is_empty())
}

/// Whether both name each other. A claim alone proves nothing, because its author may name any volume.
pub fn are_bound(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    volume_name(claim) == volume.metadata.name.as_deref()
        && claim_uid(volume).is_some_and(|uid| Some(uid) == claim.metadata.uid.as_deref())
}

/// `status.phase`.
pub fn phase(volume: &PersistentVolume) -> &str {
    let phase = volume
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    phase.unwrap_or("Pending")
}

/// `spec.persistentVolumeReclaimPolicy`.
pub fn reclaim_policy(volume: &PersistentVolume) -> &str {
    let policy = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    policy.unwrap_or("Retain")
}

/// Whether a volume has an access mode.
pub fn has_mode(volume: &PersistentVolume, mode: &str) -> bool {
    let mut modes = volume
        .spec
        .iter()
        .flat_map(|spec| spec.access_modes.iter().flatten());
    modes.any(|own| own == mode)
}

/// Whether a volume is a device and not a file system.
pub fn is_block(volume: &PersistentVolume) -> bool {
    volume
        .spec
        .as_ref()
        .is_some_and(|spec| spec.volume_mode.as_deref() == Some("Block"))
}

/// Whether a volume's node affinity allows a node.
pub fn reaches(volume: &PersistentVolume, node: &Node) -> bool {
    let required = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    required.is_none_or(|required| {
        required
            .node_selector_terms
            .iter()
            .any(|term| placement::is_met(term, node))
    })
}

/// The size that a claim asks for.
pub fn requested_bytes(claim: &PersistentVolumeClaim) -> i64 {
    bytes(
        claim
            .spec
            .as_ref()
            .and_then(|spec| spec.resources.as_ref()?.requests.as_ref()),
    )
}

/// The size that a claim's pods see.
pub fn granted_bytes(claim: &PersistentVolumeClaim) -> i64 {
    bytes(
        claim
            .status
            .as_ref()
            .and_then(|status| status.capacity.as_ref()),
    )
}

/// The size in a volume's spec.
pub fn capacity_bytes(volume: &PersistentVolume) -> i64 {
    bytes(volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()))
}

fn bytes(list: Option<&BTreeMap<String, resource::Quantity>>) -> i64 {
    Quantity::from_list(list, "storage").map_or(0, Quantity::value)
}

/// Whether a claim has the condition [`RESIZE_PENDING`].
pub fn is_resize_pending(claim: &PersistentVolumeClaim) -> bool {
    let mut conditions = claim
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == RESIZE_PENDING)
}

/// The source of a volume that a CSI driver serves. The agent's own volumes need none.
pub fn csi(volume: &PersistentVolume) -> Option<&CSIPersistentVolumeSource> {
    let source = volume.spec.as_ref()?.csi.as_ref();
    source.filter(|source| !local::is_own(&source.driver))
}

/// Whether a driver's volumes need a VolumeAttachment. They do if the driver has no object.
pub fn needs_attachment(driver: Option<&CSIDriver>) -> bool {
    driver.is_none_or(|driver| driver.spec.attach_required != Some(false))
}

/// The name of the VolumeAttachment of a volume on a node.
pub fn attachment_name(source: &CSIPersistentVolumeSource, node: &str) -> String {
    format!(
        "csi-{}",
        digest(&format!("{}{}{node}", source.volume_handle, source.driver))
    )
}

/// A volume's name in a Node's `status.volumesInUse`.
pub fn unique_name(driver: &str, handle: &str) -> String {
    format!("kubernetes.io/csi/{driver}^{handle}")
}

/// SHA-256 in hexadecimal digits, from which Kubernetes derives names for CSI.
pub fn digest(text: &str) -> String {
    Sha256::digest(text)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}
