//! Forwards pods' packets to an uplink by the kernel's routes, bypassing its stack.
//!
//! On hardened hosts the stack would drop them, for two reasons. Strict reverse path filtering
//! (`rp_filter`, RFC 3704 §2.2) rejects a pod's reply from a VIP, because no route to the VIP leads
//! through the veth. A firewall, such as Docker's, may also block all forwarding.
//!
//! The stack still gets a packet that is for the node itself, has no route, leaves through an
//! interface without our programs, or needs an ICMP error.

use aya_ebpf::bindings::{
    __sk_buff, BPF_FIB_LKUP_RET_FRAG_NEEDED, BPF_FIB_LKUP_RET_NO_NEIGH, BPF_FIB_LKUP_RET_SUCCESS,
    BPF_FIB_LKUP_RET_UNSUPP_LWT, bpf_fib_lookup as FibLookup, bpf_redir_neigh,
};
use aya_ebpf::helpers::{bpf_fib_lookup, bpf_redirect_neigh};
use aya_ebpf::programs::TcContext;
use core::mem;
use fairlead_dataplane_common::{
    Address, CONFIG_NODE_SUBJECT, DropReason, PodEntry, UplinkEntry, checksum,
};

use crate::frame::{Frame, leave_to_stack};
use crate::header::{Ipv4, Ipv6, NETWORK};
use crate::packed::{Pack, Packed};
use crate::parse::{self, Family, Packet};
use crate::stage::Next;
use crate::{config, inter_node, kernel, lookup};

/// Linux's `AF_INET` and `AF_INET6`.
const INET: u32 = 2;
const INET6: u32 = 10;

/// The index of `lo`. Rules take it for the origin of the host's own packets.
const LOOPBACK: u32 = 1;

/// The bits of the traffic class that must not affect routing (RFC 3168 §5).
const ECN: u8 = 0b11;

/// Forwards a pod's packet that would otherwise go to the stack.
#[inline(never)]
pub fn forward(skb: *mut __sk_buff, pod: &PodEntry) -> Packed {
    try_forward(&TcContext::new(skb), pod).pack()
}

#[inline(always)]
fn try_forward(ctx: &TcContext, pod: &PodEntry) -> Result<Next, DropReason> {
    let packet = &parse::of(ctx, 0)?;
    let (source, destination) = (&packet.flow.source, &packet.flow.destination);
    let has_own_source = pod.owns(source);
    let config = config::get()?;
    if config.is_own(destination) || !has_own_source && lookup::is_here(config, destination) {
        return if has_own_source {
            // A rule of the host may send it on, as Docker's do for a published port.
            leave_to_stack(ctx);
            Ok(Next::PASS)
        } else {
            deliver_to_host(ctx, packet)
        };
    }
    if !is_routable_unicast(destination) {
        return Ok(Next::PASS);
    }
    // An error about the route's MTU reaches the pod only if the source is the pod's own address.
    let length = if has_own_source {
        inter_node::longest_segment(ctx, packet)?
    } else {
        0
    };
    let Some((route, _)) = route(ctx, ctx.ifindex(), packet, source, destination, length) else {
        if lookup::is_here(config::get()?, destination) {
            leave_to_stack(ctx);
        }
        return Ok(Next::PASS);
    };
    if !decrement_ttl(ctx, packet.family)? {
        return Ok(Next::PASS);
    }
    Ok(send_by(route.ifindex, &route.next_hop))
}

