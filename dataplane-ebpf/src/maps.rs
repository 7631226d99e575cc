//! The maps that the programs share with the agent. The module `maps` of `dataplane-common`
//! documents their names, meanings and capacities. The maps `scratch`, `shortcuts` and `tails` are
//! declared in the modules that use them.

use aya_ebpf::bindings::{BPF_F_MMAPABLE, BPF_F_NO_PREALLOC};
use aya_ebpf::macros::map;
use aya_ebpf::maps::{Array, HashMap, LpmTrie, LruHashMap, PerCpuArray, PerCpuHashMap, RingBuf};
use fairlead_dataplane_common::flow_table::{FlowCell, FlowHead, WAYS, spill};
use fairlead_dataplane_common::hold::{HeldKey, HeldPacket};
use fairlead_dataplane_common::maps::{
    AFFINITY_MAX, BACKENDS_MAX, CONFLICTS_MAX, COUNTERS_MAX, DROP_REASONS_MAX, DROP_SAMPLES_MAX,
    FLOATING_MAX, FLOW_CAPACITY_DEFAULT, FLOW_COUNTS_MAX, FLOW_EVENTS_SIZE, FLOWS_MAX,
    FRAGMENTS_MAX, FRONTEND_BUCKETS, HELD_MAX, IDENTITIES_MAX, LUT_SLOTS, NAT_MAX, NEWCOMERS_MAX,
    NEXT_HOPS_MAX, NODES_MAX, PODS_MAX, POLICIES_MAX, POLICY_BLOCKS_MAX, POLICY_COUNTS_MAX,
    POLICY_FLOWS_MAX, POLICY_NAMES_MAX, POLICY_TIERS_MAX, PORT_TURNS_MAX, PORTS_MAX,
    QUIC_SERVERS_MAX, REPLIES_MAX, ROUTES_MAX, SERVICE_DROPS_MAX, SERVICES_MAX, SLEEPERS_MAX,
    SNAT_MAX, SOCKETS_MAX, SOURCE_PORTS_MAX, SOURCE_RANGES_MAX, UPLINKS_MAX, VIP_PREFIXES_MAX,
    VPCS_MAX, WAKES_SIZE,
};
use fairlead_dataplane_common::recent::{self, RecentCount};
use fairlead_dataplane_common::{
    Address, AffinityEntry, AffinityKey, BackendEntry, BackendStats, BlockKey, Config,
    ConflictEntry, DropSample, DropSampleKey, DropStats, EndpointEntry, EndpointKey, FlowCount,
    FlowEntry, FlowKey, FragmentKey, FragmentPorts, FrontendBucket, FrontendKey, LoadEntry, Meta,
    NatEntry, NextHop, NodeEntry, PodEntry, PolicyFlow, PolicyKey, PolicyValue, PortPlan, PortTurn,
    ProbeEntry, RouteEntry, RouteKey, RuleKey, ServiceDropKey, ServiceEntry, ServiceStats,
    SocketKey, SocketOrigin, SourceRangeKey, SubjectEntry, TrackEntry, UplinkEntry, VipPrefix,
};
use fairlead_dataplane_common::{history, named, quic, tiers};

/// The node's parameters.
#[map(name = "config")]
pub static CONFIG: Array<Config> = Array::with_max_entries(1, 0);

/// The agent's record of the state in the maps. No program reads it. It is declared here to share
/// the other maps' lifetime.
#[map(name = "meta")]
pub static META: Array<Meta> = Array::with_max_entries(1, 0);

/// Address, port, protocol and network to service slot, in two banks.
#[map(name = "frontends")]
pub static FRONTENDS: Array<FrontendBucket> = Array::with_max_entries(2 * FRONTEND_BUCKETS, 0);

/// Service slot to table, in two banks.
#[map(name = "services")]
pub static SERVICES: Array<ServiceEntry> = Array::with_max_entries(2 * SERVICES_MAX, 0);

/// The tables of all services, concatenated. The agent writes through `mmap`, because ten million
/// system calls take seconds.
#[map(name = "lut")]
pub static LUT: Array<[u32; 2]> = Array::with_max_entries(LUT_SLOTS / 2, BPF_F_MMAPABLE);

