//! `net.fairlead.io/v1alpha1` BGPPeer and BGPAdvertisement, typed. A standalone balancer's file is read into the same
//! specs, and follows the same rules.

mod community;
mod rules;

use k8s_openapi::{
    ClusterResourceScope,
    apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, ObjectMeta},
};
use serde::{Deserialize, Serialize};

pub use self::{community::Community, rules::Broken};
pub use crate::log_pipeline::SecretKey;
use crate::network::{GROUP, VERSION, is_default, kind};

/// The longest password of TCP-MD5 that Linux takes.
pub const PASSWORD_BYTES_MAX: usize = 80;
/// The default of [`BGPPeerSpec::graceful_restart_seconds`].
pub const GRACEFUL_RESTART_SECONDS: i32 = 30;

/// In [`BGPAdvertisementSpec::announce`]: the addresses of Services.
pub const VIPS: &str = "VIPs";
/// Each node's ranges for the pods of the default VPC.
pub const POD_RANGES: &str = "PodRanges";
/// The addresses of NatGateways.
pub const NAT_GATEWAYS: &str = "NatGateways";
/// The addresses of FloatingIps.
pub const FLOATING_IPS: &str = "FloatingIps";

kind! {
    /// A router that nodes announce routes to. BGPAdvertisements choose the routes.
    /// [topic: docs/reference/network/bgp.md#bgppeer]
    BGPPeer, "bgppeers", BGPPeerSpec, BGPPeerStatus
}
kind! {
    /// Selects the addresses that nodes announce to their BGPPeers.
    /// [topic: docs/reference/network/bgp.md#bgpadvertisement]
    BGPAdvertisement, "bgpadvertisements", BGPAdvertisementSpec, BGPAdvertisementStatus
}

/// The router and the settings of its sessions. Set one of address, interface, defaultGateway and kernelTable.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BGPPeerSpec {
    /// The labels of the nodes that have a session with it. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub node_selector: Option<LabelSelector>,
    /// The router's address. A link-local one needs interface too.
    #[serde(skip_serializing_if = "is_default")]
    pub address: String,
    /// For an unnumbered session: the interface on which the router advertises itself.
    #[serde(skip_serializing_if = "is_default")]
    pub interface: String,
    /// `IPv4` or `IPv6`: the router is each node's default gateway of that family, so one object serves all racks.
    #[serde(skip_serializing_if = "is_default")]
    pub default_gateway: String,
    /// For nodes that run FRR or BIRD: the number of a kernel routing table. The nodes write the routes into this
    /// table, and open no BGP session. The only other field that you may then set is `nodeSelector`.
    #[serde(skip_serializing_if = "is_default")]
    pub kernel_table: Option<i64>,
    /// The router's port. Defaults to 179.
    #[serde(skip_serializing_if = "is_default")]
    pub port: Option<i32>,
    /// The nodes' AS. A session requires it.
    #[serde(rename = "localASN", skip_serializing_if = "is_default")]
    pub local_asn: Option<i64>,
    /// The router's AS. Defaults to any but the nodes' own.
    #[serde(rename = "peerASN", skip_serializing_if = "is_default")]
    pub peer_asn: Option<i64>,
    /// The address that the node connects from. Defaults to the kernel's choice.
    #[serde(skip_serializing_if = "is_default")]
    pub source_address: String,
    /// The node's BGP identifier. Defaults to its IPv4 address, or a hash of its IPv6 address.
    #[serde(rename = "routerID", skip_serializing_if = "is_default")]
    pub router_id: String,
    /// The password for TCP-MD5, of 1 to 80 bytes. Trailing white space is dropped.
    #[serde(skip_serializing_if = "is_default")]
    pub password: Option<SecretKey>,
    /// How long a session stays up while no message arrives from the router. Defaults to 90.
    #[serde(skip_serializing_if = "is_default")]
    pub hold_time_seconds: Option<i32>,
    /// How long the router keeps a node's routes while the node's BGP speaker restarts. 0 switches graceful restart
    /// off. Defaults to 30.
    #[serde(skip_serializing_if = "is_default")]
    pub graceful_restart_seconds: Option<i32>,
    /// Whether a router of another AS may be more than one hop away.
    #[serde(skip_serializing_if = "is_default")]
    pub multihop: bool,
    /// Whether both ends send with a TTL of 255 and accept no lower one (GTSM). The router must be one hop away.
    #[serde(skip_serializing_if = "is_default")]
    pub ttl_security: bool,
    /// Switches BFD on. With {}, the router notices a dead node after 0.9 s.
    #[serde(skip_serializing_if = "is_default")]
    pub bfd: Option<Bfd>,
}

