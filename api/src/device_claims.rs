//! What the control plane and the nodes read from pods and ResourceClaims.
//!
//! Source: `k8s.io/dynamic-resource-allocation/resourceclaim`.

use k8s_openapi::api::{
    core::v1::{Node, Pod, PodResourceClaim},
    resource::v1::{
        AllocationResult, DeviceRequestAllocationResult, DeviceTaint, DeviceToleration,
        ResourceClaim, ResourceClaimConsumerReference,
    },
};

use crate::placement;

/// Keeps a claim while the scheduler's allocation is in use.
pub const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// On a claim from a template: its name in the pod's `resourceClaims`.
pub const POD_CLAIM_ANNOTATION: &str = "resource.kubernetes.io/pod-claim-name";
/// `true` on the claim that the scheduler makes for a pod's extended resources.
pub const EXTENDED_ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";
/// `true` on a namespace whose claims may have `adminAccess`.
pub const ADMIN_LABEL: &str = "resource.kubernetes.io/admin-access";
/// This and a class's name make a resource by which a container can request devices of that class.
pub const CLASS_RESOURCE_PREFIX: &str = "deviceclass.resource.kubernetes.io/";
/// The most entries of `status.reservedFor`.
pub const CONSUMERS_MAX: usize = 256;
/// The most devices of one claim.
pub const DEVICES_MAX: usize = 32;

/// The ResourceClaim that an entry of a pod's `resourceClaims` stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Named<'a> {
    /// The pod's spec names it.
    Direct(&'a str),
    /// It was made from a template. It counts only if it [is owned by](is_owned_by) the pod.
    Generated(&'a str),
    /// It has yet to be made from a template.
    NotYet,
    /// The pod's status says that the entry needs no claim.
    NotNeeded,
}

impl<'a> Named<'a> {
    /// The claim's name in the pod's namespace.
    pub fn name(self) -> Option<&'a str> {
        match self {
            Self::Direct(name) | Self::Generated(name) => Some(name),
            Self::NotYet | Self::NotNeeded => None,
        }
    }
}

/// The entries of a pod's `resourceClaims`.
pub fn of_pod(pod: &Pod) -> impl Iterator<Item = (&PodResourceClaim, Named<'_>)> {
    let spec = pod.spec.as_ref();
    let entries = spec.and_then(|spec| spec.resource_claims.as_deref());
    let status = pod.status.as_ref();
    let statuses = status.and_then(|status| status.resource_claim_statuses.as_deref());
    entries.unwrap_or_default().iter().map(move |entry| {
        let mut statuses = statuses.unwrap_or_default().iter();
        let own = statuses.find(|status| status.name == entry.name);
        let named = match (&entry.resource_claim_name, own) {
            (Some(name), _) => Named::Direct(name),
            (None, Some(own)) => {
                let name = own.resource_claim_name.as_deref();
                name.map_or(Named::NotNeeded, Named::Generated)
            }
            (None, None) => Named::NotYet,
        };
        (entry, named)
    })
}

/// The names of all claims of a pod, with the one for its extended resources.
pub fn claim_names(pod: &Pod) -> impl Iterator<Item = &str> {
    let status = pod.status.as_ref();
    let extended = status.and_then(|status| status.extended_resource_claim_status.as_ref());
    let listed = of_pod(pod).filter_map(|(_, named)| named.name());
    listed.chain(extended.map(|extended| extended.resource_claim_name.as_str()))
}

/// Whether a pod is the claim's controller.
pub fn is_owned_by(claim: &ResourceClaim, pod_uid: &str) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && owner.uid == pod_uid)
}

/// `status.allocation`.
pub fn allocation(claim: &ResourceClaim) -> Option<&AllocationResult> {
    claim.status.as_ref()?.allocation.as_ref()
}

/// The devices that a claim holds.
pub fn devices(claim: &ResourceClaim) -> &[DeviceRequestAllocationResult] {
    let devices = allocation(claim).and_then(|allocation| allocation.devices.as_ref());
    let results = devices.and_then(|devices| devices.results.as_deref());
    results.unwrap_or_default()
}

/// `status.reservedFor`.
pub fn consumers(claim: &ResourceClaim) -> &[ResourceClaimConsumerReference] {
    let status = claim.status.as_ref();
    let consumers = status.and_then(|status| status.reserved_for.as_deref());
    consumers.unwrap_or_default()
}

/// Whether a pod may use the claim.
pub fn is_reserved_for(claim: &ResourceClaim, pod_uid: &str) -> bool {
    consumers(claim).iter().any(|one| one.uid == pod_uid)
}

/// Reserves an allocated claim for a pod, unless it is full or being deleted. Returns whether the pod may use it now.
pub fn reserve(claim: &mut ResourceClaim, pod: &Pod) -> bool {
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    if is_reserved_for(claim, &uid) {
        return true;
    }
    let has_capacity = allocation(claim).is_some()
        && claim.metadata.deletion_timestamp.is_none()
        && consumers(claim).len() < CONSUMERS_MAX;
    if has_capacity {
        let status = claim.status.get_or_insert_default();
        let consumers = status.reserved_for.get_or_insert_default();
        consumers.push(ResourceClaimConsumerReference {
            api_group: None,
            resource: "pods".to_owned(),
            name: pod.metadata.name.clone().unwrap_or_default(),
            uid,
        });
    }
    has_capacity
}

/// Whether a node reaches the devices that a claim has.
pub fn is_available(claim: &ResourceClaim, node: &Node) -> bool {
    let selector = allocation(claim).and_then(|allocation| allocation.node_selector.as_ref());
    selector.is_none_or(|selector| placement::selects(selector, node))
}

/// Whether the claim has the [`FINALIZER`].
pub fn is_protected(claim: &ResourceClaim) -> bool {
    let mut finalizers = claim.metadata.finalizers.iter().flatten();
    finalizers.any(|finalizer| finalizer == FINALIZER)
}

/// Frees a claim's devices: removes its status and the [`FINALIZER`].
pub fn deallocate(claim: &mut ResourceClaim) {
    claim.status = Some(Default::default());
    let finalizers = &mut claim.metadata.finalizers;
    if let Some(all) = finalizers {
        all.retain(|finalizer| finalizer != FINALIZER);
    }
    finalizers.take_if(|all| all.is_empty());
}

/// Whether a toleration covers a device's taint.
pub fn tolerates(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    let covers = |own: &Option<String>, of: &str| {
        own.as_deref().is_none_or(|own| own.is_empty() || own == of)
    };
    let [own, of] = [&toleration.value, &taint.value].map(|it| it.as_deref().unwrap_or_default());
    covers(&toleration.effect, &taint.effect)
        && covers(&toleration.key, &taint.key)
        && (toleration.operator.as_deref() == Some("Exists") || own == of)
}