/// Backend slot to backend.
#[map(name = "backends")]
pub static BACKENDS: Array<BackendEntry> = Array::with_max_entries(BACKENDS_MAX, 0);

/// Cluster-wide backend id to backend slot.
#[map(name = "backend_ids")]
pub static BACKEND_IDS: HashMap<u32, u32> =
    HashMap::with_max_entries(BACKENDS_MAX, BPF_F_NO_PREALLOC);

/// Node slot to node.
#[map(name = "nodes")]
pub static NODES: Array<NodeEntry> = Array::with_max_entries(NODES_MAX, 0);

/// The addresses that may encapsulate for this node.
#[map(name = "node_addresses")]
pub static NODE_ADDRESSES: HashMap<Address, u32> =
    HashMap::with_max_entries(NODES_MAX, BPF_F_NO_PREALLOC);

/// The ids of the nodes that may send pod frames to this node.
#[map(name = "node_ids")]
pub static NODE_IDS: HashMap<u32, u32> = HashMap::with_max_entries(NODES_MAX, BPF_F_NO_PREALLOC);

/// Local pods, by address.
#[map(name = "endpoints")]
pub static ENDPOINTS: HashMap<EndpointKey, EndpointEntry> =
    HashMap::with_max_entries(PODS_MAX, BPF_F_NO_PREALLOC);

/// Local pods, by the host end of their veth pair.
#[map(name = "pods")]
pub static PODS: HashMap<u32, PodEntry> = HashMap::with_max_entries(PODS_MAX, BPF_F_NO_PREALLOC);

/// The routes of all VPCs.
#[map(name = "routes")]
pub static ROUTES: LpmTrie<RouteKey, RouteEntry> = LpmTrie::with_max_entries(ROUTES_MAX, 0);

/// The next hops of static routes and NAT gateways.
#[map(name = "next_hops")]
pub static NEXT_HOPS: Array<NextHop> = Array::with_max_entries(NEXT_HOPS_MAX, 0);

/// The pods that may forward packets from other sources.
#[map(name = "routers")]
pub static ROUTERS: HashMap<EndpointKey, u32> =
    HashMap::with_max_entries(NEXT_HOPS_MAX, BPF_F_NO_PREALLOC);

/// The VPCs of pods' network namespaces, by their cookies.
#[map(name = "netns")]
pub static NETNS: HashMap<u64, u32> = HashMap::with_max_entries(PODS_MAX, BPF_F_NO_PREALLOC);

/// The cookie of a pod's network namespace to the pod's key in `pods`.
#[map(name = "netns_pods")]
pub static NETNS_PODS: HashMap<u64, u32> = HashMap::with_max_entries(PODS_MAX, BPF_F_NO_PREALLOC);

/// Pod address to floating address, and the reverse.
#[map(name = "floating")]
pub static FLOATING: HashMap<EndpointKey, EndpointKey> =
    HashMap::with_max_entries(FLOATING_MAX, BPF_F_NO_PREALLOC);

/// The flags of every VPC except the default one.
#[map(name = "vpcs")]
pub static VPCS: HashMap<u32, u32> = HashMap::with_max_entries(VPCS_MAX, BPF_F_NO_PREALLOC);

/// A pod's reply flow to the VIP that becomes its source.
#[map(name = "replies")]
pub static REPLIES: LruHashMap<FlowKey, FlowEntry> = LruHashMap::with_max_entries(REPLIES_MAX, 0);

/// Like `replies`, for flows that the pod has not accepted yet.
#[map(name = "newcomers")]
pub static NEWCOMERS: LruHashMap<FlowKey, FlowEntry> =
    LruHashMap::with_max_entries(NEWCOMERS_MAX, 0);

/// A pod's outbound flow to its masqueraded source.
#[map(name = "snat_out")]
pub static SNAT_OUT: LruHashMap<FlowKey, FlowEntry> = LruHashMap::with_max_entries(SNAT_MAX, 0);

