//! The kinds of `net.fairlead.io`, typed: networks of tenants and what leads in and out of them.
//!
//! Every field may be absent, as in Kubernetes' own types; what has to be there, validation says.

mod ledger;
mod needs;

use std::{collections::BTreeMap, net::IpAddr};

use ipnetwork::IpNetwork;
use k8s_openapi::{
    ClusterResourceScope,
    apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, ObjectMeta},
};
use serde::{Deserialize, Serialize};

pub use ledger::Ledger;
pub use needs::{Member, Needs, Users};

use crate::encryption::{EncryptionSpec, EncryptionStatus};
pub(crate) use crate::kind::kind;

/// The group of these kinds.
pub const GROUP: &str = crate::schema::FAIRLEAD_GROUP;
/// Their version.
pub const VERSION: &str = "v1alpha1";

/// The VPC that nodes are in, and all namespaces that name no other.
pub const DEFAULT_VPC: &str = "default";
/// The label by which a namespace says which VPC it belongs to.
pub const VPC_LABEL: &str = "net.fairlead.io/vpc";
/// The label by which a namespace says which subnet its pods get their addresses from.
pub const SUBNET_LABEL: &str = "net.fairlead.io/subnet";
/// The largest VNI that is given out: nodes know as many VPCs.
pub const VNI_MAX: u32 = (1 << 12) - 1;

/// The annotation of a Node that is not heard of, and may be dead: since when.
pub const SILENT_SINCE: &str = "net.fairlead.io/silent-since";
/// On a pod: states whether it redirects its own connections. Every value but `false` says that it does.
pub const REDIRECTS_TRAFFIC: &str = "net.fairlead.io/redirects-traffic";
/// The annotation of a Node that lists the ports at which its proxy listens: `1025,1026`.
pub const PROXY_PORTS: &str = "net.fairlead.io/proxy-ports";
/// The label of the Service and the EndpointSlices that stand for an IngressClass or a Gateway.
pub const ENTRANCE_LABEL: &str = "net.fairlead.io/entrance";

/// The condition that says whether an object does what it is for.
pub const READY: &str = "Ready";
/// The condition of a Subnet that says whether another pod would get an address.
pub const ADDRESSES_AVAILABLE: &str = "AddressesAvailable";
/// The condition of a deleted object that says who still needs it.
pub const IN_USE: &str = "InUse";
/// What keeps a deleted object until nobody needs it any more.
pub const IN_USE_FINALIZER: &str = "net.fairlead.io/in-use";

kind! {
    /// A network whose addresses have a meaning of their own.
    Vpc, "vpcs", VpcSpec, VpcStatus
}
kind! {
    /// A part of a VPC that pods get their addresses from.
    Subnet, "subnets", SubnetSpec, SubnetStatus
}
kind! {
    /// Where packets for some destinations go that a VPC's pods send.
    VpcRoute, "vpcroutes", VpcRouteSpec, VpcRouteStatus
}
kind! {
    /// Two VPCs whose pods reach each other.
    VpcPeering, "vpcpeerings", VpcPeeringSpec, VpcPeeringStatus
}
kind! {
    /// Addresses by which pods of a VPC reach the outside, whichever node they run on.
    NatGateway, "natgateways", NatGatewaySpec, NatGatewayStatus
}
kind! {
    /// An address of the outside that stands for one pod.
    FloatingIp, "floatingips", FloatingIpSpec, FloatingIpStatus
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What is asked of a [`Vpc`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VpcSpec {
    /// The ranges that its subnets are in.
    pub cidrs: Vec<String>,
    /// Whether its pods reach the outside in their node's name; absent: they do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub masquerade: Option<bool>,
    /// Destinations that see the pods' own addresses nevertheless; `default` only.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unmasqueraded_cidrs: Vec<String>,
    /// Encryption between nodes, for the packets of all VPCs; `default` only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<EncryptionSpec>,
}

/// What there is of a [`Vpc`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VpcStatus {
    /// The number its packets carry; given when it is created, and kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vni: Option<u32>,
    /// How many subnets it has.
    pub subnets: u32,
    /// How many pods have addresses of it, or are to get one.
    pub pods: u32,
    /// Absent until encryption is first turned on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<EncryptionStatus>,
    /// `Ready`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// What is asked of a [`Subnet`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubnetSpec {
    /// The VPC it is a part of.
    pub vpc: String,
    /// One range, or one of each family.
    pub cidrs: Vec<String>,
    /// How large the parts are that nodes get.
    pub block_prefixes: BlockPrefixes,
}

/// The lengths of the prefixes of a subnet's blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BlockPrefixes {
    /// Of IPv4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipv4: Option<i32>,
    /// Of IPv6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<i32>,
}

