//! Services and backends as one node sees them.
//!
//! The maps hold only ids. After an agent restarts, names, schedulers and weights are `None` until
//! it receives its desired state.

use std::net::IpAddr;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use crate::named_enum::named_enum;
use crate::values::{NameOrNumber, OrderedMap};

/// One port of a Kubernetes Service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Service {
    /// The service's identity and settings.
    #[serde(flatten)]
    pub spec: ServiceSpec,
    /// The addresses that clients use.
    pub frontends: Vec<Frontend>,
    /// All backends, including those that get no new connections.
    pub backends: Vec<Backend>,
    /// The lookup table that picks backends.
    pub table: Table,
    /// The traffic that this node balanced.
    #[serde(flatten)]
    pub stats: ServiceStats,
}

/// The identity and settings of a service, which are the same on all nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceSpec {
    /// The cluster-wide id.
    pub id: u32,
    /// `namespace/name:port`.
    pub name: Option<String>,
    /// The scheduler's name, such as `maglev` or `wlc`.
    pub scheduler: Option<String>,
    /// The requested forwarding mode: `auto`, `dr`, `tun` or `nat`.
    pub forwarding: Option<String>,
    /// Whether every flow gets an entry in the flow table.
    pub tracked: bool,
    /// The timeout of session affinity, if it is enabled.
    pub affinity_seconds: Option<u32>,
    /// Whether `externalTrafficPolicy` is `Local`.
    pub local_only: bool,
    /// Whether it sleeps or wakes, so that its new connections are held.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub asleep: bool,
    /// The format of the QUIC connection ids that it routes by, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quic: Option<String>,
    /// Its own protection against floods, without that of the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guard: Option<Guard>,
}

/// The requested lists, rate limits and SYN cookies of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Guard {
    /// The lists whose sources are dropped.
    pub block_lists: Vec<String>,
    /// If there are any, all sources outside them are dropped.
    pub allow_lists: Vec<String>,
    /// The lists whose sources are never dropped.
    pub exempt_lists: Vec<String>,
    /// The most SYNs of one source.
    pub connections_per_second: Option<u32>,
    /// The most other packets of one source.
    pub packets_per_second: Option<u32>,
    /// `off`, `auto` or `always`.
    pub syn_cookies: Option<String>,
}

/// The counters of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceStats {
    /// The traffic so far.
    #[serde(flatten)]
    pub totals: Totals,
    /// Packets and socket operations that were dropped.
    pub drops: u64,
    /// TCP segments that were answered with a reset.
    pub resets: u64,
    /// Dropped packets by the name of the drop reason.
    pub drops_by_reason: OrderedMap<u64>,
    /// The current traffic.
    #[serde(flatten)]
    pub rates: Rates,
}

/// An address, port and protocol that clients use.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Frontend {
    /// An IP address, or a prefix in CIDR notation.
    pub address: String,
    /// The destination port.
    pub port: u16,
    /// The end of a range that starts at `port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_port: Option<u16>,
    /// The IP protocol.
    pub protocol: NameOrNumber,
    /// The VNI of the VPC in which the frontend is reachable.
    pub vpc: u32,
    /// The kind of address.
    pub scope: Scope,
    /// Whether this node answers ARP and neighbour discovery for the address.
    pub announced_here: bool,
}

named_enum! {
    /// The kind of a frontend's address.
    pub enum Scope {
        /// A ClusterIP.
        Cluster = "cluster",
        /// A VIP.
        External = "external",
        /// A node's own address.
        NodePort = "nodePort",
    }
}

/// A service's lookup table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Table {
    /// The index of the table's first slot in the LUT.
    pub offset: u32,
    /// The table's size and the states of its slots.
    #[serde(flatten)]
    pub counts: SlotCounts,
}

/// The number of a table's slots in each state.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SlotCounts {
    /// All slots.
    pub slots: u32,
    /// Slots that have not changed their backend recently.
    pub stable: u32,
    /// Slots whose untracked connections still go to the previous backend.
    pub moving: u32,
    /// Slots of which only tracked connections still go to a previous backend.
    pub settling: u32,
}

/// An address and port that a service forwards to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backend {
    /// The cluster-wide id.
    pub id: u32,
    /// The name of the pod or real server.
    pub name: Option<String>,
    /// The backend's own address.
    pub address: IpAddr,
    /// The port on which the backend listens.
    pub port: u16,
    /// `None` if the backend is drained or unhealthy, and thus not in the maps.
    #[serde(flatten)]
    pub path: Option<BackendPath>,
    /// Whether the backend gets traffic.
    pub state: BackendState,
    /// The configured weight.
    pub weight: Option<u32>,
    /// During its slow start, the percentage of its weight that counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_start_percent: Option<u32>,
    /// The server id in its QUIC connection ids, if the service routes by them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quic_server_id: Option<u64>,
    /// The number of table slots that point to the backend.
    pub slots: u32,
    /// `slots` as a fraction of the table, from 0 to 1.
    pub share: f64,
    /// `None` if the backend is not in the maps.
    #[serde(flatten)]
    pub stats: Option<BackendStats>,
}

