use crate::maps::{BACKENDS_MAX, SERVICES_MAX};
use crate::{Address, hash, quic};

/// The bits of a `lut` element that are the backend slot. The others are the state of the table
/// slot: [`LUT_STABLE`], [`LUT_MOVING`] or [`LUT_SETTLING`].
pub const LUT_SLOT_MASK: u32 = 0x00ff_ffff;

const _: () = assert!(BACKENDS_MAX <= LUT_SLOT_MASK);
/// The backend slot that never holds a backend. An unwritten table slot points at it. A service
/// without backends has a table of length 0 instead.
pub const LUT_EMPTY: u32 = 0;
/// The bits of a `lut` element that are the state of the table slot.
pub const LUT_STATE_MASK: u32 = 0xff00_0000;
/// Every connection of this table slot belongs to the slot's backend, so no flow lookup is needed.
pub const LUT_STABLE: u32 = 0;
/// The table slot has a new backend. New connections go to it and get a flow entry. Tracked flows
/// follow their entries. All other flows belong to the previous owner, see
/// [`ServiceEntry::base_index`].
pub const LUT_MOVING: u32 = 1 << 24;
/// Tracked flows still follow their entries. All other flows belong to the slot's backend.
pub const LUT_SETTLING: u32 = 2 << 24;

/// Frames for backends on this segment are forwarded by MAC address (dr). Other frames are
/// encapsulated.
pub const SERVICE_DR: u32 = 1;
/// Every flow is tracked, whatever the state of its table slot. The agent sets this for
/// schedulers that do not hash, for session affinity, for UDP with a timeout of its own, and on
/// request.
pub const SERVICE_TRACK: u32 = 1 << 1;
/// This node translates both addresses, and replies return through it.
pub const SERVICE_NAT: u32 = 1 << 2;
/// The pick depends on the client's address alone (IPVS' `sh`).
pub const SERVICE_SOURCE_HASH: u32 = 1 << 3;
/// The pick depends on the service's address alone (IPVS' `dh`).
pub const SERVICE_DESTINATION_HASH: u32 = 1 << 4;
/// New connections of a client go to the backend it had last, see `affinity`.
pub const SERVICE_AFFINITY: u32 = 1 << 5;
/// Only clients in `source_ranges` may use its VIPs.
pub const SERVICE_SOURCE_RANGES: u32 = 1 << 6;
/// Packets from outside go only to local backends (externalTrafficPolicy: Local). They pick from
/// the local list, whose elements then have states like table slots. The base is then an earlier
/// version of that list.
pub const SERVICE_EXTERNAL_LOCAL: u32 = 1 << 7;
/// Local sockets that connect to a ClusterIP get only local backends (internalTrafficPolicy:
/// Local).
pub const SERVICE_INTERNAL_LOCAL: u32 = 1 << 8;
/// Packets for real servers outside the cluster are encapsulated in GUE (UDP port
/// [`GUE_PORT`](crate::protocol::GUE_PORT), variant 1) instead of IP in IP.
pub const SERVICE_GUE: u32 = 1 << 9;
/// New connections take the table's elements in turn (IPVS' `rr`). For `wrr`, the table repeats
/// each backend according to its weight.
pub const SERVICE_IN_TURN: u32 = 1 << 10;
/// New connections go to the backend with the least load, by the formula in
/// [`ServiceEntry::scheduler`]. The programs scan the table, which lists each backend once.
pub const SERVICE_LEAST_LOAD: u32 = 1 << 11;
/// Some backends are real servers. Flows to a node port are tracked. If such a flow goes to a real
/// server, it is translated in every forwarding mode, because its destination is the node's own
/// address.
pub const SERVICE_SERVERS: u32 = 1 << 12;
/// With [`SERVICE_INTERNAL_LOCAL`]: the local list holds the backends close to this node
/// (trafficDistribution). Sockets prefer them at every address of the service, whereas a traffic
/// policy applies only to ClusterIPs.
pub const SERVICE_CLOSE: u32 = 1 << 13;
/// A UDP service that does not track every flow. Its flows leave a mark in the
/// [filter](crate::recent), which tells old from new ones when a slot moves.
pub const SERVICE_DATAGRAMS: u32 = 1 << 14;
/// With [`SERVICE_EXTERNAL_LOCAL`]: all local backends drain, and another node has a ready one. New
/// connections to a VIP then pick from the whole table, and are tracked.
pub const SERVICE_LEAVING: u32 = 1 << 15;
/// Datagrams go to the backend that their QUIC connection id names, see [`ServiceEntry::quic_layout`].
pub const SERVICE_QUIC: u32 = 1 << 16;
/// The service sleeps, and no backend takes new connections. Its SYNs and datagrams are [held](crate::hold).
pub const SERVICE_HOLDS: u32 = 1 << 20;
/// Sockets get no backend when they connect. Their packets go to the ClusterIP in `sleepers`, so they can be held.
pub const SERVICE_BY_PACKETS: u32 = 1 << 21;
/// The service or the node has a [guard](crate::guard): lists of sources, or rate limits.
pub const SERVICE_GUARDED: u32 = 1 << 23;
/// This node may answer the service's SYNs with [cookies](crate::cookie). Its [guard](crate::guard) says when.
pub const SERVICE_COOKIES: u32 = 1 << 22;
/// The service has a node port, and [policies](crate::SUBJECT_NODE_PORTS) decide who may use that from outside.
pub const SERVICE_NODE_POLICY: u32 = 1 << 19;
// The programs test the flags and a slot's state in one word.
const _: () = assert!(
    (SERVICE_GUARDED | SERVICE_COOKIES | SERVICE_NODE_POLICY | SERVICE_SLOW) & LUT_STATE_MASK == 0
);
/// Some real servers have a [limit](crate::LoadEntry::is_full) on connections. The agent also sets
/// [`SERVICE_TRACK`].
pub const SERVICE_LIMITED: u32 = 1 << 26;
/// Too few real servers are healthy, so only the sorry server gets new connections. The programs
/// ignore this flag. The next plan reads it for the quorum's hysteresis.
pub const SERVICE_BELOW_QUORUM: u32 = 1 << 27;
/// With [`SERVICE_LEAST_LOAD`]: sockets pick from the table by a hash. Their connections are not counted, so one
/// backend would stay the least loaded and get them all.
pub const SERVICE_SOCKETS_HASH: u32 = 1 << 18;
/// Flags that send a packet to the slow path even if its table slot is stable. Without them, one
/// read of the table is enough.
pub const SERVICE_SLOW: u32 = SERVICE_TRACK
    | SERVICE_NAT
    | SERVICE_SOURCE_HASH
    | SERVICE_DESTINATION_HASH
    | SERVICE_AFFINITY
    | SERVICE_SOURCE_RANGES
    | SERVICE_EXTERNAL_LOCAL
    | SERVICE_QUIC
    | SERVICE_IN_TURN
    | SERVICE_LEAST_LOAD;

