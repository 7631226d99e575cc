//! `net.fairlead.io/v1alpha1` AddressPool, typed.

use std::{collections::BTreeMap, net::IpAddr, ops::RangeInclusive};

use ipnetwork::IpNetwork;
use k8s_openapi::{
    ClusterResourceScope,
    apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, ObjectMeta},
};
use serde::{Deserialize, Serialize};

use crate::network::{GROUP, VERSION, is_default, kind};
use crate::selector;

type Labels = BTreeMap<String, String>;

kind! {
    /// Addresses for Services of type LoadBalancer. [topic: docs/reference/network/address-pools.md]
    AddressPool, "addresspools", AddressPoolSpec, AddressPoolStatus
}

/// In the store, each VIP that a Service holds has a record whose key is this prefix and the address.
pub const VIP_RECORDS: &str = "/registry/ranges/vips/";

/// The addresses, and the Services that may have them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AddressPoolSpec {
    /// Required. Up to 256 CIDRs, ranges and single addresses of both families, such as `203.0.113.0/28` or
    /// `203.0.113.20-203.0.113.29`.
    pub addresses: Vec<String>,
    /// Whether the pool assigns addresses automatically. If false, a Service gets an address from the pool only if it
    /// names the pool or one of the pool's addresses. Defaults to true.
    #[serde(skip_serializing_if = "is_default")]
    pub auto_assign: Option<bool>,
    /// Whether IPv4 addresses that end in .0 or .255 stay unused.
    #[serde(rename = "avoidBuggyIPs", skip_serializing_if = "is_default")]
    pub avoid_buggy_ips: bool,
    /// If several pools fit a Service, the pool with the lowest number is used first. A pool without a priority comes
    /// last.
    #[serde(skip_serializing_if = "is_default")]
    pub priority: Option<i32>,
    /// The namespaces that may use the pool, in addition to those that `namespaceSelector` selects. If neither field is
    /// set, all namespaces may use the pool.
    #[serde(skip_serializing_if = "is_default")]
    pub namespaces: Vec<String>,
    /// The labels of further namespaces that may use it.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace_selector: Option<LabelSelector>,
    /// The labels of the Services that may use it. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub service_selector: Option<LabelSelector>,
    /// The nodes and interfaces that may answer ARP and neighbour discovery for its addresses. A node may answer if any
    /// item selects it. Defaults to all nodes and interfaces that are in the subnet of the address. This field has no
    /// effect on BGP.
    #[serde(skip_serializing_if = "is_default")]
    pub announcers: Vec<Announcer>,
}

/// Nodes that may announce a pool's addresses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Announcer {
    /// The labels of the nodes. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub node_selector: Option<LabelSelector>,
    /// The names of the interfaces that answer. Each must be one of the `uplinks` in the node's `agent.toml`, and needs
    /// no address in the pool's subnet. Defaults to the uplinks that have an address in that subnet.
    #[serde(skip_serializing_if = "is_default")]
    pub interfaces: Vec<String>,
}

/// The pool's use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AddressPoolStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The addresses that Services have.
    pub assigned: u64,
    /// The free addresses, counted up to 2^32.
    pub available: u64,
    /// Ready: whether Services can get its addresses.
    #[serde(skip_serializing_if = "is_default")]
    pub conditions: Vec<Condition>,
}

impl AddressPoolSpec {
    /// Its addresses. Validation has refused those that cannot be read.
    pub fn ranges(&self) -> impl Iterator<Item = RangeInclusive<IpAddr>> {
        self.addresses.iter().filter_map(|it| parse_range(it).ok())
    }

    /// Whether it names or selects its users.
    pub fn is_limited(&self) -> bool {
        !self.namespaces.is_empty()
            || self.namespace_selector.is_some()
            || self.service_selector.is_some()
    }

    /// Whether Services of the namespace with this name and these labels may use it.
    pub fn admits_namespace(&self, name: &str, labels: Option<&Labels>) -> bool {
        self.namespaces.iter().any(|it| it == name)
            || match &self.namespace_selector {
                Some(selector) => selects(selector, labels),
                None => self.namespaces.is_empty(),
            }
    }

    /// Whether a Service with these labels may use it, if its namespace may.
    pub fn admits_service(&self, labels: Option<&Labels>) -> bool {
        let selector = self.service_selector.as_ref();
        selector.is_none_or(|it| selects(it, labels))
    }
}

fn selects(given: &LabelSelector, labels: Option<&Labels>) -> bool {
    let selector = selector::LabelSelector::from_object(given);
    selector.is_ok_and(|it| it.matches(labels.unwrap_or(&Labels::new())))
}

/// Reads `203.0.113.0/28`, `203.0.113.10-203.0.113.19` or `203.0.113.7`.
///
/// # Errors
/// The rule that the text breaks.
pub fn parse_range(text: &str) -> Result<RangeInclusive<IpAddr>, String> {
    const FORMS: &str = "must be a CIDR, an address, or a range such as 203.0.113.10-203.0.113.19";
    if text.contains('/') {
        let network: IpNetwork = text.parse().map_err(|_| FORMS)?;
        if network.ip() != network.network() {
            let (first, length) = (network.network(), network.prefix());
            return Err(format!("host bits are set; did you mean {first}/{length}?"));
        }
        return Ok(range_of(network));
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let address = |text: &str| text.trim().parse::<IpAddr>().map_err(|_| FORMS);
    let (first, last) = (address(first)?, address(last)?);
    if first.is_ipv4() != last.is_ipv4() || first > last {
        return Err("must be of one family, and begin with its lower address".to_owned());
    }
    Ok(first..=last)
}

/// The first and the last address of a prefix.
pub fn range_of(network: IpNetwork) -> RangeInclusive<IpAddr> {
    let last = match network {
        IpNetwork::V4(network) => IpAddr::V4(network.network() | !network.mask()),
        IpNetwork::V6(network) => IpAddr::V6(network.network() | !network.mask()),
    };
    network.network()..=last
}

/// Whether two ranges have an address in common.
pub fn overlap(one: &RangeInclusive<IpAddr>, other: &RangeInclusive<IpAddr>) -> bool {
    one.start() <= other.end() && other.start() <= one.end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_gives_its_first_and_last_address() {
        for (text, expected) in [
            ("203.0.113.0/28", "203.0.113.0..=203.0.113.15"),
            ("203.0.113.7", "203.0.113.7..=203.0.113.7"),
            ("203.0.113.7 - 203.0.114.1", "203.0.113.7..=203.0.114.1"),
            ("2001:db8::/120", "2001:db8::..=2001:db8::ff"),
            ("2001:db8::1/128", "2001:db8::1..=2001:db8::1"),
        ] {
            assert_eq!(format!("{:?}", parse_range(text).unwrap()), expected);
        }
    }
}
