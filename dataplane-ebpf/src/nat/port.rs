//! Allocates the node's source ports for nat flows.

use aya_ebpf::bindings::BPF_NOEXIST;
use aya_ebpf::cty::c_void;
use aya_ebpf::helpers::bpf_loop;
use core::ptr;
use fairlead_dataplane_common::maps::{NAT_PORT_MAX, NAT_PORT_MIN};
use fairlead_dataplane_common::masquerade::{HELD, after_reply, after_request, claim, has_ended};
use fairlead_dataplane_common::{
    Address, CONFIG_ADDRESSES, ClientPath, DropReason, NODE_SERVER, NatEntry, SOURCES_VPC, hash,
    protocol,
};

use super::translation;
use crate::header::Tcp;
use crate::maps::{NAT, PORT_PLAN, SNAT_IN, SOURCE_PORTS};
use crate::parse::{Packet, Shape};
use crate::scratch::translation::{Search, Translation};
use crate::snat::Turns;
use crate::{config, flow_table, kernel, lookup, node_port, scratch, server, stats};

/// The number of consecutive ports that are tried first. The flow's hash chooses the start, so a
/// flow that lost its flow entry finds its port again.
const IN_ORDER: u32 = 32;
/// The total attempts for a new flow; those after [`IN_ORDER`] are random. With 90 % of the ports
/// towards a backend taken, one flow in 100,000 finds none.
const ATTEMPTS: u32 = IN_ORDER + 96;
/// The attempts while a backend's ports are known to be exhausted. It limits the CPU cost of a
/// flood.
const EXHAUSTED_ATTEMPTS: u32 = 16;

const PORTS: u32 = (NAT_PORT_MAX - NAT_PORT_MIN) as u32 + 1;

/// As an offset: search the whole nat range instead of a part of `source_ports`.
const WHOLE_RANGE: u32 = u32::MAX;

/// Finds or allocates the flow's port towards its backend, and completes the translation. The
/// search starts at the flow's hash and takes the first free port. The flow entry stores the
/// result, because earlier ports may become free later. A client that keeps its address keeps its
/// port too, unless it uses that for the same server at another VIP or port.
///
/// An ICMP error or a reset never allocates. It is dropped if its flow has no port.
#[inline(always)]
pub fn find(packet: &Packet) -> Result<(), DropReason> {
    let translation = translation()?;
    let config = config::get()?;
    let own = server::own_address(config, packet.family)?;
    if !packet.family.has(&translation.backend.address) {
        return Err(DropReason::FamilyMismatch);
    }
    translation.prepare(own);
    translation.tcp_flags = packet.tcp_flags.into();
    let is_error = packet.shape == Shape::Error;
    translation.reply.destination_port_be = translation.port_be;
    // An open flow keeps the node's own address, whatever the routes say now.
    let mut is_known = translation.has_entry(is_error);
    if !is_known && config.has(CONFIG_ADDRESSES) && use_source_of_route() {
        is_known = translation.has_entry(is_error);
    }
    if is_known {
        if !is_error {
            save_in_flow_entry(translation.port_be.into());
        }
        translation.address_to_backend();
        return Ok(());
    }
    let refusal = if is_error {
        DropReason::ForeignError
    } else if packet.flow.protocol == protocol::SCTP {
        DropReason::SctpNeedsPort
    } else if packet.tcp_flags & Tcp::RST != 0 {
        DropReason::NotTranslated
    } else {
        DropReason::NatExhausted
    };
    let may_begin = matches!(refusal, DropReason::NatExhausted);
    if search(is_error, may_begin) {
        Ok(())
    } else {
        Err(refusal)
    }
}

/// If a real server lies behind another uplink than the first, gives the translation the address
/// that the host would use there. The server may have no route to the node's own. Returns whether
/// it has done so.
#[inline(never)]
#[unsafe(export_name = "nat_use_source_of_route")]
extern "C" fn use_source_of_route() -> bool {
    try_use_source_of_route().is_some()
}