/// Flags that send a socket to the slow path.
pub const SERVICE_SLOW_FOR_SOCKETS: u32 = SERVICE_SOURCE_HASH
    | SERVICE_DESTINATION_HASH
    | SERVICE_AFFINITY
    | SERVICE_INTERNAL_LOCAL
    | SERVICE_IN_TURN
    | SERVICE_LEAST_LOAD;
/// Flags that make the programs track every flow, because the packet and the table alone do not
/// determine the backend.
pub const SERVICE_ALL_TRACKED: u32 =
    SERVICE_TRACK | SERVICE_NAT | SERVICE_AFFINITY | SERVICE_IN_TURN | SERVICE_LEAST_LOAD;

/// The position in the flags of the `SCHEDULER_*` formula for [`SERVICE_LEAST_LOAD`].
pub const SERVICE_SCHEDULER_SHIFT: u32 = 28;
/// IPVS' `lc`: fewest connections.
pub const SCHEDULER_LEAST_CONNECTIONS: u32 = 0;
/// IPVS' `wlc`: fewest connections for its weight.
pub const SCHEDULER_WEIGHTED_LEAST_CONNECTIONS: u32 = 1;
/// IPVS' `sed`: shortest expected delay, (connections + 1) / weight.
pub const SCHEDULER_SHORTEST_EXPECTED_DELAY: u32 = 2;
/// IPVS' `nq`: an idle backend if there is one, else as `sed`.
pub const SCHEDULER_NEVER_QUEUE: u32 = 3;
/// The former owners that a table slot remembers in addition to the base's backend. A third would
/// help only if a slot moved three more times before it settled. Each one adds a table's length to
/// a moving table.
pub const FORMERS_PER_SLOT: u32 = 2;

