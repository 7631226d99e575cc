//! Tells which end of a flow is the server, without an entry for each connection.
//!
//! The server nearly always has the lower port, so only the exceptions are noted. A note is a hash
//! in a table that all CPUs share, and a later note may replace it.

use fairlead_dataplane_common::history::{NOTES, words_of};
use fairlead_dataplane_common::maps::{SOURCE_PORT_MIN, USUAL_PORT_MIN};
use fairlead_dataplane_common::{FlowKey, hash, protocol};

use crate::header::Tcp;
use crate::maps::HISTORY_NOTES;
use crate::parse::{Packet, Shape};

/// The table of servers that have answered a client with a lower port. A scan adds none.
const SERVERS: u32 = 1;
/// The table of flows, each with whether the higher port is the server's in its lowest bit.
const FLOWS: u32 = SERVERS + NOTES;
/// The table of the latest first fragments, each with its ports in the lower half.
const FRAGMENTS: u32 = FLOWS + NOTES;

/// A packet as a pod sees it. Ports are in the host's byte order.
pub(super) struct Ends {
    pub interface: u32,
    pub peer: [u64; 2],
    pub own_port: u16,
    pub peer_port: u16,
    pub protocol: u8,
    tcp_flags: u8,
    /// Whether the pod sends the packet.
    pub sends: bool,
    shape: Shape,
}

impl Ends {
    /// The ends of `flow`, to which `packet` belongs.
    #[inline(always)]
    pub(super) fn of(flow: &FlowKey, packet: &Packet, interface: u32, sends: bool) -> Self {
        let source_port = u16::from_be(flow.source_port_be);
        let destination_port = u16::from_be(flow.destination_port_be);
        let (peer, own_port, peer_port) = match sends {
            true => (words_of(&flow.destination), source_port, destination_port),
            false => (words_of(&flow.source), destination_port, source_port),
        };
        Self {
            interface,
            peer,
            own_port,
            peer_port,
            protocol: flow.protocol,
            tcp_flags: packet.tcp_flags,
            sends,
            shape: packet.shape,
        }
    }

    /// Gives a later fragment the ports of the latest first one, and clears an echo's identifier.
    #[inline(always)]
    pub(super) fn complete_ports(&mut self) {
        if !self.has_ports() {
            (self.own_port, self.peer_port) = (0, 0);
            return;
        }
        let tag = self.tag(self.peer_hash(), self.sends.into(), 0);
        let Some(note) = note(FRAGMENTS, tag) else {
            return;
        };
        if self.shape == Shape::FirstFragment {
            *note = tag << 32 | u64::from(self.own_port) << 16 | u64::from(self.peer_port);
        } else if self.shape == Shape::LaterFragment {
            let noted = *note;
            if noted >> 32 == tag & u64::from(u32::MAX) {
                (self.own_port, self.peer_port) = ((noted >> 16) as u16, noted as u16);
            }
        }
    }

    /// Whether the peer began the flow. Without ports, the sender of anything but an echo reply did.
    #[inline(always)]
    pub(super) fn is_pod_the_server(&self) -> bool {
        if !self.has_ports() {
            return self.sends == (self.shape == Shape::EchoReply);
        }
        let is_own_higher = self.own_port >= self.peer_port;
        is_own_higher == self.is_higher_the_server(is_own_higher)
    }

    #[inline(always)]
    fn is_higher_the_server(&self, is_own_higher: bool) -> bool {
        let address = self.address(is_own_higher);
        let high = self.own_port.max(self.peer_port);
        let higher = self.tag(address, high, 0);
        let Some(server) = note(SERVERS, higher) else {
            return false;
        };
        self.consult(server, higher, is_own_higher)
    }

    /// Whether the higher port is the server's. Reads and updates `server`, the address of its tag `higher`.
    #[inline(always)]
    fn consult(&self, server: &mut u64, higher: u64, is_own_higher: bool) -> bool {
        let (high, low) = match is_own_higher {
            true => (self.own_port, self.peer_port),
            false => (self.peer_port, self.own_port),
        };
        let is_known = *server == higher;
        let is_from_higher = is_own_higher == self.sends;
        let is_syn = self.tcp_flags & Tcp::SYN != 0;
        if is_syn && is_from_higher != (self.tcp_flags & Tcp::ACK != 0) {
            // The port now belongs to a client.
            if is_known {
                *server = 0;
            }
            return false;
        }
        let has_flags = self.protocol != protocol::UDP;
        // Nothing removes a UDP server's note, and a resolver may get its port later.
        if is_known && (has_flags || low >= SOURCE_PORT_MIN || high < SOURCE_PORT_MIN) {
            return true;
        }
        if is_syn && is_from_higher {
            *server = higher;
            return true;
        }
        let is_evident = match has_flags {
            true => self.tcp_flags & (Tcp::SYN | Tcp::RST) == 0,
            false => is_well_known(low, high),
        };
        if is_evident {
            return false;
        }
        let tag = self.tag(self.peer_hash(), self.own_port, self.peer_port) & !1;
        let Some(flow) = note(FLOWS, tag) else {
            return false;
        };
        let noted = *flow;
        if is_syn || !has_flags && noted & !1 != tag {
            *flow = tag | u64::from(!is_from_higher);
            return !is_from_higher;
        }
        let is_server = noted == tag | 1;
        let is_reply = is_from_higher && self.shape != Shape::Error;
        if is_server && is_reply && !has_flags && high != low {
            *server = higher;
        }
        is_server
    }

    #[inline(always)]
    fn has_ports(&self) -> bool {
        protocol::has_ports(self.protocol)
    }

    /// The value that represents an end's address in a tag.
    #[inline(always)]
    fn address(&self, is_own: bool) -> u64 {
        if is_own { 0 } else { self.peer_hash() }
    }

    #[inline(always)]
    fn peer_hash(&self) -> u64 {
        hash::mix(self.peer[0].rotate_left(29) ^ self.peer[1])
    }

    /// A hash of the pod, the protocol and the arguments.
    #[inline(always)]
    fn tag(&self, address: u64, first: u16, second: u16) -> u64 {
        let ports = u64::from(first) << 16 | u64::from(second);
        let pod = u64::from(self.interface) << 40 | u64::from(self.protocol) << 32;
        hash::mix(address ^ pod ^ ports)
    }
}

/// Whether only `low` lies in a range of services: below 1024, or below Linux's ephemeral ports.
#[inline(always)]
fn is_well_known(low: u16, high: u16) -> bool {
    low < USUAL_PORT_MIN && USUAL_PORT_MIN <= high
        || low < SOURCE_PORT_MIN && SOURCE_PORT_MIN <= high
}

/// The address of `tag` in a table.
#[inline(always)]
fn note(table: u32, tag: u64) -> Option<&'static mut u64> {
    let note = HISTORY_NOTES.get_ptr_mut(table + (tag >> 48) as u32 % NOTES)?;
    // SAFETY: the pointer is to an aligned word of a live map element. A race can only lose a note.
    Some(unsafe { &mut *note })
}
