//! Answers SYNs with [cookies](fairlead_dataplane_common::cookie), and recognises the segments that return one.
//!
//! Such a segment is the first that any table or backend sees of its connection. The balancing node picks for it as
//! for a SYN, and the backend's node gives it no second chance. In the pod, `bin/accept.rs` opens the connection.

use aya_ebpf::bindings::xdp_action::XDP_TX;
use aya_ebpf::bindings::{__sk_buff, xdp_md};
use aya_ebpf::helpers::{bpf_ktime_get_tai_ns, bpf_xdp_adjust_tail};
use aya_ebpf::programs::{TcContext, XdpContext};
use core::arch::asm;
use core::mem::offset_of;
use fairlead_dataplane_common::cookie::{self, Options, Syn, WINDOW_SCALE};
use fairlead_dataplane_common::{
    Address, Config, Counter, DropReason, SERVICE_EXTERNAL_LOCAL, SERVICE_SOURCE_RANGES,
    ServiceEntry, checksum, protocol,
};

use crate::frame::{Frame, is_dr_frame, read};
use crate::header::{ETHERTYPE_IPV4_BE, NETWORK, TRANSPORT_V4, TRANSPORT_V6, Tcp};
use crate::maps::SERVICES;
use crate::mss::{END, PADDING, SEGMENT_SIZE};
use crate::parse::{self, Family, Packet, Shape};
use crate::track::{self, QUERY_COOKIE};
use crate::verdict::{Pack, Packed, Refusal, Unpack};
use crate::wire::OnWire;
use crate::{guard, kernel, lookup, mss, reset, scratch, stats};

/// Result of [`answer`]: the SYN is unchanged, and is balanced like any other.
pub const NOT_ANSWERED: u32 = u32::MAX;

const SCALE: u8 = 3;
const SACK_PERMITTED: u8 = 4;
/// The most options, including padding, that are read. No common stack sends more than nine.
const OPTIONS_MAX: u32 = 10;
/// The window of a SYN-ACK, which is never scaled. Linux announces the same.
const WINDOW: u16 = 64_240;

/// The options of a SYN-ACK: the MSS, the window scale and SACK. Padding replaces those that the client did not offer.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
struct Offered([u32; 3]);

// SAFETY: the type has alignment 2 and holds only integers.
unsafe impl OnWire for Offered {}

/// The length of a SYN-ACK's TCP header.
const SEGMENT: usize = size_of::<Tcp>() + size_of::<Offered>();

/// The values that are too dear to look up for each SYN.
#[repr(C)]
pub(crate) struct Cache {
    /// The time at which the other fields were set.
    jiffies: u64,
    period: u32,
    /// The MSS to announce over IPv4.
    segment_size: u16,
}

/// Turns a SYN into a SYN-ACK, if its service uses cookies at this moment. Marks the query of a segment that returns a
/// cookie. Returns an action, or [`NOT_ANSWERED`].
///
/// The query must be filled in. The caller has no stack for arguments, and none for nesting the two steps.
#[inline(always)]
pub fn answer(ctx: &XdpContext) -> Result<u32, Refusal> {
    match admit(ctx.ctx) {
        NOT_ANSWERED => Ok(NOT_ANSWERED),
        options => send(ctx.ctx, options).unpack_refusal(),
    }
}

/// Marks the query if the packet returns a cookie.
#[inline(always)]
pub fn mark_query<F: Frame>(frame: &F) {
    if is_returned(frame)
        && let Ok(query) = track::current_query()
    {
        query.traits |= QUERY_COOKIE;
    }
}

/// The [`Options`] of a SYN that gets a cookie, or else [`NOT_ANSWERED`].
#[inline(never)]
#[unsafe(export_name = "cookie_admit")]
extern "C" fn admit(ctx: *mut xdp_md) -> u32 {
    try_admit(&XdpContext::new(ctx)).unwrap_or(NOT_ANSWERED)
}

