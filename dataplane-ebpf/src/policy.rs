//! Enforces network policies for pods and for the node itself.
//!
//! A subject's outgoing packets are checked before any translation, and its incoming packets after
//! all translation. An allowed flow is recorded in the subject's sending direction, with its
//! initiator, so that replies pass. The entry is valid for one revision of the rules. Denied flows
//! are not recorded.
//!
//! If the rules do not allow a pod's packet to a ClusterIP, they decide again for the backend that
//! is picked, as they do for a socket that was translated.
//!
//! [`recognize`] finds the flow and its entry, then [`evaluate`] looks for a rule. A pod without
//! policies pays for one flag test. [`tiers`] decides for subjects with cluster rules, names or audit mode.
//! [`node`] tells which packets are the node's own, and [`icmp`] tells the types of ICMP apart.
//! [`translated`] tells which flows only borrow the node's address.

mod icmp;
mod node;
mod tiers;
mod translated;

use aya_ebpf::bindings::{__sk_buff, BPF_ANY, BPF_F_CURRENT_NETNS, BPF_NOEXIST, bpf_sock_tuple};
use aya_ebpf::helpers::{bpf_sk_release, bpf_skc_lookup_tcp};
use aya_ebpf::maps::lpm_trie::Key;
use aya_ebpf::programs::TcContext;
use core::mem;
use fairlead_dataplane_common::tiers::{
    NODE_DNS_PORT, SUBJECT_CHECKS_NODE, SUBJECT_TIERED, TAG_MASK,
};
use fairlead_dataplane_common::{
    Address, BACKEND_EMPTY, BEGUN_AT_SHIFT, BEGUN_BY_NODE, BEGUN_BY_PEER, BEGUN_BY_SUBJECT,
    CONFIG_NODE_SUBJECT, DropReason, EndpointKey, FLOW_OUTSIDE, FlowKey, POD_SUBJECT,
    POLICY_EGRESS, POLICY_PEER_ANY, POLICY_PEER_CLASS, POLICY_PEER_IDENTITY, PodEntry, PolicyFlow,
    PolicyKey, PolicyValue, ROUTE_SERVICES, RULE_DENIED, RuleKey, SUBJECT_ISOLATED_EGRESS,
    SUBJECT_ISOLATED_INGRESS, SUBJECT_NODE, SUBJECT_NODE_PORTS, SubjectEntry, UPLINK_SIDE,
    protocol,
};

use crate::frame::{Frame, is_forwarded, pull};
use crate::header::Tcp;
use crate::maps::{
    BACKENDS, IDENTITIES, NEWCOMERS, POLICIES, POLICY_BLOCKS, POLICY_COUNTS, POLICY_FLOWS, REPLIES,
    SUBJECTS,
};
use crate::packed::{Pack, Packed, Unpack};
use crate::parse::{self, Family, HEADERS, Shape};
use crate::stage::{Next, Stage};
use crate::{
    bandwidth, config, fragment, history, kernel, lookup, nat, receiver, scratch, sctp, snat,
};

/// The idle timeout of a connectionless flow. It equals Linux's timeout for UDP flows with replies
/// (`nf_conntrack_udp_timeout_stream`).
const IDLE_MAX_NS: u64 = 120_000_000_000;
/// The minimum interval between updates of an entry's timestamp.
const SEEN_EVERY_NS: u64 = 1_000_000_000;

/// `TCP_LISTEN` of include/net/tcp_states.h.
const LISTENING: u32 = 10;

/// Result of [`recognize`]: the packet passes. Any other result is a request for [`evaluate`], made
/// of the flags below.
const ALLOWED: u32 = 0;
/// If the peer has the node's address, it has it only by translation.
const BORROWED: u32 = 2;
/// The rules must be evaluated. The lowest bit names the flow's initiator.
const EVALUATE: u32 = 4;
/// Record the flow if it is allowed.
const RECORD: u32 = 8;
/// The start of the connection was not seen.
const MIDWAY: u32 = 16;
/// If the rules refuse a ClusterIP, a backend may be picked for them to decide on.
const MAY_PICK: u32 = 32;
/// The flow has an entry of an earlier revision.
const KNOWN: u32 = 64;
/// With [`MIDWAY`]: the segment does not show that the pod has such a connection, because the pod receives it, or it
/// is a reset. An entry with the pod as the client would later let a SYN cookie past the rules for ingress.
const STRAY: u32 = 128;
/// The bits that hold the slot of that backend.
const BACKEND: u32 = u32::MAX << BEGUN_AT_SHIFT;

