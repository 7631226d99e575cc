//! Finds a packet's local pod and its counters in one lookup.
//!
//! The full path needs the pod at each local end, from a hash map. A second lookup for the counters
//! would cost about as much again. So each CPU keeps a *contact* for each recent [`Talk`], with a copy of the
//! pod's entry and a ticket. It holds no verdict, and is valid until the epoch ends.
//!
//! Each lookup leaves the contact's ticket in the skb, where the count finds it. So every delivery
//! must take its pod from here.

use core::hint::cold_path;

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::macros::map;
use aya_ebpf::maps::PerCpuArray;
use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::history::{CONTACTS, ELEMENTS, words_of};
use fairlead_dataplane_common::{Address, EndpointEntry, EndpointKey, PodEntry};

use super::talk::Talk;
use super::{End, cells, is_on};
use crate::frame::Frame;
use crate::{lookup, shortcut};

/// Contacts with a [`PodEntry`] take the first half of the map. A receiver thus cannot evict the
/// sender's entry, which is still in use.
const HALF: u32 = CONTACTS / 2;
/// The first ticket beyond the cells. A contact that waits for [`learn`] has this plus its index.
const PENDING: u32 = 2 * ELEMENTS;

/// Each CPU's contacts. If history is on, the loader sets the capacity.
#[map(name = "history_contacts")]
static TABLE: PerCpuArray<Contact> = PerCpuArray::with_max_entries(1, 0);

#[repr(C)]
struct Contact {
    talk: Talk,
    /// The epoch, read before `entry` was copied.
    epoch: u32,
    ticket: u32,
    entry: Entry,
}

#[repr(C)]
union Entry {
    pod: PodEntry,
    /// An address and its pod, whose interface is 0 if there is none.
    endpoint: ([u64; 2], EndpointEntry),
}

/// The pod on whose veth the program runs, and which is the packet's `end`. For a sender,
/// [`shortcut::save_epoch`] must precede. If the peer changes before the count, call [`End::forget`].
#[inline(always)]
pub fn attached_pod(ctx: &TcContext, end: End) -> Option<&'static PodEntry> {
    if !is_on() {
        return lookup::pod(ctx.ifindex());
    }
    if end == End::Receiver {
        shortcut::save_epoch(ctx);
    }
    let Some(talk) = Talk::of(ctx, end, None, 0) else {
        end.forget(ctx);
        return lookup::pod(ctx.ifindex());
    };
    let contact = get(talk.place(0, HALF))?;
    if contact.talk.difference(&talk) != 0 || contact.epoch != shortcut::epoch(ctx) {
        cold_path();
        contact.talk = talk;
        if !contact.renew_pod(ctx.ifindex()) {
            end.forget(ctx);
            return None;
        }
    }
    end.set_ticket(ctx, contact.ticket);
    // SAFETY: this half holds pods.
    Some(unsafe { &contact.entry.pod })
}

/// The local pod at `address`, to which the packet is about to be delivered. The packet's source and
/// ports must be final. The next call may overwrite the result.
#[inline(always)]
pub fn endpoint(ctx: &TcContext, vpc: u32, address: Address) -> Option<&'static EndpointEntry> {
    endpoint_at(ctx, vpc, address, 0)
}

/// [`endpoint`] for a packet whose destination port will become `port_be`.
#[inline(always)]
pub fn endpoint_at(
    ctx: &TcContext,
    vpc: u32,
    address: Address,
    port_be: u16,
) -> Option<&'static EndpointEntry> {
    let key = &EndpointKey { address, vpc };
    match is_on() {
        true => find_endpoint(ctx.skb.skb, key, port_be),
        false => lookup::endpoint(key),
    }
}

#[inline(never)]
fn find_endpoint(
    skb: *mut __sk_buff,
    key: &EndpointKey,
    port_be: u16,
) -> Option<&'static EndpointEntry> {
    let (ctx, end) = (&TcContext::new(skb), End::Receiver);
    let Some(talk) = Talk::of(ctx, end, Some(&key.vpc), port_be) else {
        end.forget(ctx);
        return lookup::endpoint(key);
    };
    let index = |talk: &Talk| HALF + talk.place(key.address.words[3], HALF);
    let contact = get(index(&talk))?;
    // SAFETY: this half holds endpoints.
    let (address, endpoint) = unsafe { &mut contact.entry.endpoint };
    let [high, low] = words_of(&key.address);
    let is_other = contact.talk.difference(&talk) | address[0] ^ high | address[1] ^ low != 0;
    if is_other {
        cold_path();
        (contact.talk, *address) = (talk, [high, low]);
    }
    let epoch = shortcut::current_epoch();
    if is_other || contact.epoch != epoch {
        cold_path();
        contact.epoch = epoch;
        *endpoint = lookup::endpoint(key).copied().unwrap_or_default();
        contact.ticket = usual_ticket(&contact.talk, endpoint.ifindex)
            .unwrap_or_else(|| PENDING + index(&contact.talk));
    }
    end.set_ticket(ctx, contact.ticket);
    (endpoint.ifindex != 0).then_some(endpoint)
}

/// The ticket of a talk whose cell is at its home, and marked as usual. An evicted contact thus returns without a search.
#[inline(always)]
fn usual_ticket(talk: &Talk, interface: u32) -> Option<u32> {
    let control = cells::control()?;
    let (key, is_reply) = talk.usual_key(interface)?;
    let index = control.index(control.home(&key));
    let cell = cells::get(index)?;
    (cell.key.difference(&key) == 0 && cell.is_usual != 0)
        .then_some(index << 1 | u32::from(is_reply))
}

/// Gives `ticket` to the contact that has handed out `pending`, if any has. Only a ticket that `is_usual`
/// holds for the client's other flows.
#[inline(always)]
pub(super) fn learn(pending: u32, ticket: u32, is_usual: bool) {
    if let Some(contact) = get(pending.wrapping_sub(PENDING))
        && (is_usual || contact.talk.is_one_flow())
    {
        contact.ticket = ticket;
    }
}

#[inline(always)]
fn get(index: u32) -> Option<&'static mut Contact> {
    // SAFETY: the element is this CPU's own, and programs of one CPU do not interleave here.
    Some(unsafe { &mut *TABLE.get_ptr_mut(index)? })
}

impl Contact {
    /// Copies the entry of the pod behind `ifindex`. If there is none, frees the contact and returns false.
    #[inline(never)]
    fn renew_pod(&mut self, ifindex: u32) -> bool {
        self.epoch = shortcut::current_epoch();
        self.ticket =
            usual_ticket(&self.talk, ifindex).unwrap_or_else(|| PENDING + self.talk.place(0, HALF));
        let Some(pod) = lookup::pod(ifindex) else {
            self.talk = Talk::default();
            return false;
        };
        self.entry.pod = *pod;
        true
    }
}
