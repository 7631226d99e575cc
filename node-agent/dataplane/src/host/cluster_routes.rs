//! Routes the cluster's ranges of pods through the first uplink, on a host with several addresses.
//!
//! Without such a route, the default route would decide. If that leads through another card, the host's connections to
//! other nodes' pods would have a source that the cluster does not know, and a strict `rp_filter` would drop those
//! pods' packets.
//!
//! If the host has routing rules, such as a VPN's for all traffic, a rule before them keeps those ranges in the main table.

use std::collections::{BTreeSet, HashSet};
use std::net::{IpAddr, Ipv6Addr};

use fairlead_plan::Mac;
use ipnetwork::IpNetwork;

use crate::kernel::netlink::{Error, Framing, Netlink, NextHop, Route, Rule};
use crate::pod_network::settings;

/// The routes' gateway does not exist. The uplink's programs address each of its frames anew.
const NOBODY: Mac = [2, 0, 0, 0, 0, 0];

/// That gateway's link-local address. Most kernels refuse a global one that another interface has a route to, such as a pod's.
const NOBODY_V6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0xff, 0xfe00, 0);

/// The priority of the kernel's rule for the main table.
const MAIN_PRIORITY: u32 = 32_766;

/// Keeps those routes in the kernel.
#[derive(Clone)]
pub(crate) struct ClusterRoutes {
    pub(crate) netlink: Netlink,
    /// The first uplink's name.
    pub(crate) uplink: String,
    /// The addresses that the cluster knows the node by.
    pub(crate) own: Vec<IpAddr>,
}

impl ClusterRoutes {
    /// Adds the routes that `ranges` need, and removes former ones. A failure is logged, and the upkeep tries again.
    pub(crate) async fn follow(&self, ranges: &BTreeSet<IpNetwork>) {
        if let Err(error) = self.try_follow(ranges).await {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(
                error,
                "the node's processes may not reach other nodes' pods"
            );
        }
    }

    async fn try_follow(&self, ranges: &BTreeSet<IpNetwork>) -> Result<(), Error> {
        let netlink = &self.netlink;
        let uplink = netlink.link(&self.uplink).await?.filter(|link| link.is_up);
        let mut routes = HashSet::new();
        if let Some(uplink) = &uplink {
            routes = wanted(ranges, &self.own, &netlink.addresses().await?, uplink.index);
        }
        // The routes to local pods have no gateway.
        let mut held = netlink.own_routes().await?;
        held.retain(|route| route.gateway.is_some());
        for route in held.iter().filter(|route| !routes.contains(route)) {
            netlink.remove_route(route).await?;
            netlink.remove_neighbour(hop(route)).await?;
        }
        let has_ethernet = uplink.is_some_and(|link| link.framing == Framing::Ethernet);
        for route in &routes {
            if has_ethernet {
                netlink.set_neighbour(hop(route), NOBODY).await?;
            }
            if !held.contains(route) {
                netlink.add_fallback_route(route).await?;
            }
        }
        self.follow_rules(ranges).await
    }

    async fn follow_rules(&self, ranges: &BTreeSet<IpNetwork>) -> Result<(), Error> {
        for is_ipv4 in [true, false] {
            let held = self.netlink.rules(is_ipv4).await;
            let ranges = ranges.iter().filter(|range| range.is_ipv4() == is_ipv4);
            let rules = wanted_rules(ranges, &held.others);
            if !rules.is_empty()
                && let Err(error) = settings::look_up_from_loopback()
            {
                tracing::warn!(%error, "the proxy's replies ignore the host's routing rules");
            }
            for rule in rules.difference(&held.own) {
                self.netlink.add_rule(*rule).await?;
            }
            for rule in held.own.difference(&rules) {
                self.netlink.remove_rule(*rule).await?;
            }
        }
        Ok(())
    }
}

/// A host without rules gets none, because the first one slows down all its lookups.
fn wanted_rules<'a>(
    ranges: impl Iterator<Item = &'a IpNetwork>,
    others: &BTreeSet<u32>,
) -> BTreeSet<Rule> {
    let Some(first) = others.range(1..MAIN_PRIORITY).next() else {
        return BTreeSet::new();
    };
    let priority = first - 1;
    ranges.map(|&range| Rule { range, priority }).collect()
}

fn hop(route: &Route) -> NextHop {
    NextHop {
        interface: route.interface,
        address: route.gateway.unwrap_or(route.destination.network()),
    }
}

fn gateway(range: &IpNetwork) -> IpAddr {
    match range {
        IpNetwork::V4(range) => range.network().into(),
        IpNetwork::V6(_) => NOBODY_V6.into(),
    }
}

fn wanted(
    ranges: &BTreeSet<IpNetwork>,
    own: &[IpAddr],
    present: &BTreeSet<IpAddr>,
    interface: u32,
) -> HashSet<Route> {
    let route = |range: &IpNetwork| {
        let is_of_family = |address: &&IpAddr| address.is_ipv4() == range.is_ipv4();
        let source = own.iter().find(is_of_family)?;
        let has_choice = present.iter().filter(is_of_family).count() > 1;
        (has_choice && present.contains(source)).then_some(Route {
            destination: *range,
            interface,
            gateway: Some(gateway(range)),
            source: Some(*source),
            mtu: None,
        })
    };
    ranges.iter().filter_map(route).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_comes_before_all_others_and_only_if_there_are_some() {
        let range: IpNetwork = "10.244.0.0/16".parse().unwrap();
        for (others, expected) in [
            (vec![0, 32_766, 32_767], None),
            (vec![0, 32_766, 40_000], None),
            (vec![0, 5210, 5270, 32_766], Some(5209)),
            (vec![0, 1, 32_766], Some(0)),
        ] {
            let rules = wanted_rules([&range].into_iter(), &others.into_iter().collect());
            assert_eq!(rules.first().map(|rule| rule.priority), expected);
        }
    }
}
