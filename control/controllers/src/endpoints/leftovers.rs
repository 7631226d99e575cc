//! The endpoints that remain when a Service loses its selector, or waits for a finalizer.
//!
//! As on Kubernetes they stay, but here only as long as their pods: a node gives a free address to any namespace's pod.

use std::net::IpAddr;

use fairlead_objects::{Object, ObjectName, Table, held_addresses};
use k8s_openapi::api::{
    core::v1::{Endpoints, ObjectReference, Pod},
    discovery::v1::EndpointSlice,
};

use super::slices::Action;

/// The writes that take the pods which have gone out of the controller's slices.
pub(super) fn plan(pods: &Table<Pod>, present: &[&EndpointSlice]) -> Vec<Action> {
    let action = |slice: &&EndpointSlice| {
        let (name, uid) = (slice.object_name(), slice.uid().to_owned());
        let mut next = EndpointSlice::clone(slice);
        next.endpoints.as_mut()?.retain(|endpoint| {
            let target = endpoint.target_ref.as_ref();
            let mut addresses = endpoint.addresses.iter();
            addresses.all(|address| has(pods, &name.namespace, target, address))
        });
        (next != **slice).then(|| Action::Update {
            name,
            uid,
            slice: Box::new(next),
        })
    };
    present.iter().filter_map(action).collect()
}

/// Takes the pods which have gone out of Endpoints that the controller wrote. Addresses without a pod are those of a
/// later writer, and stay.
pub(super) fn prune(pods: &Table<Pod>, endpoints: &mut Endpoints) {
    let namespace = endpoints.metadata.namespace.clone().unwrap_or_default();
    for subset in endpoints.subsets.iter_mut().flatten() {
        for listed in [&mut subset.addresses, &mut subset.not_ready_addresses] {
            let mut all = listed.take().unwrap_or_default();
            all.retain(|address| {
                let target = address.target_ref.as_ref();
                let is_own = |it: &ObjectReference| it.namespace.as_ref() == Some(&namespace);
                !target.is_some_and(is_own) || has(pods, &namespace, target, &address.ip)
            });
            *listed = Some(all).filter(|all| !all.is_empty());
        }
    }
    let mut subsets = endpoints.subsets.take().unwrap_or_default();
    subsets.retain(|subset| subset.addresses.is_some() || subset.not_ready_addresses.is_some());
    endpoints.subsets = Some(subsets).filter(|subsets| !subsets.is_empty());
}

/// Whether the namespace's pod that `target` names has the address.
fn has(
    pods: &Table<Pod>,
    namespace: &str,
    target: Option<&ObjectReference>,
    address: &str,
) -> bool {
    let name = target.and_then(|target| target.name.as_deref());
    let pod = name.and_then(|name| pods.get(&ObjectName::new(namespace, name)));
    pod.zip(address.parse::<IpAddr>().ok())
        .is_some_and(|(pod, address)| held_addresses(pod).contains(&address))
}