#[inline(always)]
fn try_admit(ctx: &XdpContext) -> Option<u32> {
    let query = track::current_query().ok()?;
    if query.tcp_flags as u8 & (Tcp::SYN | Tcp::ACK) != Tcp::SYN {
        mark_query(ctx);
        return None;
    }
    let (config, slot) = (
        lookup::config().ok()?,
        ServiceEntry::slot(query.service_index),
    );
    let service = SERVICES.get(query.service_index)?;
    // The first node has let a dr frame pass, and its source MAC does not lead to the client.
    if is_dr_frame(ctx).ok()?
        || !would_serve(service, &query.flow.source)
        || !guard::uses_cookies(config, slot)
    {
        return None;
    }
    let transport = Family::of(ctx.ethertype().ok()?)?.transport() as u32;
    Some(read_options(ctx.ctx, transport))
}

/// Turns a SYN with these [`Options`] into its SYN-ACK.
#[inline(never)]
#[unsafe(export_name = "cookie_send")]
extern "C" fn send(ctx: *mut xdp_md, options: u32) -> Packed {
    let (ctx, options) = (&XdpContext::new(ctx), Options(options));
    let done = match ctx.ethertype() {
        Ok(ETHERTYPE_IPV4_BE) => parse::ipv4(ctx, 0).and_then(|syn| try_send(ctx, &syn, options)),
        _ => parse::ipv6(ctx, 0).and_then(|syn| try_send(ctx, &syn, options)),
    };
    let of_service = |reason| match track::current_query() {
        Ok(query) => Refusal::of_service(reason, ServiceEntry::slot(query.service_index)),
        Err(_) => reason.into(),
    };
    done.map_err(of_service).pack()
}

#[inline(always)]
fn try_send(ctx: &XdpContext, packet: &Packet, options: Options) -> Result<u32, DropReason> {
    let (config, flow) = (lookup::config()?, &packet.flow);
    let transport = packet.family.transport();
    let tcp: Tcp = read!(ctx, transport);
    let header = tcp.header_length();
    let space = packet.length - (transport - NETWORK) as u32;
    if tcp.flags & (Tcp::RST | Tcp::FIN) != 0
        || !(size_of::<Tcp>() as u32..=space).contains(&header)
        || is_group(packet)
    {
        return Err(DropReason::InvalidSyn);
    }
    let syn = Syn {
        address: flow.source,
        port_be: flow.source_port_be,
        sequence: u32::from_be(tcp.sequence),
    };
    let cache = cache(config).ok_or(DropReason::RewriteFailed)?;
    let cookie = syn.cookie(&cookie::key(&config.seed), cache.period, options);
    let segment_size = cache.segment_size - (transport - TRANSPORT_V4) as u16;
    let offered = offer(options, segment_size);
    let reply = Tcp {
        source_be: flow.destination_port_be,
        destination_be: flow.source_port_be,
        sequence: cookie.to_be(),
        acknowledgement: syn.sequence.wrapping_add(1).to_be(),
        data_offset: ((SEGMENT / 4) as u8) << 4,
        flags: Tcp::SYN | Tcp::ACK,
        window: WINDOW.to_be(),
        checksum: 0,
        urgent: 0,
    };
    let [first, second, third] = offered.0;
    let sum = reset::pseudo_header(flow, SEGMENT)
        + reply.sum()
        + u64::from(first)
        + u64::from(second)
        + u64::from(third);
    let checksum = !checksum::fold(sum);
    let added = (transport + SEGMENT) as i32 - ctx.length() as i32;
    // SAFETY: the context is the program's own.
    if added != 0 && unsafe { bpf_xdp_adjust_tail(ctx.ctx, added) } != 0 {
        return Err(DropReason::RewriteFailed);
    }
    reset::write(ctx, packet, Tcp { checksum, ..reply })?;
    ctx.write(transport + size_of::<Tcp>(), offered)?;
    stats::count(Counter::CookieSent);
    Ok(XDP_TX)
}

/// Whether the service has a backend for the client. If not, the client must get the usual reset or drop.
#[inline(always)]
fn would_serve(service: &ServiceEntry, client: &Address) -> bool {
    let length = if service.flags & SERVICE_EXTERNAL_LOCAL == 0 {
        service.lut_length
    } else {
        service.local_length
    };
    length != 0
        && (service.flags & SERVICE_SOURCE_RANGES == 0
            || lookup::is_source_allowed(service.id, client))
}

