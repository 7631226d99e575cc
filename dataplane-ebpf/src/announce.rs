//! Answers ARP requests (RFC 826) and neighbour solicitations (RFC 4861 §7.2) for the VIPs that
//! this node announces, with the uplink's MAC address. XDP answers, or TC if the uplink has no XDP.
//! TC also records for the agent any other host that claims such a VIP.

use aya_ebpf::bindings::{__sk_buff, BPF_ANY, xdp_md};
use aya_ebpf::programs::{TcContext, XdpContext};
use core::mem;
use fairlead_dataplane_common::{Address, ConflictEntry, Counter, DropReason, checksum, protocol};

use crate::frame::{Frame, read};
use crate::header::{
    Arp, ETHERTYPE_IPV4_BE, Ethernet, Ipv6, LinkAddress, NETWORK, Neighbour, TRANSPORT_V6,
};
use crate::maps::CONFLICTS;
use crate::packed::{Pack, Packed};
use crate::wire::OnWire;
use crate::{config, kernel, lookup, stats};

/// The hop limit of all neighbour discovery messages. A routed packet cannot have it.
const HOP_LIMIT: u8 = 255;
/// The most options that are parsed, in units of eight bytes. Longer messages go to the stack.
const OPTION_UNITS_MAX: usize = 8;
const UNIT: usize = 8;
const NEIGHBOUR_UNITS: usize = mem::size_of::<Neighbour>() / UNIT;

/// `ff02::1`, all nodes of the link.
const ALL_NODES: [u32; 4] = [0xff02_0000_u32.to_be(), 0, 0, 1_u32.to_be()];
const ALL_NODES_MAC: [u8; 6] = [0x33, 0x33, 0, 0, 0, 1];
/// The first three words of `ff02::1:ff00:0/104`, to which solicitations go (RFC 4291 §2.7.1).
const SOLICITED_NODE: [u32; 3] = [0xff02_0000_u32.to_be(), 0, 1_u32.to_be()];

/// Eight bytes, the unit of length in neighbour discovery.
#[repr(C, packed(2))]
#[derive(Clone, Copy)]
struct Unit([u16; 4]);

// SAFETY: the type has alignment 2 at most and holds only integers.
unsafe impl OnWire for Unit {}

/// Answers an ARP request for a VIP. Passes other requests and all replies.
#[inline(never)]
#[unsafe(export_name = "announce_arp")]
pub extern "C" fn arp(ctx: *mut xdp_md) -> Packed {
    try_arp(&XdpContext::new(ctx)).pack()
}

