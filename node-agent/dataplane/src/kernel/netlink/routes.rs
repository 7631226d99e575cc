//! Routes: adding and listing the agent's own, and looking up next hops.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use futures::TryStreamExt;
use ipnetwork::IpNetwork;
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteMetric, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::RouteMessageBuilder;

use super::{Error, Netlink, absent_is_fine, is};

/// Marks routes as ours (`rtm_protocol`), so that they can be found and removed again. Unassigned
/// in linux/rtnetlink.h and in iproute2's rt_protos.
pub const ROUTE_PROTOCOL: RouteProtocol = RouteProtocol::Other(0xfa);

/// The next hop towards an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NextHop {
    /// The interface packets leave by.
    pub interface: u32,
    /// The gateway's address, or the destination's if it is on the link.
    pub address: IpAddr,
}

/// A route that this crate makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Route {
    /// The destination prefix.
    pub destination: IpNetwork,
    /// The outgoing interface.
    pub interface: u32,
    /// The next hop; `None` where the destination is on the link.
    pub gateway: Option<IpAddr>,
    /// The preferred source address for the host's own packets.
    pub source: Option<IpAddr>,
    /// The route's MTU, if it is below the interface's.
    pub mtu: Option<u32>,
}

impl Netlink {
    /// Adds a route of ours, replacing any route to the same prefix.
    pub async fn replace_route(&self, route: &Route) -> Result<(), Error> {
        let done = self.handle.route().replace(route.message()).execute().await;
        done.map_err(Error::of(format!("add route to {}", route.destination)))
    }

    /// Adds a route of ours that yields to any other route to the same prefix.
    pub async fn add_fallback_route(&self, route: &Route) -> Result<(), Error> {
        let mut message = route.message();
        message.attributes.push(RouteAttribute::Priority(1 << 30));
        self.add_unless_taken(route, message).await
    }

    /// Adds a route of ours, unless the prefix has one with the default metric already.
    pub async fn add_missing_route(&self, route: &Route) -> Result<(), Error> {
        self.add_unless_taken(route, route.message()).await
    }

    async fn add_unless_taken(&self, route: &Route, message: RouteMessage) -> Result<(), Error> {
        match self.handle.route().add(message).execute().await {
            Err(error) if is(&error, libc::EEXIST) => Ok(()),
            done => done.map_err(Error::of(format!("add route to {}", route.destination))),
        }
    }

    /// Removes a route of ours, if it is still there.
    pub async fn remove_route(&self, route: &Route) -> Result<(), Error> {
        let done = self.handle.route().del(route.message()).execute().await;
        let operation = format!("remove route to {}", route.destination);
        absent_is_fine(done, libc::ESRCH).map_err(Error::of(operation))
    }

    /// Removes the main table's default route of IPv4 by an interface, whoever has made it.
    pub async fn remove_default_route(&self, interface: u32) -> Result<(), Error> {
        let any = RouteMessageBuilder::<Ipv4Addr>::new_static()
            .output_interface(interface)
            .protocol(RouteProtocol::Unspec)
            .scope(RouteScope::Nowhere);
        let done = self.handle.route().del(any.build()).execute().await;
        absent_is_fine(done, libc::ESRCH).map_err(Error::of("remove a default route"))
    }

    /// The routes of both families that this crate has made.
    pub async fn own_routes(&self) -> Result<Vec<Route>, Error> {
        self.routes_of(ROUTE_PROTOCOL).await
    }

    /// Only the unicast routes of the main table.
    pub(super) async fn routes_of(&self, protocol: RouteProtocol) -> Result<Vec<Route>, Error> {
        self.routes_in(libc::RT_TABLE_MAIN, RouteType::Unicast, protocol)
            .await
    }

    /// An unspecified table or kind stands for all.
    pub(super) async fn routes_in(
        &self,
        table: u8,
        kind: RouteType,
        protocol: RouteProtocol,
    ) -> Result<Vec<Route>, Error> {
        let mut own = Vec::new();
        let v4 = RouteMessageBuilder::<Ipv4Addr>::new().protocol(protocol);
        let v6 = RouteMessageBuilder::<Ipv6Addr>::new().protocol(protocol);
        for mut every in [v4.build(), v6.build()] {
            (every.header.table, every.header.kind) = (table, kind);
            let message = RouteNetlinkMessage::GetRoute(every);
            let listed = self.list(&self.strict, message).await;
            for message in listed.map_err(Error::of("list routes"))? {
                if let RouteNetlinkMessage::NewRoute(message) = message
                    && message.header.protocol == protocol
                {
                    own.extend(Route::read(&message));
                }
            }
        }
        Ok(own)
    }