/// Whether the source is a multicast or broadcast address, which must get no answer (RFC 9293 §3.9.2.3).
#[inline(always)]
fn is_group(packet: &Packet) -> bool {
    let source = &packet.flow.source;
    match packet.family {
        Family::V4 => u32::from_be(source.v4_word()) >> 28 == 0xe || source.v4_word() == u32::MAX,
        Family::V6 => u32::from_be(source.words[0]) >> 24 == 0xff,
    }
}

#[inline(always)]
fn offer(options: Options, segment_size: u16) -> Offered {
    let [high, low] = segment_size.to_be_bytes();
    let if_offered =
        |is_offered, option| u32::from_ne_bytes(if is_offered { option } else { [PADDING; 4] });
    Offered([
        u32::from_ne_bytes([SEGMENT_SIZE, 4, high, low]),
        if_offered(options.scale().is_some(), [PADDING, SCALE, 3, WINDOW_SCALE]),
        if_offered(options.has_sack(), [PADDING, PADDING, SACK_PERMITTED, 2]),
    ])
}

/// The [`Options`] of the TCP header at `transport`. A malformed option ends the list.
#[inline(never)]
#[unsafe(export_name = "cookie_read_options")]
extern "C" fn read_options(ctx: *mut xdp_md, transport: u32) -> u32 {
    let ctx = &XdpContext::new(ctx);
    let mut options = Options::default();
    let [data_offset, _] =
        bytes_at(ctx, transport + offset_of!(Tcp, data_offset) as u32).unwrap_or_default();
    let end = transport + u32::from(data_offset >> 4) * 4;
    let mut offset = transport + size_of::<Tcp>() as u32;
    for _ in 0..OPTIONS_MAX {
        let Some([kind, length]) = bytes_at(ctx, offset) else {
            break;
        };
        let length = if kind == PADDING {
            1
        } else {
            u32::from(length)
        };
        if kind == END || length == 0 || offset + length > end {
            break;
        }
        match (kind, length) {
            (SEGMENT_SIZE, 4) => {
                if let Some(value) = bytes_at(ctx, offset + 2) {
                    options = options.with_segment_size(u16::from_be_bytes(value));
                }
            }
            (SCALE, 3) => {
                if let Some([_, scale]) = bytes_at(ctx, offset + 1) {
                    options = options.with_scale(scale);
                }
            }
            (SACK_PERMITTED, 2) => options = options.with_sack(),
            // Timestamps, Fast Open and all others are declined by leaving them out of the SYN-ACK.
            _ => {}
        }
        offset += length;
    }
    options.0
}

/// Two bytes of a TCP header.
#[inline(always)]
fn bytes_at(ctx: &XdpContext, offset: u32) -> Option<[u8; 2]> {
    const OFFSET_MASK: usize = 0x7f;
    const { assert!(TRANSPORT_V6 + 60 <= OFFSET_MASK) };
    let mut place = ctx.start() + (offset as usize & OFFSET_MASK);
    // The verifier checks bounds only for this very sum, so the compiler must not form it again in another order.
    // SAFETY: the instruction changes nothing.
    unsafe { asm!("{0} = {0}", inout(reg) place, options(nomem, nostack)) };
    // SAFETY: the bounds were just checked.
    (place + 2 <= ctx.end()).then(|| unsafe { *(place as *const [u8; 2]) })
}

/// This CPU's cache, at most one jiffy old.
#[inline(always)]
fn cache(config: &Config) -> Option<&'static Cache> {
    /// The MSS that fits IPv6's minimum MTU, for an uplink whose MTU is unknown.
    const SEGMENT_SIZE_MIN: u16 = 1_240;
    // SAFETY: the element is this CPU's own, and programs of one CPU do not interleave here.
    let cache = unsafe { &mut (*scratch::get()?).cookie };
    let now = kernel::jiffies();
    if cache.jiffies != now {
        cache.jiffies = now;
        // SAFETY: the helper has no arguments.
        cache.period = cookie::period(unsafe { bpf_ktime_get_tai_ns() });
        cache.segment_size = mss::limit(config, Family::V4).unwrap_or(SEGMENT_SIZE_MIN);
    }
    Some(cache)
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
    let config = lookup::config().ok()?;
    let now = cache(config)?.period;
    Some(
        syn.verify(&cookie::key(&config.seed), now, cookie)
            .is_some()
            .into(),
    )
}