/// A masqueraded flow's reply direction to the pod.
#[map(name = "snat_in")]
pub static SNAT_IN: LruHashMap<FlowKey, FlowEntry> = LruHashMap::with_max_entries(SNAT_MAX, 0);

/// The division of `source_ports` into ranges.
#[map(name = "port_plan")]
pub static PORT_PLAN: Array<PortPlan> = Array::with_max_entries(1, 0);

/// The node's source ports for outbound flows.
#[map(name = "source_ports")]
pub static SOURCE_PORTS: Array<u32> = Array::with_max_entries(SOURCE_PORTS_MAX, 0);

/// The next position in `source_ports`, by a hash of the destination.
#[map(name = "port_turns")]
pub static PORT_TURNS: Array<PortTurn> = Array::with_max_entries(PORT_TURNS_MAX, 0);

/// A socket and its backend to the service address that the socket asked for.
#[map(name = "socket_origins")]
pub static SOCKET_ORIGINS: LruHashMap<SocketKey, SocketOrigin> =
    LruHashMap::with_max_entries(SOCKETS_MAX, 0);

/// The tags of each bucket of the flow table. The loader sets the capacity.
#[map(name = "flow_tags")]
pub static FLOW_TAGS: Array<u64> =
    Array::with_max_entries(FLOW_CAPACITY_DEFAULT / WAYS, BPF_F_MMAPABLE);

/// The cells of the flow table. A mappable array starts on a page, so they align with cache lines.
#[map(name = "flow_cells")]
pub static FLOW_CELLS: Array<FlowCell> =
    Array::with_max_entries(FLOW_CAPACITY_DEFAULT, BPF_F_MMAPABLE);

/// The head of each cell.
#[map(name = "flow_heads")]
pub static FLOW_HEADS: Array<FlowHead> =
    Array::with_max_entries(FLOW_CAPACITY_DEFAULT, BPF_F_MMAPABLE);

/// The marks on buckets that may have entries in `flows`.
#[map(name = "flow_spills")]
pub static FLOW_SPILLS: Array<u64> =
    Array::with_max_entries(spill::words(FLOW_CAPACITY_DEFAULT), BPF_F_MMAPABLE);

/// `flow_cells` of the smaller table, while the flow table grows. The loader sets the capacity.
#[map(name = "former_cells")]
pub static FORMER_CELLS: Array<FlowCell> = Array::with_max_entries(1, BPF_F_MMAPABLE);

/// The flow entries that found no cell.
#[map(name = "flows")]
pub static FLOWS: HashMap<u64, TrackEntry> =
    HashMap::with_max_entries(FLOWS_MAX, BPF_F_NO_PREALLOC);

/// The filter of recent flows. The loader sets the capacity.
#[map(name = "recent")]
pub static RECENT: Array<u64> = Array::with_max_entries(recent::words(FLOW_CAPACITY_DEFAULT), 0);

/// The number of marks in `recent`: first the total, then by service slot.
#[map(name = "recent_counts")]
pub static RECENT_COUNTS: Array<RecentCount> = Array::with_max_entries(FLOW_COUNTS_MAX, 0);

/// A nat flow's reply direction to its client.
#[map(name = "nat")]
pub static NAT: HashMap<FlowKey, NatEntry> = HashMap::with_max_entries(NAT_MAX, BPF_F_NO_PREALLOC);

/// Each client's last backend, for services with session affinity.
#[map(name = "affinity")]
pub static AFFINITY: LruHashMap<AffinityKey, AffinityEntry> =
    LruHashMap::with_max_entries(AFFINITY_MAX, 0);

/// The ports of packets that were fragmented.
#[map(name = "fragments")]
pub static FRAGMENTS: LruHashMap<FragmentKey, FragmentPorts> =
    LruHashMap::with_max_entries(FRAGMENTS_MAX, 0);

/// VIPs that are prefixes.
#[map(name = "vip_prefixes")]
pub static VIP_PREFIXES: LpmTrie<RouteKey, VipPrefix> =
    LpmTrie::with_max_entries(VIP_PREFIXES_MAX, 0);

