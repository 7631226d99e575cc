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
/// On a Node, since when it has each address that it did not register with: `ADDRESS=TIME`, separated by commas.
pub const ADDRESSES_SINCE: &str = "net.fairlead.io/addresses-since";
/// On a pod: states whether it redirects its own connections. Every value but `false` says that it does.
pub const REDIRECTS_TRAFFIC: &str = "net.fairlead.io/redirects-traffic";
/// The annotation of a Node that lists the ports at which its proxy listens: `1025,1026`.
pub const PROXY_PORTS: &str = "net.fairlead.io/proxy-ports";
/// The condition of a Node whose firewall closes a port that it uses. Its message has two sentences: the fault, and
/// the remedy.
pub const PORTS_CLOSED: &str = "PortsClosed";
/// The reason of [`PORTS_CLOSED`] if a port of the proxy is among them.
pub const PROXY_PORTS_CLOSED: &str = "ProxyPortsClosed";
/// Its reason if only ports for metrics and health checks are closed, which may have no client.
pub const MONITORING_PORTS_CLOSED: &str = "MonitoringPortsClosed";
/// Its reason otherwise.
pub const CLUSTER_PORTS_CLOSED: &str = "ClusterPortsClosed";
/// The label of the Service and the EndpointSlices that stand for an IngressClass or a Gateway.
pub const INGRESS_SERVICE_LABEL: &str = "net.fairlead.io/entrance";

/// The condition that says whether an object does what it is for.
pub const READY: &str = "Ready";
/// The condition of a Subnet that says whether another pod would get an address.
pub const ADDRESSES_AVAILABLE: &str = "AddressesAvailable";
/// The condition of a Namespace whose pods wait for their Vpc or their Subnet. It is removed once both exist. Flux
/// applies nothing else until new namespaces are `Ready`, so it cannot be that condition.
pub const NETWORK_MISSING: &str = "net.fairlead.io/NetworkMissing";
/// The condition of a deleted object that says who still needs it.
pub const IN_USE: &str = "InUse";
/// What keeps a deleted object until nobody needs it any more.
pub const IN_USE_FINALIZER: &str = "net.fairlead.io/in-use";

kind! {
    /// A separate network for the pods of some namespaces. Two VPCs may use the same addresses and never see each
    /// other. A namespace names its VPC in the label `net.fairlead.io/vpc`. A namespace without that label is in the
    /// VPC `default`. [topic: docs/reference/network/vpcs.md]
    Vpc, "vpcs", VpcSpec, VpcStatus
}
kind! {
    /// An address range within a VPC, from which pods get their addresses. The range is divided into blocks, and each
    /// node gets blocks as its pods need addresses. A namespace names its subnet in the label `net.fairlead.io/subnet`.
    /// A namespace without that label uses the oldest subnet of its VPC. [topic: docs/reference/network/vpcs.md#addresses]
    Subnet, "subnets", SubnetSpec, SubnetStatus
}
kind! {
    /// A static route for the packets that the pods of a Vpc send. If several routes match a packet, the route with the
    /// longest prefix wins. Among routes with the same prefix, the lowest metric wins.
    /// [topic: docs/reference/network/vpcs.md#routes]
    VpcRoute, "vpcroutes", VpcRouteSpec, VpcRouteStatus
}
kind! {
    /// Lets the pods of two VPCs reach each other by their own addresses. The ranges of their subnets must not overlap.
    /// [topic: docs/reference/network/vpcs.md#peering]
    VpcPeering, "vpcpeerings", VpcPeeringSpec, VpcPeeringStatus
}
kind! {
    /// An egress gateway: the pods of a Vpc reach the outside from fixed addresses, on whichever node they run. One
    /// node hosts it at a time. If that node fails, another takes over.
    /// [topic: docs/reference/network/vpcs.md#egress-gateways]
    NatGateway, "natgateways", NatGatewaySpec, NatGatewayStatus
}
kind! {
    /// Gives one pod an external address, for its incoming and outgoing connections. The pod's node announces the
    /// address on its network. [topic: docs/reference/network/vpcs.md#floating-ips]
    FloatingIp, "floatingips", FloatingIpSpec, FloatingIpStatus
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The VPC's ranges and settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VpcSpec {
    /// Required. The IPv4 and IPv6 ranges that contain its subnets, such as `10.0.0.0/16`.
    pub cidrs: Vec<String>,
    /// Whether packets from the VPC's pods to destinations outside the cluster get the node's address as their source.
    /// Defaults to true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub masquerade: Option<bool>,
    /// Ranges outside the cluster for which packets are not masqueraded, so that these destinations see the pods' own
    /// addresses. Only the VPC `default` may set it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unmasqueraded_cidrs: Vec<String>,
    /// Encrypts the packets of all VPCs between nodes, with the kernel's WireGuard. Only the VPC `default` may set it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<EncryptionSpec>,
}

