//! Answers SYNs with [cookies](fairlead_dataplane_common::cookie), and recognises the segments that return one.
//!
//! Such a segment is the first that any table or backend sees of its connection. The balancing node picks for it as
//! for a SYN, and the backend's node gives it no second chance. In the pod, `bin/accept.rs` opens the connection.

mod syn_options;

use aya_ebpf::bindings::xdp_action::XDP_TX;
use aya_ebpf::bindings::{__sk_buff, xdp_md};
use aya_ebpf::helpers::bpf_ktime_get_tai_ns;
use aya_ebpf::programs::{TcContext, XdpContext};
use fairlead_dataplane_common::cookie::{self, Options, Syn};
use fairlead_dataplane_common::{
    Address, Counter, DropReason, FlowKey, SERVICE_EXTERNAL_LOCAL, SERVICE_SOURCE_RANGES,
    ServiceEntry, checksum, protocol,
};

use crate::frame::{Frame, read};
use crate::header::{Ipv4, Ipv6, NETWORK, TRANSPORT_V4, Tcp};
use crate::parse::{self, Family, Shape};
use crate::scratch::cookie_cache::Cache;
use crate::scratch::query::QUERY_COOKIE;
use crate::wire::{OnWire, opaque, set_word, word};
use crate::{config, guard, kernel, lookup, mss, reset, scratch, stats};

/// The window of a SYN-ACK, which is never scaled. Linux announces the same.
const WINDOW: u16 = 64_240;

/// The TCP header of a SYN-ACK.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
struct Segment {
    tcp: Tcp,
    options: [u32; 3],
}

// SAFETY: the type has alignment 2 and holds only integers.
unsafe impl OnWire for Segment {}

const SEGMENT: usize = size_of::<Segment>();

/// Whether a SYN of `client` gets a cookie, because the service in `slot` uses them at this moment.
#[inline(always)]
pub fn is_due(service: &ServiceEntry, slot: u32, client: &Address) -> bool {
    would_serve(service, client) && guard::uses_cookies(slot)
}

/// Marks the query if the packet returns a cookie.
#[inline(always)]
pub fn mark_query<F: Frame>(frame: &F) {
    if is_returned(frame)
        && let Ok(query) = scratch::current_query()
    {
        query.traits |= QUERY_COOKIE;
    }
}

/// Turns a SYN of `length` bytes into a SYN-ACK, and returns the XDP action.
///
/// A usual SYN of a flood calls no subprogram, because each call would add a sixth to its cost. The caller must return at
/// once: its stack has no space for its own values beside these.
#[inline(always)]
pub fn respond(ctx: &XdpContext, family: Family, length: u32) -> Result<u32, DropReason> {
    let transport = family.transport();
    let tcp: Tcp = read!(ctx, transport);
    let header = tcp.header_length();
    if tcp.flags & (Tcp::RST | Tcp::FIN) != 0
        || !(size_of::<Tcp>() as u32..=length - transport as u32).contains(&header)
        || is_group(family, &addresses(ctx, family)?.source)
    {
        return Err(DropReason::InvalidSyn);
    }
    let options = syn_options::read(ctx, transport, header);
    if length != (transport + SEGMENT) as u32 {
        ctx.resize((transport + SEGMENT) as u32)?;
    }
    turn_around(ctx, family, options)?;
    stats::count(Counter::CookieSent);
    Ok(XDP_TX)
}

/// Overwrites a SYN with its SYN-ACK. The frame has the latter's length already.
#[inline(always)]
fn turn_around(ctx: &XdpContext, family: Family, options: Options) -> Result<(), DropReason> {
    let cache = cache().ok_or(DropReason::RewriteFailed)?;
    let transport = family.transport();
    let sum = |&[first, second, third]: &[u32; 3]| {
        u64::from(first) + u64::from(second) + u64::from(third)
    };
    let flow = &addresses(ctx, family)?;
    reset::address_back(ctx, family, flow, SEGMENT)?;
    let pseudo_header = opaque(reset::pseudo_header(family, flow, SEGMENT));
    let segment: *mut Segment = ctx.header(transport)?;
    // SAFETY: `header` checked the bounds, and any bytes are a segment.
    unsafe {
        let (ports, sequence) = (word::<0, _>(segment), u32::from_be(word::<4, _>(segment)));
        let syn = Syn {
            address: flow.source,
            port_be: ports as u16,
            sequence,
        };
        let acknowledgement = sequence.wrapping_add(1).to_be();
        let [high, low] = WINDOW.to_be_bytes();
        let flags =
            u32::from_ne_bytes([((SEGMENT / 4) as u8) << 4, Tcp::SYN | Tcp::ACK, high, low]);
        let offered = syn_options::offer(
            options,
            cache.segment_size - (transport - TRANSPORT_V4) as u16,
        );
        set_word::<0, _>(segment, ports.rotate_left(16));
        set_word::<8, _>(segment, acknowledgement);
        set_word::<12, _>(segment, flags);
        set_word::<20, _>(segment, offered[0]);
        set_word::<24, _>(segment, offered[1]);
        set_word::<28, _>(segment, offered[2]);
        let sum = opaque(pseudo_header + sum(&[ports, acknowledgement, flags]) + sum(&offered));
        // The hash comes last, because it needs all registers.
        let cookie = syn.cookie(&cache.key, cache.period, options).to_be();
        set_word::<4, _>(segment, cookie);
        (*segment).tcp.checksum = !checksum::fold(sum + u64::from(cookie));
        (*segment).tcp.urgent = 0;
    }
    Ok(())
}

