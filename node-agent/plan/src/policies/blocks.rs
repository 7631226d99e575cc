use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use ipnetwork::IpNetwork;

use super::BlockPrefix;
use crate::desired::{Block, Subject};

/// Divides addresses into classes by the blocks that contain them.
///
/// An address's longest matching prefix, among all blocks and their exceptions, determines which
/// blocks contain it. That set of blocks is its class. A class's id is a hash of the set, so ids
/// need no allocation or storage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Classes {
    of_prefixes: BTreeMap<IpNetwork, u64>,
    of_blocks: BTreeMap<Block, Vec<u64>>,
}

impl Classes {
    /// Computes the classes for all blocks of `subjects`. The cluster's `seed` keys the hash, so a
    /// user cannot craft blocks that collide with another user's.
    pub(super) fn of<'a>(
        seed: &[u64; 2],
        subjects: impl Iterator<Item = &'a Arc<Subject>>,
    ) -> Self {
        let blocks: BTreeSet<&Block> = subjects.flat_map(|subject| subject.blocks()).collect();
        let mut classes = Self::default();
        if blocks.is_empty() {
            return classes;
        }
        let named = blocks
            .iter()
            .flat_map(|block| block.except.iter().chain([&block.range]));
        let mut prefixes: BTreeSet<IpNetwork> = named.copied().collect();
        // The map stores IPv4 inside IPv6, but ::/0 must not match IPv4 addresses. Each family
        // therefore gets its own /0.
        prefixes.extend(everything());
        // One namespace may name thousands of blocks, so a prefix is compared only with those around it.
        let mut by_range = BTreeMap::<IpNetwork, Vec<&Block>>::new();
        for block in blocks {
            let range = widened(block.range, block.range.prefix());
            by_range.entry(range).or_default().push(block);
        }
        let lengths = BTreeSet::from_iter(by_range.keys().map(IpNetwork::prefix));
        for prefix in prefixes {
            let is_in = |range: &IpNetwork| contains(*range, prefix);
            let ranges = lengths.range(..=prefix.prefix());
            let around = ranges.filter_map(|bits| by_range.get(&widened(prefix, *bits)));
            let mut around = Vec::from_iter(around.flatten().copied());
            around.retain(|block| !block.except.iter().any(is_in));
            around.sort_unstable();
            let class = if around.is_empty() {
                0
            } else {
                let mut hasher = DefaultHasher::new();
                (seed, &around).hash(&mut hasher);
                hasher.finish().max(1)
            };
            classes.of_prefixes.insert(prefix, class);
            for block in around {
                let of_block = classes.of_blocks.entry(block.clone()).or_default();
                if !of_block.contains(&class) {
                    of_block.push(class);
                }
            }
        }
        classes
    }

    /// The entries of `policy_blocks`.
    pub(super) fn prefixes(&self) -> BTreeMap<BlockPrefix, u64> {
        let prefixes = self.of_prefixes.iter();
        prefixes
            .map(|(range, class)| (key(*range), *class))
            .collect()
    }

    /// The classes whose addresses are in `block`.
    pub(super) fn in_block(&self, block: &Block) -> &[u64] {
        self.of_blocks.get(block).map_or(&[], Vec::as_slice)
    }
}

/// The keys of `policy_blocks` that a subject needs.
pub(super) fn prefixes_of(subject: &Subject) -> BTreeSet<BlockPrefix> {
    let blocks = subject.blocks();
    let named = blocks.flat_map(|block| block.except.iter().chain([&block.range]));
    let mut prefixes: BTreeSet<BlockPrefix> = named.copied().map(key).collect();
    if !prefixes.is_empty() {
        prefixes.extend(everything().map(key));
    }
    prefixes
}

pub(super) fn key(range: IpNetwork) -> BlockPrefix {
    let family = if range.is_ipv4() { 96 } else { 0 };
    let bits = family + u32::from(range.prefix());
    (Reverse(bits), range.network().into())
}

pub(super) fn everything() -> [IpNetwork; 2] {
    let v4 = IpNetwork::new(Ipv4Addr::UNSPECIFIED.into(), 0);
    let v6 = IpNetwork::new(Ipv6Addr::UNSPECIFIED.into(), 0);
    [v4, v6].map(|range| range.expect("zero is a prefix length"))
}

/// The range of this length around `part`, which must not be shorter.
fn widened(part: IpNetwork, bits: u8) -> IpNetwork {
    let of = |address| IpNetwork::new(address, bits).expect("it is no longer than a valid length");
    of(of(part.ip()).network())
}

fn contains(range: IpNetwork, part: IpNetwork) -> bool {
    range.is_ipv4() == part.is_ipv4()
        && range.prefix() <= part.prefix()
        && range.contains(part.network())
}
