//! Drops floods by their source: block lists, allow lists and rate limits. See
//! [`fairlead_dataplane_common::guard`] for the maps.
//!
//! A packet that XDP passes is checked again in TC, which cannot tell whether XDP saw it. Each hook therefore has
//! its own cells for rates, and no packet is charged twice to one.

use core::hint;
use fairlead_dataplane_common::guard::rate::{self, Change, Key};
use fairlead_dataplane_common::guard::{self, Costs, Lists, NODE_SLOT, ROOT, Role, Root, table};
use fairlead_dataplane_common::{Address, CONFIG_NODE_GUARD, Config, DropReason, protocol};

use crate::frame::Frame;
use crate::maps::{GUARDS, RATES};
use crate::parse::{Packet, Shape};
use crate::verdict::{Pack, Packed, Refusal, Unpack};
use crate::{kernel, lookup, recent};

/// The packet opens a connection.
const OPENS: u32 = 1;
/// XDP has the packet.
const IN_XDP: u32 = 2;
/// The source is of IPv4.
const IS_V4: u32 = 4;
/// The flags above, which tell one source's cells apart.
const OF_CELL: u32 = 7;
/// Allow lists apply.
const NEEDS_ALLOWING: u32 = 8;
/// Rate limits apply.
const IS_LIMITED: u32 = 16;
/// The position of a number of lists, above these flags.
const COUNT_SHIFT: u32 = 8;

/// Applies the guards of the node and of the service in `slot` to a packet of `client`.
#[inline(always)]
pub fn check_service<F: Frame>(
    slot: u32,
    packet: &Packet,
    client: &Address,
) -> Result<(), Refusal> {
    let traits = NEEDS_ALLOWING | IS_LIMITED | u32::from(packet.opens);
    check_source::<F>(slot, client, traits).map_err(|reason| Refusal::of_service(reason, slot))
}

/// Applies the node's guard to a packet that is not known to be for a service.
///
/// The node's own TCP connections and their ICMP errors always pass, so no list can cut the agent off from the control
/// plane. Datagrams may be replies too, so only block lists apply to them.
#[inline(always)]
pub fn check_node<F: Frame>(config: &Config, packet: &Packet) -> Result<(), DropReason> {
    if config.more_flags & CONFIG_NODE_GUARD == 0 {
        return Ok(());
    }
    hint::cold_path();
    let traits = match (packet.shape, packet.flow.protocol) {
        _ if packet.opens => NEEDS_ALLOWING | IS_LIMITED | OPENS,
        (Shape::Ports, protocol::TCP) | (Shape::Error, _) => return Ok(()),
        // Options and fragments may hide a SYN.
        (Shape::Options, _) | (_, protocol::TCP) => NEEDS_ALLOWING,
        _ => 0,
    };
    check_source::<F>(NODE_SLOT, &packet.flow.source, traits)
}

/// Counts a SYN for the service in `slot`, which may use cookies. Returns whether it uses them now.
#[inline(always)]
pub fn uses_cookies(slot: u32) -> bool {
    exceeds_threshold(slot).unwrap_or(false)
}

#[inline(always)]
fn exceeds_threshold(slot: u32) -> Option<bool> {
    let root = Root(word(ROOT)?);
    if slot >= root.slots() {
        return None;
    }
    let cost = word(root.at() + guard::offset_of(slot) + 2)? as u32;
    let (key, now) = (Key::of_threshold(slot), now());
    Some(
        cost == 0
            || key.is_flooded(cell(key, 0)?, now)
            || key.is_flooded(cell(key, 1)?, now)
            || meter(slot, cost) != 0,
    )
}

/// Counts a SYN of this `cost`. Returns 1 if it exceeds the threshold of `slot`.
#[inline(never)]
#[unsafe(export_name = "guard_meter")]
extern "C" fn meter(slot: u32, cost: u32) -> u32 {
    let key = Key::of_threshold(slot);
    let Some(cells) = cells(key) else {
        return 0;
    };
    let (exceeds, change) = key.meter(cells, now(), cost);
    if let Some(change) = change {
        store(key, change);
    }
    exceeds.into()
}

#[inline(always)]
fn check_source<F: Frame>(slot: u32, source: &Address, traits: u32) -> Result<(), DropReason> {
    let half =
        |high: u32, low: u32| u64::from(u32::from_be(high)) << 32 | u64::from(u32::from_be(low));
    let [first, second, third, fourth] = source.words;
    let traits = if F::IS_XDP { traits | IN_XDP } else { traits };
    check(half(first, second), half(third, fourth), slot, traits).unpack()?;
    Ok(())
}

/// Applies the node's guard and that of `slot` to the source with these halves.
#[inline(never)]
#[unsafe(export_name = "guard_check")]
extern "C" fn check(high: u64, low: u64, slot: u32, traits: u32) -> Packed {
    let source = if high == 0 && low >> 32 == 0xffff {
        Source {
            high: low << 32,
            low: 0,
            traits: traits | IS_V4,
        }
    } else {
        Source { high, low, traits }
    };
    source.check(slot).map(|()| 0_u32).pack()
}