/// The VPC's VXLAN id, its numbers of subnets and pods, and the state of encryption.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VpcStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The VXLAN id of its packets between nodes (RFC 7348). It is assigned when the VPC is created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vni: Option<u32>,
    /// How many subnets it has.
    pub subnets: u32,
    /// How many pods are in it.
    pub pods: u32,
    /// The nodes' progress with `spec.encryption`. It is absent until encryption is first turned on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<EncryptionStatus>,
    /// Ready: whether pods can use it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// The subnet's VPC and ranges. They cannot be changed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubnetSpec {
    /// Required. The name of its Vpc.
    pub vpc: String,
    /// Required. One range, or one of each family, inside the VPC's ranges, such as `10.0.1.0/24`. A pod gets an
    /// address from each.
    pub cidrs: Vec<String>,
    /// The size of the blocks that nodes get.
    pub block_prefixes: BlockPrefixes,
}

/// The lengths of the prefixes of a subnet's blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BlockPrefixes {
    /// The prefix length of an IPv4 block. Defaults to 26, which gives 62 addresses. If the subnet would then have
    /// fewer than four blocks, the default is a longer prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipv4: Option<i32>,
    /// The prefix length of an IPv6 block. Defaults to 112. If the subnet would then have fewer than four blocks, the
    /// default is a longer prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<i32>,
}

/// The subnet's blocks and its use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubnetStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The blocks that nodes have. [key: cidr]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blocks: Vec<Block>,
    /// The number of pods, and their limit.
    pub addresses: SubnetAddresses,
    /// Ready: whether pods can use it. AddressesAvailable: whether another pod would get an address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// A part of a subnet that one node gives addresses from.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Block {
    /// The block's range.
    pub cidr: String,
    /// The node whose pods get their addresses from this block.
    pub node: String,
    /// Whether the node is giving the block back, because another node needs a block. New pods then get no address from
    /// this block.
    #[serde(skip_serializing_if = "is_default")]
    pub releasing: bool,
}

/// Addresses of a subnet, counted in the family that has fewer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubnetAddresses {
    /// The number of pods that have an address, or wait for one.
    pub used: u64,
    /// The number of pods that the subnet has addresses for. With both IPv4 and IPv6, the family with fewer addresses
    /// sets this number.
    pub total: u64,
}

/// The route's destination and next hop.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VpcRouteSpec {
    /// Required. The name of the Vpc whose pods follow it. It cannot be changed.
    pub vpc: String,
    /// Required. A range such as `192.168.0.0/16`. `0.0.0.0/0` is a default route.
    pub destination: String,
    /// Among the routes to one destination, the lowest metric wins. Flows spread over routes with equal metrics.
    /// Defaults to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metric: Option<i32>,
    /// Required. The next hop. Set exactly one of its fields.
    pub via: Via,
}

/// Where a route leads: exactly one of these.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Via {
    /// Addresses of routers in the VPC. Each flow uses one of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// Pods of the VPC that forward packets. Only ready pods are used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<PodSelection>,
    /// The name of a NatGateway of the VPC.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub nat_gateway: String,
    /// Whether the packets are dropped.
    #[serde(skip_serializing_if = "is_default")]
    pub blackhole: bool,
}

/// Pods of one namespace, by their labels.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodSelection {
    /// Required. The namespace of the pods.
    pub namespace: String,
    /// The labels of the pods. An empty selector selects all pods of the namespace.
    pub selector: LabelSelector,
}

/// The route's current next hops.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VpcRouteStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The addresses that packets are sent to now.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub next_hops: Vec<String>,
    /// Ready: whether the route is usable now.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// The two VPCs. They cannot be changed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct VpcPeeringSpec {
    /// Required. The names of two VPCs.
    pub vpcs: Vec<String>,
}

/// The peering's state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VpcPeeringStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Ready: whether both VPCs exist and have subnets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// The gateway's addresses, nodes and destinations.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NatGatewaySpec {
    /// Required. The name of the Vpc whose pods use it. It cannot be changed.
    pub vpc: String,
    /// Required. The source addresses that the outside sees. The gateway's node announces these addresses on its
    /// network, so nothing else may use them.
    pub addresses: Vec<String>,
    /// The labels of the nodes that may host it. Defaults to all nodes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// The ranges that pods reach through it. Defaults to all destinations outside the cluster, in each IP family in
    /// which the gateway has an address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub destinations: Vec<String>,
}

/// The gateway's current node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NatGatewayStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The node that hosts it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// Ready: whether a node hosts it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// The address and its pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FloatingIpSpec {
    /// Required. The external address, such as `203.0.113.7`. Nothing else may have it. It cannot be changed.
    pub address: String,
    /// Required. The pod that gets the address. It can be changed at any time.
    pub pod: PodReference,
}

/// One pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodReference {
    /// Required. The pod's namespace.
    pub namespace: String,
    /// Required. The pod's name. The pod need not exist yet.
    pub name: String,
}

/// The pod that has the address now.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FloatingIpStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The VPC of the pod.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub vpc: String,
    /// The pod's own address, in the IP family of `spec.address`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pod_address: String,
    /// The node of the pod.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// Ready: whether a pod has the address.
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
pub fn default_block_prefix(range: IpNetwork) -> u8 {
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
