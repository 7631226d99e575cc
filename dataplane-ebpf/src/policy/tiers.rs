//! Decides on a flow of a subject with cluster rules, names or audit mode.
//! [`fairlead_dataplane_common::tiers`] describes the table.
//!
//! The state of a decision is in [`Inquiry`] and not on the stack. The verifier does not track a map's
//! content, so the paths through the lookups merge again.

use fairlead_dataplane_common::tiers::{
    self, ACCEPT, DENY, HAS_ANYONE, HAS_BLOCKS, HAS_IDENTITIES, HAS_NAMES, Kind, Match,
    NODE_DNS_PORT, OUTSIDER, PASS, SUBJECT_AUDITED, SUBJECT_CHECKS_NODE, SUBJECT_CHECKS_OUTSIDERS,
    TAG_MASK, UNKNOWN_POD, VIEW_AUDITED, VIEW_EGRESS, Value,
};
use fairlead_dataplane_common::{
    Address, BEGUN_BY_PEER, DropReason, EndpointKey, ROUTE_LOCAL, ROUTE_PODS, ROUTE_SERVICES,
    RULE_DENIED, RuleKey, SubjectEntry, identity_words, named, protocol,
};

use super::{BACKEND, KNOWN, MAY_PICK, MIDWAY, RECORD, count, identity};
use crate::maps::{POLICY_FLOWS, POLICY_TIERS};
use crate::packed::{Pack, Packed};
use crate::scratch::inquiry::Inquiry;
use crate::{border, kernel, lookup, observe, reply, scratch, sctp};

/// A result of [`judge`] that is no tag: the rules must decide on a backend of the flow's ClusterIP.
pub(super) const PICK: u32 = TAG_MASK + 1;

/// Decides on the saved flow with `peer` at its other end. The lowest bit of `request` names the initiator.
/// `is_node` says that the peer is the node itself. Returns [`PICK`], or the tag for the flow's entry.
#[inline(never)]
pub(super) fn judge(
    subject: &SubjectEntry,
    peer: &Address,
    port_be: u16,
    request: u32,
    is_node: bool,
) -> Packed {
    try_judge(subject, peer, port_be, request, is_node).pack()
}

#[inline(always)]
fn try_judge(
    subject: &SubjectEntry,
    peer: &Address,
    port_be: u16,
    request: u32,
    is_node: bool,
) -> Result<u32, DropReason> {
    let view = !request & BEGUN_BY_PEER;
    const _: () = assert!(BEGUN_BY_PEER == VIEW_EGRESS);
    if subject.flags & (tiers::all_flags(view) | tiers::all_flags(view | VIEW_AUDITED)) == 0 {
        return Ok(0);
    }
    let inquiry = inquiry().ok_or(DropReason::PolicyUnknown)?;
    let flow = scratch::current_flow()?;
    if is_node {
        let is_dns = port_be == NODE_DNS_PORT.to_be()
            && matches!(flow.protocol, protocol::TCP | protocol::UDP);
        if view != VIEW_EGRESS || is_dns || subject.flags & SUBJECT_CHECKS_NODE == 0 {
            return Ok(0);
        }
    } else if peer.difference(&flow.source) == 0 {
        return Ok(0);
    }
    inquiry.is_node = is_node.into();
    inquiry.key.prefix_len = tiers::Key::BITS;
    inquiry.key.data.subject = subject.identity;
    inquiry.flags = subject.flags;
    inquiry.peer = EndpointKey {
        address: *peer,
        vpc: flow.vpc,
    };
    inquiry.ports = tiers::ports(flow.protocol, port_be);
    inquiry.is_backend = request & BACKEND;
    // A rule may deny the backend, so a service's address alone allows nothing.
    if request & BACKEND == 0 && may_pick(request) && sctp::is_for_service(flow) {
        return Ok(PICK);
    }
    // A segment from the middle of a connection opens none, so even an expired name matches it.
    inquiry.now = 0;
    if request & (MIDWAY | KNOWN) == 0 || flow.protocol != protocol::TCP {
        inquiry.now = named::ticks(kernel::coarse_ns());
    }
    if prepare(inquiry, request) == PICK {
        return Ok(PICK);
    }
    if view != VIEW_EGRESS && inquiry.flags & SUBJECT_CHECKS_OUTSIDERS != 0 {
        identify_outsider(inquiry);
    }
    if decide(inquiry, view) == DENY {
        if request & BACKEND != 0 && may_pick(request) {
            return Ok(PICK);
        }
        count_matches(inquiry, view, DENY);
        return Err(reason(view));
    }
    count_matches(inquiry, view, ACCEPT);
    if inquiry.flags & SUBJECT_AUDITED != 0 {
        if inquiry.tag != 0 {
            inquiry.tag_order = 0;
        }
        let verdict = decide(inquiry, view | VIEW_AUDITED);
        count_matches(inquiry, view | VIEW_AUDITED, verdict);
        if verdict == DENY {
            observe::audited(reason(view));
        }
    }
    Ok(inquiry.tag & TAG_MASK)
}

