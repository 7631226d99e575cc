//! The addresses that masqueraded packets leave from, by their destination.
//!
//! The kernel chooses a source by rules, routes and addresses. None of that is repeated here. The destinations of all
//! rules and routes divide the addresses into ranges, and the kernel is asked about one address of each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use fairlead_dataplane_common::{Address, ROUTE_SOURCE, RouteEntry, SOURCES_VPC};
use ipnetwork::Ipv4Network;

use crate::entries::Prefix;

/// The ranges to which no packet is masqueraded (RFC 6890), as first address and prefix length.
const SPECIAL: [([u8; 4], u8); 3] = [([0; 4], 8), ([127, 0, 0, 0], 8), ([224, 0, 0, 0], 3)];

/// How the host sends to a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source {
    /// The address of the host that its packets have.
    pub address: Ipv4Addr,
    /// The uplink that they leave by.
    pub uplink: u32,
}

/// The ranges for which the node's own address or its first uplink is the wrong choice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources(BTreeMap<(Option<u32>, Ipv4Network), Source>);

impl Sources {
    /// Records the sources in `by_range` for packets that leave `by` an uplink, or that are not routed yet. It leaves out those
    /// that a wider range or the `usual` source implies.
    pub fn add(
        &mut self,
        by: Option<u32>,
        usual: Source,
        by_range: &BTreeMap<Ipv4Network, Source>,
    ) {
        // A range sorts after all that contain it.
        let mut around: Vec<(Ipv4Network, Source)> = Vec::new();
        for (&range, &source) in by_range {
            around.retain(|(wider, _)| wider.contains(range.network()));
            if around.last().map_or(usual, |(_, source)| *source) != source {
                self.0.insert((by, range), source);
                around.push((range, source));
            }
        }
    }

    /// The entries of `routes`.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (Prefix, RouteEntry)> {
        self.0.iter().map(|(&(by, range), source)| {
            let entry = RouteEntry {
                kind: ROUTE_SOURCE,
                node: Address::from(source.address).v4_word(),
                count: 0,
                vpc: source.uplink,
            };
            let vpc = SOURCES_VPC | by.unwrap_or(0);
            (Prefix::new(vpc, range.into()), entry)
        })
    }
}

/// One address of each of the `ranges` that lies in no narrower one, and in none of the `holes`. A range that has no
/// such address is left out.
pub fn samples(
    ranges: &BTreeSet<Ipv4Network>,
    holes: &BTreeSet<Ipv4Network>,
) -> BTreeMap<Ipv4Network, Ipv4Addr> {
    let special = SPECIAL.into_iter();
    let special = special.filter_map(|(first, length)| Ipv4Network::new(first.into(), length).ok());
    let holes = BTreeSet::from_iter(holes.iter().copied().chain(special));
    let all = ranges | &holes;
    let sample = |range: &Ipv4Network| {
        let mut address = range.network();
        let inside = all.range(*range..).skip(1);
        for narrower in inside.take_while(|other| range.contains(other.network())) {
            if narrower.network() > address {
                break;
            }
            let after = narrower.broadcast().to_bits().checked_add(1)?;
            address = address.max(after.into());
        }
        let is_free = range.contains(address) && !holes.iter().any(|hole| hole.contains(address));
        is_free.then_some((*range, address))
    };
    ranges.iter().filter_map(sample).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(text: &str) -> BTreeSet<Ipv4Network> {
        let ranges = text.split_whitespace();
        ranges.map(|range| range.parse().unwrap()).collect()
    }

    #[test]
    fn sample_is_routed_by_its_own_range() {
        for (routes, holes, expected) in [
            ("0.0.0.0/0", "", "1.0.0.0"),
            ("0.0.0.0/0 1.0.0.0/24", "", "1.0.1.0 1.0.0.0"),
            // A VPN's two halves hide the default route.
            ("0.0.0.0/0 0.0.0.0/1 128.0.0.0/1", "", "1.0.0.0 128.0.0.0"),
            ("192.0.2.0/24", "192.0.2.0/32 192.0.2.1/32", "192.0.2.2"),
            (
                "10.0.0.0/8 10.0.0.0/16 10.0.0.0/24",
                "",
                "10.1.0.0 10.0.1.0 10.0.0.0",
            ),
            ("192.0.2.1/32 224.0.0.0/4", "192.0.2.1/32", ""),
        ] {
            let found = samples(&ranges(routes), &ranges(holes));
            let found = Vec::from_iter(found.values().map(ToString::to_string));
            assert_eq!(found.join(" "), expected, "{routes}");
        }
    }

    #[test]
    fn only_a_range_that_differs_from_its_surroundings_is_kept() {
        let source = |last| Source {
            address: Ipv4Addr::new(192, 0, 2, last),
            uplink: 2,
        };
        let all = ranges("0.0.0.0/0 10.0.0.0/8 10.1.0.0/16 11.0.0.0/8");
        for (by_range, expected) in [
            ([1, 1, 1, 1], ""),
            ([2, 2, 2, 2], "0.0.0.0/0"),
            ([2, 1, 1, 2], "0.0.0.0/0 10.0.0.0/8"),
            ([1, 2, 1, 2], "10.0.0.0/8 10.1.0.0/16 11.0.0.0/8"),
        ] {
            let by_range = BTreeMap::from_iter(all.iter().copied().zip(by_range.map(source)));
            let mut sources = Sources::default();
            sources.add(None, source(1), &by_range);
            let kept = BTreeSet::from_iter(sources.0.keys().map(|(_, range)| *range));
            assert_eq!(kept, ranges(expected), "{by_range:?}");
        }
    }
}