#[inline(always)]
fn try_use_source_of_route() -> Option<()> {
    let (config, translation) = (config::get().ok()?, translation().ok()?);
    let backend = &translation.backend;
    let node = lookup::node(backend.node)?;
    let is_behind = node.flags & NODE_SERVER != 0 && node.ifindex != config.uplink_ifindex;
    if !is_behind || backend.sees_clients() || !backend.address.is_v4() {
        return None;
    }
    let way = lookup::route(SOURCES_VPC | node.ifindex, backend.address)?;
    let source = Address::from_v4_word(way.node);
    // The programs know only so many of the host's addresses, and would miss replies to another.
    lookup::is_here(config, &source).then(|| translation.reply.destination = source)
}

/// Searches for the current flow's port or, if `may_begin`, for a free one. It is a global
/// function, so that the verifier checks the search only once.
#[inline(never)]
#[unsafe(export_name = "nat_search")]
extern "C" fn search(is_error: bool, may_begin: bool) -> bool {
    try_search(is_error, may_begin).is_ok_and(|is_found| is_found)
}

#[inline(always)]
fn try_search(is_error: bool, may_begin: bool) -> Result<bool, DropReason> {
    let plan = PORT_PLAN.get(0).ok_or(DropReason::NatExhausted)?;
    let translation = translation()?;
    translation.reply.destination_port_be = 0;
    let flow_hash = hash::wide(&config::get()?.seed, &translation.reply);
    let turns = Turns::of(flow_hash).ok_or(DropReason::NatExhausted)?;
    let now = translation.entry.seen_jiffies;
    let part = if plan.translated == 0 {
        // The host's ephemeral range covers all nat ports. Sharing them is better than having none.
        (WHOLE_RANGE, PORTS)
    } else {
        (plan.usual + plan.further - plan.translated, plan.translated)
    };
    translation.search = Search {
        first: hash::reduce(translation.hash, part.1),
        offset: part.0,
        length: part.1,
        jiffies_per_second: plan.jiffies_per_second,
        spare_be: 0,
        spare_claim: HELD as u16,
        is_error,
        may_begin,
        is_over: false,
    };
    let attempts = if !may_begin {
        IN_ORDER
    } else if turns.are_exhausted(plan, now) {
        EXHAUSTED_ATTEMPTS
    } else {
        ATTEMPTS
    };
    // The verifier checks every iteration of a plain loop, but a `bpf_loop` callback only once.
    // SAFETY: the callback ignores its context pointer.
    unsafe { bpf_loop(attempts, attempt as *mut c_void, ptr::null_mut(), 0) };
    let (spare_be, mut is_over) = (translation.search.spare_be, translation.search.is_over);
    if !is_over && spare_be != 0 {
        is_over = take_over(spare_be);
    }
    if is_over {
        if may_begin {
            save_in_flow_entry(translation.reply.destination_port_be.into());
        }
        translation.address_to_backend();
    } else if may_begin {
        turns.exhaust(now);
    }
    Ok(is_over)
}