/// The source ranges that may use each service.
#[map(name = "source_ranges")]
pub static SOURCE_RANGES: LpmTrie<SourceRangeKey, u32> =
    LpmTrie::with_max_entries(SOURCE_RANGES_MAX, 0);

/// A service and a QUIC server id to the backend that has it.
#[map(name = "quic_servers")]
pub static QUIC_SERVERS: HashMap<quic::ServerKey, quic::ServerEntry> =
    HashMap::with_max_entries(QUIC_SERVERS_MAX, BPF_F_NO_PREALLOC);

/// The lists of sources and the rate limits. The loader sets the capacity.
#[map(name = "guards")]
pub static GUARDS: Array<u64> = Array::with_max_entries(1, BPF_F_MMAPABLE);

/// The sources' debts under rate limits. The loader sets the capacity. A mappable array starts on a page, so no
/// element spans two cache lines.
#[map(name = "debts")]
pub static DEBTS: Array<[u64; 2]> = Array::with_max_entries(1, BPF_F_MMAPABLE);

/// Pod address to policy identity, for the whole cluster.
#[map(name = "identities")]
pub static IDENTITIES: HashMap<EndpointKey, [u32; 2]> =
    HashMap::with_max_entries(IDENTITIES_MAX, BPF_F_NO_PREALLOC);

/// The local pods, and the node, to which policies apply.
#[map(name = "subjects")]
pub static SUBJECTS: HashMap<u32, SubjectEntry> =
    HashMap::with_max_entries(PODS_MAX, BPF_F_NO_PREALLOC);

/// The traffic that policies allow each subject.
#[map(name = "policies")]
pub static POLICIES: LpmTrie<PolicyKey, PolicyValue> = LpmTrie::with_max_entries(POLICIES_MAX, 0);

/// Address block to the class by which policies refer to it.
#[map(name = "policy_blocks")]
pub static POLICY_BLOCKS: LpmTrie<BlockKey, [u32; 2]> =
    LpmTrie::with_max_entries(POLICY_BLOCKS_MAX, 0);

/// The ordered rules of subjects with cluster rules, names or audit mode.
#[map(name = "policy_tiers")]
pub static POLICY_TIERS: LpmTrie<tiers::Key, tiers::Value> =
    LpmTrie::with_max_entries(POLICY_TIERS_MAX, 0);

/// Resolved address to the name patterns that it was resolved for.
#[map(name = "policy_names")]
pub static POLICY_NAMES: HashMap<EndpointKey, named::Patterns> =
    HashMap::with_max_entries(POLICY_NAMES_MAX, BPF_F_NO_PREALLOC);

/// Flows that were allowed.
#[map(name = "policy_flows")]
pub static POLICY_FLOWS: LruHashMap<FlowKey, PolicyFlow> =
    LruHashMap::with_max_entries(POLICY_FLOWS_MAX, 0);

/// The number of connections that each rule has decided.
#[map(name = "policy_counts")]
pub static POLICY_COUNTS: LruHashMap<RuleKey, u64> =
    LruHashMap::with_max_entries(POLICY_COUNTS_MAX, 0);

/// The current epoch. The agent increments it with every change.
#[map(name = "epochs")]
pub static EPOCHS: Array<u32> = Array::with_max_entries(1, 0);

/// Service slot to its round-robin position.
#[map(name = "turns")]
pub static TURNS: Array<u32> = Array::with_max_entries(SERVICES_MAX, 0);

/// Backend slot to its load.
#[map(name = "loads")]
pub static LOADS: Array<LoadEntry> = Array::with_max_entries(BACKENDS_MAX, 0);

/// The number of flow entries: first the total, then by service slot.
#[map(name = "noted")]
pub static FLOW_COUNTS: Array<FlowCount> = Array::with_max_entries(FLOW_COUNTS_MAX, 0);

/// The interfaces that packets for VIPs arrive on.
#[map(name = "uplinks")]
pub static UPLINKS: HashMap<u32, UplinkEntry> =
    HashMap::with_max_entries(UPLINKS_MAX, BPF_F_NO_PREALLOC);

