//! Drops floods by their source: block lists, allow lists and rate limits. See
//! [`fairlead_dataplane_common::guard`] for the maps.
//!
//! A packet that XDP passes is checked again in TC, which cannot tell whether XDP saw it. Each hook therefore has
//! its own cells for rates, and no packet is charged twice to one.

use core::hint;
use fairlead_dataplane_common::guard::rate::{self, Cells, Change, Key, Leads, Stamp};
use fairlead_dataplane_common::guard::{self, Costs, Lists, NODE_SLOT, ROOT, Role, Root, table};
use fairlead_dataplane_common::{Address, CONFIG_NODE_GUARD, Config, DropReason, protocol};

use crate::frame::Frame;
use crate::maps::{DEBTS, GUARDS};
use crate::packed::{Pack, Packed, Refusal, Unpack};
use crate::parse::{Family, Packet, Shape};
use crate::wire::{opaque, opaque32};
use crate::{config, kernel, recent};

/// The packet opens a connection.
const OPENS: u32 = 1;
/// XDP has the packet.
const IN_XDP: u32 = 2;
/// The flags above, which tell one source's cells apart.
const OF_CELL: u32 = 3;
/// Allow lists apply.
const NEEDS_ALLOWING: u32 = 4;
/// Rate limits apply.
const IS_LIMITED: u32 = 8;

/// A result of [`search`]: the source is in a block list, or in an exempt list.
const LISTED: u32 = 1;
/// A result of [`search`]: the source is in none of the allow lists.
const NOT_ALLOWED: u32 = 2;

/// Applies the guards of the node and of the service in `slot` to a packet of `client`.
#[inline(always)]
pub fn check_service<F: Frame>(
    config: &Config,
    slot: u32,
    packet: &Packet,
    client: &Address,
) -> Result<(), Refusal> {
    let traits = || NEEDS_ALLOWING | IS_LIMITED | in_hook::<F>(packet.opens.into());
    let source = || Source::of(packet.family, client);
    let refusal = |reason| Refusal::of_service(reason, slot);
    if config.more_flags & CONFIG_NODE_GUARD != 0 {
        source().check(NODE_SLOT, traits()).map_err(refusal)?;
    }
    if F::IS_XDP {
        // A call would double the cost of a rate limit.
        let network = || network_of(packet.family, client);
        judge(config, slot, source, network, traits).map_or(Ok(()), Err)
    } else {
        source().check(slot, traits())
    }
    .map_err(refusal)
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
    Source::of(packet.family, &packet.flow.source).check(NODE_SLOT, in_hook::<F>(traits))
}

#[inline(always)]
fn in_hook<F: Frame>(traits: u32) -> u32 {
    if F::IS_XDP { traits | IN_XDP } else { traits }
}

/// Counts a SYN for the service in `slot`, which may use cookies. Returns whether it uses them now.
#[inline(always)]
pub fn uses_cookies(slot: u32) -> bool {
    exceeds_threshold(slot).unwrap_or(false)
}

#[inline(always)]
fn exceeds_threshold(slot: u32) -> Option<bool> {
    let cost = Record::of(slot)?.cookie_cost()?;
    if cost == 0 {
        return Some(true);
    }
    let (stamp, pair) = Pair::of(|| Key::of_threshold(slot))?;
    Some(pair.leads(stamp).is_flooded() || meter(slot, cost) != 0)
}

/// Counts a SYN of this `cost`. Returns 1 if it exceeds the threshold of `slot`.
#[inline(never)]
#[unsafe(export_name = "guard_meter")]
extern "C" fn meter(slot: u32, cost: u32) -> u32 {
    let Some((stamp, pair)) = Pair::of(|| Key::of_threshold(slot)) else {
        return 0;
    };
    let (exceeds, change) = stamp.meter(pair.leads(stamp), cost);
    if let Some(change) = change {
        pair.store(change);
    }
    exceeds.into()
}

