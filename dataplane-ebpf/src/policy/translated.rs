//! Tells the node's own flows from those that have its address only by masquerading or nat.
//!
//! Such a flow reaches a local pod by a service or by the pod's floating address. The translation's entry names its real client.

use aya_ebpf::bindings::__sk_buff;
use fairlead_dataplane_common::{BEGUN_BY_PEER, DropReason, FlowKey};

use super::{ALLOWED, BORROWED, EVALUATE, evaluate, recognize, record_flow, subject};
use crate::maps::{NAT, SNAT_IN};
use crate::packed::Unpack;
use crate::{border, config, reply, scratch};

/// Checks a packet that an uplink has received for a subject. Only `tc_admit` has space for the maps that this takes.
#[inline(always)]
pub(super) fn check(skb: *mut __sk_buff, subject_id: u32) -> Result<(), DropReason> {
    let request = recognize(skb, subject_id, false).unpack()?;
    if request == ALLOWED {
        return Ok(());
    }
    let borrowed = borrowed() & BORROWED;
    match evaluate(skb, subject_id, request | borrowed).unpack() {
        Err(DropReason::PolicyIngress) if borrowed != 0 && admits_client(skb, subject_id) != 0 => {
            Ok(())
        }
        checked => checked.map(|_| ()),
    }
}

/// Returns [`BORROWED`] if the node has translated the saved flow for another client, else 0.
#[inline(never)]
#[unsafe(export_name = "policy_borrowed")]
extern "C" fn borrowed() -> u32 {
    let Ok(flow) = scratch::current_flow() else {
        return 0;
    };
    if !config::get().is_ok_and(|config| config.is_own(&flow.destination)) {
        return 0;
    }
    let mut key = outer(flow);
    // A service's entry may be left from an earlier flow, so the floating address is tried too.
    if reply::restore_service(flow, &mut key) && has_other_client(&mut key) {
        return BORROWED;
    }
    key = outer(flow);
    BORROWED * u32::from(border::restore_floating(flow, &mut key) && has_other_client(&mut key))
}

/// Returns 1, and records the saved flow, if its client is a masqueraded pod of the subject's VPC that has addressed a
/// service, and the rules admit that pod. They would have seen its own address, had its socket been translated.
#[inline(never)]
#[unsafe(export_name = "policy_admits_client")]
extern "C" fn admits_client(skb: *mut __sk_buff, subject_id: u32) -> u32 {
    let (Ok(flow), Some(&subject)) = (scratch::current_flow(), subject(subject_id)) else {
        return 0;
    };
    let node = flow.destination;
    if replace_by_client() == 0 {
        return 0;
    }
    let request = EVALUATE | BEGUN_BY_PEER;
    let is_admitted = flow.source.difference(&flow.destination) == 0
        || evaluate(skb, subject_id, request).unpack().is_ok();
    flow.destination = node;
    u32::from(is_admitted && record_flow(Some(&raw const subject), BEGUN_BY_PEER, 0).is_ok())
}

/// Returns 1 if the saved flow has such a client, and makes that its peer.
#[inline(never)]
#[unsafe(export_name = "policy_replace_by_client")]
extern "C" fn replace_by_client() -> u32 {
    let Ok(flow) = scratch::current_flow() else {
        return 0;
    };
    let mut key = outer(flow);
    if reply::restore_service(flow, &mut key)
        // SAFETY: the kernel keeps a removed element readable until the program has ended.
        && let Some(entry) = unsafe { SNAT_IN.get(&key) }
        && entry.backend == flow.vpc
        && config::get().is_ok_and(|config| !config.is_own(&entry.address))
    {
        flow.destination = entry.address;
        return 1;
    }
    0
}

/// The saved `flow` outside its VPC, and without ICMP's type.
#[inline(always)]
fn outer(flow: &FlowKey) -> FlowKey {
    FlowKey {
        vpc: 0,
        padding: [0; 3],
        ..*flow
    }
}

/// Whether the `reply` flow of a translation leads to anybody but the node.
#[inline(always)]
fn has_other_client(reply: &mut FlowKey) -> bool {
    // SAFETY: as in `replace_by_client`.
    if let Some(entry) = unsafe { SNAT_IN.get(&*reply) } {
        if entry.backend != 0 || !config::get().is_ok_and(|config| config.is_own(&entry.address)) {
            return true;
        }
        // The uplink's egress masquerades nat's requests as it does the node's own.
        reply.destination_port_be = entry.port_be;
    }
    NAT.get_ptr(&*reply).is_some()
}