/// [`arp`] for an skb.
#[inline(never)]
#[unsafe(export_name = "announce_arp_skb")]
pub extern "C" fn arp_skb(skb: *mut __sk_buff) -> Packed {
    try_arp(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_arp<F: Frame>(frame: &F) -> Result<u32, DropReason> {
    let Ok(arp) = frame.header::<Arp>(NETWORK) else {
        return Ok(F::PASS);
    };
    // SAFETY: `header` checked the bounds, and any bytes are an `Arp`.
    let request = unsafe { *arp };
    if request.hardware_be != Arp::HARDWARE_BE
        || request.protocol_be != ETHERTYPE_IPV4_BE
        || request.lengths != Arp::LENGTHS
    {
        return Ok(F::PASS);
    }
    let config = config::get()?;
    let Some(uplink) = lookup::uplink(frame.ifindex()) else {
        return Ok(F::PASS);
    };
    if request.sender_mac == uplink.mac {
        // The network reflected this node's own frame.
        return Ok(F::PASS);
    }
    // A host that sends from a VIP holds it or is about to claim it (RFC 5227 §2.4).
    let sender = Address::from_v4_word(request.sender);
    if lookup::is_announced_on(config, sender, uplink) {
        record_conflict::<F>(sender, request.sender_mac);
        return Ok(F::PASS);
    }
    if request.operation_be != Arp::REQUEST_BE
        || !lookup::is_announced_on(config, Address::from_v4_word(request.target), uplink)
    {
        return Ok(F::PASS);
    }
    let ethernet: *mut Ethernet = frame.header(0)?;
    // SAFETY: `header` checked the bounds.
    unsafe {
        Ethernet::readdress(ethernet, request.sender_mac, uplink.mac);
        *arp = Arp {
            operation_be: Arp::REPLY_BE,
            sender_mac: uplink.mac,
            sender: request.target,
            target_mac: request.sender_mac,
            target: request.sender,
            ..request
        };
    }
    stats::count(Counter::NeighbourAnswered);
    Ok(frame.send_back())
}

/// Returned by [`discovery`] in place of an action: the caller must run [`advertise`].
pub const ADVERTISE: u32 = u32::MAX;

/// Returns [`ADVERTISE`] for a neighbour solicitation about a VIP. Passes all other neighbour
/// discovery messages.
#[inline(never)]
#[unsafe(export_name = "announce_discovery")]
pub extern "C" fn discovery(ctx: *mut xdp_md) -> Packed {
    try_discovery(&XdpContext::new(ctx)).pack()
}

/// [`discovery`] for an skb.
#[inline(never)]
#[unsafe(export_name = "announce_discovery_skb")]
pub extern "C" fn discovery_skb(skb: *mut __sk_buff) -> Packed {
    try_discovery(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_discovery<F: Frame>(frame: &F) -> Result<u32, DropReason> {
    let ip: *mut Ipv6 = frame.header(NETWORK)?;
    let Ok(neighbour) = frame.header::<Neighbour>(TRANSPORT_V6) else {
        return Ok(F::PASS);
    };
    // SAFETY: `header` checked the bounds, and any bytes are headers.
    let (neighbour, words) = unsafe { (*neighbour, Neighbour::target(neighbour)) };
    let config = config::get()?;
    let Some(uplink) = lookup::uplink(frame.ifindex()) else {
        return Ok(F::PASS);
    };
    let target = Address { words };
    let is_ours =
        neighbour.kind == Neighbour::SOLICITATION || neighbour.kind == Neighbour::ADVERTISEMENT;
    if !is_ours || !lookup::is_announced_on(config, target, uplink) {
        return Ok(F::PASS);
    }
    // SAFETY: as above. Read after the lookups, the header takes no stack.
    let ip = unsafe { *ip };
    if ip.hop_limit != HOP_LIMIT {
        return Ok(F::PASS);
    }
    let Some(link_address) = options(frame, &ip, neighbour.kind) else {
        return Ok(F::PASS);
    };
    if neighbour.kind == Neighbour::ADVERTISEMENT {
        if link_address != [0; 6] && link_address != uplink.mac {
            record_conflict::<F>(target, link_address);
        }
        return Ok(F::PASS);
    }
    let (source, destination) = (ip.source, ip.destination);
    // A sender that has no address yet (RFC 4862 §5.4.2) must address the solicited-node group and
    // omit its link-layer address (RFC 4861 §7.1.1).
    if source == [0; 4] {
        let [first, second, third, _] = destination;
        if [first, second, third] != SOLICITED_NODE || link_address != [0; 6] {
            return Ok(F::PASS);
        }
    }
    Ok(ADVERTISE)
}

/// The link-layer address in a message's options, or zero if there is none. Returns `None` for an
/// invalid (RFC 4861 §7.1) or unusually long message, which is left to the stack.
#[inline(always)]
fn options<F: Frame>(frame: &F, ip: &Ipv6, kind: u8) -> Option<[u8; 6]> {
    let wanted = if kind == Neighbour::SOLICITATION {
        LinkAddress::SOURCE
    } else {
        LinkAddress::TARGET
    };
    let length = usize::from(u16::from_be(ip.payload_length_be));
    let units = length / UNIT;
    if length % UNIT != 0
        || !(NEIGHBOUR_UNITS..=NEIGHBOUR_UNITS + OPTION_UNITS_MAX).contains(&units)
    {
        return None;
    }
    let (source, destination) = (ip.source, ip.destination);
    let mut sum = Address { words: source }.sum()
        + Address { words: destination }.sum()
        + u64::from((length as u32).to_be())
        + u64::from(u32::from(protocol::ICMPV6).to_be());
    let mut link_address = [0; 6];
    // The units that remain of the current header or option.
    let mut inside = NEIGHBOUR_UNITS;
    for index in 0..NEIGHBOUR_UNITS + OPTION_UNITS_MAX {
        if index >= units {
            break;
        }
        let unit: Unit = read!(frame, TRANSPORT_V6 + index * UNIT, else return None);
        let words = unit.0;
        for word in words {
            sum += u64::from(word);
        }
        if inside == 0 {
            let [kind, length] = words[0].to_ne_bytes();
            if length == 0 {
                return None;
            }
            if kind == wanted && length == 1 {
                let [a, b] = words[1].to_ne_bytes();
                let [c, d] = words[2].to_ne_bytes();
                let [e, f] = words[3].to_ne_bytes();
                link_address = [a, b, c, d, e, f];
            }
            inside = usize::from(length);
        }
        inside -= 1;
    }
    (inside == 0 && checksum::fold(sum) == u16::MAX).then_some(link_address)
}

/// Turns a solicitation into its advertisement. It is separate from [`discovery`] and reads the
/// solicitation again, because both together exceed the stack limit.
#[inline(never)]
#[unsafe(export_name = "announce_advertise")]
pub extern "C" fn advertise(ctx: *mut xdp_md) -> Packed {
    try_advertise(&XdpContext::new(ctx)).pack()
}

/// [`advertise`] for an skb.
#[inline(never)]
#[unsafe(export_name = "announce_advertise_skb")]
pub extern "C" fn advertise_skb(skb: *mut __sk_buff) -> Packed {
    try_advertise(&TcContext::new(skb)).pack()
}

#[inline(always)]
fn try_advertise<F: Frame>(frame: &F) -> Result<u32, DropReason> {
    const LENGTH: usize = mem::size_of::<Neighbour>() + mem::size_of::<LinkAddress>();
    let Some(uplink) = lookup::uplink(frame.ifindex()) else {
        return Ok(F::PASS);
    };
    frame.resize((TRANSPORT_V6 + LENGTH) as u32)?;
    let ethernet: *mut Ethernet = frame.header(0)?;
    let ip: *mut Ipv6 = frame.header(NETWORK)?;
    let message: *mut Neighbour = frame.header(TRANSPORT_V6)?;
    let option: *mut LinkAddress = frame.header(TRANSPORT_V6 + mem::size_of::<Neighbour>())?;
    // SAFETY: `header` checked the bounds.
    let (requester, (source, _), target) = unsafe {
        (
            (*ethernet).source,
            Ipv6::addresses(ip),
            Neighbour::target(message),
        )
    };
    let target = Address { words: target };
    // If the requester has no address, the reply goes to all nodes (RFC 4861 §7.2.4).
    let (destination, mac, flags) = if source == [0; 4] {
        (ALL_NODES, ALL_NODES_MAC, Neighbour::OVERRIDE)
    } else {
        let flags = Neighbour::SOLICITED | Neighbour::OVERRIDE;
        (source, requester, flags)
    };
    let mut advertisement = Neighbour {
        kind: Neighbour::ADVERTISEMENT,
        code: 0,
        checksum: 0,
        flags,
        reserved: [0; 3],
        target: target.words,
    };
    let link_address = LinkAddress {
        kind: LinkAddress::TARGET,
        length: 1,
        mac: uplink.mac,
    };
    let [a, b, c, d, e, f] = uplink.mac;
    let words = [
        [Neighbour::ADVERTISEMENT, 0],
        [flags, 0],
        [LinkAddress::TARGET, 1],
        [a, b],
        [c, d],
        [e, f],
    ];
    // The target counts twice: as the source address and in the message.
    let mut sum = 2 * target.sum()
        + Address { words: destination }.sum()
        + u64::from((LENGTH as u32).to_be())
        + u64::from(u32::from(protocol::ICMPV6).to_be());
    for word in words {
        sum += u64::from(u16::from_ne_bytes(word));
    }
    advertisement.checksum = !checksum::fold(sum);
    // SAFETY: as above.
    unsafe {
        Ethernet::readdress(ethernet, mac, uplink.mac);
        *ip = Ipv6 {
            version_class_label_be: (6_u32 << 28).to_be(),
            payload_length_be: (LENGTH as u16).to_be(),
            next_header: protocol::ICMPV6,
            hop_limit: HOP_LIMIT,
            source: target.words,
            destination,
        };
        *message = advertisement;
        *option = link_address;
    }
    stats::count(Counter::NeighbourAnswered);
    Ok(frame.send_back())
}

/// Records that another host has announced one of this node's VIPs. XDP passes such a frame, so it
/// leaves this to TC and needs one map less.
#[inline(always)]
fn record_conflict<F: Frame>(vip: Address, mac: [u8; 6]) {
    if F::IS_XDP {
        return;
    }
    let entry = ConflictEntry {
        seen_jiffies: kernel::jiffies(),
        mac,
        padding: 0,
    };
    // An LRU map evicts when full. If the insert still fails, the next announcement retries.
    let _ = CONFLICTS.insert(&vip, &entry, u64::from(BPF_ANY));
}