/// A flow with only the frame's addresses. The stack has no space to keep those of the parsed packet.
#[inline(always)]
fn addresses(ctx: &XdpContext, family: Family) -> Result<FlowKey, DropReason> {
    // SAFETY: `header` checks the bounds.
    let (source, destination) = unsafe {
        match family {
            Family::V4 => {
                let (from, to) = Ipv4::addresses(ctx.header(NETWORK)?);
                (Address::from_v4_word(from), Address::from_v4_word(to))
            }
            Family::V6 => {
                let (from, to) = Ipv6::addresses(ctx.header(NETWORK)?);
                (Address { words: from }, Address { words: to })
            }
        }
    };
    Ok(FlowKey {
        source,
        destination,
        ..FlowKey::default()
    })
}

/// Whether the service has a backend for the client. If not, the client must get the usual reset or drop.
#[inline(always)]
fn would_serve(service: &ServiceEntry, client: &Address) -> bool {
    let length = if service.flags & SERVICE_EXTERNAL_LOCAL == 0 {
        service.lut_length
    } else {
        service.local_length
    };
    // The lookup needs the address in memory, and the stack is full.
    let is_allowed = |saved: &mut FlowKey| {
        saved.source = *client;
        lookup::is_source_allowed(service.id, &saved.source)
    };
    length != 0
        && (service.flags & SERVICE_SOURCE_RANGES == 0
            || scratch::current_flow().is_ok_and(is_allowed))
}

/// Whether the source is a multicast or broadcast address, which must get no reply (RFC 9293 §3.9.2.3).
#[inline(always)]
fn is_group(family: Family, source: &Address) -> bool {
    match family {
        Family::V4 => u32::from_be(source.v4_word()) >> 28 == 0xe || source.v4_word() == u32::MAX,
        Family::V6 => u32::from_be(source.words[0]) >> 24 == 0xff,
    }
}

/// This CPU's cache, at most one jiffy old.
#[inline(always)]
fn cache() -> Option<&'static Cache> {
    let scratch = scratch::get()?;
    // SAFETY: the element is this CPU's own, and programs of one CPU do not interleave here.
    unsafe {
        if (*scratch).cookie.jiffies != kernel::jiffies() {
            refresh();
        }
        Some(&(*scratch).cookie)
    }
}

#[inline(never)]
#[unsafe(export_name = "cookie_refresh")]
extern "C" fn refresh() -> u32 {
    /// The MSS that fits IPv6's minimum MTU, for an uplink whose MTU is unknown.
    const SEGMENT_SIZE_MIN: u16 = 1_240;
    if let (Some(scratch), Ok(config)) = (scratch::get(), config::get()) {
        let cache = Cache {
            jiffies: kernel::jiffies(),
            key: cookie::key(&config.seed),
            // SAFETY: the helper has no arguments.
            period: cookie::period(unsafe { bpf_ktime_get_tai_ns() }),
            segment_size: mss::limit(config, Family::V4).unwrap_or(SEGMENT_SIZE_MIN),
        };
        // SAFETY: as in `cache`.
        unsafe { (*scratch).cookie = cache };
    }
    0
}

/// Whether the frame is a segment that returns a valid cookie: the ACK that ends a handshake, or the first data.
#[inline(always)]
pub fn is_returned<F: Frame>(frame: &F) -> bool {
    let found = if F::IS_XDP {
        is_returned_xdp(frame.as_ptr().cast())
    } else {
        is_returned_skb(frame.as_ptr().cast())
    };
    found != 0
}

#[inline(never)]
#[unsafe(export_name = "cookie_is_returned_xdp")]
extern "C" fn is_returned_xdp(ctx: *mut xdp_md) -> u32 {
    verify(&XdpContext::new(ctx)).unwrap_or(0)
}

#[inline(never)]
#[unsafe(export_name = "cookie_is_returned_skb")]
extern "C" fn is_returned_skb(skb: *mut __sk_buff) -> u32 {
    verify(&TcContext::new(skb)).unwrap_or(0)
}

#[inline(always)]
fn verify<F: Frame>(frame: &F) -> Option<u32> {
    let packet = parse::of(frame, 0).ok()?;
    if packet.shape != Shape::Ports
        || packet.flow.protocol != protocol::TCP
        || packet.tcp_flags & (Tcp::SYN | Tcp::RST | Tcp::ACK) != Tcp::ACK
    {
        return None;
    }
    let tcp: Tcp = read!(frame, packet.family.transport(), else return None);
    let syn = Syn {
        address: packet.flow.source,
        port_be: packet.flow.source_port_be,
        sequence: u32::from_be(tcp.sequence).wrapping_sub(1),
    };
    let cookie = u32::from_be(tcp.acknowledgement).wrapping_sub(1);
    let cache = cache()?;
    Some(
        syn.verify(&cache.key, cache.period, cookie)
            .is_some()
            .into(),
    )
}