/// The most elements in a table of [`SERVICE_LEAST_LOAD`].
pub const LEAST_LOAD_BACKENDS_MAX: u32 = 256;

/// One service port. `services` is an array of these, indexed by [`Self::index`].
///
/// Its region of `lut` holds, in this order: the table, the local list, the base and the former
/// owners.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ServiceEntry {
    /// First slot of its table in `lut`.
    pub lut_offset: u32,
    /// Slots of its table, 0 if it has no backend. A prime for Maglev.
    pub lut_length: u32,
    /// Elements of the local list, which holds only this node's backends; 0 if there is no list. It
    /// serves the `LOCAL` flags, and packets that another node forwarded here by an older or newer
    /// table.
    pub local_length: u32,
    /// `ServiceId`; 0 marks a free slot.
    pub id: u32,
    /// `SERVICE_*`.
    pub flags: u32,
    /// Slots of the base: the table as it was before slots began to move. With
    /// [`SERVICE_EXTERNAL_LOCAL`], the base is the earlier local list. 0 while no slot is moving.
    pub base_length: u32,
    /// Slots that have a list of former owners; 0 if there are no lists. A list names the backends
    /// that owned the slot between the base and the table, newest first. It has
    /// [`FORMERS_PER_SLOT`] elements, padded with [`LUT_EMPTY`].
    pub former_length: u32,
    /// With [`SERVICE_AFFINITY`]: the duration and the netmasks, see [`Self::pack_affinity`].
    /// With [`SERVICE_QUIC`], which excludes that flag: the [`Self::quic_layout`].
    pub affinity: u32,
}
map_struct!(ServiceEntry, 32);

impl ServiceEntry {
    /// The longest affinity, three days. Kubernetes and the standalone file allow one day.
    const AFFINITY_SECONDS_MAX: u32 = (1 << 18) - 1;

    /// Builds [`Self::affinity`]: 18 bits of seconds, then the number of ignored low bits of a
    /// client's address, 6 bits for IPv4 and 8 for IPv6. Plain seconds thus mean whole addresses.
    pub fn pack_affinity(seconds: u64, ipv4_prefix: u8, ipv6_prefix: u8) -> u32 {
        seconds.min(Self::AFFINITY_SECONDS_MAX.into()) as u32
            | u32::from(32_u8.saturating_sub(ipv4_prefix)) << 18
            | u32::from(128_u8.saturating_sub(ipv6_prefix)) << 24
    }

    /// Seconds for which a client keeps its backend.
    #[inline(always)]
    pub const fn affinity_seconds(&self) -> u32 {
        self.affinity & Self::AFFINITY_SECONDS_MAX
    }

    /// The client for session affinity: `source` under the service's netmask.
    #[inline(always)]
    pub fn affinity_client(&self, source: &Address) -> Address {
        let ignored = if source.is_v4() {
            self.affinity >> 18 & 0x3f
        } else {
            self.affinity >> 24
        };
        // Not `Address::mask`: eBPF cannot shift 128 bits.
        let mask = |bits_after: u32| {
            let bits = ignored.saturating_sub(bits_after).min(32);
            ((u64::MAX << bits) as u32).to_be()
        };
        source.masked(&Address {
            words: [mask(96), mask(64), mask(32), mask(0)],
        })
    }

    /// The formats of its connection ids, if it has [`SERVICE_QUIC`].
    #[inline(always)]
    pub const fn quic_layout(&self) -> quic::Layout {
        quic::Layout(self.affinity)
    }

    /// The index in `services` of service slot `slot` in `bank`.
    #[inline(always)]
    pub const fn index(bank: u32, slot: u32) -> u32 {
        (bank & 1) * SERVICES_MAX + slot
    }

    /// The service slot of an index in `services`, in either bank.
    #[inline(always)]
    pub const fn slot(index: u32) -> u32 {
        index % SERVICES_MAX
    }

    /// The index in `lut` that a flow's hash points at, or nothing if there is no backend.
    #[inline(always)]
    pub const fn lut_index(&self, hash: u32) -> Option<u32> {
        if self.lut_length == 0 {
            return None;
        }
        Some(self.lut_offset + hash::reduce(hash, self.lut_length))
    }

    /// The index in `lut` of the flow's backend in the base. `None` if no slot is moving.
    #[inline(always)]
    pub const fn base_index(&self, hash: u32) -> Option<u32> {
        if self.base_length == 0 {
            return None;
        }
        Some(self.base_offset() + hash::reduce(hash, self.base_length))
    }

