//! The host's choice of a source address in IPv4, and the ranges that it can depend on.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use fairlead_plan::local::sources::Source;
use ipnetwork::{IpNetwork, Ipv4Network};
use netlink_packet_route::route::RouteType;
use netlink_packet_route::rule::{RuleAttribute, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::RouteMessageBuilder;

use super::{Error, Netlink, ROUTE_PROTOCOL, Route};

/// The destinations of all rules, and of the routes in all tables.
#[derive(Debug, Default)]
pub struct Destinations {
    /// Those that lead away from the host, or nowhere.
    pub outside: BTreeSet<Ipv4Network>,
    /// The host's own addresses, its broadcast addresses, and those of the agent's routes.
    pub here: BTreeSet<Ipv4Network>,
}

impl Netlink {
    /// Lists the rules and routes.
    pub async fn destinations(&self) -> Result<Destinations, Error> {
        let routes = RouteMessageBuilder::<Ipv4Addr>::new().build();
        let routes = self.list(&self.handle, RouteNetlinkMessage::GetRoute(routes));
        let routes = routes.await.map_err(Error::of("list routes"))?;
        let mut rules = RuleMessage::default();
        rules.header.family = AddressFamily::Inet;
        let rules = self.list(&self.handle, RouteNetlinkMessage::GetRule(rules));
        // A kernel may be built without rules.
        let rules = rules.await.unwrap_or_default();
        let mut found = Destinations::default();
        for message in routes.iter().chain(&rules) {
            match message {
                RouteNetlinkMessage::NewRoute(route)
                    if route.header.protocol != super::tunnel_routes::PROTOCOL =>
                {
                    let is_here = route.header.protocol == ROUTE_PROTOCOL
                        || matches!(route.header.kind, RouteType::Local | RouteType::Broadcast);
                    match Route::read(route).map(|route| route.destination) {
                        Some(IpNetwork::V4(range)) if is_here => found.here.insert(range),
                        Some(IpNetwork::V4(range)) => found.outside.insert(range),
                        Some(IpNetwork::V6(_)) | None => false,
                    };
                }
                RouteNetlinkMessage::NewRule(rule) => found.outside.extend(destination(rule)),
                _ => {}
            }
        }
        Ok(found)
    }

    /// How a process of the host would send `to` an address, if it were bound to the interface `by`. `None` if it
    /// could not send.
    pub async fn source(&self, to: Ipv4Addr, by: Option<u32>) -> Option<Source> {
        let mut query = RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(to, 32);
        if let Some(interface) = by {
            query = query.output_interface(interface);
        }
        let route = Route::read(&self.look_up(query.build()).await.ok()?)?;
        match route.source? {
            IpAddr::V4(address) => Some(Source {
                address,
                uplink: route.interface,
            }),
            IpAddr::V6(_) => None,
        }
    }
}

fn destination(rule: &RuleMessage) -> Option<Ipv4Network> {
    let length = rule.header.dst_len;
    let address = rule.attributes.iter().find_map(|one| match one {
        RuleAttribute::Destination(IpAddr::V4(address)) => Some(*address),
        _ => None,
    })?;
    // Unlike a route's, it may have host bits.
    let network = Ipv4Network::new(address, length).ok()?.network();
    Ipv4Network::new(network, length).ok()
}
