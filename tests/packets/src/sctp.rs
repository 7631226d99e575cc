//! Builds SCTP packets of either family (RFC 9260 §3).

use std::net::{IpAddr, SocketAddr};

use fairlead_dataplane_common::protocol::SCTP;

use crate::{frame, frame_v6, transport::crc};

/// The type of a packet's first chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chunk {
    /// Carries a message.
    Data = 0,
    /// Opens an association.
    Init = 1,
    /// Answers an INIT.
    InitAck = 2,
    /// Probes an idle path.
    Heartbeat = 4,
    /// Ends an association at once.
    Abort = 6,
    /// Begins to close an association.
    Shutdown = 7,
    /// Completes the client's handshake.
    CookieEcho = 10,
    /// An extension's chunk, whose low bits are those of an INIT (RFC 5061).
    Asconf = 0xc1,
}

/// A packet with one chunk, whose value is `payload`.
pub fn carrying(
    from: impl Into<SocketAddr>,
    to: impl Into<SocketAddr>,
    chunk: Chunk,
    payload: &[u8],
) -> Vec<u8> {
    let (from, to) = (from.into(), to.into());
    let mut packet = [from.port(), to.port()].map(u16::to_be_bytes).concat();
    packet.extend(u32::from(chunk != Chunk::Init).to_be_bytes());
    packet.extend([0, 0, 0, 0, chunk as u8, 0]);
    packet.extend((4 + payload.len() as u16).to_be_bytes());
    packet.extend(payload);
    let check = crc(&packet);
    packet[8..12].copy_from_slice(&check);
    match (from.ip(), to.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => frame::ipv4(from, to, SCTP, &packet),
        (IpAddr::V6(from), IpAddr::V6(to)) => frame_v6::ipv6(from, to, SCTP, &packet),
        _ => panic!("{from} and {to} are of two families"),
    }
}

/// A packet with one chunk. Its value begins like TCP's option MSS at the offset of TCP's options, so that a test
/// notices if a program takes it for a segment.
pub fn packet(from: impl Into<SocketAddr>, to: impl Into<SocketAddr>, chunk: Chunk) -> Vec<u8> {
    carrying(from, to, chunk, &[0, 0, 0, 0, 2, 4, 0xff, 0xff, 1, 1, 1, 1])
}