/// Identifies the part of an address that has one rate: all of IPv4's, or IPv6's /64.
#[inline(always)]
fn network_of(family: Family, address: &Address) -> u64 {
    let [first, second, _, fourth] = address.words.map(u64::from);
    match family {
        Family::V4 => opaque(fourth),
        Family::V6 => opaque(first) << 32 | second,
    }
}

/// The halves of an address, in host order. IPv4's are mapped into IPv6's.
#[derive(Clone, Copy)]
struct Source {
    high: u64,
    low: u64,
}

impl Source {
    #[inline(always)]
    fn of(family: Family, address: &Address) -> Self {
        let half =
            |high: u32, low: u32| u64::from_be(opaque(low.into()) << 32 | opaque(high.into()));
        let [first, second, third, fourth] = address.words;
        match family {
            Family::V4 => Self {
                high: 0,
                low: 0xffff << 32 | u64::from(u32::from_be(opaque32(fourth))),
            },
            Family::V6 => Self {
                high: half(first, second),
                low: half(third, fourth),
            },
        }
    }

    #[inline(always)]
    fn check(self, slot: u32, traits: u32) -> Result<(), DropReason> {
        check(self.high, self.low, slot, traits).unpack().map(drop)
    }

    /// [`search`] in the lists of `role`, and then in so many `allowing` lists behind them.
    #[inline(always)]
    fn search(self, record: Record, lists: Lists, role: Role, allowing: u32) -> u32 {
        let counts = allowing << u8::BITS | lists.count(role);
        let first = lists.offset(role);
        search(self.high, self.low, record.image(), first, counts)
    }
}

/// [`judge`] as a subprogram.
#[inline(never)]
#[unsafe(export_name = "guard_check")]
extern "C" fn check(high: u64, low: u64, slot: u32, traits: u32) -> Packed {
    let source = || Source { high, low };
    // It may differ from `network_of`, because no limit is judged both here and inline.
    let network = || if high == 0 { low } else { high };
    let judged = |config| judge(config, slot, source, network, || traits).map_or(Ok(0_u32), Err);
    config::get().and_then(judged).pack()
}

/// The reason for which the guard of `slot` drops a packet, if it does.
///
/// `xdp_ingress` has no stack left for it. So it keeps few values across a call, and computes the packet's
/// `source`, `network` and `traits` anew for each use.
#[inline(always)]
fn judge(
    config: &Config,
    slot: u32,
    source: impl Fn() -> Source,
    network: impl Fn() -> u64,
    traits: impl Fn() -> u32,
) -> Option<DropReason> {
    let record = Record::of(slot)?;
    let lists = record.lists()?;
    let has_lists = lists.count(Role::Block) != 0 || lists.count(Role::Allow) != 0;
    let search = || {
        let allowing = lists.count(Role::Allow) * u32::from(traits() & NEEDS_ALLOWING != 0);
        source().search(record, lists, Role::Block, allowing)
    };
    let reason = match has_lists.then(search) {
        Some(LISTED) => DropReason::SourceBlocked,
        Some(NOT_ALLOWED) => DropReason::SourceNotListed,
        _ => {
            let cost = opaque32(record.costs()?.of(traits() & OPENS != 0));
            if traits() & IS_LIMITED == 0 || cost == 0 {
                return None;
            }
            let limit = || u64::from(opaque32(slot) << OF_CELL.count_ones() | traits() & OF_CELL);
            let (stamp, pair) = Pair::of(|| Key::new(config.seed[1], network(), limit()))?;
            match stamp.charge(pair.leads(stamp), cost) {
                Some(change) => {
                    pair.store(change);
                    return None;
                }
                None if traits() & OPENS != 0 => DropReason::ConnectionRateExceeded,
                None => DropReason::PacketRateExceeded,
            }
        }
    };
    let record = Record::of(opaque32(slot))?;
    let lists = record.lists()?;
    let is_exempt =
        lists.count(Role::Exempt) != 0 && source().search(record, lists, Role::Exempt, 0) == LISTED;
    (!is_exempt).then_some(reason)
}

