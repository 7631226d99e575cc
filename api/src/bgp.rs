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
    /// A router that nodes announce routes to.
    BGPPeer, "bgppeers", BGPPeerSpec, BGPPeerStatus
}
kind! {
    /// A choice of addresses that nodes announce to their peers.
    BGPAdvertisement, "bgpadvertisements", BGPAdvertisementSpec, BGPAdvertisementStatus
}

/// The router and the settings of its sessions. `schema/fairlead.txt` has the defaults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BGPPeerSpec {
    /// The nodes that have a session with it.
    #[serde(skip_serializing_if = "is_default")]
    pub node_selector: Option<LabelSelector>,
    /// The router's address.
    #[serde(skip_serializing_if = "is_default")]
    pub address: String,
    /// The interface on which the router advertises itself, or which has its link-local address.
    #[serde(skip_serializing_if = "is_default")]
    pub interface: String,
    /// `IPv4` or `IPv6`: the router is the node's default gateway.
    #[serde(skip_serializing_if = "is_default")]
    pub default_gateway: String,
    /// A routing table of the kernel that gets the routes, instead of a session.
    #[serde(skip_serializing_if = "is_default")]
    pub kernel_table: Option<i64>,
    /// The router's port.
    #[serde(skip_serializing_if = "is_default")]
    pub port: Option<i32>,
    /// The nodes' AS.
    #[serde(rename = "localASN", skip_serializing_if = "is_default")]
    pub local_asn: Option<i64>,
    /// The router's AS.
    #[serde(rename = "peerASN", skip_serializing_if = "is_default")]
    pub peer_asn: Option<i64>,
    /// The address that the node connects from.
    #[serde(skip_serializing_if = "is_default")]
    pub source_address: String,
    /// The node's BGP identifier, as an IPv4 address.
    #[serde(rename = "routerID", skip_serializing_if = "is_default")]
    pub router_id: String,
    /// The password for TCP-MD5.
    #[serde(skip_serializing_if = "is_default")]
    pub password: Option<SecretKey>,
    /// How long a silent session lasts.
    #[serde(skip_serializing_if = "is_default")]
    pub hold_time_seconds: Option<i32>,
    /// How long the router keeps the routes of a speaker that restarts. 0 switches that off.
    #[serde(skip_serializing_if = "is_default")]
    pub graceful_restart_seconds: Option<i32>,
    /// Whether a router of another AS may be more than one hop away.
    #[serde(skip_serializing_if = "is_default")]
    pub multihop: bool,
    /// Switches BFD on.
    #[serde(skip_serializing_if = "is_default")]
    pub bfd: Option<Bfd>,
}

/// The pace of BFD.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Bfd {
    /// The time between two packets, in both directions.
    #[serde(skip_serializing_if = "is_default")]
    pub interval_milliseconds: Option<i32>,
    /// How many packets may be missed.
    #[serde(skip_serializing_if = "is_default")]
    pub multiplier: Option<i32>,
}

/// The sessions of a [`BGPPeer`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BGPPeerStatus {
    /// The selected nodes that report to the control plane.
    pub nodes: u64,
    /// Those of them whose session is established, or whose table is written.
    pub established: u64,
    /// `Ready`.
    #[serde(skip_serializing_if = "is_default")]
    pub conditions: Vec<Condition>,
}

/// The routes, their nodes, their peers and their attributes. An absent selector or list selects all.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BGPAdvertisementSpec {
    /// Any of [`VIPS`], [`POD_RANGES`], [`NAT_GATEWAYS`] and [`FLOATING_IPS`]. Defaults to the first.
    #[serde(skip_serializing_if = "is_default")]
    pub announce: Vec<String>,
    /// The nodes that announce.
    #[serde(skip_serializing_if = "is_default")]
    pub node_selector: Option<LabelSelector>,
    /// The names of the BGPPeers that get the routes.
    #[serde(skip_serializing_if = "is_default")]
    pub peers: Vec<String>,
    /// The Services whose VIPs are announced.
    #[serde(skip_serializing_if = "is_default")]
    pub service_selector: Option<LabelSelector>,
    /// The namespaces of those Services.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace_selector: Option<LabelSelector>,
    /// The names of the AddressPools whose VIPs are announced.
    #[serde(skip_serializing_if = "is_default")]
    pub pools: Vec<String>,
    /// The labels of further pools.
    #[serde(skip_serializing_if = "is_default")]
    pub pool_selector: Option<LabelSelector>,
    /// The prefixes that are announced in place of single VIPs.
    #[serde(skip_serializing_if = "is_default")]
    pub aggregation: Option<Aggregation>,
    /// Each as [`Community`] reads it.
    #[serde(skip_serializing_if = "is_default")]
    pub communities: Vec<String>,
    /// For routers of the nodes' own AS.
    #[serde(skip_serializing_if = "is_default")]
    pub local_preference: Option<i64>,
    /// The multi-exit discriminator.
    #[serde(skip_serializing_if = "is_default")]
    pub med: Option<i64>,
}

/// A prefix length for each family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Aggregation {
    /// Defaults to 32.
    #[serde(skip_serializing_if = "is_default")]
    pub ipv4: Option<i32>,
    /// Defaults to 128.
    #[serde(skip_serializing_if = "is_default")]
    pub ipv6: Option<i32>,
}

/// The reach of a [`BGPAdvertisement`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BGPAdvertisementStatus {
    /// The selected nodes that have one of its peers.
    pub nodes: u64,
    /// The selected VIPs.
    pub vips: u64,
    /// `Ready`.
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