/// Sends the host's reply from a VIP by another interface, if a rule for that source says so. The stack has routed the
/// packet by the node's own address.
#[inline(never)]
pub fn reroute(skb: *mut __sk_buff) -> Packed {
    try_reroute(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_reroute(ctx: &TcContext) -> Result<Next, DropReason> {
    let packet = &parse::of(ctx, 0)?;
    let (source, destination) = (&packet.flow.source, &packet.flow.destination);
    // At the other interface, the node's policies would take a reply from one of its addresses for a new flow.
    let config = config::get()?;
    if config.has(CONFIG_NODE_SUBJECT) && lookup::is_here(config, source)
        || lookup::route(0, *destination).is_some()
    {
        return Ok(Next::PASS);
    }
    Ok(match route(ctx, LOOPBACK, packet, source, destination, 0) {
        Some((route, _)) if route.ifindex != ctx.ifindex() => {
            send_by(route.ifindex, &route.next_hop)
        }
        _ => Next::PASS,
    })
}

/// Delivers a pod's reply from a VIP to a process of this node. The packet is injected at the
/// uplink that leads to the VIP.
#[inline(always)]
fn deliver_to_host(ctx: &TcContext, packet: &Packet) -> Result<Next, DropReason> {
    let (source, destination) = (&packet.flow.source, &packet.flow.destination);
    let Some((route, uplink)) = route(ctx, ctx.ifindex(), packet, destination, source, 0) else {
        return Ok(Next::PASS);
    };
    ctx.set_macs(uplink.mac, uplink.mac)?;
    Ok(kernel::redirect_to_ingress(route.ifindex))
}

/// The result of a FIB lookup.
struct Route {
    /// The uplink that packets leave by.
    ifindex: u32,
    /// The router there, or the destination itself.
    next_hop: Address,
}

/// The kernel's route for `length` bytes from `source` to `destination`, if it leads through an
/// uplink. They come in by the interface `from`, which must forward. A length of 0 fits every route.
#[inline(always)]
fn route(
    ctx: &TcContext,
    from: u32,
    packet: &Packet,
    source: &Address,
    destination: &Address,
    length: u32,
) -> Option<(Route, &'static UplinkEntry)> {
    // SAFETY: the struct holds only integers, so zero is valid.
    let mut parameters: FibLookup = unsafe { mem::zeroed() };
    parameters.ifindex = from;
    let found = look_up(ctx, packet, source, destination, length, &mut parameters);
    // The kernel resolves an unknown neighbour when the packet is sent.
    let is_found = found == BPF_FIB_LKUP_RET_SUCCESS || found == BPF_FIB_LKUP_RET_NO_NEIGH;
    if !is_found && (found != BPF_FIB_LKUP_RET_FRAG_NEEDED || length != 0) {
        return None;
    }
    let uplink = lookup::uplink(&parameters.ifindex)?;
    // Without a length, the kernel counts the frame's Ethernet header against the MTU of a device that has none.
    if !is_found && ctx.length() > uplink.mtu + NETWORK as u32 {
        return None;
    }
    // An IPv4 route may have an IPv6 next hop.
    let next_hop = if u32::from(parameters.family) == INET {
        // SAFETY: the kernel has written an address of the family that it names.
        Address::from_v4_word(unsafe { parameters.__bindgen_anon_4.ipv4_dst })
    } else {
        Address {
            // SAFETY: as above.
            words: unsafe { parameters.__bindgen_anon_4.ipv6_dst },
        }
    };
    let ifindex = parameters.ifindex;
    Some((Route { ifindex, next_hop }, uplink))
}

/// Whether the stack would forward a packet from `source` to `destination` that the program's interface
/// receives. Otherwise it takes the packet for itself, or drops it.
#[inline(always)]
pub fn forwards(ctx: &TcContext, packet: &Packet, source: &Address, destination: &Address) -> bool {
    // SAFETY: the struct holds only integers, so zero is valid.
    let mut parameters: FibLookup = unsafe { mem::zeroed() };
    parameters.ifindex = ctx.ifindex();
    // The default route would match a group too.
    is_routable_unicast(destination)
        && matches!(
            look_up(ctx, packet, source, destination, 0, &mut parameters),
            BPF_FIB_LKUP_RET_SUCCESS
                | BPF_FIB_LKUP_RET_NO_NEIGH
                | BPF_FIB_LKUP_RET_FRAG_NEEDED
                | BPF_FIB_LKUP_RET_UNSUPP_LWT
        )
}

/// The interface by which the host reaches an IPv6 address. Without a route, it is the program's own.
#[inline(always)]
pub fn interface_to_v6(ctx: &TcContext, destination: &Address) -> u32 {
    // SAFETY: the struct holds only integers, so zero is valid.
    let mut parameters: FibLookup = unsafe { mem::zeroed() };
    parameters.family = INET6 as u8;
    parameters.ifindex = ctx.ifindex();
    parameters.__bindgen_anon_4.ipv6_dst = destination.words;
    // A length of 0 would stand for the packet's, which need not fit the way back.
    parameters.__bindgen_anon_1.tot_len = 1;
    let size = mem::size_of::<FibLookup>() as i32;
    // SAFETY: `parameters` is `size` bytes long and outlives the call. The kernel changes the index only if it finds a route.
    unsafe { bpf_fib_lookup(ctx.skb.skb.cast(), &raw mut parameters, size, 0) };
    parameters.ifindex
}

/// Asks the kernel for a route, which it writes to `parameters`. These must be zero but for the interface. Returns a `BPF_FIB_LKUP_RET_*`.
#[inline(always)]
fn look_up(
    ctx: &TcContext,
    packet: &Packet,
    source: &Address,
    destination: &Address,
    length: u32,
    parameters: &mut FibLookup,
) -> u32 {
    parameters.l4_protocol = packet.flow.protocol;
    parameters.__bindgen_anon_1.tot_len = length as u16;
    match packet.family {
        Family::V4 => {
            parameters.family = INET as u8;
            parameters.__bindgen_anon_2.tos = packet.dscp_ecn & !ECN;
            parameters.__bindgen_anon_3.ipv4_src = source.v4_word();
            parameters.__bindgen_anon_4.ipv4_dst = destination.v4_word();
        }
        Family::V6 => {
            parameters.family = INET6 as u8;
            parameters.__bindgen_anon_3.ipv6_src = source.words;
            parameters.__bindgen_anon_4.ipv6_dst = destination.words;
        }
    }
    let size = mem::size_of::<FibLookup>() as i32;
    // SAFETY: `parameters` is `size` bytes long and outlives the call.
    unsafe { bpf_fib_lookup(ctx.skb.skb.cast(), parameters, size, 0) as u32 }
}

/// Sends a packet through an interface to `next_hop`.
#[inline(always)]
pub fn send_by(ifindex: u32, next_hop: &Address) -> Next {
    // SAFETY: the struct holds only integers, so zero is valid.
    let mut parameters: bpf_redir_neigh = unsafe { mem::zeroed() };
    if next_hop.is_v4() {
        parameters.nh_family = INET;
        parameters.__bindgen_anon_1.ipv4_nh = next_hop.v4_word();
    } else {
        parameters.nh_family = INET6;
        parameters.__bindgen_anon_1.ipv6_nh = next_hop.words;
    }
    let size = mem::size_of::<bpf_redir_neigh>() as i32;
    // SAFETY: `parameters` is `size` bytes long and outlives the call.
    Next::from_bits(unsafe { bpf_redirect_neigh(ifindex, &raw mut parameters, size, 0) } as u32)
}

/// Decrements the TTL or hop limit. If it would reach 0, changes nothing and returns false, so that
/// the stack can send the ICMP error.
#[inline(always)]
fn decrement_ttl(ctx: &TcContext, family: Family) -> Result<bool, DropReason> {
    match family {
        Family::V4 => {
            let ip: *mut Ipv4 = ctx.header(NETWORK)?;
            // SAFETY: `header` checked the bounds.
            unsafe {
                let (ttl, protocol) = ((*ip).ttl, (*ip).protocol);
                if ttl <= 1 {
                    return Ok(false);
                }
                let old = u16::from_ne_bytes([ttl, protocol]);
                let new = u16::from_ne_bytes([ttl - 1, protocol]);
                (*ip).checksum = checksum::update((*ip).checksum, old.into(), new.into());
                (*ip).ttl = ttl - 1;
            }
        }
        Family::V6 => {
            let ip: *mut Ipv6 = ctx.header(NETWORK)?;
            // SAFETY: `header` checked the bounds.
            unsafe {
                if (*ip).hop_limit <= 1 {
                    return Ok(false);
                }
                (*ip).hop_limit -= 1;
            }
        }
    }
    Ok(true)
}

/// Whether an address is neither multicast, broadcast nor IPv6 link-local (RFC 1112 §4, RFC 4291
/// §2.4).
#[inline(always)]
fn is_routable_unicast(address: &Address) -> bool {
    if address.is_v4() {
        return u32::from_be(address.v4_word()) >> 28 < 0xe;
    }
    let start = u32::from_be(address.words[0]) >> 16;
    start & 0xff00 != 0xff00 && start & 0xffc0 != 0xfe80
}
