//! Typed handles of the eBPF maps. The child modules read and write them.

mod access;
mod apply;
pub mod copies;
mod counters;
pub mod entries;
mod error;
mod flows;
mod guards;
pub mod held;
mod history;
mod lut;
mod observe;
mod pods;
mod policies;
mod probes;
mod read;
mod slots;
pub mod sweep;
mod uplinks;

use aya::maps::lpm_trie::LpmTrie;
use aya::maps::{Array, HashMap, MapData, PerCpuArray, PerCpuHashMap};
use fairlead_dataplane_common::hold::{HeldKey, HeldPacket};
use fairlead_dataplane_common::recent::RecentCount;
use fairlead_dataplane_common::{
    Address, AffinityEntry, AffinityKey, BackendEntry, BackendStats, BlockKey, Config,
    ConflictEntry, DropSample, DropSampleKey, DropStats, EndpointEntry, EndpointKey, FlowCount,
    FlowEntry, FlowKey, FragmentKey, FragmentPorts, FrontendBucket, FrontendKey, LoadEntry, Meta,
    NatEntry, NextHop, NodeEntry, PodEntry, PolicyFlow, PolicyKey, PolicyValue, PortPlan, PortTurn,
    ProbeEntry, RouteEntry, RouteKey, RuleKey, ServiceDropKey, ServiceEntry, ServiceStats,
    SocketKey, SocketOrigin, SourceRangeKey, SubjectEntry, UplinkEntry, VipPrefix,
};
use fairlead_dataplane_common::{named, quic, tiers};

use self::entries::Entries;
pub use error::Error;
pub use flows::Flows;
pub use guards::Guards;
pub use history::{Bank, HistoryMaps};
pub use lut::Lut;
pub use slots::Slots;

/// Typed handles of the maps; see `fairlead_dataplane_common::maps` for what each is.
#[expect(missing_docs, reason = "documented once, with the maps' names")]
pub struct Tables {
    pub config: Array<MapData, Config>,
    pub meta: Array<MapData, Meta>,
    pub frontends: Slots<FrontendBucket>,
    pub services: Slots<ServiceEntry>,
    pub lut: Lut,
    pub backends: Slots<BackendEntry>,
    pub backend_ids: HashMap<MapData, u32, u32>,
    pub nodes: Slots<NodeEntry>,
    pub node_addresses: HashMap<MapData, Address, u32>,
    pub node_ids: HashMap<MapData, u32, u32>,
    pub endpoints: HashMap<MapData, EndpointKey, EndpointEntry>,
    pub pods: HashMap<MapData, u32, PodEntry>,
    pub routes: LpmTrie<MapData, RouteKey, RouteEntry>,
    pub vip_prefixes: LpmTrie<MapData, RouteKey, VipPrefix>,
    pub next_hops: Slots<NextHop>,
    pub routers: HashMap<MapData, EndpointKey, u32>,
    pub vpcs: HashMap<MapData, u32, u32>,
    pub netns: HashMap<MapData, u64, u32>,
    pub netns_pods: HashMap<MapData, u64, u32>,
    pub floating: HashMap<MapData, EndpointKey, EndpointKey>,
    pub replies: HashMap<MapData, FlowKey, FlowEntry>,
    pub newcomers: HashMap<MapData, FlowKey, FlowEntry>,
    pub snat_out: HashMap<MapData, FlowKey, FlowEntry>,
    pub snat_in: HashMap<MapData, FlowKey, FlowEntry>,
    pub port_plan: Array<MapData, PortPlan>,
    pub source_ports: Slots<u32>,
    pub port_turns: Array<MapData, PortTurn>,
    pub socket_origins: HashMap<MapData, SocketKey, SocketOrigin>,
    pub flows: Flows,
    pub recent: Array<MapData, u64>,
    pub recent_counts: Array<MapData, RecentCount>,
    pub nat: HashMap<MapData, FlowKey, NatEntry>,
    pub affinity: HashMap<MapData, AffinityKey, AffinityEntry>,
    pub fragments: HashMap<MapData, FragmentKey, FragmentPorts>,
    pub identities: HashMap<MapData, EndpointKey, [u32; 2]>,
    pub subjects: HashMap<MapData, u32, SubjectEntry>,
    pub policies: LpmTrie<MapData, PolicyKey, PolicyValue>,
    pub policy_blocks: LpmTrie<MapData, BlockKey, [u32; 2]>,
    pub policy_tiers: LpmTrie<MapData, tiers::Key, tiers::Value>,
    pub policy_names: HashMap<MapData, EndpointKey, named::Patterns>,
    pub policy_flows: HashMap<MapData, FlowKey, PolicyFlow>,
    pub policy_counts: HashMap<MapData, RuleKey, u64>,
    pub epochs: Array<MapData, u32>,
    pub source_ranges: LpmTrie<MapData, SourceRangeKey, u32>,
    pub quic_servers: HashMap<MapData, quic::ServerKey, quic::ServerEntry>,
    pub guards: Guards,
    pub debts: Array<MapData, [u64; 2]>,
    pub turns: Array<MapData, u32>,
    pub loads: Slots<LoadEntry>,
    pub flow_counts: Slots<FlowCount>,
    pub uplinks: HashMap<MapData, u32, UplinkEntry>,
    pub ports: HashMap<MapData, u32, u32>,
    pub conflicts: HashMap<MapData, Address, ConflictEntry>,
    pub probes: HashMap<MapData, u32, ProbeEntry>,
    pub sleepers: HashMap<MapData, u32, FrontendKey>,
    pub held: HashMap<MapData, HeldKey, HeldPacket>,
    pub held_counts: HashMap<MapData, u32, u32>,
    pub backend_stats: PerCpuArray<MapData, BackendStats>,
    pub requests: PerCpuArray<MapData, u64>,
    pub service_drops: PerCpuHashMap<MapData, ServiceDropKey, u64>,
    pub drop_samples: HashMap<MapData, DropSampleKey, DropSample>,
    pub counters: PerCpuArray<MapData, u64>,
    pub service_stats: PerCpuArray<MapData, ServiceStats>,
    pub drops: PerCpuArray<MapData, DropStats>,
    /// Second handles to the maps that are read in batches.
    pub swept: SweptMaps,
}

/// The maps that are swept.
#[derive(Clone, Debug)]
pub struct SweptMaps {
    /// The flow table.
    pub flows: Flows,
    /// `nat`.
    pub nat: Entries<FlowKey, NatEntry>,
    /// `affinity`.
    pub affinity: Entries<AffinityKey, AffinityEntry>,
    /// `socket_origins`.
    pub origins: Entries<SocketKey, SocketOrigin>,
    /// `snat_in`.
    pub snat_in: Entries<FlowKey, FlowEntry>,
    /// `snat_out`.
    pub snat_out: Entries<FlowKey, FlowEntry>,
    /// `replies`.
    pub replies: Entries<FlowKey, FlowEntry>,
    /// `newcomers`.
    pub newcomers: Entries<FlowKey, FlowEntry>,
    /// `policy_flows`.
    pub policy_flows: Entries<FlowKey, PolicyFlow>,
}

/// The maps through which the programs report flow events.
pub(crate) struct EventMaps {
    pub(crate) observing: Array<MapData, u32>,
    /// A ring buffer.
    pub(crate) events: MapData,
}