#[inline(always)]
fn may_pick(request: u32) -> bool {
    request & (MAY_PICK | RECORD | BEGUN_BY_PEER) == MAY_PICK | RECORD
}

#[inline(always)]
fn reason(view: u32) -> DropReason {
    match view & VIEW_EGRESS {
        0 => DropReason::PolicyIngress,
        _ => DropReason::PolicyEgress,
    }
}

/// Finds the peer's identity and the flow's former name. Returns [`PICK`] or 0.
#[inline(never)]
fn prepare(inquiry: &mut Inquiry, request: u32) -> u32 {
    let Ok(flow) = scratch::current_flow() else {
        return 0;
    };
    inquiry.has_identity = 1;
    if let Some(identity) = identity(flow, &inquiry.peer.address) {
        inquiry.identity = identity;
    } else {
        let kind = lookup::route(flow.vpc, inquiry.peer.address).map(|route| route.kind);
        if kind == Some(ROUTE_SERVICES) && request & BACKEND == 0 && may_pick(request) {
            return PICK;
        }
        let is_pod = matches!(kind, Some(ROUTE_LOCAL | ROUTE_PODS));
        inquiry.has_identity = (is_pod && (flow.vpc == 0 || !super::is_from_outside(flow))).into();
        inquiry.identity = identity_words(UNKNOWN_POD);
    }
    (inquiry.tag, inquiry.former_tag, inquiry.tag_order) = (0, 0, u64::MAX);
    if request & KNOWN != 0
        && let Some(entry) = POLICY_FLOWS.get_ptr(&*flow)
    {
        // SAFETY: the kernel keeps a removed element readable until the program has ended.
        inquiry.former_tag = unsafe { (*entry).seen_ns } as u32 & TAG_MASK;
    }
    0
}

/// Gives the client of the saved flow the identity [`OUTSIDER`], if it is one.
#[inline(never)]
fn identify_outsider(inquiry: &mut Inquiry) -> u32 {
    if inquiry.has_identity == 0
        && let Ok(flow) = scratch::current_flow()
        && !reply::came_by_service(flow)
        && !lookup::is_other_node(flow.destination)
        && !border::has_floating_address(flow)
    {
        (inquiry.has_identity, inquiry.identity) = (1, identity_words(OUTSIDER));
    }
    0
}

/// Finds the first matches of one view. Returns [`ACCEPT`] or [`DENY`].
#[inline(never)]
fn decide(inquiry: &mut Inquiry, view: u32) -> u32 {
    inquiry.best = Value::NONE;
    let has = |inquiry: &Inquiry, what: u32| inquiry.flags >> tiers::has_shift(view) & what != 0;
    if has(inquiry, HAS_ANYONE) {
        consult(inquiry, view, Kind::Anyone, 0, 0);
    }
    if has(inquiry, HAS_IDENTITIES) && inquiry.has_identity != 0 {
        let [high, low] = inquiry.identity;
        consult(inquiry, view, Kind::Identity, high, low);
    }
    if has(inquiry, HAS_BLOCKS) {
        inquiry.key.data.data = inquiry.peer.address.words;
        let class = class(inquiry, view);
        if class != 0 {
            consult(inquiry, view, Kind::Class, 0, class);
        }
        if inquiry.is_backend != 0 && inquiry.flags & tiers::isolation(view) != 0 {
            consult_cluster_ip(inquiry, view);
        }
    }
    if has(inquiry, HAS_NAMES) {
        consult_names(inquiry, view);
    }
    let admin = inquiry.best.admin.action();
    if admin < PASS {
        return admin;
    }
    let lower = inquiry.best.lower.action();
    if lower < PASS {
        lower
    } else if inquiry.flags & tiers::isolation(view) != 0 && inquiry.is_node == 0 {
        DENY
    } else {
        ACCEPT
    }
}