    /// Looks up the next hop towards `address`, and the route's own MTU if it has one.
    pub async fn next_hop(&self, address: IpAddr) -> Result<(NextHop, Option<u32>), Error> {
        let prefix = if address.is_ipv4() { 32 } else { 128 };
        let query = RouteMessageBuilder::<IpAddr>::new()
            .destination_prefix(address, prefix)
            .build();
        let found = self.look_up(query).await;
        let message = found.map_err(Error::of(format!("look up the route to {address}")))?;
        let mut hop = NextHop {
            interface: 0,
            address,
        };
        let mut mtu = None;
        for attribute in &message.attributes {
            match attribute {
                RouteAttribute::Oif(interface) => hop.interface = *interface,
                RouteAttribute::Gateway(RouteAddress::Inet(gateway)) => {
                    hop.address = IpAddr::V4(*gateway);
                }
                RouteAttribute::Gateway(RouteAddress::Inet6(gateway)) => {
                    hop.address = IpAddr::V6(*gateway);
                }
                RouteAttribute::Metrics(metrics) => mtu = mtu_of(metrics),
                // The other attributes do not affect the next hop.
                _ => {}
            }
        }
        Ok((hop, mtu))
    }

    /// The route that the kernel chooses for a packet, as by `ip route get`.
    pub(super) async fn look_up(
        &self,
        packet: RouteMessage,
    ) -> Result<RouteMessage, rtnetlink::Error> {
        let mut found = std::pin::pin!(self.handle.route().lookup(packet)?.execute());
        found
            .try_next()
            .await?
            .ok_or(rtnetlink::Error::RequestFailed)
    }
}

impl Route {
    pub(super) fn message(&self) -> RouteMessage {
        let scope = if self.gateway.is_some() {
            RouteScope::Universe
        } else {
            RouteScope::Link
        };
        let mut builder = RouteMessageBuilder::<IpAddr>::new_static()
            .destination_prefix(self.destination.network(), self.destination.prefix())
            .output_interface(self.interface)
            .protocol(ROUTE_PROTOCOL)
            .scope(scope);
        if let Some(gateway) = self.gateway {
            builder = builder.gateway(gateway);
            // The gateway is on the link even if no route says so, as with a pod's gateway.
            builder = builder.onlink();
        }
        if let Some(source) = self.source {
            builder = builder.pref_source(source);
        }
        let mut message = builder.build();
        if let Some(mtu) = self.mtu {
            message
                .attributes
                .push(RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu)]));
        }
        message
    }

    pub(super) fn read(message: &RouteMessage) -> Option<Self> {
        let everywhere: IpAddr = match message.header.address_family {
            AddressFamily::Inet6 => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        };
        let mut route = Self {
            destination: IpNetwork::new(everywhere, 0).ok()?,
            interface: 0,
            gateway: None,
            source: None,
            mtu: None,
        };
        let prefix = message.header.destination_prefix_length;
        for attribute in &message.attributes {
            match attribute {
                RouteAttribute::Destination(address) => {
                    route.destination = IpNetwork::new(ip(address)?, prefix).ok()?;
                }
                RouteAttribute::Oif(interface) => route.interface = *interface,
                RouteAttribute::Gateway(gateway) => route.gateway = ip(gateway),
                RouteAttribute::PrefSource(source) => route.source = ip(source),
                RouteAttribute::Metrics(metrics) => {
                    route.mtu = mtu_of(metrics);
                }
                // Table, preference and cache information are the kernel's defaults.
                _ => {}
            }
        }
        Some(route)
    }
}

pub(super) fn ip(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(v4) => Some(IpAddr::V4(*v4)),
        RouteAddress::Inet6(v6) => Some(IpAddr::V6(*v6)),
        // MPLS labels and unknown families.
        _ => None,
    }
}

fn mtu_of(metrics: &[RouteMetric]) -> Option<u32> {
    metrics.iter().find_map(|metric| match metric {
        RouteMetric::Mtu(mtu) => Some(*mtu),
        _ => None,
    })
}
