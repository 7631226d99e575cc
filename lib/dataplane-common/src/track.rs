use crate::{Address, FlowKey};

/// A connection whose client has sent a SYN, and nothing since.
pub const FLOW_OPENING: u8 = 1;
/// A connection in use.
pub const FLOW_ESTABLISHED: u8 = 2;
/// A connection that its client has begun to close, or reset.
pub const FLOW_CLOSING: u8 = 3;
/// Datagrams.
pub const FLOW_DATAGRAMS: u8 = 4;

/// The node first saw the connection after its start and guessed the backend from the table. The
/// guess may be wrong.
pub const FLOW_GUESSED: u8 = 1;
/// The connection is to a VIP with a local traffic policy. While another node had the VIP, the
/// client may have reused its port, so the entry may be that of an earlier connection.
pub const FLOW_MOVABLE: u8 = 1 << 1;
/// The flags from this bit on count how far a new flow has come in the order of backends that it is
/// offered to.
pub const FLOW_STEP_SHIFT: u32 = 4;

/// A flow entry: the backend of a flow from a client to a VIP.
///
/// The [flow table](crate::flow_table) finds it by the flow's [`wide`](crate::hash::wide) hash.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct TrackEntry {
    /// The flow's `BackendId`.
    pub backend: u32,
    /// The backend's slot. Slots are reused, so compare [`Self::backend`].
    pub backend_slot: u32,
    /// `ServiceId`.
    pub service: u32,
    /// [`FLOW_OPENING`], [`FLOW_ESTABLISHED`], [`FLOW_CLOSING`] or [`FLOW_DATAGRAMS`]. The state
    /// selects the entry's idle timeout.
    pub state: u8,
    /// [`FLOW_GUESSED`], [`FLOW_MOVABLE`], and a count at [`FLOW_STEP_SHIFT`].
    pub flags: u8,
    /// Port of the node that the flow is translated to, network order; 0 unless the service is
    /// [`SERVICE_NAT`](crate::SERVICE_NAT).
    pub nat_port_be: u16,
    /// `bpf_jiffies64` of the last packet that matched this entry.
    pub seen_jiffies: u64,
    /// Packets that matched.
    pub packets: u64,
    /// Their bytes, with the Ethernet header.
    pub bytes: u64,
    /// A copy of [`NatEntry::client_path`]. Zero if [`Self::nat_port_be`] is zero, or if the flow is
    /// translated to a secondary address of the node.
    pub client_path: ClientPath,
    /// The flow as the client sends it. While this entry exists, another flow with the same hash
    /// stays untracked.
    pub flow: FlowKey,
    /// During a search for the connection's backend: the slot of the first backend tried, and in
    /// the top byte the number of nodes tried. Otherwise 0.
    pub search: u32,
}
map_struct!(TrackEntry, 104);

/// The path back to the client of a translated flow, taken from the client's last packet.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ClientPath {
    /// The MAC address of the client or of a router.
    pub mac: [u8; 6],
    /// If the packet had two VLAN tags, the control information of the inner one (EtherType
    /// 0x8100), network order. Otherwise 0.
    pub inner_tag: u16,
    /// The receiving interface.
    pub ifindex: u32,
    /// The outermost VLAN tag: EtherType and control information in wire order. 0 if the packet had
    /// no tag.
    pub tag: u32,
}
map_struct!(ClientPath, 16);

/// The translation of a real server's replies. `nat` finds it by the reply's [`FlowKey`], real
/// server → node, or real server → client if nat keeps the client's address.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct NatEntry {
    /// The new destination.
    pub client: Address,
    /// The new source.
    pub vip: Address,
    /// The client's port, network order.
    pub client_port_be: u16,
    /// The VIP's port, network order.
    pub vip_port_be: u16,
    /// `BackendId`.
    pub backend: u32,
    /// The backend's slot. Slots are reused, so compare [`Self::backend`].
    pub backend_slot: u32,
    /// The connection's state, see [`masquerade`](crate::masquerade).
    pub marks: u16,
    /// Zero.
    pub padding: u16,
    /// `bpf_jiffies64` of the last reply, or of the last request that needed more than its flow
    /// entry.
    pub seen_jiffies: u64,
    /// Replies.
    pub packets: u64,
    /// Their bytes, with the Ethernet header.
    pub bytes: u64,
    /// The path that replies take.
    pub client_path: ClientPath,
}
map_struct!(NatEntry, 88);