/// The class of the address in the inquiry's key, or 0.
#[inline(always)]
fn class(inquiry: &mut Inquiry, view: u32) -> u32 {
    inquiry.key.data.scope = tiers::scope(inquiry.flags, view, Kind::Address);
    POLICY_TIERS.get(&inquiry.key).map_or(0, Value::class)
}

/// Lets the namespace's rules match the ClusterIP itself, as they do for a subject without tiers.
#[inline(never)]
fn consult_cluster_ip(inquiry: &mut Inquiry, view: u32) -> u32 {
    let Ok(flow) = scratch::current_flow() else {
        return 0;
    };
    inquiry.key.data.data = flow.destination.words;
    let class = class(inquiry, view);
    let ports = tiers::ports(flow.protocol, flow.destination_port_be);
    inquiry.key.data.scope = tiers::scope(inquiry.flags, view, Kind::Class);
    inquiry.key.data.data = [0, class, ports, 0];
    if let Some(value) = POLICY_TIERS.get(&inquiry.key) {
        keep_first(&mut inquiry.best.lower, &value.lower);
    }
    0
}

#[inline(never)]
fn consult_names(inquiry: &mut Inquiry, view: u32) -> u32 {
    if inquiry.former_tag != 0 {
        consult(inquiry, view, Kind::Tag, 0, inquiry.former_tag);
    }
    let Some(patterns) = crate::named::patterns(&inquiry.peer) else {
        return 0;
    };
    for slot in &patterns.slots {
        if slot.until == 0 {
            break;
        }
        if slot.until > inquiry.now {
            let [high, low] = slot.pattern;
            consult(inquiry, view, Kind::Pattern, high, low);
        }
    }
    0
}

/// Adds the matches for one way to know the peer.
#[inline(never)]
fn consult(inquiry: &mut Inquiry, view: u32, kind: Kind, high: u32, low: u32) -> u32 {
    inquiry.key.data.scope = tiers::scope(inquiry.flags, view, kind);
    inquiry.key.data.data = [high, low, inquiry.ports, 0];
    let Some(value) = POLICY_TIERS.get(&inquiry.key) else {
        return 0;
    };
    keep_first(&mut inquiry.best.admin, &value.admin);
    keep_first(&mut inquiry.best.lower, &value.lower);
    let order = u64::from(value.admin.order) << 32 | u64::from(value.lower.order);
    if kind as u32 >= Kind::Pattern as u32 && order < inquiry.tag_order {
        (inquiry.tag, inquiry.tag_order) = (tiers::tag([high, low]), order);
    }
    0
}

#[inline(always)]
fn keep_first(best: &mut Match, other: &Match) {
    if other.order < best.order {
        *best = *other;
    }
}

/// Counts the connection for the rules that led to `verdict`.
#[inline(never)]
fn count_matches(inquiry: &Inquiry, view: u32, verdict: u32) -> u32 {
    if inquiry.is_node != 0 && verdict == ACCEPT {
        return 0;
    }
    let Value { admin, lower } = &inquiry.best;
    let mut key = RuleKey {
        subject: tiers::counted_as(inquiry.key.data.subject, view),
        rule: admin.rule,
    };
    if admin.order != Match::NONE.order {
        count(&key);
    }
    if admin.action() < PASS {
        return 0;
    }
    if lower.order != Match::NONE.order {
        key.rule = lower.rule;
    } else if verdict == DENY {
        key.rule = [RULE_DENIED, view & VIEW_EGRESS];
    } else {
        return 0;
    }
    count(&key);
    0
}

#[inline(always)]
fn inquiry() -> Option<&'static mut Inquiry> {
    let scratch = scratch::get()?;
    // SAFETY: the element is this CPU's own, and programs of one CPU do not interleave here.
    Some(unsafe { &mut (*scratch).inquiry })
}