/// Checks and counts a packet that a pod sends, before any translation. Returns [`Next::PASS`] or
/// [`Stage::PickForPolicy`].
#[inline(always)]
pub fn check_pod_egress(ctx: &TcContext, pod: &PodEntry) -> Result<Next, DropReason> {
    let checked = decide_pod_egress(ctx, pod);
    if !matches!(checked, Ok(next) if next.is(Stage::PickForPolicy)) {
        history::sent(ctx, &checked);
    }
    checked
}

#[inline(always)]
fn decide_pod_egress(ctx: &TcContext, pod: &PodEntry) -> Result<Next, DropReason> {
    if pod.flags & POD_SUBJECT == 0 {
        return Ok(Next::PASS);
    }
    match recognize(ctx.skb.skb, ctx.ifindex(), true).unpack()? {
        ALLOWED => Ok(Next::PASS),
        // A flow's entry names no subject, so one with a forged source would hold for that address's owner.
        request if request & RECORD != 0 && !crate::pod::may_send_saved_flow(pod) => {
            Err(DropReason::Spoofed)
        }
        request => evaluate(ctx.skb.skb, ctx.ifindex(), request | MAY_PICK).unpack_skb(),
    }
}

/// Runs [`Stage::AdmitBackend`]: checks a pod's saved flow against the saved pick.
#[inline(always)]
pub fn admit_backend(ctx: &TcContext) -> Result<Next, DropReason> {
    let slot = scratch::current_query()?.found.backend_slot();
    let request = EVALUATE | RECORD | BEGUN_BY_SUBJECT | slot << BEGUN_AT_SHIFT;
    let checked = evaluate(ctx.skb.skb, ctx.ifindex(), request).unpack();
    history::sent(ctx, &checked);
    checked?;
    Ok(Stage::PodForward.into())
}

/// Runs [`Stage::Admit`]: checks the receiver's policies and redirects the packet into the pod. Only a packet
/// that came by an uplink `may_be_masqueraded`.
#[inline(always)]
pub fn admit(ctx: &TcContext, may_be_masqueraded: bool) -> Result<Next, DropReason> {
    if receiver::is_subject(ctx)
        && let Err(reason) = if may_be_masqueraded {
            translated::check(ctx.skb.skb, receiver::ifindex(ctx))
        } else {
            check(ctx.skb.skb, receiver::ifindex(ctx), false)
        }
    {
        history::received(ctx, &Err::<(), _>(reason));
        return Err(reason);
    }
    history::received(ctx, &Ok(()));
    Ok(bandwidth::deliver(ctx))
}

/// Runs [`Stage::AdmitNode`]: checks the node's policies for a packet to the host's stack.
#[inline(always)]
pub fn admit_to_node(ctx: &TcContext) -> Result<Next, DropReason> {
    if node::is_covered(ctx.skb.skb, false)? {
        check(ctx.skb.skb, SUBJECT_NODE, false)?;
    }
    Ok(Next::PASS)
}

/// Runs [`Stage::AdmitNodePort`]: checks the saved flow against the policies that cover node ports.
#[inline(always)]
pub fn admit_to_node_port(ctx: &TcContext) -> Result<Next, DropReason> {
    let query = scratch::current_query()?;
    // As for the node itself, other nodes always pass, and so does everybody while there are no rules.
    if subject(SUBJECT_NODE_PORTS).is_some() && !lookup::is_node(query.flow.source) {
        // The check overwrites the saved flow, and no delivery is pending yet.
        query.delivery.flow = query.flow;
        check(ctx.skb.skb, SUBJECT_NODE_PORTS, false)?;
        let query = scratch::current_query()?;
        query.flow = query.delivery.flow;
    }
    Ok(Stage::Resolve.into())
}

