//! Gives [blocks of masquerade ports](fairlead_dataplane_common::tenant_ports) to the tenants whose pods this node
//! may masquerade: its own pods, and those in the VPCs of its NAT gateways.
//!
//! The *leases* are entries of `identities` too, so they outlive the agent. A lease's key has the block's first port
//! beside [`BLOCKS_VPC`], and a hash of the namespace in place of an address. Its value is [`IN_USE`], or the second at
//! which it ends.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use fairlead_dataplane_common::tenant_ports::{BLOCKS_VPC, NO_BLOCK, key};
use fairlead_dataplane_common::{Address, identity_words};
use fairlead_types::VpcId;
use sha2::{Digest, Sha256};

use super::{Action, Held};
use crate::desired::{Desired, Endpoint};

/// Seconds for which a block stays its tenant's after the last pod, because servers may still send to its ports. It is
/// the longest time for which an idle flow is sure of its port.
const REST_SECONDS: u64 = 900;
const IN_USE: u64 = u64::MAX;
const TENANT_LABEL: &str = "fairlead.io/tenant=true";

/// The changes to the entries about blocks.
#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    /// Whether blocks are in use. If not, tenants have the same ports as other pods. It is written first.
    pub has_blocks: bool,
    /// These precede the policies' actions, which let a pod send.
    pub comes: Vec<Action>,
    /// These follow them.
    pub goes: Vec<Action>,
    /// The namespaces that get no block.
    pub without_block: Vec<String>,
}

/// Plans for `desired`. The gateways of the state `before` count too, because their routes change only afterwards.
/// `blocks` has the first port of each usable block, and `now` is in seconds since the boot.
pub fn plan(
    desired: &Desired,
    before: Option<&Desired>,
    held: &Held,
    blocks: &[u16],
    now: u64,
) -> Plan {
    let entries = held.tenant_ports.iter();
    let leases = entries.filter(|((vpc, _), end)| *vpc != BLOCKS_VPC && **end > now);
    let mut wanted: BTreeMap<_, _> = leases
        .map(|(at, end)| match *end {
            IN_USE => (*at, now + REST_SECONDS),
            end => (*at, end),
        })
        .collect();
    let mut leased: BTreeMap<u32, Address> = wanted.keys().copied().collect();
    let mut plan = Plan::default();
    for (namespace, identities) in tenants(desired, before, held) {
        let first = lease(namespace, blocks, &mut leased).map_or(NO_BLOCK, |at| {
            wanted.insert(at, IN_USE);
            at.0 & !BLOCKS_VPC
        });
        for identity in identities {
            let key = key(identity_words(identity));
            wanted.insert((key.vpc, key.address), u64::from(first));
        }
        if first == NO_BLOCK {
            plan.without_block.push(namespace.to_owned());
        }
    }
    plan.has_blocks = !leased.is_empty() && !blocks.is_empty();
    // Leases come first, so that an interrupted plan leaves no identity with a block that seems free.
    for (&at, &identity) in wanted.iter().rev() {
        if held.tenant_ports.get(&at) != Some(&identity) {
            plan.comes.push(Action::SetIdentity { at, identity });
        }
    }
    for &at in held.tenant_ports.keys() {
        if !wanted.contains_key(&at) {
            plan.goes.push(Action::RemoveIdentity { at });
        }
    }
    plan
}

/// The key of the lease of `namespace`, which is new if it has none for a usable block. `None` if no block is free.
fn lease(
    namespace: &str,
    blocks: &[u16],
    leased: &mut BTreeMap<u32, Address>,
) -> Option<(u32, Address)> {
    let digest = Sha256::digest(namespace);
    let owner = Address::from_bytes(std::array::from_fn(|index| digest[index]));
    // The name decides where the search starts, so a tenant mostly has the same block after a reboot, and on the next
    // node of a gateway.
    let start =
        usize::from(u16::from_be_bytes([digest[0], digest[1]])).checked_rem(blocks.len())?;
    let in_turn = blocks[start..].iter().chain(&blocks[..start]);
    let mut in_turn = in_turn.map(|first| BLOCKS_VPC | u32::from(*first));
    let own = in_turn.clone().find(|at| leased.get(at) == Some(&owner));
    let at = own.or_else(|| in_turn.find(|at| !leased.contains_key(at)))?;
    leased.insert(at, owner);
    Some((at, owner))
}

/// The identities of the tenants' pods that this node may masquerade, by namespace.
fn tenants<'a>(
    desired: &'a Desired,
    before: Option<&Desired>,
    held: &Held,
) -> BTreeMap<&'a str, BTreeSet<u64>> {
    let mut pods = Vec::new();
    for pod in held.pods.values() {
        // A restarted agent learns its pods' names later than their addresses.
        let name = pod.name.as_ref().or_else(|| {
            let mut locations = pod.entries.locations();
            locations.find_map(|(vpc, at)| Some(desired.pod_at(VpcId(vpc), at.into())?.0))
        });
        let found = name.and_then(|name| desired.endpoints.get_key_value(name));
        pods.extend(found.filter(|(_, endpoint)| is_of_tenant(endpoint)));
    }
    let mut served = BTreeSet::new();
    for state in iter::once(desired).chain(before) {
        let own = state.own().map(|(name, _)| name);
        let gateways = state.nat_gateways.values();
        let here = gateways.filter(|gateway| own.is_some() && gateway.node.as_ref() == own);
        served.extend(here.map(|gateway| gateway.vpc));
    }
    // One pod tells whether its namespace is a tenant's, so the others' pods cost no time.
    let from = |namespace: String| desired.endpoints.range((namespace, String::new())..);
    let mut next = from(String::new()).next().filter(|_| !served.is_empty());
    while let Some(((namespace, _), first)) = next {
        if is_of_tenant(first) {
            let own = from(namespace.clone()).take_while(|((of, _), _)| of == namespace);
            pods.extend(own.filter(|(_, endpoint)| served.contains(&endpoint.vpc)));
        }
        next = from(format!("{namespace}\0")).next();
    }
    let mut tenants: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for ((namespace, _), endpoint) in pods {
        let identities = tenants.entry(namespace.as_str()).or_default();
        identities.insert(endpoint.identity);
    }
    tenants
}

fn is_of_tenant(endpoint: &Endpoint) -> bool {
    let mut labels = endpoint.workload.namespace_labels.split(',');
    labels.any(|label| label == TENANT_LABEL)
}
