//! The part of a flow entry that is enough to forward a packet from the middle of the flow.

use super::{HALF, WAYS, is_compact};
use crate::maps::BACKENDS_MAX;
use crate::{FlowKey, TrackEntry, hash};

/// An element of `flow_heads`, which [belongs](Self::index) to one cell. It is all zero until the flow
/// is established, and again when the cell is freed.
///
/// With many flows, a packet's time is mostly the wait for memory. Heads take an eighth of the
/// cells' memory, so they stay in the CPU's caches much longer. A head counts the packets that it
/// forwards. Before a count can overflow, a packet takes the slow path, which moves them to the cell.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct FlowHead {
    /// See [`Self::fingerprint`].
    fingerprint: u32,
    /// The backend's slot, and the count of packets above it.
    slot_and_packets: u32,
    bytes: u32,
    /// The lower half of `bpf_jiffies64` at the last packet.
    seen: u32,
}
map_struct!(FlowHead, 16);

/// One packet in `slot_and_packets`.
const PACKET: u32 = BACKENDS_MAX.next_power_of_two();
/// An *era* is the time in which `seen` keeps its upper two bits: 12 days or more.
const ERA: u32 = 1 << 30;

impl FlowHead {
    /// The index in `flow_heads` of the head of `cell`. The heads of half a bucket share a cache
    /// line. In a [compact](is_compact) table, all first halves come before the second ones.
    #[inline(always)]
    pub const fn index(cell: u32, capacity: u32) -> u32 {
        if is_compact(capacity) {
            cell / HALF % 2 * (capacity / 2) + cell / WAYS * HALF + cell % HALF
        } else {
            cell
        }
    }

    /// A head for `entry` that has counted nothing.
    #[inline(always)]
    pub const fn of(key: u64, entry: &TrackEntry) -> Self {
        Self {
            fingerprint: Self::fingerprint(key, &entry.flow, entry.service, entry.backend),
            slot_and_packets: entry.backend_slot % PACKET,
            bytes: 0,
            seen: entry.seen_jiffies as u32,
        }
    }

    /// Identifies a flow, and the ids of its service and its backend. The key alone would not do:
    /// anybody can make IPv6 keys collide by changing both halves of the source address.
    #[inline(always)]
    pub const fn fingerprint(key: u64, flow: &FlowKey, service: u32, backend: u32) -> u32 {
        let network = (flow.source.words[0] as u64) << 32 | flow.source.words[1] as u64;
        let ids = (service as u64) << 32 | backend as u64;
        (hash::mix(hash::mix(key ^ network) ^ ids) >> 32) as u32
    }

    /// Whether the head was made for this entry.
    pub const fn is_of(&self, key: u64, entry: &TrackEntry) -> bool {
        self.fingerprint == Self::of(key, entry).fingerprint
    }

    /// The slot of the flow's backend.
    #[inline(always)]
    pub const fn backend_slot(&self) -> u32 {
        self.slot_and_packets % PACKET
    }

    /// Whether the head has this fingerprint, and can count a packet at the time `jiffies`.
    #[inline(always)]
    pub const fn takes(&self, fingerprint: u32, jiffies: u64) -> bool {
        let is_full = self.slot_and_packets >> 31;
        let eras = (self.seen ^ jiffies as u32) / ERA;
        (self.fingerprint ^ fingerprint) | is_full | eras == 0
    }

    /// Counts a packet that the head [takes](Self::takes). Those 8,192 packets cannot fill `bytes`.
    #[inline(always)]
    pub const fn count(&mut self, bytes: u32, jiffies: u64) {
        self.slot_and_packets += PACKET;
        self.bytes += bytes;
        self.seen = jiffies as u32;
    }

    /// Adds what the head has counted to its cell's entry.
    #[inline(always)]
    pub const fn add_to(&self, entry: &mut TrackEntry) {
        entry.packets += (self.slot_and_packets / PACKET) as u64;
        entry.bytes += self.bytes as u64;
        let later = self.seen.wrapping_sub(entry.seen_jiffies as u32);
        if self.slot_and_packets != 0 && later < ERA {
            entry.seen_jiffies += later as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: u64 = 0x1234_5678_9abc_def0;

    fn entry(seen_jiffies: u64) -> TrackEntry {
        TrackEntry {
            backend: 7,
            backend_slot: BACKENDS_MAX - 1,
            service: 3,
            seen_jiffies,
            packets: 2,
            bytes: 100,
            ..TrackEntry::default()
        }
    }

    fn own() -> u32 {
        FlowHead::fingerprint(KEY, &FlowKey::default(), 3, 7)
    }

    #[test]
    fn full_head_has_lost_no_count_and_keeps_its_backend() {
        let mut entry = entry(10);
        let mut head = FlowHead::of(KEY, &entry);
        while head.takes(own(), 20) {
            head.count(65_589, 20);
        }
        head.add_to(&mut entry);
        assert_eq!((entry.packets, entry.bytes), (8_194, 100 + 8_192 * 65_589));
        assert_eq!(head.backend_slot(), BACKENDS_MAX - 1);
    }

    #[test]
    fn each_cell_has_a_head_in_the_line_of_its_half() {
        let indexes = Vec::from_iter((0..24).map(|cell| FlowHead::index(cell, 24)));
        let lines = [0, 12, 4, 16, 8, 20].map(|first| [first, first + 1, first + 2, first + 3]);
        assert_eq!(indexes, lines.concat());
    }

    #[test]
    fn entry_was_seen_at_the_later_of_the_two_times() {
        const START: u64 = 5 << 32;
        // The times of the head's and of the cell's last packets.
        for (by_head, by_cell) in [(9, 4), (4, 9), (4, u64::from(ERA) + 9)] {
            let mut head = FlowHead::of(KEY, &entry(START));
            head.count(60, START + by_head);
            let mut entry = entry(START + by_cell);
            head.add_to(&mut entry);
            assert_eq!(entry.seen_jiffies, START + by_head.max(by_cell));
        }
    }

    #[test]
    fn empty_head_adds_nothing() {
        let mut seen = entry(u64::from(u32::MAX));
        FlowHead::default().add_to(&mut seen);
        assert_eq!(seen, entry(u64::from(u32::MAX)));
    }

    #[test]
    fn first_packet_of_an_era_takes_the_slow_path() {
        let head = FlowHead::of(KEY, &entry(10));
        assert!(head.takes(own(), u64::from(ERA) - 1));
        assert!(!head.takes(own(), ERA.into()));
    }

    #[test]
    fn head_refuses_another_flow_service_or_backend() {
        let head = FlowHead::of(KEY, &entry(10));
        let (flow, mut elsewhere) = (FlowKey::default(), FlowKey::default());
        elsewhere.source.words[1] = 1;
        for other in [
            FlowHead::fingerprint(KEY + 1, &flow, 3, 7),
            FlowHead::fingerprint(KEY, &elsewhere, 3, 7),
            FlowHead::fingerprint(KEY, &flow, 4, 7),
            FlowHead::fingerprint(KEY, &flow, 3, 8),
        ] {
            assert!(!head.takes(other, 10));
        }
    }
}