/// A bond's port to the bond, for uplinks. XDP runs on the ports.
#[map(name = "ports")]
pub static PORTS: HashMap<u32, u32> = HashMap::with_max_entries(PORTS_MAX, BPF_F_NO_PREALLOC);

/// A VIP that this node announces to another host that claimed it.
#[map(name = "conflicts")]
pub static CONFLICTS: LruHashMap<Address, ConflictEntry> =
    LruHashMap::with_max_entries(CONFLICTS_MAX, 0);

/// The id of a node of this segment to the result of its last probe, and the tallies of source
/// probes. Forwarding never reads it.
#[map(name = "probes")]
pub static PROBES: HashMap<u32, ProbeEntry> =
    HashMap::with_max_entries(NODES_MAX, BPF_F_NO_PREALLOC);

/// A service that may sleep to its ClusterIP.
#[map(name = "sleepers")]
pub static SLEEPERS: HashMap<u32, FrontendKey> =
    HashMap::with_max_entries(SLEEPERS_MAX, BPF_F_NO_PREALLOC);

/// The packets that wait for sleeping services.
#[map(name = "held")]
pub static HELD: HashMap<HeldKey, HeldPacket> =
    HashMap::with_max_entries(HELD_MAX, BPF_F_NO_PREALLOC);

/// A service that should wake to its number of packets in `held`.
#[map(name = "held_counts")]
pub static HELD_COUNTS: HashMap<u32, u32> = HashMap::with_max_entries(HELD_MAX, BPF_F_NO_PREALLOC);

/// Rouses the agent when `held` or `held_counts` grows.
#[map(name = "wakes")]
pub static WAKES: RingBuf = RingBuf::with_byte_size(WAKES_SIZE, 0);

/// Backend slot to counters.
#[map(name = "backend_stats")]
pub static BACKEND_STATS: PerCpuArray<BackendStats> =
    PerCpuArray::with_max_entries(BACKENDS_MAX, 0);

/// Backend slot to the number of requests.
#[map(name = "requests")]
pub static REQUESTS: PerCpuArray<u64> = PerCpuArray::with_max_entries(BACKENDS_MAX, 0);

/// Drops by service and reason.
#[map(name = "service_drops")]
pub static SERVICE_DROPS: PerCpuHashMap<ServiceDropKey, u64> =
    PerCpuHashMap::with_max_entries(SERVICE_DROPS_MAX, BPF_F_NO_PREALLOC);

/// Drop reason to the last packet that was dropped for it.
#[map(name = "drop_samples")]
pub static DROP_SAMPLES: LruHashMap<DropSampleKey, DropSample> =
    LruHashMap::with_max_entries(DROP_SAMPLES_MAX, 0);

/// Counters of events other than drops.
#[map(name = "counters")]
pub static COUNTERS: PerCpuArray<u64> = PerCpuArray::with_max_entries(COUNTERS_MAX, 0);

/// The sampling interval of flow events, or 0 if they are off. See [`observe`](crate::observe).
#[map(name = "observing")]
pub static OBSERVING: Array<u32> = Array::with_max_entries(1, 0);

/// Flow events for the agent.
#[map(name = "flow_events")]
pub static FLOW_EVENTS: RingBuf = RingBuf::with_byte_size(FLOW_EVENTS_SIZE, 0);

/// Service slot to counters.
#[map(name = "service_stats")]
pub static SERVICE_STATS: PerCpuArray<ServiceStats> =
    PerCpuArray::with_max_entries(SERVICES_MAX, 0);

/// Drop reason to counters.
#[map(name = "drops")]
pub static DROPS: PerCpuArray<DropStats> = PerCpuArray::with_max_entries(DROP_REASONS_MAX, 0);

/// The counters of flow history. If that is on, the loader sets the capacity.
#[map(name = "history")]
pub static HISTORY: PerCpuArray<history::Cell> = PerCpuArray::with_max_entries(1, 0);

/// The active bank of `history`, and notes on which ends are servers. The loader sets the capacity.
#[map(name = "history_notes")]
pub static HISTORY_NOTES: Array<u64> = Array::with_max_entries(1, 0);
