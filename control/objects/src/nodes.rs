//! Which nodes are heard, and who owns an address that several nodes report.

use std::{collections::HashMap, net::IpAddr};

use fairlead_api::network::{ADDRESSES_SINCE, SILENT_SINCE};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

use crate::annotation;

/// The owner of each address. The first holder keeps it. But a machine that joins again under a new name takes over
/// from its old, silent Node.
pub struct Owners<'a>(HashMap<IpAddr, &'a Node>);

impl<'a> Owners<'a> {
    /// Settles the claims of all nodes.
    pub fn of(nodes: impl IntoIterator<Item = &'a Node>) -> Self {
        let rank = |node: &Node, address: IpAddr| {
            let created = node.metadata.creation_timestamp.as_ref();
            let since = changed_at(node, address).or(created.map(|time| time.0));
            (is_lost(node), since)
        };
        let mut owners: HashMap<IpAddr, &'a Node> = HashMap::new();
        for node in nodes {
            for address in claimed(node) {
                let owner = owners.entry(address).or_insert(node);
                if !std::ptr::eq(*owner, node) && rank(node, address) < rank(owner, address) {
                    *owner = node;
                }
            }
        }
        Self(owners)
    }

    /// The owner of an address, if that is another node than `node`.
    pub fn rival(&self, node: &Node, address: IpAddr) -> Option<&'a Node> {
        let owner = self.0.get(&address).copied();
        owner.filter(|owner| owner.metadata.name != node.metadata.name)
    }

    /// The addresses that a node reports and owns.
    pub fn held_by(&self, node: &Node) -> Vec<IpAddr> {
        claimed(node)
            .filter(|address| self.rival(node, *address).is_none())
            .collect()
    }
}

/// Whether another node may take over this one's addresses.
pub fn is_lost(node: &Node) -> bool {
    is_silent(node) || is_declared_dead(node)
}

/// Whether a node is marked as silent.
pub fn is_silent(node: &Node) -> bool {
    let annotations = node.metadata.annotations.as_ref();
    annotations.is_some_and(|all| all.contains_key(SILENT_SINCE))
}

/// Whether the node's Lease expired, and the node has not reported since.
pub fn is_declared_dead(node: &Node) -> bool {
    let conditions = node
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_deref());
    conditions
        .unwrap_or_default()
        .iter()
        .any(|condition| condition.type_ == "Ready" && condition.status == "Unknown")
}

/// The addresses that a node reports as its own. Another node may be their [owner](Owners).
pub fn claimed(node: &Node) -> impl Iterator<Item = IpAddr> {
    let addresses = internal_addresses(node).into_iter();
    let addresses = addresses.flat_map(|(first, other)| [Some(first), other]);
    addresses.flatten()
}

/// Where a node is reached: the address it gave first, and that of the other family, if any.
pub fn internal_addresses(node: &Node) -> Option<(IpAddr, Option<IpAddr>)> {
    let addresses = node.status.as_ref()?.addresses.as_deref()?;
    let mut internal = addresses
        .iter()
        .filter(|address| address.type_ == "InternalIP")
        .filter_map(|address| address.address.parse::<IpAddr>().ok())
        .map(|address| address.to_canonical());
    let first = internal.next()?;
    let other = internal.find(|address| address.is_ipv4() != first.is_ipv4());
    Some((first, other))
}

/// When a node has reported an address. `None` if it has registered with it.
pub fn changed_at(node: &Node, address: IpAddr) -> Option<Timestamp> {
    let notes = annotation(node, ADDRESSES_SINCE)?.split(',');
    let mut notes = notes.filter_map(|note| note.split_once('='));
    let (_, time) = notes.find(|(noted, _)| noted.parse() == Ok(address))?;
    time.parse().ok()
}