    /// The first slot in `lut` of the base.
    #[inline(always)]
    pub const fn base_offset(&self) -> u32 {
        self.lut_offset + self.lut_length + self.local_length
    }

    /// The index in `lut` of a former owner of the flow. `rank` is 0 for the newest and below
    /// [`FORMERS_PER_SLOT`]. `None` if the service has no former owners.
    #[inline(always)]
    pub const fn former_index(&self, hash: u32, rank: u32) -> Option<u32> {
        if self.former_length == 0 {
            return None;
        }
        let slot = hash::reduce(hash, self.former_length);
        Some(self.base_offset() + self.base_length + slot * FORMERS_PER_SLOT + rank)
    }

    /// Whether clients inside the cluster pick from the local list. `is_external` tells whether
    /// they connect to an external address or to a ClusterIP.
    #[inline(always)]
    pub const fn keeps_inside(&self, is_external: bool) -> bool {
        const BOTH: u32 = SERVICE_INTERNAL_LOCAL | SERVICE_CLOSE;
        let flags = self.flags & BOTH;
        flags == BOTH || flags == SERVICE_INTERNAL_LOCAL && !is_external
    }

    /// Whether other nodes may get its packets by dr. Datagrams always name their backend: if two
    /// nodes' tables differ briefly, no second chance could correct the receiver's pick.
    #[inline(always)]
    pub const fn allows_dr_to_nodes(&self) -> bool {
        self.flags & (SERVICE_DR | SERVICE_DATAGRAMS) == SERVICE_DR
    }

    /// The `SCHEDULER_*` formula by which [`SERVICE_LEAST_LOAD`] compares backends.
    #[inline(always)]
    pub const fn scheduler(&self) -> u32 {
        self.flags >> SERVICE_SCHEDULER_SHIFT
    }

    /// Like [`Self::lut_index`] for the local list.
    #[inline(always)]
    pub const fn local_index(&self, hash: u32) -> Option<u32> {
        if self.local_length == 0 {
            return None;
        }
        Some(self.lut_offset + self.lut_length + hash::reduce(hash, self.local_length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_hash_points_into_the_table() {
        let service = ServiceEntry {
            lut_offset: 5000,
            lut_length: 1009,
            local_length: 101,
            base_length: 251,
            former_length: 251,
            id: 1,
            ..ServiceEntry::default()
        };
        for hash in [0, 1, u32::MAX / 2, u32::MAX - 1, u32::MAX] {
            let index = service.lut_index(hash).unwrap();
            assert!((5000..6009).contains(&index), "{index}");
            let index = service.local_index(hash).unwrap();
            assert!((6009..6110).contains(&index), "{index}");
            let index = service.base_index(hash).unwrap();
            assert!((6110..6361).contains(&index), "{index}");
            for rank in 0..FORMERS_PER_SLOT {
                let index = service.former_index(hash, rank).unwrap();
                assert!((6361..6863).contains(&index), "{index}");
            }
        }
    }

    #[test]
    fn affinity_masks_clients_as_a_prefix_does() {
        let v4 = Address::from(core::net::Ipv4Addr::BROADCAST);
        let v6 = Address::from_bytes([0xff; 16]);
        for length in 1..=128_u8 {
            let short = length.div_ceil(4);
            let service = ServiceEntry {
                affinity: ServiceEntry::pack_affinity(86_400, short, length),
                ..ServiceEntry::default()
            };
            assert_eq!(service.affinity_seconds(), 86_400);
            let mask = Address::mask(96 + u32::from(short));
            assert_eq!(service.affinity_client(&v4), v4.masked(&mask));
            assert_eq!(service.affinity_client(&v6), Address::mask(length.into()));
        }
        // Entries of agents that knew no netmask hold plain seconds.
        assert_eq!(ServiceEntry::pack_affinity(10_800, 32, 128), 10_800);
    }

    #[test]
    fn service_without_backends_has_no_pick() {
        assert_eq!(ServiceEntry::default().lut_index(7), None);
        assert_eq!(ServiceEntry::default().local_index(7), None);
        assert_eq!(ServiceEntry::default().base_index(7), None);
        assert_eq!(ServiceEntry::default().former_index(7, 0), None);
    }
}
