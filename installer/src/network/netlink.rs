//! Reads the [`Network`] from the kernel.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use anyhow::Result;
use futures::TryStreamExt;
use ipnetwork::IpNetwork;
use netlink_packet_route::{
    address::{AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope},
    link::{LinkAttribute, LinkFlags, LinkLayerType, LinkMessage},
    route::{RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteType},
};
use rtnetlink::RouteMessageBuilder;

use super::{Address, Link, Network, Route};

/// The agent marks its routes to pods with this protocol.
const OF_AGENT: RouteProtocol = RouteProtocol::Other(0xfa);

/// By index.
type Links = BTreeMap<u32, Link>;

impl Network {
    pub(crate) async fn read() -> Result<Self> {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        tokio::spawn(connection);
        let links: Vec<_> = handle.link().get().execute().try_collect().await?;
        let links: Links = links.iter().filter_map(link).collect();
        let addresses: Vec<_> = handle.address().get().execute().try_collect().await?;
        let addresses = addresses.iter().filter_map(|it| address(it, &links));
        let mut network = Self {
            addresses: addresses.collect(),
            ..Self::default()
        };
        let v4 = RouteMessageBuilder::<Ipv4Addr>::new().build();
        let v6 = RouteMessageBuilder::<Ipv6Addr>::new().build();
        for (all, unspecified) in [
            (v4, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
            (v6, IpAddr::from(Ipv6Addr::UNSPECIFIED)),
        ] {
            let family = all.header.address_family;
            let mut listed: Vec<_> = handle.route().get(all).execute().try_collect().await?;
            // A kernel without IPv6 answers with the routes of all its families.
            listed.retain(|message| message.header.address_family == family);
            for message in &listed {
                network.routes.extend(routes(message, unspecified, &links));
            }
        }
        network.links.extend(links.into_values());
        Ok(network)
    }
}

fn link(message: &LinkMessage) -> Option<(u32, Link)> {
    let name = message.attributes.iter().find_map(|it| match it {
        LinkAttribute::IfName(name) => Some(name.clone()),
        _ => None,
    });
    let kind = message.header.link_layer_type;
    let link = Link {
        name: name?,
        is_ethernet: kind == LinkLayerType::Ether,
        can_be_uplink: matches!(kind, LinkLayerType::Ether | LinkLayerType::None),
        is_up: message.header.flags.contains(LinkFlags::Up),
    };
    Some((message.header.index, link))
}

fn address(message: &AddressMessage, links: &Links) -> Option<Address> {
    let header = &message.header;
    let mut own = None;
    for attribute in &message.attributes {
        match attribute {
            // On a point-to-point link, `Address` is the peer's.
            AddressAttribute::Local(ip) => own = Some(*ip),
            AddressAttribute::Address(ip) => own = own.or(Some(*ip)),
            // Labels, lifetimes and the like.
            _ => {}
        }
    }
    // For IPv6, `Secondary` means temporary.
    let lesser = AddressHeaderFlags::Secondary | AddressHeaderFlags::Deprecated;
    let address = Address {
        link: links.get(&header.index)?.name.clone(),
        network: IpNetwork::new(own?, header.prefix_len).ok()?,
        is_primary: !header.flags.intersects(lesser),
        is_leased: !header.flags.contains(AddressHeaderFlags::Permanent),
    };
    (header.scope == AddressScope::Universe).then_some(address)
}

/// A default route names no destination, so `unspecified` gives its family.
fn routes(message: &RouteMessage, unspecified: IpAddr, links: &Links) -> Vec<Route> {
    let header = &message.header;
    if header.table != RouteHeader::RT_TABLE_MAIN
        || header.kind != RouteType::Unicast
        || header.protocol == OF_AGENT
    {
        return Vec::new();
    }
    let (mut destination, mut source, mut metric, mut hops) = (None, None, 0, Vec::new());
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(address) => destination = ip(address),
            RouteAttribute::PrefSource(address) => source = ip(address),
            RouteAttribute::Priority(priority) => metric = *priority,
            RouteAttribute::Oif(index) => hops.push((*index, &message.attributes)),
            RouteAttribute::MultiPath(all) => {
                hops.extend(all.iter().map(|hop| (hop.interface_index, &hop.attributes)));
            }
            // The gateway is read below, for each hop.
            _ => {}
        }
    }
    let destination = destination.unwrap_or(unspecified);
    let routes = hops.into_iter().filter_map(|(index, attributes)| {
        Some(Route {
            destination: IpNetwork::new(destination, header.destination_prefix_length).ok()?,
            link: links.get(&index)?.name.clone(),
            gateway: attributes.iter().find_map(|it| match it {
                RouteAttribute::Gateway(gateway) => ip(gateway),
                _ => None,
            }),
            source,
            metric,
        })
    });
    routes.collect()
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(v4) => Some(IpAddr::V4(*v4)),
        RouteAddress::Inet6(v6) => Some(IpAddr::V6(*v6)),
        // MPLS labels and unknown families.
        _ => None,
    }
}
