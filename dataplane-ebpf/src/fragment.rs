//! Finds the flow of a fragment (RFC 791 §3.2, RFC 8200 §4.5).
//!
//! Only the first fragment has the ports, so they are recorded for the later ones. Nothing is
//! reassembled or queued: a fragment that overtakes the first has no flow.

use aya_ebpf::bindings::BPF_ANY;
use fairlead_dataplane_common::{DropReason, FlowKey, FragmentKey, FragmentPorts, protocol};

use crate::frame::{Frame, read};
use crate::header::{self, Fragment, Icmp, Ipv4, NETWORK, TRANSPORT_V4, Tcp, Udp};
use crate::maps::FRAGMENTS;
use crate::parse::{Family, Packet, Shape};

/// Offset of the transport header in a first fragment of IPv6.
pub const TRANSPORT_V6: usize = header::TRANSPORT_V6 + size_of::<Fragment>();

/// Offset of the transport header in a first fragment.
#[inline(always)]
pub const fn transport(family: Family) -> usize {
    match family {
        Family::V4 => TRANSPORT_V4,
        Family::V6 => TRANSPORT_V6,
    }
}

/// A fragment's flow. Returns `None` if the protocol has no ports or the first fragment was not
/// recorded.
#[inline(always)]
pub fn flow<F: Frame>(frame: &F, packet: &Packet) -> Result<Option<FlowKey>, DropReason> {
    if packet.shape == Shape::FirstFragment {
        first(frame, packet)
    } else {
        later(frame, packet)
    }
}

/// A first fragment's flow, or `None` if the protocol has no ports.
///
/// The fragment must hold the whole transport header (RFC 3128, RFC 7112). Senders split that
/// header only to evade filters.
#[inline(always)]
pub fn first<F: Frame>(frame: &F, packet: &Packet) -> Result<Option<FlowKey>, DropReason> {
    let transport = transport(packet.family);
    let icmp: Icmp = read!(frame, transport);
    let mut flow = packet.flow;
    let size = match (packet.family, packet.flow.protocol, icmp.kind) {
        (_, protocol::TCP | protocol::UDP | protocol::SCTP, _) => {
            // All three have their ports at the same offset, where ICMP has its type.
            let ports: Udp = read!(frame, transport);
            flow.source_port_be = ports.source_be;
            flow.destination_port_be = ports.destination_be;
            if flow.protocol == protocol::TCP {
                let _whole: *mut Tcp = frame.header(transport)?;
                size_of::<Tcp>()
            } else {
                size_of::<Udp>()
            }
        }
        (Family::V4, protocol::ICMP, Icmp::ECHO_REQUEST | Icmp::ECHO_REPLY) => {
            flow.source_port_be = icmp.identifier;
            flow.destination_port_be = icmp.identifier;
            size_of::<Icmp>()
        }
        _ => return Ok(None),
    };
    if (packet.length as usize) < transport - NETWORK + size {
        return Err(DropReason::Malformed);
    }
    Ok(Some(flow))
}

/// Fails if the packet is the first fragment of a SYN. [`Packet::opens`] is false for it, and no honest sender makes one.
#[inline(always)]
pub fn refuse_syn<F: Frame>(frame: &F, packet: &Packet) -> Result<(), DropReason> {
    if packet.shape != Shape::FirstFragment || packet.flow.protocol != protocol::TCP {
        return Ok(());
    }
    let tcp: Tcp = read!(frame, transport(packet.family));
    if tcp.flags & (Tcp::SYN | Tcp::ACK) == Tcp::SYN {
        return Err(DropReason::Malformed);
    }
    Ok(())
}

/// If the packet is a first fragment, records the ports of its `flow`.
#[inline(always)]
pub fn record_ports<F: Frame>(
    frame: &F,
    packet: &Packet,
    flow: &FlowKey,
) -> Result<(), DropReason> {
    if packet.shape != Shape::FirstFragment {
        return Ok(());
    }
    let key = key(frame, packet)?;
    let ports = FragmentPorts {
        source_port_be: flow.source_port_be,
        destination_port_be: flow.destination_port_be,
    };
    // An LRU map evicts when full. If the insert still fails, the later fragments are dropped.
    let _ = FRAGMENTS.insert(&key, &ports, u64::from(BPF_ANY));
    Ok(())
}

/// A later fragment's flow, if the first fragment was recorded.
#[inline(always)]
fn later<F: Frame>(frame: &F, packet: &Packet) -> Result<Option<FlowKey>, DropReason> {
    let key = key(frame, packet)?;
    // SAFETY: the four bytes are copied at once. A later packet with the same identification may
    // replace them, but no receiver could tell such fragments apart.
    let Some(ports) = (unsafe { FRAGMENTS.get(&key) }) else {
        return Ok(None);
    };
    let mut flow = packet.flow;
    flow.source_port_be = ports.source_port_be;
    flow.destination_port_be = ports.destination_port_be;
    Ok(Some(flow))
}

#[inline(always)]
fn key<F: Frame>(frame: &F, packet: &Packet) -> Result<FragmentKey, DropReason> {
    let identification = match packet.family {
        Family::V4 => {
            let ip: Ipv4 = read!(frame, NETWORK);
            u32::from(ip.identification)
        }
        Family::V6 => {
            let header: Fragment = read!(frame, header::TRANSPORT_V6);
            header.identification
        }
    };
    Ok(FragmentKey {
        source: packet.flow.source,
        destination: packet.flow.destination,
        vpc: packet.flow.vpc,
        identification,
        protocol: packet.flow.protocol,
        padding: [0; 3],
    })
}

/// The drop reason for a fragment without a known flow.
#[inline(always)]
pub fn unknown(packet: &Packet) -> DropReason {
    if packet.shape == Shape::FirstFragment {
        DropReason::UnsupportedProtocol
    } else {
        DropReason::FragmentUnknown
    }
}
