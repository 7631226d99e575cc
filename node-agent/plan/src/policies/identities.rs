//! Works out the policy identity of each pod address.

use std::collections::BTreeMap;
use std::net::IpAddr;

use fairlead_dataplane_common::Address;
use fairlead_types::VpcId;
use ipnetwork::IpNetwork;

use super::{Held, LocalPod};
use crate::desired::{Desired, RouteTarget};

/// The identities after the plan: the map's content, overlaid with the changes.
pub(super) struct Identities<'a> {
    pub(super) held: &'a BTreeMap<(u32, Address), u64>,
    pub(super) changed: BTreeMap<(u32, Address), Option<u64>>,
}

impl Identities<'_> {
    pub(super) fn get(&self, at: (u32, Address)) -> Option<u64> {
        match self.changed.get(&at) {
            Some(changed) => *changed,
            None => self.held.get(&at).copied(),
        }
    }
}

/// The result of [`identities`] for one address. Valid only if no VPC is peered.
pub(super) fn identity_at(desired: &Desired, held: &Held, at: (u32, Address)) -> Option<u64> {
    let own = held.pods.values();
    let mut own = own.filter(|pod| pod.entries.locations().any(|location| location == at));
    match own.rfind(|pod| pod.name.is_some()) {
        Some(pod) => local_identity(desired, pod),
        None => desired.identity_at(VpcId(at.0), at.1.into()),
    }
}

/// The identity of a pod of this node. A successor of the same name gives it none, because that one has other labels.
fn local_identity(desired: &Desired, pod: &LocalPod) -> Option<u64> {
    let endpoint = desired.endpoints.get(pod.name.as_ref()?)?;
    endpoint.is_local(&pod.uid).then_some(endpoint.identity)
}

/// The identities of all pods, by VPC and address. Local pods override the desired state, because a
/// node knows their addresses before the control plane does.
pub(super) fn identities(desired: &Desired, held: &Held) -> BTreeMap<(u32, Address), u64> {
    let mut identities = BTreeMap::new();
    for endpoint in desired.endpoints.values() {
        let addresses = endpoint.addresses.iter();
        let at = addresses.map(|&address| (endpoint.vpc.0, Address::from(address)));
        identities.extend(at.map(|at| (at, endpoint.identity)));
    }
    for pod in held.pods.values().filter(|pod| pod.name.is_some()) {
        for at in pod.entries.locations() {
            match local_identity(desired, pod) {
                Some(identity) => identities.insert(at, identity),
                // Any identity here belongs to the address's previous owner.
                None => identities.remove(&at),
            };
        }
    }
    let of_peers = seen_by_peers(desired, &identities);
    identities.extend(of_peers);
    identities
}

/// The identities of pods that peered VPCs can reach. They are keyed by the peer's VPC, where the
/// programs look them up.
fn seen_by_peers(
    desired: &Desired,
    identities: &BTreeMap<(u32, Address), u64>,
) -> BTreeMap<(u32, Address), u64> {
    let mut peers: BTreeMap<u32, Vec<(u32, IpNetwork)>> = BTreeMap::new();
    for ((vpc, range), route) in &desired.routes {
        if let RouteTarget::Peer(of) = route.target {
            peers.entry(of.0).or_default().push((vpc.0, *range));
        }
    }
    if peers.is_empty() {
        return BTreeMap::new();
    }
    let pods = identities.iter().flat_map(|((vpc, address), identity)| {
        let at = IpAddr::from(*address);
        let seen_by = peers.get(vpc).into_iter().flatten();
        let seen_by = seen_by.filter(move |(_, range)| range.contains(at));
        seen_by.map(|(peer, _)| ((*peer, *address), *identity))
    });
    pods.collect()
}