/// The pace of BFD.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename = "BGPPeerBfd", rename_all = "camelCase")]
pub struct Bfd {
    /// The time between two packets, in both directions. Defaults to 300.
    #[serde(skip_serializing_if = "is_default")]
    pub interval_milliseconds: Option<i32>,
    /// How many packets may be missed. Defaults to 3.
    #[serde(skip_serializing_if = "is_default")]
    pub multiplier: Option<i32>,
}

/// The state of the sessions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BGPPeerStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The number of selected nodes that report to the control plane.
    pub nodes: u64,
    /// How many of the reporting nodes have an established session, or have written their routes into `kernelTable`.
    pub established: u64,
    /// Ready: whether all sessions are established.
    #[serde(skip_serializing_if = "is_default")]
    pub conditions: Vec<Condition>,
}

/// The routes, their nodes, their peers and their attributes. An empty spec announces all VIPs, which are the external
/// addresses of LoadBalancer Services, to all peers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BGPAdvertisementSpec {
    /// Any of `VIPs`, `PodRanges`, `NatGateways` and `FloatingIps`. Defaults to `VIPs`.
    #[serde(skip_serializing_if = "is_default")]
    pub announce: Vec<String>,
    /// The labels of the nodes that announce. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub node_selector: Option<LabelSelector>,
    /// The names of the BGPPeers that get the routes. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub peers: Vec<String>,
    /// The labels of the Services whose VIPs are announced. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub service_selector: Option<LabelSelector>,
    /// The labels of those Services' namespaces. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace_selector: Option<LabelSelector>,
    /// The AddressPools whose VIPs are announced, in addition to the pools that `poolSelector` selects. If neither
    /// field is set, all VIPs are announced, including those from `--vip-pool`.
    #[serde(skip_serializing_if = "is_default")]
    pub pools: Vec<String>,
    /// The labels of further AddressPools.
    #[serde(skip_serializing_if = "is_default")]
    pub pool_selector: Option<LabelSelector>,
    /// The prefixes that are announced in place of single VIPs. The VIP of a Service with
    /// `externalTrafficPolicy: Local` is never merged into a prefix.
    #[serde(skip_serializing_if = "is_default")]
    pub aggregation: Option<Aggregation>,
    /// Up to 32 communities of the routes, such as `64512:100`, `4200000000:1:2` or `no-export`.
    #[serde(skip_serializing_if = "is_default")]
    pub communities: Vec<String>,
    /// The local preference, for routers of the nodes' own AS. Defaults to 100.
    #[serde(skip_serializing_if = "is_default")]
    pub local_preference: Option<i64>,
    /// The multi-exit discriminator. Defaults to none.
    #[serde(skip_serializing_if = "is_default")]
    pub med: Option<i64>,
}

/// A prefix length for each family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename = "BGPAggregation")]
pub struct Aggregation {
    /// The length of IPv4 prefixes. Defaults to 32.
    #[serde(skip_serializing_if = "is_default")]
    pub ipv4: Option<i32>,
    /// The length of IPv6 prefixes. Defaults to 128.
    #[serde(skip_serializing_if = "is_default")]
    pub ipv6: Option<i32>,
}

/// The nodes and VIPs that the advertisement selects.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BGPAdvertisementStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The number of selected nodes to which at least one of the advertisement's BGPPeers applies.
    pub nodes: u64,
    /// The selected VIPs.
    pub vips: u64,
    /// Ready: False if it names a missing peer or pool, or reaches no node.
    #[serde(skip_serializing_if = "is_default")]
    pub conditions: Vec<Condition>,
}

impl BGPAdvertisementSpec {
    /// Whether it announces this kind of address, such as [`VIPS`].
    pub fn announces(&self, kind: &str) -> bool {
        self.announce.iter().any(|it| it == kind) || (self.announce.is_empty() && kind == VIPS)
    }

    /// Whether the peer of this name gets its routes.
    pub fn is_for(&self, peer: &str) -> bool {
        self.peers.is_empty() || self.peers.iter().any(|it| it == peer)
    }
}