/// What there is of a [`Subnet`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubnetStatus {
    /// The parts that nodes have.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blocks: Vec<Block>,
    /// How many there are.
    pub addresses: SubnetAddresses,
    /// `Ready` and `AddressesAvailable`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// A part of a subnet that one node gives addresses from.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Block {
    /// `10.0.0.64/26`.
    pub cidr: String,
    /// Whose it is.
    pub node: String,
    /// Whether the node gives no addresses from it any more, so that another can have it.
    #[serde(skip_serializing_if = "is_default")]
    pub releasing: bool,
}

/// Addresses of a subnet, counted in the family that has fewer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubnetAddresses {
    /// Held by pods, or to be.
    pub used: u64,
    /// How many pods it has room for.
    pub total: u64,
}

/// What is asked of a [`VpcRoute`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VpcRouteSpec {
    /// Whose pods follow it.
    pub vpc: String,
    /// `192.168.0.0/16`.
    pub destination: String,
    /// Of several routes to one destination the one with the lowest counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metric: Option<i32>,
    /// Where to.
    pub via: Via,
}

/// Where a route leads: exactly one of these.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Via {
    /// Addresses of the VPC; each flow goes by one of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// Pods of the VPC, as long as they are ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<PodSelection>,
    /// A NatGateway of the VPC.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub nat_gateway: String,
    /// Nowhere.
    #[serde(skip_serializing_if = "is_default")]
    pub blackhole: bool,
}

/// Pods of one namespace, by their labels.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodSelection {
    /// Theirs.
    pub namespace: String,
    /// An empty one selects all.
    pub selector: LabelSelector,
}

/// What there is of a [`VpcRoute`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VpcRouteStatus {
    /// The addresses that packets go by now.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub next_hops: Vec<String>,
    /// `Ready`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// What is asked of a [`VpcPeering`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct VpcPeeringSpec {
    /// Two.
    pub vpcs: Vec<String>,
}

/// What there is of a [`VpcPeering`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct VpcPeeringStatus {
    /// `Ready`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// What is asked of a [`NatGateway`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NatGatewaySpec {
    /// Whose pods use it.
    pub vpc: String,
    /// As whom they appear outside.
    pub addresses: Vec<String>,
    /// The nodes that may have it, by their labels; empty: any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// What is reached through it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub destinations: Vec<String>,
}

/// What there is of a [`NatGateway`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NatGatewayStatus {
    /// Which node has it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// `Ready`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// What is asked of a [`FloatingIp`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FloatingIpSpec {
    /// `203.0.113.7`.
    pub address: String,
    /// Whom it stands for.
    pub pod: PodReference,
}

/// One pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodReference {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// What there is of a [`FloatingIp`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FloatingIpStatus {
    /// The pod's VPC.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub vpc: String,
    /// The pod's address of the same family.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pod_address: String,
    /// The pod's node.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// `Ready`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// The ranges that texts of an object name. Those that are none were refused when it was written.
pub fn ranges(texts: &[String]) -> impl Iterator<Item = IpNetwork> {
    texts.iter().filter_map(|text| text.parse().ok())
}

/// The addresses that texts of an object name.
pub fn addresses(texts: &[String]) -> impl Iterator<Item = IpAddr> {
    texts.iter().filter_map(|text| text.parse().ok())
}

/// Whether two ranges have an address in common.
pub fn overlap(one: IpNetwork, other: IpNetwork) -> bool {
    one.contains(other.network()) || other.contains(one.network())
}

/// Whether all of `inner` is in `outer`.
pub fn is_within(inner: IpNetwork, outer: IpNetwork) -> bool {
    outer.prefix() <= inner.prefix() && outer.contains(inner.network())
}