/// The location of a guard, in one register: the index of its image, and in the low half that of its words.
#[derive(Clone, Copy)]
struct Record(u64);

impl Record {
    #[inline(always)]
    fn of(slot: u32) -> Option<Self> {
        let root = Root(word(ROOT)?);
        let index = root.at() + guard::offset_of(slot);
        (slot < root.slots()).then(|| Self(opaque(u64::from(root.at()) << 32 | u64::from(index))))
    }

    #[inline(always)]
    fn image(self) -> u32 {
        (opaque(self.0) >> 32) as u32
    }

    #[inline(always)]
    fn costs(self) -> Option<Costs> {
        self.word(0).map(Costs)
    }

    #[inline(always)]
    fn lists(self) -> Option<Lists> {
        self.word(1).map(Lists)
    }

    #[inline(always)]
    fn cookie_cost(self) -> Option<u32> {
        self.word(2).map(|cost| cost as u32)
    }

    #[inline(always)]
    fn word(self, offset: u32) -> Option<u64> {
        word(opaque(self.0) as u32 + offset)
    }
}

/// Searches the lists from the offset `first` of an image. The lowest byte of `counts` is the number of those that make a
/// source [`LISTED`], and the next is that of the allow lists behind them. Returns that, [`NOT_ALLOWED`] or 0.
#[inline(never)]
#[unsafe(export_name = "guard_search")]
extern "C" fn search(high: u64, low: u64, image: u32, first: u32, counts: u32) -> u32 {
    try_search(Source { high, low }, image, image + first, counts).unwrap_or(0)
}

#[inline(always)]
fn try_search(source: Source, image: u32, first: u32, counts: u32) -> Option<u32> {
    let (listing, allowing) = (counts & 0xff, counts >> u8::BITS);
    let (high, low, shift) = if source.high == 0 && opaque(source.low) >> 32 == 0xffff {
        (opaque(source.low << 32), 0, 32)
    } else {
        (source.high, source.low, 0)
    };
    for position in 0..2 * Lists::COUNT_MAX {
        // Otherwise the compiler counts down from the lesser bound, and Linux 6.1 sees no end of that.
        if position >= hint::black_box(listing + allowing) {
            break;
        }
        let offset = (word(first + position)? >> shift) as u32;
        if offset != 0 && table::contains(word, image + offset, high, low) {
            return (position < listing).then_some(LISTED);
        }
    }
    (allowing != 0).then_some(NOT_ALLOWED)
}

#[inline(always)]
fn word(index: u32) -> Option<u64> {
    GUARDS.get(index).copied()
}

/// An element of `debts`.
#[derive(Clone, Copy)]
struct Pair(*mut Cells);

impl Pair {
    /// A key at this time, and its cells.
    #[inline(always)]
    fn of(key: impl FnOnce() -> Key) -> Option<(Stamp, Self)> {
        let now = rate::ticks(kernel::jiffies(), recent::periods_in_a_jiffy());
        let key = key();
        let stamp = Stamp(opaque(key.at(now).0));
        Some((stamp, Self(DEBTS.get_ptr_mut(key.index())?)))
    }

    #[inline(always)]
    fn leads(self, stamp: Stamp) -> Leads {
        let first = self.0.cast::<u64>();
        // SAFETY: aligned words of a live map.
        let cells = unsafe { [first.read_volatile(), first.add(1).read_volatile()] };
        // Otherwise the compiler keeps the cells too.
        let Leads([first, second]) = stamp.leads(cells);
        Leads([opaque(first), opaque(second)])
    }

    /// CPUs that race may lose a charge, which lets one more packet pass.
    #[inline(always)]
    fn store(self, Change { index, cell }: Change) {
        // SAFETY: as above.
        unsafe { self.0.cast::<u64>().add(index & 1).write_volatile(cell) };
    }
}
