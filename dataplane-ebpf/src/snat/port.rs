//! Allocates source ports for masquerading. See [`fairlead_dataplane_common::masquerade`].
//!
//! TCP ports towards one destination are allocated round robin. The next port is then the one whose
//! connection ended longest ago, so the first attempt usually succeeds. If long-lived connections
//! block it, the search continues at random. Datagrams always get a random port, so that a forger
//! of DNS replies has to guess it.
//!
//! A tenant's pod has a [`block`] in place of the usual range. Its ports are few, so the search tries them all in turn.

use aya_ebpf::bindings::{BPF_ANY, BPF_NOEXIST};
use aya_ebpf::cty::c_void;
use aya_ebpf::helpers::bpf_loop;
use core::ptr;
use fairlead_dataplane_common::maps::{NAT_PORT_MAX, NAT_PORT_MIN, PORT_TURNS_MAX};
use fairlead_dataplane_common::masquerade::{CLOSED, FLOW_UNREPLIED, HELD, OVER, claim};
use fairlead_dataplane_common::tenant_ports::{BLOCK_PORTS, COMMON, NO_BLOCK};
use fairlead_dataplane_common::{Address, FlowEntry, FlowKey, PortPlan, PortTurn, hash, protocol};

use super::{EMPTY, block, reply_key, set_port};
use crate::maps::{NAT, PORT_PLAN, PORT_TURNS, SNAT_IN, SNAT_OUT, SOURCE_PORTS};
use crate::scratch::port_search::Search;
use crate::{atomic, config, kernel, node_port, scratch};

/// The consecutive ports that are tried before the search turns random or takes a closed flow's
/// port.
const IN_TURN: u32 = 8;
/// The attempts in the usual range.
const ATTEMPTS: u32 = 32;
/// The attempts in the further range. With 90 % of the ports taken, one flow in ten billion finds
/// none.
const FURTHER_ATTEMPTS: u32 = 224;
/// The attempts while a destination's ports are known to be exhausted. It limits the CPU cost of a
/// flood.
const EXHAUSTED_ATTEMPTS: u32 = 16;

/// This CPU's search.
#[inline(always)]
pub(super) fn search() -> Option<&'static mut Search> {
    let scratch = scratch::get()?;
    // SAFETY: the element is this CPU's own, programs of one CPU do not interleave here, and no
    // caller keeps the reference after it returns.
    Some(unsafe { &mut (*scratch).port_search })
}

/// Allocates a port of `own` for `flow` and inserts both directions, counting a first packet of
/// `bytes`. Returns 0 if no port is available.
///
/// The steps run in sequence, because the search's callees lie deep in the stack.
#[inline(always)]
pub(super) fn allocate(own: &Address, flow: &FlowKey, bytes: u32) -> u32 {
    if find(prepare(own, flow)) == 0 {
        return 0;
    }
    record(bytes)
}

/// Saves both directions of the flow. Returns the [`hash::wide`] of its reply flow with port 0.
#[inline(never)]
fn prepare(own: &Address, flow: &FlowKey) -> u64 {
    let (Some(search), Ok(config)) = (search(), config::get()) else {
        return 0;
    };
    search.flow = *flow;
    // The two addresses are copied in turn, because each goes through the stack.
    search.reply = reply_key(Address::UNSPECIFIED, flow, 0);
    search.reply.destination = *own;
    hash::wide(&config.seed, &search.reply)
}

/// Finds a port for the saved flow, and inserts its reply entry. Returns 0 if there is none.
///
/// It is a global function, because Linux 6.18 would otherwise check the search again for every path that leads to it.
#[inline(never)]
#[unsafe(export_name = "snat_find_port")]
extern "C" fn find(destination_hash: u64) -> u32 {
    try_find(destination_hash).is_some().into()
}

