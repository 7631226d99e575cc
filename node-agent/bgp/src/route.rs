//! Routes, after their messages have been checked.

use std::collections::BTreeMap;

use fairlead_proto::{from_octets, octets};
use fairlead_proto_bgp::{LargeCommunity, Prefix, Route};
use ipnet::IpNet;
use netgauze_bgp_pkt::nlri::{Ipv4Unicast, Ipv6Unicast};

use crate::Invalid;

/// A route's most communities of each size. With this many, an UPDATE still has space for 128 prefixes.
pub const COMMUNITIES_MAX: usize = 100;

pub(crate) type Routes = BTreeMap<IpNet, Attributes>;

/// The fields of a [`Route`] but its prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Attributes {
    pub(crate) communities: Vec<u32>,
    pub(crate) large_communities: Vec<[u32; 3]>,
    pub(crate) local_preference: Option<u32>,
    pub(crate) med: Option<u32>,
    pub(crate) weight: u32,
    pub(crate) graceful_shutdown: bool,
}

/// The valid routes, and the fault of the first other one.
pub(crate) fn read_all(messages: &[Route]) -> (Routes, Option<Invalid>) {
    let (mut routes, mut first_fault) = (Routes::new(), None);
    for message in messages {
        let added = read(message).and_then(|(prefix, attributes)| {
            if routes.contains_key(&prefix) {
                return Err(Invalid::new("routes", format!("{prefix} is listed twice")));
            }
            routes.insert(prefix, attributes);
            Ok(())
        });
        first_fault = first_fault.or(added.err());
    }
    (routes, first_fault)
}

pub(crate) fn write_all(routes: &Routes) -> Vec<Route> {
    let large = |&[global, first, second]: &[u32; 3]| LargeCommunity {
        global,
        first,
        second,
    };
    Vec::from_iter(routes.iter().map(|(prefix, attributes)| Route {
        prefix: Some(write_prefix(*prefix)),
        communities: attributes.communities.clone(),
        large_communities: attributes.large_communities.iter().map(large).collect(),
        local_preference: attributes.local_preference,
        med: attributes.med,
        weight: attributes.weight,
        graceful_shutdown: attributes.graceful_shutdown,
    }))
}

pub(crate) fn read_prefix(message: &Prefix) -> Result<IpNet, Invalid> {
    let invalid = |reason: String| Invalid::new("prefix", reason);
    let address = from_octets(&message.address);
    let address =
        address.ok_or_else(|| invalid("the address must have 4 or 16 bytes".to_owned()))?;
    let length = u8::try_from(message.length).ok();
    let prefix = length.and_then(|length| IpNet::new(address, length).ok());
    let prefix =
        prefix.ok_or_else(|| invalid(format!("{address}/{} is too long", message.length)))?;
    if prefix != prefix.trunc() {
        return Err(invalid(format!(
            "{prefix} has host bits: write {}",
            prefix.trunc()
        )));
    }
    let is_unicast = match prefix {
        IpNet::V4(prefix) => Ipv4Unicast::from_net(prefix).is_ok(),
        IpNet::V6(prefix) => Ipv6Unicast::from_net(prefix).is_ok(),
    };
    if !is_unicast {
        return Err(invalid(format!("{prefix} is no unicast prefix")));
    }
    Ok(prefix)
}

pub(crate) fn write_prefix(prefix: IpNet) -> Prefix {
    Prefix {
        address: octets(prefix.addr()),
        length: prefix.prefix_len().into(),
    }
}

fn read(route: &Route) -> Result<(IpNet, Attributes), Invalid> {
    let prefix = route.prefix.as_ref();
    let prefix = read_prefix(prefix.ok_or_else(|| Invalid::new("prefix", "a route needs one"))?)?;
    if route.communities.len().max(route.large_communities.len()) > COMMUNITIES_MAX {
        let reason = format!("{prefix} may have at most {COMMUNITIES_MAX} of each kind");
        return Err(Invalid::new("communities", reason));
    }
    let large = route.large_communities.iter();
    let attributes = Attributes {
        communities: as_set(route.communities.clone()),
        large_communities: as_set(
            large
                .map(|one| [one.global, one.first, one.second])
                .collect(),
        ),
        local_preference: route.local_preference,
        med: route.med,
        weight: route.weight,
        graceful_shutdown: route.graceful_shutdown,
    };
    Ok((prefix, attributes))
}

/// RFC 8092 §3 forbids duplicates, and another order must not count as a change.
fn as_set<T: Ord>(mut values: Vec<T>) -> Vec<T> {
    values.sort_unstable();
    values.dedup();
    values
}
