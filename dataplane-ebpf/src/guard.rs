//! Drops floods by their source: block lists, allow lists and rate limits. See
//! [`fairlead_dataplane_common::guard`] for the maps.
//!
//! A packet that XDP passes is checked again in TC, which cannot tell whether XDP saw it. Each hook therefore has
//! its own cells for rates, and no packet is charged twice to one.

use core::hint;
use fairlead_dataplane_common::guard::rate::{self, Key};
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
pub fn uses_cookies(config: &Config, slot: u32) -> bool {
    exceeds_threshold(config, slot).unwrap_or(false)
}

#[inline(always)]
fn exceeds_threshold(config: &Config, slot: u32) -> Option<bool> {
    let root = Root(word(ROOT)?);
    if slot >= root.slots() {
        return None;
    }
    let cost = word(root.at() + guard::offset_of(slot) + 2)? as u32;
    if cost == 0 {
        return Some(true);
    }
    // No source's limit has the top bit.
    let key = Key::new(&config.seed, 0, !slot);
    let first = RATES.get_ptr_mut(key.index())?;
    let second = RATES.get_ptr_mut(key.index() + 1)?;
    let now = rate::ticks(kernel::jiffies(), recent::periods_in_a_jiffy());
    // SAFETY: as in `Source::charge`.
    unsafe {
        let (exceeds, change) =
            key.meter([first.read_volatile(), second.read_volatile()], now, cost);
        match change {
            Some((false, cell)) => first.write_volatile(cell),
            Some((true, cell)) => second.write_volatile(cell),
            None => {}
        }
        Some(exceeds)
    }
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
    let root = Root(word(ROOT).unwrap_or(0));
    let mut reason = source.judge(root, NODE_SLOT);
    if reason.is_none() && slot != NODE_SLOT {
        reason = source.judge(root, slot);
    }
    reason.map_or(Ok(0_u32), Err).pack()
}

/// An address as [`table::contains`] takes it, and the flags of its packet.
struct Source {
    high: u64,
    low: u64,
    traits: u32,
}

impl Source {
    /// The reason for which the guard of `slot` drops the packet, if it does.
    #[inline(always)]
    fn judge(&self, root: Root, slot: u32) -> Option<DropReason> {
        if slot >= root.slots() {
            return None;
        }
        let index = root.at() + guard::offset_of(slot);
        let lists = Lists(word(index + 1)?);
        let reason = if self.is_in(root, lists, Role::Block) {
            DropReason::SourceBlocked
        } else if self.traits & NEEDS_ALLOWING != 0
            && lists.count(Role::Allow) != 0
            && !self.is_in(root, lists, Role::Allow)
        {
            DropReason::SourceNotListed
        } else {
            self.charge(slot, Costs(word(index)?))?
        };
        (!self.is_in(root, lists, Role::Exempt)).then_some(reason)
    }

    #[inline(always)]
    fn is_in(&self, root: Root, lists: Lists, role: Role) -> bool {
        let first = root.at() + lists.offset(role);
        for position in 0..Lists::COUNT_MAX {
            // Otherwise the compiler counts down from the lesser bound, and Linux 6.1 sees no end of that.
            if position >= hint::black_box(lists.count(role)) {
                break;
            }
            if list_contains(
                root.at(),
                first + position,
                self.high,
                self.low,
                self.traits,
            ) != 0
            {
                return true;
            }
        }
        false
    }

    /// Charges the packet to its source: an IPv4 address, or an IPv6 /64. Returns the reason if it exceeds the limit.
    #[inline(always)]
    fn charge(&self, slot: u32, costs: Costs) -> Option<DropReason> {
        let opens = self.traits & OPENS != 0;
        let cost = costs.of(opens);
        if cost == 0 || self.traits & IS_LIMITED == 0 {
            return None;
        }
        let limit = slot << OF_CELL.count_ones() | self.traits & OF_CELL;
        let key = Key::new(&lookup::config().ok()?.seed, self.high, limit);
        let first = RATES.get_ptr_mut(key.index())?;
        let second = RATES.get_ptr_mut(key.index() + 1)?;
        let now = rate::ticks(kernel::jiffies(), recent::periods_in_a_jiffy());
        // SAFETY: both are aligned words of a live map. CPUs that race may lose a charge, which lets one more packet pass.
        unsafe {
            match key.charge([first.read_volatile(), second.read_volatile()], now, cost) {
                Some((false, cell)) => first.write_volatile(cell),
                Some((true, cell)) => second.write_volatile(cell),
                None if opens => return Some(DropReason::ConnectionRateExceeded),
                None => return Some(DropReason::PacketRateExceeded),
            }
        }
        None
    }
}

/// 1 if the list whose word is at `index`, in the image at `image`, contains the source.
#[inline(never)]
#[unsafe(export_name = "guard_list_contains")]
extern "C" fn list_contains(image: u32, index: u32, high: u64, low: u64, traits: u32) -> u32 {
    let tables = word(index).unwrap_or(0);
    let shift = if traits & IS_V4 != 0 { 32 } else { 0 };
    let offset = (tables >> shift) as u32;
    u32::from(offset != 0 && table::contains(word, image + offset, high, low))
}

#[inline(always)]
fn word(index: u32) -> Option<u64> {
    GUARDS.get(index).copied()
}