#[inline(always)]
fn try_find(destination_hash: u64) -> Option<()> {
    let block = block::of_saved_flow();
    let plan = PORT_PLAN.get(0)?;
    let search = search()?;
    search.block = block;
    // A tenant that finds no port must not shorten the others' searches.
    let turns = Turns::of(destination_hash ^ hash::mix(block.into()))?;
    (search.now, search.random) = (kernel::jiffies(), kernel::random());
    search.turn = turns.next();
    search.turn = if search.flow.protocol == protocol::TCP {
        // A secret offset per destination keeps ports unpredictable (RFC 6056 §3.3.4).
        ((destination_hash >> 40) as u32).wrapping_add(search.turn)
    } else {
        search.random
    };
    search.jiffies_per_second = plan.jiffies_per_second;
    search.found_be = 0;
    search.spare_be = 0;
    search.spare_claim = HELD;
    search.offset = 0;
    search.is_further = 0;
    let is_exhausted = turns.are_exhausted(plan, search.now);
    let (length, attempts) = match search.block {
        COMMON => (plan.usual, ATTEMPTS),
        NO_BLOCK => (0, 0),
        _ => (BLOCK_PORTS, BLOCK_PORTS),
    };
    search.length = length;
    run(if is_exhausted { IN_TURN } else { attempts });
    if search.found_be == 0 && search.spare_claim != OVER {
        search.block = COMMON;
        search.length = if block::are_in_use() {
            plan.translated
        } else {
            plan.further
        };
        search.offset = (plan.usual + plan.further).wrapping_sub(search.length);
        search.is_further = 1;
        run(if is_exhausted {
            EXHAUSTED_ATTEMPTS
        } else {
            FURTHER_ATTEMPTS
        });
    }
    if search.found_be == 0 && search.spare_be != 0 && take_over() == 0 {
        // Another CPU took the port first. Skip ahead of it.
        search.turn = search.turn.wrapping_add(IN_TURN);
        run(ATTEMPTS);
        if search.found_be == 0 && search.spare_be != 0 {
            take_over();
        }
    }
    if search.found_be == 0 {
        turns.exhaust(search.now);
        return None;
    }
    Some(())
}

/// Inserts the request's entry for the port that was found, and returns that port or 0.
#[inline(never)]
fn record(bytes: u32) -> u32 {
    let Some(search) = search() else {
        return 0;
    };
    search.entry = FlowEntry {
        address: search.reply.destination,
        port_be: search.found_be,
        seen_jiffies: search.now,
        packets: 1,
        bytes: bytes.into(),
        ..EMPTY
    };
    let inserted = SNAT_OUT.insert(&search.flow, &search.entry, u64::from(BPF_ANY));
    inserted.map_or(0, |()| search.found_be.into())
}

#[inline(always)]
fn run(attempts: u32) {
    // The verifier checks every iteration of a plain loop and the code after each, but a `bpf_loop`
    // callback only once.
    // SAFETY: the callback ignores its context pointer.
    unsafe { bpf_loop(attempts, try_port as *mut c_void, ptr::null_mut(), 0) };
}

/// Reinserts the reply entry of `flow`, which leaves from `own` and `port_be`. Returns 0 if another
/// flow has taken the port, or if the sender is a tenant's and may not have it.
#[inline(never)]
pub(super) fn restore(own: &Address, flow: &FlowKey, port_be: u16) -> u32 {
    let Some(search) = search() else {
        return 0;
    };
    search.flow = *flow;
    let block = block::of_saved_flow();
    let port = u16::from_be(port_be);
    let is_own = block == COMMON || u32::from(port).wrapping_sub(block) < BLOCK_PORTS;
    if !is_own && !(NAT_PORT_MIN..=NAT_PORT_MAX).contains(&port) {
        return 0;
    }
    search.reply = reply_key(*own, flow, port_be);
    search.entry = FlowEntry {
        address: flow.source,
        port_be: flow.source_port_be,
        backend: flow.vpc,
        seen_jiffies: kernel::jiffies(),
        ..EMPTY
    };
    let entered = SNAT_IN.insert(&search.reply, &search.entry, u64::from(BPF_NOEXIST));
    entered.is_ok().into()
}

/// A destination's round-robin state, found by the [`hash::wide`] of its reply flow with port 0.
pub struct Turns(*mut PortTurn);

impl Turns {
    #[inline(always)]
    pub fn of(destination_hash: u64) -> Option<Self> {
        let index = 1 + hash::reduce(hash::narrow(destination_hash), PORT_TURNS_MAX - 1);
        PORT_TURNS.get_ptr_mut(index).map(Self)
    }

    #[inline(always)]
    fn next(&self) -> u32 {
        // SAFETY: the pointer is to an aligned word of a live map element.
        unsafe { atomic::fetch_add(&raw mut (*self.0).next, 1) }
    }

    /// Whether a search failed within the last eighth of a second.
    #[inline(always)]
    pub fn are_exhausted(&self, plan: &PortPlan, now: u64) -> bool {
        // SAFETY: as above.
        let exhausted = unsafe { (*self.0).exhausted_jiffies };
        exhausted != 0 && (now as u32).wrapping_sub(exhausted) < plan.jiffies_per_second / 8
    }

    #[inline(always)]
    pub fn exhaust(&self, now: u64) {
        // SAFETY: as above.
        unsafe { (*self.0).exhausted_jiffies = now as u32 | 1 };
    }
}

