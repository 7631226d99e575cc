//! The routers that the host's routes name.

use std::net::{Ipv4Addr, Ipv6Addr};

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::route::{RouteAttribute, RouteNextHop, RouteNextHopAttribute};
use rtnetlink::RouteMessageBuilder;

use super::routes::ip;
use super::{Error, Netlink, NextHop, ROUTE_PROTOCOL};

impl Netlink {
    /// Up to `count_max` gateways of both families and all tables, those of the widest routes first.
    pub async fn gateways(&self, count_max: usize) -> Result<Vec<NextHop>, Error> {
        let mut found = Vec::new();
        let v4 = RouteMessageBuilder::<Ipv4Addr>::new().build();
        for every in [v4, RouteMessageBuilder::<Ipv6Addr>::new().build()] {
            let listed = self.list(&self.handle, RouteNetlinkMessage::GetRoute(every));
            for message in listed.await.map_err(Error::of("list routes"))? {
                if let RouteNetlinkMessage::NewRoute(route) = message
                    && route.header.protocol != ROUTE_PROTOCOL
                {
                    let length = route.header.destination_prefix_length;
                    let hops = hops(&route.attributes).into_iter();
                    found.extend(hops.map(|hop| (length, hop)));
                }
            }
        }
        found.sort_by_key(|(length, _)| *length);
        let mut gateways = Vec::new();
        for (_, hop) in found {
            if gateways.len() < count_max && !gateways.contains(&hop) {
                gateways.push(hop);
            }
        }
        Ok(gateways)
    }
}

fn hops(attributes: &[RouteAttribute]) -> Vec<NextHop> {
    let (mut found, mut interface, mut gateway) = (Vec::new(), 0, None);
    for attribute in attributes {
        match attribute {
            RouteAttribute::Oif(index) => interface = *index,
            RouteAttribute::Gateway(address) => gateway = ip(address),
            RouteAttribute::MultiPath(all) => found.extend(all.iter().filter_map(hop_of_path)),
            // The other attributes name no hop.
            _ => {}
        }
    }
    found.extend(gateway.map(|address| NextHop { interface, address }));
    found
}

fn hop_of_path(path: &RouteNextHop) -> Option<NextHop> {
    let gateway = path
        .attributes
        .iter()
        .find_map(|attribute| match attribute {
            RouteNextHopAttribute::Gateway(address) => ip(address),
            _ => None,
        });
    Some(NextHop {
        interface: path.interface_index,
        address: gateway?,
    })
}
