/// A backend's traffic on one CPU of the node that picked it. Packets count on the node where they
/// entered. Connections also include those of the node's own sockets.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct BackendStats {
    /// Packets from clients.
    pub packets: u64,
    /// Their bytes, with the Ethernet header.
    pub bytes: u64,
    /// New connections: SYN packets, new flow entries, and connects of sockets.
    pub connections: u64,
    /// Replies of translated flows (nat). Other replies bypass the balancing node.
    pub replies: u64,
    /// Their bytes, with the Ethernet header.
    pub reply_bytes: u64,
}
map_struct!(BackendStats, 40);

impl BackendStats {
    /// Adds the counters of `other`.
    pub const fn plus(self, other: &Self) -> Self {
        Self {
            packets: self.packets + other.packets,
            bytes: self.bytes + other.bytes,
            connections: self.connections + other.connections,
            replies: self.replies + other.replies,
            reply_bytes: self.reply_bytes + other.reply_bytes,
        }
    }
}

/// A service's traffic on one CPU that no current backend accounts for: refused packets, and the
/// totals of removed backends. The agent adds a backend's totals when it frees its slot.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ServiceStats {
    /// Packets from clients.
    pub packets: u64,
    /// Their bytes, with the Ethernet header.
    pub bytes: u64,
    /// New connections.
    pub connections: u64,
    /// Packets, and operations of sockets, dropped after the service was known.
    pub drops: u64,
    /// TCP segments that no backend took and that got a reset.
    pub resets: u64,
    /// Replies of translated flows.
    pub replies: u64,
    /// Their bytes, with the Ethernet header.
    pub reply_bytes: u64,
}
map_struct!(ServiceStats, 56);

impl ServiceStats {
    /// Adds the counters of `other`.
    pub const fn plus(self, other: &Self) -> Self {
        Self {
            drops: self.drops + other.drops,
            resets: self.resets + other.resets,
            packets: self.packets + other.packets,
            bytes: self.bytes + other.bytes,
            connections: self.connections + other.connections,
            replies: self.replies + other.replies,
            reply_bytes: self.reply_bytes + other.reply_bytes,
        }
    }

    /// Adds the counters of a backend.
    pub const fn plus_backend(self, backend: &BackendStats) -> Self {
        Self {
            packets: self.packets + backend.packets,
            bytes: self.bytes + backend.bytes,
            connections: self.connections + backend.connections,
            replies: self.replies + backend.replies,
            reply_bytes: self.reply_bytes + backend.reply_bytes,
            ..self
        }
    }
}

/// The drops for one reason on one CPU.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct DropStats {
    /// Packets, or operations of sockets.
    pub packets: u64,
    /// Their bytes, with the Ethernet header.
    pub bytes: u64,
}
map_struct!(DropStats, 16);

/// Counts the drops of one service for one reason; the key of `service_drops`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct ServiceDropKey {
    /// Service slot.
    pub service: u32,
    /// [`DropReason`](crate::DropReason) as a number.
    pub reason: u32,
}
map_struct!(ServiceDropKey, 8);

/// Bytes of a dropped packet that are kept.
pub const SAMPLE_BYTES: usize = 104;

/// A service and a drop reason; the key of `drop_samples`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct DropSampleKey {
    /// The service slot plus one, or 0 if the packet was dropped before its service was known.
    pub service: u32,
    /// [`DropReason`](crate::DropReason) as a number.
    pub reason: u32,
}
map_struct!(DropSampleKey, 8);

/// The last packet dropped for a reason. The programs update it at most once per jiffy.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DropSample {
    /// `bpf_jiffies64` when it was dropped.
    pub seen_jiffies: u64,
    /// The length of the whole packet.
    pub length: u32,
    /// The number of valid bytes in `bytes`.
    pub captured: u32,
    /// The receiving interface.
    pub ifindex: u32,
    /// Zero.
    pub padding: u32,
    /// The start of the packet, from the Ethernet header on.
    pub bytes: [u8; SAMPLE_BYTES],
}
map_struct!(DropSample, 128);

impl DropSample {
    /// An empty sample.
    pub const NONE: Self = Self {
        seen_jiffies: 0,
        length: 0,
        captured: 0,
        ifindex: 0,
        padding: 0,
        bytes: [0; SAMPLE_BYTES],
    };
}