/// Tries one port. Returns 1 to end the search.
unsafe extern "C" fn attempt(count: u32, _: *mut c_void) -> i64 {
    let Ok(translation) = translation() else {
        return 1;
    };
    let search = &translation.search;
    let mut offset = search.first + count;
    if count >= IN_ORDER {
        let mixed = hash::mix(u64::from(translation.hash) << 32 | u64::from(count));
        offset = hash::reduce(mixed as u32, search.length);
    } else if offset >= search.length {
        offset -= search.length;
    }
    let port = if count == 0 && translation.backend.sees_clients() {
        u16::from_be(translation.old.source_port_be).into()
    } else if search.offset == WHOLE_RANGE {
        u32::from(NAT_PORT_MIN) + offset
    } else {
        match SOURCE_PORTS.get(search.offset + offset) {
            Some(port) => *port,
            None => return 1,
        }
    };
    translation.reply.destination_port_be = (port as u16).to_be();
    let Some(entry) = NAT.get_ptr_mut(&translation.reply) else {
        if search.may_begin && !translation.is_service_port() && translation.insert() {
            translation.search.is_over = true;
            return 1;
        }
        return 0;
    };
    if translation.is_own(entry, search.is_error) {
        translation.search.is_over = true;
        return 1;
    }
    if search.may_begin {
        // SAFETY: the kernel keeps a removed element readable until the program has ended.
        let entry = unsafe { &*entry };
        let quiet = translation
            .entry
            .seen_jiffies
            .saturating_sub(entry.seen_jiffies)
            .checked_div(search.jiffies_per_second.into());
        // Only ended flows qualify, because idleness shows only in the flow entry.
        let claim = claim(
            translation.reply.protocol,
            entry.marks,
            quiet.unwrap_or(0) as u32,
        );
        if has_ended(entry.marks) && claim < u32::from(search.spare_claim) {
            translation.search.spare_claim = claim as u16;
            translation.search.spare_be = translation.reply.destination_port_be;
        }
    }
    0
}

/// Gives the port of an ended flow to the current flow. Returns false if another CPU took it first.
#[inline(never)]
fn take_over(port_be: u16) -> bool {
    try_take_over(port_be).is_some()
}

#[inline(always)]
fn try_take_over(port_be: u16) -> Option<()> {
    let translation = translation().ok()?;
    translation.reply.destination_port_be = port_be;
    let entry = NAT.get_ptr(&translation.reply)?;
    // SAFETY: as in `attempt`.
    let entry = unsafe { &*entry };
    // Borrow `new` for the port's previous flow, to save stack. It gets its real value later.
    let before = &mut translation.new;
    *before = translation.reply;
    before.source = entry.client;
    before.destination = entry.vip;
    before.source_port_be = entry.client_port_be;
    before.destination_port_be = entry.vip_port_be;
    // Remove the flow entry first, because the fast path translates by it alone.
    let key = hash::wide(&config::get().ok()?.seed, before);
    if let Some(tracked) = flow_table::get(&key) {
        // SAFETY: as above.
        let tracked = unsafe { &*tracked };
        if tracked.nat_port_be == port_be && tracked.flow.difference(before) == 0 {
            flow_table::remove(key);
        }
    }
    NAT.remove(&translation.reply).ok()?;
    translation.insert().then_some(())
}

/// Stores the port and the client's location in the current flow's entry, and returns false if
/// there is none. Later requests then take the [fast path](super::established).
#[inline(never)]
#[unsafe(export_name = "nat_save_in_flow_entry")]
extern "C" fn save_in_flow_entry(port_be: u32) -> bool {
    let (Ok(translation), Ok(query)) = (translation(), scratch::current_query()) else {
        return false;
    };
    let Some(tracked) = flow_table::get(&query.key) else {
        return false;
    };
    // SAFETY: a removed entry stays readable.
    let tracked = unsafe { &mut *tracked };
    if tracked.flow.difference(&translation.old) != 0 {
        return false;
    }
    // The fast path knows only the node's own address as a source. Without a client path, it leaves the flow alone.
    if config::get().is_ok_and(|config| config.is_own(&translation.reply.destination)) {
        tracked.client_path = translation.entry.client_path;
    } else {
        tracked.client_path = ClientPath::default();
    }
    tracked.nat_port_be = port_be as u16;
    true
}

/// Updates `entry` for a reply with these TCP flags, and counts the reply for its backend.
///
/// # Safety
/// `entry` points to a live map element.
#[inline(always)]
pub unsafe fn record_reply(entry: *mut NatEntry, bytes: u32, tcp_flags: u8) {
    // SAFETY: the caller guarantees a valid pointer.
    unsafe {
        if tcp_flags & (Tcp::FIN | Tcp::RST) != 0 {
            (*entry).marks = after_reply((*entry).marks, tcp_flags);
        }
        (*entry).seen_jiffies = kernel::jiffies();
        (*entry).packets += 1;
        (*entry).bytes += u64::from(bytes);
        stats::reply((*entry).backend_slot, (*entry).backend, bytes);
    }
}