/// A client of a service with session affinity; the key of `affinity`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct AffinityKey {
    /// The client's address. For a local socket, the last two words hold the cookie of its network
    /// namespace.
    pub client: Address,
    /// `ServiceId`.
    pub service: u32,
}
map_struct!(AffinityKey, 20);

/// The backend that a client had last.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct AffinityEntry {
    /// The time of the last pick, by `bpf_ktime_get_coarse_ns` (`CLOCK_MONOTONIC_COARSE`). It is
    /// not in jiffies, because the affinity timeout is given in seconds.
    pub seen_ns: u64,
    /// `BackendId`.
    pub backend: u32,
    /// The backend's slot. Slots are reused, so compare [`Self::backend`].
    pub backend_slot: u32,
}
map_struct!(AffinityEntry, 16);

/// A backend's load, for [`SERVICE_LEAST_LOAD`](crate::SERVICE_LEAST_LOAD), and its successor in
/// searches. `loads` is an array of these, indexed by backend slot.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct LoadEntry {
    /// Open flows that have an entry. The programs increment the count, and the agent's sweep corrects it.
    pub connections: u32,
    /// Open flows on the other balancing nodes, as the control plane last reported them.
    pub elsewhere: u32,
    /// The backend's weight.
    pub weight: u32,
    /// The slot of the next backend in the service's ring, which a search for a connection follows.
    /// 0 if no other backend can have connections. If the table determines the backend, the ring has only
    /// this node's backends, and the slot carries [`Self::LOCAL_RING`].
    ///
    /// A service with [`SERVICE_LIMITED`](crate::SERVICE_LIMITED) has only real servers, which are
    /// never searched. This word then holds the server's limit of connections, or 0 for none.
    pub next: u32,
}
map_struct!(LoadEntry, 16);

impl LoadEntry {
    /// Marks [`Self::next`] in a ring of only local backends, which never leads to a search.
    pub const LOCAL_RING: u32 = 1 << 31;

    /// Whether the backend is in a ring that a search follows.
    #[inline(always)]
    pub const fn is_searched(&self) -> bool {
        self.next != 0 && !self.is_in_local_ring()
    }

    /// Whether the backend is in a ring of only local backends.
    #[inline(always)]
    pub const fn is_in_local_ring(&self) -> bool {
        self.next & Self::LOCAL_RING != 0
    }

    /// Whether a server of a service with [`SERVICE_LIMITED`](crate::SERVICE_LIMITED) has reached
    /// its limit.
    #[inline(always)]
    pub const fn is_full(&self) -> bool {
        // Without a limit, the subtraction wraps to a count that no server reaches.
        self.connections > self.next.wrapping_sub(1)
    }
}

/// Counts flow entries for the limits in [`flow_limits`](crate::flow_limits). `noted` is an array of these,
/// indexed by [`Self::of_service`]. [`Self::OF_ALL`] holds the total.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct FlowCount {
    /// Entries in the flow table. The programs increment the count, and the agent's sweep corrects it.
    pub flows: u32,
    /// The [`flow_limits::window`](crate::flow_limits::window) in which the last entry was created.
    pub window: u32,
    /// Entries created in that window.
    pub in_window: u32,
    /// Zero.
    pub padding: u32,
}
map_struct!(FlowCount, 16);

impl FlowCount {
    /// The index in `noted` of all services together.
    pub const OF_ALL: u32 = 0;