/// [`admit`] for a program without the policies' maps. If the receiver is a subject or limited,
/// [`Stage::Admit`] remains. Any other `next` remains too.
#[inline(always)]
pub fn admit_or_defer(ctx: &TcContext, next: Next) -> Next {
    if next.is(Stage::Admit) && receiver::is_plain(ctx) {
        history::received(ctx, &Ok(()));
        kernel::redirect_to_peer(receiver::ifindex(ctx))
    } else {
        next
    }
}

/// Like [`admit_or_defer`], but a packet for the host's stack may also need [`Stage::AdmitNode`].
#[inline(always)]
pub fn admit_or_defer_from_uplink(ctx: &TcContext, next: Next) -> Result<Next, DropReason> {
    if next == Next::PASS && config::get()?.has(CONFIG_NODE_SUBJECT) {
        return Ok(Stage::AdmitNode.into());
    }
    Ok(admit_or_defer(ctx, next))
}

/// Checks the node's policies for a packet that leaves through an uplink.
#[inline(always)]
pub fn check_node_egress(skb: *mut __sk_buff) -> Result<(), DropReason> {
    if !config::get()?.has(CONFIG_NODE_SUBJECT) {
        return Ok(());
    }
    // A forwarded packet has the node's address only by translation, as a pod's reply from a node port.
    if !is_forwarded(skb) {
        if node::is_covered(skb, true)? {
            check(skb, SUBJECT_NODE, true)?;
        }
    } else if came_by_side(skb)
        && node::is_covered(skb, true).unwrap_or(false)
        && let Ok(request) = recognize(skb, SUBJECT_NODE, true).unpack()
        && request & (RECORD | MIDWAY | KNOWN) == RECORD
    {
        record_forwarded();
    }
    Ok(())
}

/// Whether an outgoing packet was forwarded from a side interface.
#[inline(always)]
fn came_by_side(skb: *mut __sk_buff) -> bool {
    // SAFETY: the context is the program's own.
    let ifindex = unsafe { (*skb).ingress_ifindex };
    lookup::uplink(ifindex).is_some_and(|entry| entry.flags & UPLINK_SIDE != 0)
}

/// Lets in the replies to the saved flow, which the host has masqueraded for a container or a VPN's client. They are
/// addressed to the node, but its rules do not apply to what it forwards.
#[inline(never)]
fn record_forwarded() {
    let _ = record_flow(SUBJECTS.get_ptr(SUBJECT_NODE), BEGUN_BY_NODE, 0);
}

/// Checks and counts a packet that the host's stack sends to a pod. The host's own processes may reach
/// every pod, from any address. Forwarded packets get the normal check.
#[inline(always)]
pub fn from_host(ctx: &TcContext, pod: Option<&PodEntry>, next: Next) -> Result<Next, DropReason> {
    let checked = decide_from_host(ctx, pod, next);
    history::received(ctx, &checked);
    checked
}

#[inline(always)]
fn decide_from_host(
    ctx: &TcContext,
    pod: Option<&PodEntry>,
    next: Next,
) -> Result<Next, DropReason> {
    let ifindex = ctx.ifindex();
    if pod.is_none_or(|pod| pod.flags & POD_SUBJECT == 0) {
        return Ok(next);
    }
    pull(ctx, HEADERS)?;
    if Family::of(ctx.ethertype()?).is_none() {
        return Ok(next);
    }
    let skb = ctx.skb.skb;
    let request = recognize(skb, ifindex, false).unpack()?;
    // SAFETY: the context is the program's own.
    if request == ALLOWED || unsafe { (*skb).ingress_ifindex } != 0 {
        evaluate_if_needed(skb, ifindex, request)?;
    } else if request & (MIDWAY | KNOWN) == 0
        || !config::get()?.is_own(&scratch::current_flow()?.destination)
    {
        // Otherwise the node may be replying on a flow that a rule now denies to the pod.
        record_flow(SUBJECTS.get_ptr(ifindex), BEGUN_BY_NODE, 0)?;
    }
    Ok(next)
}

#[inline(always)]
fn check(skb: *mut __sk_buff, subject_id: u32, sends: bool) -> Result<(), DropReason> {
    let request = recognize(skb, subject_id, sends).unpack()?;
    evaluate_if_needed(skb, subject_id, request)
}

