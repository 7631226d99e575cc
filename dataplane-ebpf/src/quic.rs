//! Sends a QUIC packet to the backend that its connection id names, so that a connection survives a
//! change of the client's address. [`fairlead_dataplane_common::quic`] has the formats.
//!
//! Such a packet usually needs no state: [`decide`] is its whole pick. A packet without a known server
//! id, and one that needs a flow entry or a check of its source, takes a query instead:
//! [`mark_query`], then [`track::quic::resolve`].

use aya_ebpf::bindings::{__sk_buff, xdp_md};
use aya_ebpf::helpers::{bpf_skb_load_bytes, bpf_xdp_load_bytes};
use aya_ebpf::programs::{TcContext, XdpContext};
use fairlead_dataplane_common::quic::{Destination, Layout, START_BYTES, ServerKey};
use fairlead_dataplane_common::{
    BACKEND_EMPTY, Counter, DropReason, LUT_EMPTY, LUT_SLOT_MASK, SERVICE_ALL_TRACKED,
    SERVICE_HOLDS, SERVICE_QUIC, SERVICE_SERVERS, SERVICE_SOURCE_RANGES, ServiceEntry,
};

use crate::found::Found;
use crate::frame::Frame;
use crate::header::Udp;
use crate::maps::{BACKENDS, QUIC_SERVERS};
use crate::parse::{Packet, Shape};
use crate::scratch::query::{QUERY_QUIC, QUIC_UNKNOWN, QUIC_UNROUTABLE};
use crate::{scratch, stats, track};

/// The bytes that are read: the UDP header and the start of its payload.
const READ_BYTES: usize = size_of::<Udp>() + START_BYTES;

/// The pick for a packet of a service with [`SERVICE_QUIC`], unless it needs a query. `obstacles` are
/// the service's flags that would force one at this frontend.
#[inline(always)]
pub fn decide<F: Frame>(
    frame: &F,
    service: &ServiceEntry,
    obstacles: u32,
    packet: &Packet,
) -> Option<Found> {
    const NEEDS_QUERY: u32 = SERVICE_ALL_TRACKED | SERVICE_SERVERS | SERVICE_SOURCE_RANGES;
    if obstacles & NEEDS_QUERY | service.flags & SERVICE_HOLDS != 0 || frame.is_from_side() {
        return None;
    }
    let slot = find(frame, service, packet, true) & LUT_SLOT_MASK;
    // Another node may not know the server id yet, so the packet must name its backend.
    (slot != LUT_EMPTY).then_some(Found(u64::from(slot) | Found::IS_PRIVATE))
}

/// Adds the packet's server to this CPU's query, if the service has [`SERVICE_QUIC`].
#[inline(always)]
pub fn mark_query<F: Frame>(
    frame: &F,
    service: &ServiceEntry,
    packet: &Packet,
) -> Result<(), DropReason> {
    if service.flags & SERVICE_QUIC != 0 {
        let server = find(frame, service, packet, false);
        let query = scratch::current_query()?;
        query.quic_server = server;
        query.traits |= QUERY_QUIC;
    }
    Ok(())
}

/// The packet's [`quic_server`](scratch::query::Query::quic_server). If a slot `is_final`, counts the packet.
#[inline(always)]
fn find<F: Frame>(frame: &F, service: &ServiceEntry, packet: &Packet, is_final: bool) -> u32 {
    // QUIC forbids fragments, and an ICMP error quotes the client's connection id at best.
    if packet.shape != Shape::Ports {
        return LUT_EMPTY;
    }
    let (ctx, udp) = (frame.as_ptr(), packet.family.transport() as u32);
    let Layout(layout) = service.quic_layout();
    if F::IS_XDP {
        find_xdp(ctx.cast(), udp, service.id, layout, is_final)
    } else {
        find_skb(ctx.cast(), udp, service.id, layout, is_final)
    }
}

/// [`find`] for XDP. `udp` is the offset of the UDP header. A helper reads the bytes, because a card may
/// put the payload outside the linear data.
#[inline(never)]
#[unsafe(export_name = "quic_find_xdp")]
extern "C" fn find_xdp(
    ctx: *mut xdp_md,
    udp: u32,
    service: u32,
    layout: u32,
    is_final: bool,
) -> u32 {
    let mut words = [0; READ_BYTES / 8];
    // SAFETY: the context is the program's own, and the buffer has that length.
    if unsafe { bpf_xdp_load_bytes(ctx, udp, words.as_mut_ptr().cast(), READ_BYTES as u32) } != 0 {
        return QUIC_UNROUTABLE;
    }
    server(
        &XdpContext::new(ctx),
        words,
        service,
        Layout(layout),
        is_final,
    )
}

/// [`find_xdp`] for an skb.
#[inline(never)]
#[unsafe(export_name = "quic_find_skb")]
extern "C" fn find_skb(
    skb: *mut __sk_buff,
    udp: u32,
    service: u32,
    layout: u32,
    is_final: bool,
) -> u32 {
    let mut words = [0; READ_BYTES / 8];
    // SAFETY: as in `find_xdp`.
    if unsafe {
        bpf_skb_load_bytes(
            skb.cast(),
            udp,
            words.as_mut_ptr().cast(),
            READ_BYTES as u32,
        )
    } != 0
    {
        return QUIC_UNROUTABLE;
    }
    server(
        &TcContext::new(skb),
        words,
        service,
        Layout(layout),
        is_final,
    )
}

#[inline(always)]
fn server<F: Frame>(
    frame: &F,
    [udp, high, low]: [u64; READ_BYTES / 8],
    service: u32,
    layout: Layout,
    is_final: bool,
) -> u32 {
    // Ethernet may have padded a shorter datagram.
    if u64::from_be(udp) >> 16 & 0xffff < READ_BYTES as u64 {
        return QUIC_UNROUTABLE;
    }
    let key = match layout.read(u64::from_be(high), u64::from_be(low)) {
        Destination::Undecided => return LUT_EMPTY,
        Destination::Unroutable => return QUIC_UNROUTABLE,
        Destination::Server(id) => ServerKey::new(service, id),
    };
    // SAFETY: the agent never changes an entry in place, and a removed one stays readable.
    let Some(entry) = (unsafe { QUIC_SERVERS.get(&key) }) else {
        return QUIC_UNKNOWN;
    };
    let slot = entry.slot;
    match BACKENDS.get(slot) {
        Some(backend) if backend.id == entry.backend && backend.state != BACKEND_EMPTY => {
            // TC counts the packets that XDP leaves to it.
            if is_final && (!F::IS_XDP || track::is_sent_by_xdp(backend, || frame.ifindex())) {
                stats::count(Counter::QuicRouted);
            }
            slot
        }
        _ => QUIC_UNKNOWN,
    }
}