    /// The index in `noted` of the service in slot `slot`.
    #[inline(always)]
    pub const fn of_service(slot: u32) -> u32 {
        slot + 1
    }
}

/// A packet that was fragmented; the key of `fragments` (RFC 791 §3.2, RFC 8200 §4.5).
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct FragmentKey {
    /// The source address.
    pub source: Address,
    /// The destination address.
    pub destination: Address,
    /// The network both addresses belong to.
    pub vpc: u32,
    /// The identification in wire order. IPv4 uses the low half.
    pub identification: u32,
    /// The IP protocol number of the fragmented payload.
    pub protocol: u8,
    /// Zero.
    pub padding: [u8; 3],
}
map_struct!(FragmentKey, 44);

/// The ports of a fragmented packet. Only its first fragment carries them.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct FragmentPorts {
    /// Network order.
    pub source_port_be: u16,
    /// Network order.
    pub destination_port_be: u16,
}
map_struct!(FragmentPorts, 4);

/// Clients that may use a service; the key of `source_ranges`. A prefix length includes the 32 bits
/// of the service, and 96 more for IPv4.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct SourceRangeKey {
    /// A reserved id or a `ServiceId`, in network order, because an LPM trie compares from the
    /// first bit.
    pub service_be: u32,
    /// The client's address.
    pub client: Address,
}
map_struct!(SourceRangeKey, 20);

impl SourceRangeKey {
    /// Bits of a whole key.
    pub const BITS: u32 = 160;

    /// A reserved id. Its ranges list the hosts, other than the cluster's nodes, that may send
    /// packets for VIPs to this node in IP in IP or GUE.
    pub const TUNNELS: u32 = 0;

    /// This plus a TCP port is the id that lists the node with the other copy of that port's volume, and `::` as a sign
    /// that the port has a volume. Port 0 lists all those nodes. A cluster's services have lower ids, and host ports
    /// have higher ones.
    pub const REPLICATION: u32 = 0x7fff_0000;
}

/// Another host that announced one of this node's VIPs. `conflicts` finds it by the VIP.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ConflictEntry {
    /// `bpf_jiffies64` of the last announcement.
    pub seen_jiffies: u64,
    /// The MAC address in that announcement.
    pub mac: [u8; 6],
    /// Zero.
    pub padding: u16,
}
map_struct!(ConflictEntry, 16);

/// An interface that packets for VIPs arrive on; `uplinks` finds it by ifindex.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct UplinkEntry {
    /// The interface's MAC address.
    pub mac: [u8; 6],
    /// `UPLINK_*`. An uplink with Ethernet has none of [`UPLINK_SIDE`], [`UPLINK_BARE`] and [`UPLINK_STACKED`].
    /// The upper four bits hold an uplink's [position](Self::flags_at).
    pub flags: u16,
    /// The interface's MTU.
    pub mtu: u32,
}
map_struct!(UplinkEntry, 12);

/// The node's settings do not list the interface as an uplink.
pub const UPLINK_SIDE: u16 = 1 << 8;
/// The interface's packets have no Ethernet header.
pub const UPLINK_BARE: u16 = 1 << 9;
/// The interface's frames also pass another one that has programs, as those of an uplink's VLAN do.
pub const UPLINK_STACKED: u16 = 1 << 10;

impl UplinkEntry {
    const POSITION_SHIFT: u16 = 12;
    const POSITION_MAX: usize = 15;

    /// The flags of the uplink at `position` in the node's list. Those from the 16th on count as one.
    pub fn flags_at(position: usize) -> u16 {
        (position.min(Self::POSITION_MAX) as u16) << Self::POSITION_SHIFT
    }

    /// The flag of an announced VIP's entry that keeps this uplink from answering for the VIP.
    #[inline(always)]
    pub const fn muting_flag(&self) -> u32 {
        0x1_0000 << (self.flags >> Self::POSITION_SHIFT)
    }
}