/// Tries one port. Returns 1 to end the search.
unsafe extern "C" fn try_port(count: u32, _: *mut c_void) -> i64 {
    let Some(search) = search() else {
        return 1;
    };
    let position = if count < IN_TURN || search.block != COMMON {
        search.turn.wrapping_add(count).checked_rem(search.length)
    } else {
        let mixed = hash::mix(u64::from(search.random) << 32 | u64::from(count));
        Some(hash::reduce(mixed as u32, search.length))
    };
    let port = position.and_then(|position| match search.block {
        COMMON => SOURCE_PORTS.get(search.offset + position).copied(),
        first => Some(first + position),
    });
    let Some(port) = port else {
        return 1;
    };
    let port_be = (port as u16).to_be();
    set_port(&mut search.reply, port_be);
    let Some(entry) = SNAT_IN.get_ptr(&search.reply) else {
        return insert(search).into();
    };
    // SAFETY: the kernel keeps a removed element readable until the program has ended.
    let entry = unsafe { &*entry };
    let quiet = search.now.saturating_sub(entry.seen_jiffies);
    let quiet = quiet.checked_div(search.jiffies_per_second.into());
    let mut claim = claim(
        search.reply.protocol,
        entry.marks,
        quiet.unwrap_or_default() as u32,
    );
    let other = entry.address.difference(&search.flow.source) | entry.backend ^ search.flow.vpc;
    if claim == CLOSED && other == 0 {
        // A peer in TIME-WAIT accepts a new connection from the same host, whose clock has
        // advanced.
        claim = OVER;
    }
    if claim < search.spare_claim {
        search.spare_claim = claim;
        search.spare_be = port_be;
    }
    (claim == OVER).into()
}

/// Inserts the reply entry at a free port. Returns false if the port turns out to be in use.
#[inline(always)]
fn insert(search: &mut Search) -> bool {
    if is_service_port(&search.reply) {
        return false;
    }
    search.entry = FlowEntry {
        address: search.flow.source,
        port_be: search.flow.source_port_be,
        marks: FLOW_UNREPLIED,
        backend: search.flow.vpc,
        seen_jiffies: search.now,
        ..EMPTY
    };
    if SNAT_IN
        .insert(&search.reply, &search.entry, u64::from(BPF_NOEXIST))
        .is_err()
    {
        return false;
    }
    if search.is_further != 0 {
        // nat also inserts first and checks second, so at least one side sees a conflict.
        if NAT.get_ptr(&search.reply).is_some() {
            let _ = SNAT_IN.remove(&search.reply);
            return false;
        }
        if let Some(further) = PORT_TURNS.get_ptr_mut(PortTurn::OF_FURTHER) {
            // SAFETY: a word of a live map element.
            unsafe { (*further).next = 1 };
        }
    }
    search.found_be = search.reply.destination_port_be;
    true
}

/// Whether a local service uses the port and would capture the replies. A host port can be any
/// port.
#[inline(always)]
fn is_service_port(reply: &FlowKey) -> bool {
    config::get().map_or(true, |config| node_port::is_local_service(config, reply))
}

/// Takes the spare port from its flow. Returns 0 if another CPU took it first.
#[inline(never)]
fn take_over() -> u32 {
    search().is_some_and(try_take_over).into()
}

#[inline(always)]
fn try_take_over(search: &mut Search) -> bool {
    let port_be = search.spare_be;
    search.spare_be = 0;
    search.spare_claim = HELD;
    set_port(&mut search.reply, port_be);
    let Some(entry) = SNAT_IN.get_ptr(&search.reply) else {
        return insert(search);
    };
    // SAFETY: as in `try_port`.
    let entry = unsafe { &*entry };
    let is_echo = search.flow.protocol != protocol::TCP && search.flow.protocol != protocol::UDP;
    search.before = search.flow;
    search.before.source = entry.address;
    search.before.vpc = entry.backend;
    search.before.source_port_be = entry.port_be;
    if is_echo {
        search.before.destination_port_be = entry.port_be;
    }
    if SNAT_IN.remove(&search.reply).is_err() {
        return false;
    }
    // The previous flow may already have another port.
    let sent = SNAT_OUT.get_ptr(&search.before);
    // SAFETY: as above.
    if sent.is_some_and(|sent| unsafe { (*sent).port_be } == port_be) {
        let _ = SNAT_OUT.remove(&search.before);
    }
    insert(search)
}

/// Whether `port`, which is below [`SNAT_PORT_MIN`], may have been allocated under the port plan.
///
/// [`SNAT_PORT_MIN`]: fairlead_dataplane_common::maps::SNAT_PORT_MIN
#[inline(always)]
pub(super) fn may_be_given(port: u16, usual_min: u16) -> bool {
    let Some(plan) = PORT_PLAN.get(0) else {
        return false;
    };
    if port >= plan.host_first && port <= plan.host_last {
        return false;
    }
    port >= usual_min
        || PORT_TURNS
            .get(PortTurn::OF_FURTHER)
            .is_some_and(|further| further.next != 0)
}