/// A backend in a list that spans services.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceBackend {
    /// The backend itself.
    #[serde(flatten)]
    pub backend: Backend,
    /// The service that it belongs to.
    #[serde(flatten)]
    pub owner: Owner,
}

/// The service that a backend belongs to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Owner {
    /// `namespace/name:port`.
    pub service: Option<String>,
    /// The service's id.
    pub service_id: u32,
}

/// The path from the reporting node to a backend.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackendPath {
    /// The backend's node, or [`LOCAL_NODE`](crate::LOCAL_NODE). `None` for a real server.
    pub node: Option<String>,
    /// Whether the backend is a real server outside the cluster.
    pub is_server: bool,
    /// The forwarding mode in use.
    pub mode: Option<Mode>,
    /// A sentence that explains the choice of `mode`.
    pub mode_reason: Option<String>,
}

named_enum! {
    /// The forwarding mode that a node uses for one backend.
    pub enum Mode {
        /// The backend is on this node.
        Local = "local",
        /// Direct routing: the node rewrites only the MAC addresses.
        Dr = "dr",
        /// Encapsulation: VXLAN to a node, IP in IP or GUE to a real server.
        Tun = "tun",
        /// The node translates both addresses, and replies return through it.
        Nat = "nat",
    }
}

named_enum! {
    /// Whether a backend gets traffic.
    pub enum BackendState {
        /// It gets new connections.
        Active = "active",
        /// It keeps its connections and gets no new ones.
        Draining = "draining",
        /// It gets no new connections while its node sends no heartbeats.
        Silent = "silent",
        /// Its drain timeout has expired.
        Drained = "drained",
        /// It fails its health checks.
        Unhealthy = "unhealthy",
    }
}

/// The traffic that one node sent to a backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackendStats {
    /// The traffic so far.
    #[serde(flatten)]
    pub totals: Totals,
    /// The current traffic.
    #[serde(flatten)]
    pub rates: Rates,
    /// Established TCP connections. Known only on request, and only for tracked services.
    pub active_connections: Option<u32>,
    /// All other flows, as in IPVS. Known under the same conditions.
    pub inactive_connections: Option<u32>,
    /// Connections through other nodes. Known only if the scheduler compares loads.
    pub connections_elsewhere: Option<u32>,
}

/// Cumulative traffic counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Totals {
    /// Packets from clients.
    pub packets: u64,
    /// Their bytes, including the Ethernet header.
    pub bytes: u64,
    /// Connections opened.
    pub connections: u64,
    /// Reply packets. Only replies in `nat` mode pass the balancing node.
    #[serde(rename = "answers")]
    pub replies: u64,
    /// Their bytes, including the Ethernet header.
    #[serde(rename = "answerBytes")]
    pub reply_bytes: u64,
}

/// Moving averages of the growth of [`Totals`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rates {
    /// The rate of [`Totals::packets`].
    pub packets_per_second: u64,
    /// The rate of [`Totals::bytes`].
    pub bytes_per_second: u64,
    /// The rate of [`Totals::connections`].
    pub connections_per_second: u64,
    /// The rate of [`Totals::replies`].
    #[serde(rename = "answersPerSecond")]
    pub replies_per_second: u64,
    /// The rate of [`Totals::reply_bytes`].
    #[serde(rename = "answerBytesPerSecond")]
    pub reply_bytes_per_second: u64,
}

impl AddAssign for ServiceStats {
    fn add_assign(&mut self, other: Self) {
        self.totals += other.totals;
        self.rates += other.rates;
        self.drops += other.drops;
        self.resets += other.resets;
        for (reason, packets) in other.drops_by_reason.iter() {
            self.drops_by_reason.add(reason, *packets);
        }
    }
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.packets += other.packets;
        self.bytes += other.bytes;
        self.connections += other.connections;
        self.replies += other.replies;
        self.reply_bytes += other.reply_bytes;
    }
}

impl AddAssign for Rates {
    fn add_assign(&mut self, other: Self) {
        self.packets_per_second += other.packets_per_second;
        self.bytes_per_second += other.bytes_per_second;
        self.connections_per_second += other.connections_per_second;
        self.replies_per_second += other.replies_per_second;
        self.reply_bytes_per_second += other.reply_bytes_per_second;
    }
}
