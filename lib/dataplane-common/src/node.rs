use crate::{Address, checksum, protocol};

/// The node slot that is always this node itself.
pub const NODE_LOCAL: u32 = 0;

/// The slot holds a node.
pub const NODE_USED: u32 = 1;
/// [`NodeEntry::mac`] is valid, so XDP can send directly. Without this flag, packets go up to the
/// stack, which resolves the neighbour.
pub const NODE_RESOLVED: u32 = 2;
/// The MAC address is the node's own, not a router's, and a reply to a [probe](crate::probe) has
/// shown that dr frames reach the node. A real server cannot be probed; it only has to be on the
/// uplink's segment.
pub const NODE_ADJACENT: u32 = 4;
/// The entry is a real server outside the cluster. It knows neither VXLAN nor backend ids.
pub const NODE_SERVER: u32 = 8;

/// This node has several uplinks, or the path uses another interface, such as a VLAN's. XDP can
/// send only on the receiving interface, so it must compare that with [`NodeEntry::ifindex`].
pub const NODE_BY_INTERFACE: u32 = 16;
/// Packets for the node must be encrypted. [`NodeEntry::ifindex`] is a WireGuard device, or 0 if a key is missing.
pub const NODE_ENCRYPTED: u32 = 32;

/// The path to another node or a real server. `nodes` is an array of these, indexed by node slot.
/// Slot [`NODE_LOCAL`] stays unused.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct NodeEntry {
    /// The node's address: the outer destination of encapsulated packets.
    pub address: Address,
    /// The node's MAC address if it is on the uplink's segment, else the router's.
    pub mac: [u8; 6],
    /// Ones' complement sum of the outer IPv4 header's constant words; see
    /// [`NodeEntry::new`]. Zero for an IPv6 node.
    pub header_sum: u16,
    /// Unique in the cluster, never 0.
    pub id: u32,
    /// The outgoing interface: an uplink, a VLAN interface on an uplink, or a WireGuard device.
    pub ifindex: u32,
    /// [`NODE_USED`], [`NODE_RESOLVED`], [`NODE_ADJACENT`], [`NODE_SERVER`], [`NODE_BY_INTERFACE`],
    /// [`NODE_ENCRYPTED`].
    pub flags: u32,
    /// Largest packet the uplink takes, outer headers included.
    pub mtu: u32,
}
map_struct!(NodeEntry, 40);

impl NodeEntry {
    /// A node at `address`, for packets that leave from `own`. `mac` is `None` while the neighbour
    /// is unresolved.
    pub fn new(
        id: u32,
        address: Address,
        own: Address,
        ifindex: u32,
        mtu: u32,
        mac: Option<[u8; 6]>,
    ) -> Self {
        let header_sum = if address.is_v4() && own.is_v4() {
            outer_header_sum(own, address)
        } else {
            0
        };
        Self {
            address,
            mac: mac.unwrap_or_default(),
            header_sum,
            id,
            ifindex,
            flags: NODE_USED | if mac.is_some() { NODE_RESOLVED } else { 0 },
            mtu,
        }
    }
}

impl NodeEntry {
    /// The same node, with or without [`NODE_ADJACENT`].
    pub const fn with_adjacent(mut self, adjacent: bool) -> Self {
        if adjacent {
            self.flags |= NODE_ADJACENT;
        } else {
            self.flags &= !NODE_ADJACENT;
        }
        self
    }

    /// The same node, with or without [`NODE_BY_INTERFACE`].
    pub const fn by_interface(mut self, by_interface: bool) -> Self {
        if by_interface {
            self.flags |= NODE_BY_INTERFACE;
        } else {
            self.flags &= !NODE_BY_INTERFACE;
        }
        self
    }

    /// The same node, reached through the WireGuard device `ifindex`, or not at all if that is 0.
    ///
    /// The entry has no MAC address, so XDP leaves its packets to TC, and TC always encapsulates them. It keeps the
    /// path's MTU: the kernel fragments an encrypted packet that exceeds it, so open connections lose nothing.
    pub const fn encrypted_by(mut self, ifindex: u32) -> Self {
        (self.mac, self.ifindex) = ([0; 6], ifindex);
        self.flags = NODE_USED | NODE_ENCRYPTED;
        self
    }

    /// The argument of [`Self::encrypted_by`], or `None` if packets for the node travel in plain.
    #[inline(always)]
    pub const fn tunnel(&self) -> Option<u32> {
        if self.flags & NODE_ENCRYPTED == 0 {
            None
        } else {
            Some(self.ifindex)
        }
    }

    /// Whether XDP can send a frame directly to the node. `ifindex` returns the receiving interface
    /// and is called only if the result depends on it.
    #[inline(always)]
    pub fn takes_from(&self, ifindex: impl FnOnce() -> u32) -> bool {
        let flags = self.flags & (NODE_RESOLVED | NODE_BY_INTERFACE);
        flags == NODE_RESOLVED || flags & NODE_RESOLVED != 0 && self.ifindex == ifindex()
    }

    /// Whether a frame reaches the node by its MAC address alone, without encapsulation.
    #[inline(always)]
    pub const fn takes_frames(&self) -> bool {
        self.flags & (NODE_RESOLVED | NODE_ADJACENT) == NODE_RESOLVED | NODE_ADJACENT
    }

    /// Whether packets for the node are encapsulated over IPv4. The sum of a real header is never
    /// zero, so the address need not be read.
    #[inline(always)]
    pub const fn is_v4(&self) -> bool {
        self.header_sum != 0
    }
}

/// Sums all words of the outer IPv4 header but DSCP/ECN and the total length: version and header
/// length, DF with no identification, TTL 64, UDP, both addresses.
fn outer_header_sum(own: Address, peer: Address) -> u16 {
    let mut header = [0_u8; 20];
    header[0] = 0x45;
    header[6] = 0x40;
    header[8] = 64;
    header[9] = protocol::UDP;
    header[12..16].copy_from_slice(&own.v4_word().to_ne_bytes());
    header[16..20].copy_from_slice(&peer.v4_word().to_ne_bytes());
    checksum::sum(&header)
}
