//! The packets that wait on a node while their service [sleeps](crate::SERVICE_HOLDS).

/// The packets that one service port may have in `held`.
pub const PER_SERVICE_MAX: u32 = 1_024;
/// The bytes of the longest frame that is held. An entry of `held` then takes 2 KiB of the kernel's memory.
pub const FRAME_MAX: usize = 1_920;
/// The `skb->mark` of a packet that a process of the node has sent to a ClusterIP. No other machine can set a mark.
pub const MARK_FROM_HOST: u32 = 0xfa17_0000;
/// The program that the agent runs on a held frame, to hand it back or to drop it.
pub const RELEASE_PROGRAM: &str = "tc_release";

/// The key of `held`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct HeldKey {
    /// Equal for a TCP segment and its retransmissions. Each datagram has its own.
    pub tag: u64,
    /// `ServiceId`.
    pub service: u32,
    /// Zero.
    pub padding: u32,
}
map_struct!(HeldKey, 16);

/// A frame as it reached TC.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldPacket {
    /// When it arrived, by `CLOCK_MONOTONIC`.
    pub since_ns: u64,
    /// The uplink or the pod's veth that received it.
    pub ifindex: u32,
    /// Its `skb->mark`.
    pub mark: u32,
    /// Its VLAN tags, the outer one first. Each is the EtherType in network order, and the tag in the host's. Zero if absent.
    pub tags: [[u16; 2]; 2],
    /// The bytes of `frame` that are in use.
    pub length: u32,
    /// The offset of the transport header.
    pub transport: u16,
    /// The offset of a checksum that the sender has left to a device, or 0.
    pub open_checksum: u16,
    /// The frame, without its tags.
    pub frame: [u8; FRAME_MAX],
}
map_struct!(HeldPacket, 32 + FRAME_MAX);