impl SubnetSpec {
    /// The length of the prefixes of the blocks that `range` of this subnet is divided into.
    pub fn block_prefix(&self, range: IpNetwork) -> u8 {
        let asked = match range {
            IpNetwork::V4(_) => self.block_prefixes.ipv4,
            IpNetwork::V6(_) => self.block_prefixes.ipv6,
        };
        let asked = asked.and_then(|prefix| u8::try_from(prefix).ok());
        let prefix = asked.unwrap_or_else(|| default_block_prefix(range));
        prefix.clamp(range.prefix(), bits(range))
    }
}

/// What a subnet that does not say is divided into: blocks of 62 addresses of IPv4, of 65,535 of IPv6,
/// smaller ones where there would not be four.
pub(crate) fn default_block_prefix(range: IpNetwork) -> u8 {
    let usual = if range.is_ipv4() { 26 } else { 112 };
    // A block of fewer than four addresses has hardly any for pods.
    usual.max(range.prefix() + 2).min(bits(range) - 2)
}

/// How many addresses of a range pods can have: not the first, which names the range or its routers
/// (RFC 4291 §2.6.1), nor the last of IPv4, which names everyone in it. Beyond 2^32 nobody counts.
pub fn pod_addresses(range: IpNetwork) -> u64 {
    let host_bits = (bits(range) - range.prefix()).min(32);
    let unusable = if range.is_ipv4() { 2 } else { 1 };
    (1_u64 << host_bits).saturating_sub(unusable)
}

fn bits(range: IpNetwork) -> u8 {
    if range.is_ipv4() { 32 } else { 128 }
}

/// Sorts subnets from the oldest to the newest, and by name within one second.
pub fn age(subnet: &Subnet) -> (Option<jiff::Timestamp>, Option<&str>) {
    let created = subnet.metadata.creation_timestamp.as_ref();
    (created.map(|time| time.0), subnet.metadata.name.as_deref())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> IpNetwork {
        text.parse().unwrap()
    }

    #[test]
    fn ranges_overlap_where_one_is_in_the_other() {
        for (one, other, overlaps, is_inner) in [
            ("10.0.0.0/24", "10.0.0.0/24", true, true),
            ("10.0.0.128/25", "10.0.0.0/24", true, true),
            ("10.0.0.0/24", "10.0.0.128/25", true, false),
            ("10.0.1.0/24", "10.0.0.0/24", false, false),
            ("::/0", "0.0.0.0/0", false, false),
            ("2001:db8::/64", "2001:db8::/32", true, true),
        ] {
            let (one, other) = (range(one), range(other));
            assert_eq!(overlap(one, other), overlaps, "{one} {other}");
            assert_eq!(overlap(other, one), overlaps, "{other} {one}");
            assert_eq!(is_within(one, other), is_inner, "{one} {other}");
        }
    }

    #[test]
    fn blocks_are_of_the_size_asked_for_or_of_one_that_leaves_several() {
        for (cidr, asked, expected, addresses) in [
            ("10.0.0.0/16", None, 26, 62),
            ("10.0.0.0/25", None, 27, 30),
            ("10.0.0.0/30", None, 30, 2),
            ("10.0.0.0/16", Some(24), 24, 254),
            ("2001:db8::/64", None, 112, 65_535),
            ("2001:db8::/64", Some(64), 64, 4_294_967_295),
        ] {
            let block_prefixes = BlockPrefixes {
                ipv4: asked,
                ipv6: asked,
            };
            let spec = SubnetSpec {
                block_prefixes,
                ..SubnetSpec::default()
            };
            let prefix = spec.block_prefix(range(cidr));
            assert_eq!(prefix, expected, "{cidr}");
            let block = IpNetwork::new(range(cidr).network(), prefix).unwrap();
            assert_eq!(pod_addresses(block), addresses, "{cidr}");
        }
    }

    #[test]
    fn object_that_says_little_is_read() {
        let vpc: Vpc = serde_json::from_str(r#"{"metadata": {"name": "a"}}"#).unwrap();
        assert_eq!(vpc.status, VpcStatus::default());
        let value = serde_json::to_value(&vpc).unwrap();
        assert_eq!(value.get("status"), None);
    }
}
