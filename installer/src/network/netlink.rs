//! Reads the [`Network`] from the kernel.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use anyhow::{Result, bail};
use futures::{Stream, StreamExt, TryStreamExt};
use ipnetwork::IpNetwork;
use netlink_packet_route::{
    AddressFamily,
    address::{AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope},
    link::{LinkAttribute, LinkFlags, LinkLayerType, LinkMessage},
    route::{
        RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteNextHop,
        RouteNextHopAttribute, RouteProtocol, RouteType,
    },
};
use rtnetlink::{Error, proto::NetlinkProtoError};

use super::{Address, Link, Network, Route};

/// The agent marks its routes to pods with this protocol.
const OF_AGENT: RouteProtocol = RouteProtocol::Other(0xfa);

/// By index.
type Links = BTreeMap<u32, Link>;

impl Network {
    pub(crate) async fn read() -> Result<Self> {
        let links = list(|handle| handle.link().dump().execute()).await?;
        let links: Links = links.iter().filter_map(link).collect();
        let addresses = list(|handle| handle.address().dump().execute()).await?;
        let addresses = addresses.iter().filter_map(|it| address(it, &links));
        let mut network = Self {
            addresses: addresses.collect(),
            ..Self::default()
        };
        for (family, unspecified) in [
            (AddressFamily::Inet, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
            (AddressFamily::Inet6, IpAddr::from(Ipv6Addr::UNSPECIFIED)),
        ] {
            let mut listed =
                list(|handle| handle.route().dump().match_family(family).execute()).await?;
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

/// Runs a dump. Leaves out the entries that the library cannot read, and begins anew if the table changes meanwhile.
async fn list<T, S>(dump: impl Fn(rtnetlink::Handle) -> S) -> Result<Vec<T>>
where
    S: Stream<Item = Result<T, Error>>,
{
    const ATTEMPTS_MAX: u32 = 20;
    for _ in 0..ATTEMPTS_MAX {
        // A socket refuses a further dump until the abandoned one has ended.
        let (connection, handle, _) = rtnetlink::new_connection()?;
        tokio::spawn(connection);
        let readable = dump(handle).filter(|entry| {
            std::future::ready(!matches!(
                entry,
                Err(Error::NetlinkProtoError(
                    NetlinkProtoError::MalformedMessage { .. }
                ))
            ))
        });
        match readable.try_collect().await {
            Err(Error::IncompleteDump) => {}
            listed => return Ok(listed?),
        }
    }
    bail!("the machine's network keeps changing: try again")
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
    let (mut destination, mut source, mut metric) = (None, None, 0);
    let (mut interface, mut gateway, mut hops) = (None, None, Vec::new());
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(address) => destination = ip(address),
            RouteAttribute::PrefSource(address) => source = ip(address),
            RouteAttribute::Priority(priority) => metric = *priority,
            RouteAttribute::Oif(index) => interface = Some(*index),
            RouteAttribute::Gateway(address) => gateway = ip(address),
            RouteAttribute::MultiPath(all) => hops.extend(all.iter().map(hop)),
            // Metrics, preferences and the like.
            _ => {}
        }
    }
    hops.extend(interface.map(|index| (index, gateway)));
    let destination = destination.unwrap_or(unspecified);
    let routes = hops.into_iter().filter_map(|(index, gateway)| {
        Some(Route {
            destination: IpNetwork::new(destination, header.destination_prefix_length).ok()?,
            link: links.get(&index)?.name.clone(),
            gateway,
            source,
            metric,
        })
    });
    routes.collect()
}

/// The interface and the gateway of one of a route's several paths.
fn hop(path: &RouteNextHop) -> (u32, Option<IpAddr>) {
    let gateway = path.attributes.iter().find_map(|it| match it {
        RouteNextHopAttribute::Gateway(gateway) => ip(gateway),
        _ => None,
    });
    (path.interface_index, gateway)
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(v4) => Some(IpAddr::V4(*v4)),
        RouteAddress::Inet6(v6) => Some(IpAddr::V6(*v6)),
        // MPLS labels and unknown families.
        _ => None,
    }
}
