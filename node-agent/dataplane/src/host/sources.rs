//! Asks the kernel which source it chooses for each destination. See [`fairlead_plan::local::sources`].

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use fairlead_plan::local::sources::{Source, Sources, samples};

use super::sides::Names;
use super::uplinks;
use crate::kernel::netlink::{Error, Netlink};

/// A host with a router's full table has a million ranges. The widest ones count.
const RANGES_MAX: usize = 1024;

/// The sources of a node with the address `own`, whose interfaces have these `names`.
pub(crate) async fn read(
    netlink: &Netlink,
    own: Option<Ipv4Addr>,
    names: &Names,
) -> Result<Sources, Error> {
    let (mut sources, addresses) = (Sources::default(), netlink.addresses().await?);
    let has_choice = addresses.iter().filter(|one| one.is_ipv4()).count() > 1;
    let Some(own) = own.filter(|_| has_choice) else {
        return Ok(sources);
    };
    let found = uplinks::read(netlink, names).await?;
    let uplinks = Vec::from_iter(found.entries.into_keys().chain(found.sides.into_keys()));
    let Some(first) = found.first.or(uplinks.first().copied()) else {
        return Ok(sources);
    };
    let destinations = netlink.destinations().await?;
    let mut ranges = Vec::from_iter(destinations.outside);
    ranges.sort_by_key(|range| range.prefix());
    ranges.truncate(RANGES_MAX);
    let samples = samples(&ranges.into_iter().collect(), &destinations.here);
    for by in uplinks.iter().copied().map(Some).chain([None]) {
        let usual = Source {
            address: own,
            uplink: by.unwrap_or(first),
        };
        let mut by_range = BTreeMap::new();
        for (&range, &sample) in &samples {
            // An interface without our programs would not translate the replies.
            let found = netlink.source(sample, by).await.filter(|found| {
                uplinks.contains(&found.uplink) && addresses.contains(&IpAddr::V4(found.address))
            });
            by_range.insert(range, found.unwrap_or(usual));
        }
        sources.add(by, usual, &by_range);
    }
    Ok(sources)
}