#[inline(always)]
fn evaluate_if_needed(
    skb: *mut __sk_buff,
    subject_id: u32,
    request: u32,
) -> Result<(), DropReason> {
    if request != ALLOWED {
        evaluate(skb, subject_id, request).unpack()?;
    }
    Ok(())
}

/// Saves the flow of a packet that a subject sends or receives, and checks whether it is already
/// allowed.
#[inline(never)]
#[unsafe(export_name = "policy_recognize")]
extern "C" fn recognize(skb: *mut __sk_buff, subject_id: u32, sends: bool) -> Packed {
    try_recognize(&TcContext::new(skb), subject_id, sends).pack()
}

#[inline(always)]
fn try_recognize(ctx: &TcContext, subject_id: u32, sends: bool) -> Result<u32, DropReason> {
    let config = config::get()?;
    let subject = subject(subject_id);
    let packet = &parse::with_sctp(ctx, subject.map_or(0, |subject| subject.vpc))?;
    if packet.shape == Shape::Discovery {
        return Ok(ALLOWED);
    }
    let (own, peer) = if sends {
        (&packet.flow.source, &packet.flow.destination)
    } else {
        (&packet.flow.destination, &packet.flow.source)
    };
    if subject_id != SUBJECT_NODE {
        let checks_node = match subject {
            Some(subject) => subject.flags & SUBJECT_CHECKS_NODE != 0,
            None => sends && !needs_no_rules(packet),
        } && packet.shape != Shape::Error;
        // A forwarded packet may have the node's address by translation. `translated` finds that out.
        let is_node = config.is_own(peer)
            && (sends || packet.shape == Shape::Error || !is_forwarded(ctx.skb.skb));
        // Only link-scoped messages lack an address. The spoofing check drops any others.
        if is_node && !checks_node || own == peer || own.is_unspecified() {
            return Ok(ALLOWED);
        }
    }
    let Some(subject) = subject else {
        // A node fails open, because an isolated node could not receive its rules.
        return if subject_id == SUBJECT_NODE {
            Ok(ALLOWED)
        } else {
            Err(DropReason::PolicyUnknown)
        };
    };
    let sender = if sends {
        BEGUN_BY_SUBJECT
    } else {
        BEGUN_BY_PEER
    };
    let mut request = EVALUATE | RECORD | sender;
    let flow = match packet.shape {
        Shape::FirstFragment | Shape::LaterFragment => match fragment::flow(ctx, packet)? {
            Some(flow) => {
                // Such a SYN would pass by an entry that a stray segment has left.
                fragment::refuse_syn(ctx, packet)?;
                fragment::record_ports(ctx, packet, &flow)?;
                flow
            }
            None if protocol::has_ports(packet.flow.protocol) => {
                return Err(fragment::unknown(packet));
            }
            None => packet.flow,
        },
        Shape::Error => {
            // An error's receiver sent the quoted packet, and probably initiated the flow.
            request = EVALUATE | sender ^ BEGUN_BY_PEER;
            parse::quoted(ctx, packet)?.unwrap_or(packet.flow)
        }
        // Port 0 belongs to no connection. Its entry would also hold for all segments behind IPv4 options.
        Shape::Ports
            if packet.flow.protocol == protocol::TCP
                && !packet.opens
                && packet.flow.destination_port_be != 0 =>
        {
            request |= MIDWAY;
            if subject_id != SUBJECT_NODE && (!sends || packet.tcp_flags & Tcp::RST != 0) {
                request |= STRAY;
            }
            packet.flow
        }
        _ => packet.flow,
    };
    if sends && subject_id == SUBJECT_NODE && is_translated(&flow) {
        return Ok(ALLOWED);
    }
    let saved = scratch::current_flow()?;
    *saved = if sends { flow } else { flow.reversed() };
    icmp::add_type(ctx, packet, saved)?;
    if packet.opens {
        return Ok(request);
    }
    let Some(entry) = POLICY_FLOWS.get_ptr_mut(&*saved) else {
        return Ok(request);
    };
    let now = kernel::coarse_ns();
    // SAFETY: the kernel keeps a removed element readable until the program has ended. Racing CPUs
    // write nearly the same time.
    let entry = unsafe { &mut *entry };
    // Another CPU's clock may be ahead.
    let idle = now.saturating_sub(entry.seen_ns);
    if idle > IDLE_MAX_NS && !protocol::has_connections(flow.protocol) {
        return Ok(request);
    }
    // The host also answers forged packets, so its entry admits only what the host itself sends to the pod.
    if entry.begun_by == BEGUN_BY_NODE
        && !sends
        && subject_id != SUBJECT_NODE
        && is_forwarded(ctx.skb.skb)
    {
        return Ok(request);
    }
    if idle > SEEN_EVERY_NS {
        entry.seen_ns = with_tag(now, entry.seen_ns as u32);
    }
    if entry.revision == subject.revision || entry.begun_by == BEGUN_BY_NODE {
        return Ok(ALLOWED);
    }
    Ok(EVALUATE | RECORD | KNOWN | entry.begun_by & (BEGUN_BY_PEER | BACKEND))
}