/// An address as [`table::contains`] takes it, and the flags of its packet.
struct Source {
    high: u64,
    low: u64,
    traits: u32,
}

impl Source {
    #[inline(always)]
    fn check(&self, slot: u32) -> Result<(), DropReason> {
        let config = lookup::config()?;
        if slot != NODE_SLOT && config.more_flags & CONFIG_NODE_GUARD != 0 {
            self.judge(config, NODE_SLOT).map_or(Ok(()), Err)?;
        }
        self.judge(config, slot).map_or(Ok(()), Err)
    }

    /// The reason for which the guard of `slot` drops the packet, if it does.
    #[inline(always)]
    fn judge(&self, config: &Config, slot: u32) -> Option<DropReason> {
        let (root, lists, costs) = record(slot)?;
        let reason = if self.is_in(root, lists, Role::Block) {
            DropReason::SourceBlocked
        } else if self.traits & NEEDS_ALLOWING != 0
            && lists.count(Role::Allow) != 0
            && !self.is_in(root, lists, Role::Allow)
        {
            DropReason::SourceNotListed
        } else {
            self.charge(config, slot, costs)?
        };
        (!self.is_in(root, lists, Role::Exempt)).then_some(reason)
    }

    #[inline(always)]
    fn is_in(&self, root: Root, lists: Lists, role: Role) -> bool {
        let count = lists.count(role);
        count != 0 && {
            let (first, kind) = (lists.offset(role), count << COUNT_SHIFT | self.traits);
            lists_contain(self.high, self.low, root.at(), first, kind) != 0
        }
    }

    /// Charges the packet to its source: an IPv4 address, or an IPv6 /64. Returns the reason if it exceeds the limit.
    #[inline(always)]
    fn charge(&self, config: &Config, slot: u32, costs: Costs) -> Option<DropReason> {
        let opens = self.traits & OPENS != 0;
        let cost = costs.of(opens);
        if cost == 0 || self.traits & IS_LIMITED == 0 {
            return None;
        }
        let now = now();
        let limit = slot << OF_CELL.count_ones() | self.traits & OF_CELL;
        let key = Key::new(&config.seed, self.high, limit);
        match key.charge(cells(key)?, now, cost) {
            Some(change) => store(key, change),
            None if opens => return Some(DropReason::ConnectionRateExceeded),
            None => return Some(DropReason::PacketRateExceeded),
        }
        None
    }
}

/// 1 if a list contains the source. The lists' words begin at the offset `first` of the image at `image`. `kind` has
/// their number, and the source's flags.
#[inline(never)]
#[unsafe(export_name = "guard_lists_contain")]
extern "C" fn lists_contain(high: u64, low: u64, image: u32, first: u32, kind: u32) -> u32 {
    for position in 0..Lists::COUNT_MAX {
        // Otherwise the compiler counts down from the lesser bound, and Linux 6.1 sees no end of that. It would also
        // keep each part of `kind` on the stack.
        let kind = hint::black_box(kind);
        if position >= kind >> COUNT_SHIFT {
            break;
        }
        let shift = if kind & IS_V4 != 0 { 32 } else { 0 };
        let offset = (word(image + first + position).unwrap_or(0) >> shift) as u32;
        if offset != 0 && table::contains(word, image + offset, high, low) {
            return 1;
        }
    }
    0
}

/// The image in force, and its guard for `slot`.
#[inline(always)]
fn record(slot: u32) -> Option<(Root, Lists, Costs)> {
    let root = Root(word(ROOT)?);
    if slot >= root.slots() {
        return None;
    }
    let index = root.at() + guard::offset_of(slot);
    Some((root, Lists(word(index + 1)?), Costs(word(index)?)))
}

#[inline(always)]
fn word(index: u32) -> Option<u64> {
    GUARDS.get(index).copied()
}

#[inline(always)]
fn now() -> u64 {
    rate::ticks(kernel::jiffies(), recent::periods_in_a_jiffy())
}

#[inline(always)]
fn cells(key: Key) -> Option<[u64; 2]> {
    Some([cell(key, 0)?, cell(key, 1)?])
}

#[inline(always)]
fn cell(key: Key, position: u32) -> Option<u64> {
    // SAFETY: an aligned word of a live map.
    Some(unsafe { RATES.get_ptr(key.index() + position)?.read_volatile() })
}

/// CPUs that race may lose a charge, which lets one more packet pass.
#[inline(always)]
fn store(key: Key, (position, cell): Change) {
    if let Some(place) = RATES.get_ptr_mut(key.index() + position) {
        // SAFETY: an aligned word of a live map.
        unsafe { place.write_volatile(cell) };
    }
}
