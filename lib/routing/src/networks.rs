//! A list of CIDRs.

use std::net::IpAddr;

use ipnetwork::IpNetwork;

use crate::unusable::Unusable;

/// A set of addresses. An IPv4-mapped address counts as IPv4.
#[derive(Debug, Default)]
pub struct Networks {
    /// Disjoint inclusive ranges in ascending order. Every IPv4 address sorts before IPv6.
    ranges: Vec<(IpAddr, IpAddr)>,
}

impl Networks {
    pub(crate) fn new(cidrs: &[String]) -> Result<Self, Unusable> {
        let range = |cidr: &String| match cidr.parse::<IpNetwork>() {
            Ok(network) => Ok((network.network(), network.broadcast())),
            Err(_) => Err(Unusable::value("CIDR", cidr)),
        };
        let mut ranges = cidrs.iter().map(range).collect::<Result<Vec<_>, _>>()?;
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let overlaps = next.0 <= kept.1;
            if overlaps {
                kept.1 = kept.1.max(next.1);
            }
            overlaps
        });
        Ok(Self { ranges })
    }

    /// Whether one of the networks has `address`.
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let after = self.ranges.partition_point(|range| range.0 <= address);
        self.ranges[..after].last().is_some_and(|r| address <= r.1)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }
}