/// Whether a pod whose rules are unknown may send a packet to its node. That holds for the DNS, for ICMP, and for
/// segments that open no connection, such as the replies to probes.
#[inline(always)]
fn needs_no_rules(packet: &parse::Packet) -> bool {
    let is_dns = packet.flow.destination_port_be == NODE_DNS_PORT.to_be();
    match packet.flow.protocol {
        protocol::TCP => packet.shape == Shape::Ports && (is_dns || !packet.opens),
        protocol::UDP => packet.shape == Shape::Ports && is_dns,
        other => other == protocol::ICMP || other == protocol::ICMPV6,
    }
}

/// Looks for a rule that allows the saved flow, and records the flow.
#[inline(never)]
#[unsafe(export_name = "policy_evaluate")]
extern "C" fn evaluate(skb: *mut __sk_buff, subject_id: u32, request: u32) -> Packed {
    try_evaluate(&TcContext::new(skb), subject_id, request).pack()
}

#[inline(always)]
fn try_evaluate(ctx: &TcContext, subject_id: u32, request: u32) -> Result<Next, DropReason> {
    // Copy the subject, so that the entry gets the old revision if the rules change meanwhile.
    let subject = *subject(subject_id).ok_or(DropReason::PolicyUnknown)?;
    let flow = scratch::current_flow()?;
    let mut begun_by = request & BEGUN_BY_PEER;
    if request & MIDWAY != 0 && (subject_id == SUBJECT_NODE || subject.namespace != 0) {
        begun_by = if is_listening(ctx, &subject, flow) {
            BEGUN_BY_PEER
        } else {
            BEGUN_BY_SUBJECT
        };
    }
    let is_egress = begun_by == BEGUN_BY_SUBJECT;
    let (mut peer, mut peer_port_be) = (&flow.destination, flow.destination_port_be);
    let mut is_exempt = false;
    if let Some(backend) = BACKENDS.get(request >> BEGUN_AT_SHIFT)
        && backend.state != BACKEND_EMPTY
    {
        (peer, peer_port_be) = (&backend.address, backend.port_be);
        is_exempt = config::get()?.is_own(peer) || peer.difference(&flow.source) == 0;
    }
    let is_node = config::get()?.is_own(peer) && request & BORROWED == 0;
    if is_node
        && request & (RECORD | BACKEND) == RECORD
        && (subject.flags & SUBJECT_CHECKS_NODE == 0 || request & KNOWN != 0 && !is_egress)
        && subject_id != SUBJECT_NODE
    {
        // A new entry would also hold for a masqueraded pod that has this port, or gets it later.
        return Ok(Next::PASS);
    }
    let (isolated, flags, port_be, reason) = if is_egress {
        let port_be = peer_port_be;
        (
            SUBJECT_ISOLATED_EGRESS,
            POLICY_EGRESS,
            port_be,
            DropReason::PolicyEgress,
        )
    } else {
        let port_be = flow.source_port_be;
        (
            SUBJECT_ISOLATED_INGRESS,
            0,
            port_be,
            DropReason::PolicyIngress,
        )
    };
    let port_be = icmp::port_be(flow).unwrap_or(port_be);
    let mut tag = 0;
    if subject_id == SUBJECT_NODE && is_egress && lookup::is_other_node(*peer) {
        // The node reaches other nodes from any of its addresses. The entry lets their replies in.
    } else if subject.flags & SUBJECT_TIERED != 0 {
        let request = request & !BEGUN_BY_PEER | begun_by;
        tag = tiers::judge(&subject, peer, port_be, request, is_node).unpack()?;
        if tag == tiers::PICK {
            return Ok(Stage::PickForPolicy.into());
        }
    } else if subject.flags & isolated != 0 && !is_exempt {
        let key = PolicyKey {
            subject: subject.identity,
            peer: [0; 2],
            flags,
            protocol: flow.protocol,
            port_be,
        };
        let rule = rule(key, flow, peer);
        let may_pick = is_egress && request & (MAY_PICK | RECORD) == MAY_PICK | RECORD;
        if rule.is_none() && may_pick && is_for_cluster_ip(flow) {
            return Ok(Stage::PickForPolicy.into());
        }
        let counted = RuleKey {
            subject: subject.identity,
            rule: rule.map_or([RULE_DENIED, is_egress.into()], |rule| *rule),
        };
        count(&counted);
        if rule.is_none() {
            return Err(reason);
        }
    }
    if request & RECORD != 0 && (request & STRAY == 0 || begun_by == BEGUN_BY_PEER) {
        record_flow(Some(&raw const subject), begun_by | request & BACKEND, tag)?;
    }
    Ok(Next::PASS)
}