impl Translation {
    /// Builds the key for `nat`, still without a port, and its value.
    #[inline(always)]
    fn prepare(&mut self, node: &Address) {
        let (old, backend) = (&self.old, &self.backend);
        // As one value, the key would be copied through the stack.
        let reply = &mut self.reply;
        reply.source = backend.address;
        let source = if backend.sees_clients() {
            &old.source
        } else {
            node
        };
        reply.destination = *source;
        reply.vpc = old.vpc;
        reply.source_port_be = backend.port_be;
        reply.destination_port_be = 0;
        reply.protocol = old.protocol;
        reply.padding = [0; 3];
        let entry = &mut self.entry;
        entry.client = old.source;
        entry.vip = old.destination;
        entry.client_port_be = old.source_port_be;
        entry.vip_port_be = old.destination_port_be;
        entry.backend = backend.id;
        entry.marks = 0;
        entry.padding = 0;
        entry.seen_jiffies = kernel::jiffies();
        entry.packets = 0;
        entry.bytes = 0;
    }

    /// Whether a local service uses the port and would capture the replies. A host port can be any
    /// port.
    #[inline(always)]
    fn is_service_port(&self) -> bool {
        config::get().is_ok_and(|config| node_port::is_local_service(config, &self.reply))
    }

    /// Inserts the `nat` entry. Returns false if the port is taken or the map is full.
    #[inline(always)]
    fn insert(&self) -> bool {
        if NAT
            .insert(&self.reply, &self.entry, u64::from(BPF_NOEXIST))
            .is_err()
        {
            return false;
        }
        // Masquerading may take the same port towards this backend. Both sides insert first and
        // check second, so at least one sees the conflict.
        if SNAT_IN.get_ptr(&self.reply).is_some() {
            let _ = NAT.remove(&self.reply);
            return false;
        }
        true
    }

    /// Whether `nat` has an entry for this flow at the port that the flow entry names.
    #[inline(always)]
    fn has_entry(&self, is_error: bool) -> bool {
        self.port_be != 0
            && NAT
                .get_ptr_mut(&self.reply)
                .is_some_and(|entry| self.is_own(entry, is_error))
    }

    /// Whether `entry` belongs to this flow. If so, updates the client's location, except for an
    /// ICMP error, which may come from anywhere.
    #[inline(always)]
    fn is_own(&self, entry: *mut NatEntry, is_error: bool) -> bool {
        let own = &self.entry;
        // SAFETY: the kernel keeps a removed element readable until the program has ended. If
        // requests from two locations race, replies may go to either.
        unsafe {
            let is_own = (*entry).client == own.client
                && (*entry).vip == own.vip
                && (*entry).client_port_be == own.client_port_be
                && (*entry).vip_port_be == own.vip_port_be;
            if is_own && !is_error {
                (*entry).seen_jiffies = own.seen_jiffies;
                (*entry).client_path = own.client_path;
                (*entry).marks = after_request((*entry).marks, self.tcp_flags as u8);
            }
            is_own
        }
    }

    /// Sets the translated flow to the reverse of the reply: node to backend. It writes field by
    /// field, because a whole flow would be built on the stack.
    #[inline(always)]
    fn address_to_backend(&mut self) {
        let (reply, new) = (&self.reply, &mut self.new);
        new.source = reply.destination;
        new.destination = reply.source;
        new.vpc = reply.vpc;
        new.source_port_be = reply.destination_port_be;
        new.destination_port_be = reply.source_port_be;
        new.protocol = reply.protocol;
        new.padding = [0; 3];
    }
}