#[inline(always)]
fn is_for_cluster_ip(flow: &FlowKey) -> bool {
    lookup::route(flow.vpc, flow.destination).is_some_and(|route| route.kind == ROUTE_SERVICES)
        || sctp::is_for_service(flow)
}

/// The rule that allows `flow` with `peer` at its other end. This function fills in the peer of
/// `key`.
///
/// It returns a reference, so that `None` leaves nothing undefined. Otherwise the compiler shifts a
/// register that still holds a pointer, which Linux 6.1 rejects.
#[inline(always)]
fn rule(mut key: PolicyKey, flow: &FlowKey, peer: &Address) -> Option<&'static PolicyValue> {
    let flags = key.flags;
    key.flags = flags | POLICY_PEER_ANY;
    if let Some(rule) = POLICIES.get(Key::new(PolicyKey::BITS, key)) {
        return Some(rule);
    }
    if let Some(identity) = identity(flow, peer) {
        key.flags = flags | POLICY_PEER_IDENTITY;
        key.peer = identity;
        if let Some(rule) = POLICIES.get(Key::new(PolicyKey::BITS, key)) {
            return Some(rule);
        }
    }
    key.peer = *POLICY_BLOCKS.get(Key::new(128, *peer))?;
    key.flags = flags | POLICY_PEER_CLASS;
    POLICIES.get(Key::new(PolicyKey::BITS, key))
}

/// The peer's identity, if the peer is a pod.
#[inline(always)]
fn identity(flow: &FlowKey, peer: &Address) -> Option<[u32; 2]> {
    if flow.vpc != 0 && is_from_outside(flow) {
        return None;
    }
    let key = EndpointKey {
        address: *peer,
        vpc: flow.vpc,
    };
    // SAFETY: the eight bytes are copied at once. After a concurrent update the revision changes
    // too, so the flow is evaluated again.
    unsafe { IDENTITIES.get(&key) }.copied()
}

/// Whether the peer reached a VIP from outside the subject's VPC. Inside the VPC, its address may
/// belong to an unrelated pod.
#[inline(always)]
fn is_from_outside(flow: &FlowKey) -> bool {
    let entry = REPLIES.get_ptr(flow).or_else(|| NEWCOMERS.get_ptr(flow));
    // SAFETY: the kernel keeps a removed element readable until the program has ended.
    entry.is_some_and(|entry| unsafe { (*entry).marks & FLOW_OUTSIDE != 0 })
}

/// Records the saved flow as allowed at the subject's revision.
#[inline(always)]
fn record_flow(
    subject: Option<*const SubjectEntry>,
    begun_by: u32,
    tag: u32,
) -> Result<(), DropReason> {
    let Some(subject) = subject else {
        return Ok(());
    };
    let flow = PolicyFlow {
        // SAFETY: the kernel keeps a removed element readable until the program has ended.
        revision: unsafe { (*subject).revision },
        begun_by,
        seen_ns: with_tag(kernel::coarse_ns(), tag),
    };
    let key = &*scratch::current_flow()?;
    // A busy client reuses its ports, and an insert costs several lookups.
    if let Some(entry) = POLICY_FLOWS.get_ptr_mut(key) {
        // SAFETY: the kernel keeps a removed element readable until the program has ended. A racing CPU may
        // read a mixture of both entries, and each allows the flow.
        unsafe { *entry = flow };
    } else {
        // An LRU map evicts when full. If the insert still fails, the next packet is evaluated again.
        let _ = POLICY_FLOWS.insert(key, &flow, u64::from(BPF_ANY));
    }
    Ok(())
}

/// [`PolicyFlow::seen_ns`] for a time and a name's tag.
#[inline(always)]
fn with_tag(now_ns: u64, tag: u32) -> u64 {
    now_ns & !u64::from(TAG_MASK) | u64::from(tag & TAG_MASK)
}

/// Counts a connection for the rule that decided it.
#[inline(always)]
fn count(key: &RuleKey) {
    if let Some(count) = POLICY_COUNTS.get_ptr_mut(key) {
        // SAFETY: the pointer is to a live map element. A race between CPUs can only lose a count.
        unsafe { *count += 1 };
    } else {
        // `&1` would go into a section of constants, which counts as one more map.
        let first = 1;
        // An LRU map evicts when full.
        let _ = POLICY_COUNTS.insert(key, &first, u64::from(BPF_NOEXIST));
    }
}

/// Whether a socket listens at the subject's end of a TCP flow. If so, the peer is the client.
#[inline(always)]
fn is_listening(ctx: &TcContext, subject: &SubjectEntry, flow: &FlowKey) -> bool {
    let namespace = match subject.namespace {
        0 => BPF_F_CURRENT_NETNS as u64,
        number => u64::from(number - 1),
    };
    // SAFETY: the struct holds only integers, so zero is valid.
    let mut tuple: bpf_sock_tuple = unsafe { mem::zeroed() };
    // The source port stays 0, so that no established socket matches.
    let size = if flow.source.is_v4() {
        tuple.__bindgen_anon_1.ipv4.saddr = flow.destination.v4_word();
        tuple.__bindgen_anon_1.ipv4.daddr = flow.source.v4_word();
        tuple.__bindgen_anon_1.ipv4.dport = flow.source_port_be;
        // SAFETY: only the size of the union's field is used.
        unsafe { mem::size_of_val(&tuple.__bindgen_anon_1.ipv4) }
    } else {
        tuple.__bindgen_anon_1.ipv6.saddr = flow.destination.words;
        tuple.__bindgen_anon_1.ipv6.daddr = flow.source.words;
        tuple.__bindgen_anon_1.ipv6.dport = flow.source_port_be;
        // SAFETY: as above.
        unsafe { mem::size_of_val(&tuple.__bindgen_anon_1.ipv6) }
    };
    // SAFETY: `tuple` has at least `size` bytes and outlives the call. A socket that is found is
    // released at once.
    unsafe {
        let socket = bpf_skc_lookup_tcp(
            ctx.skb.skb.cast(),
            &raw mut tuple,
            size as u32,
            namespace,
            0,
        );
        if socket.is_null() {
            return false;
        }
        let state = (*socket).state;
        bpf_sk_release(socket.cast());
        state == LISTENING
    }
}

#[inline(always)]
fn subject(subject_id: u32) -> Option<&'static SubjectEntry> {
    // SAFETY: the agent never changes an entry in place, and the kernel keeps a removed one
    // readable until the program has ended.
    unsafe { SUBJECTS.get(subject_id) }
}

/// Whether the node is the source only through nat or masquerading. The node's policies do not
/// apply to such flows.
#[inline(always)]
fn is_translated(flow: &FlowKey) -> bool {
    nat::is_port(flow.source_port_be) || snat::is_reply(&flow.reversed())
}
