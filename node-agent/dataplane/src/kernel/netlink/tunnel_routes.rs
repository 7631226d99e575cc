//! The rules and routes that lead the host's own TCP at some ports into a device.
//!
//! The rules select a table that has only the addresses of nodes, so these ports reach other hosts as before. Each
//! address also has a black hole there, which takes over when the device goes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnetwork::IpNetwork;
use netlink_packet_route::IpProtocol;
use netlink_packet_route::route::{
    RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage, RulePortRange};

use super::rules::family;
use super::{Error, Netlink, Route, absent_is_fine, is};

/// Tells these rules and routes from the agent's others.
pub(super) const PROTOCOL: RouteProtocol = RouteProtocol::Other(0xfc);
const TABLE: u32 = 28_000;
/// Only the kernel's rule for local addresses comes earlier.
const PRIORITY: u32 = 1;
/// The interface of IPv6's black holes. Those of IPv4 have none.
const LOOPBACK: u32 = 1;

/// An address, and its device; `None` for the black hole.
pub type TunnelRoute = (IpAddr, Option<u32>);

impl Netlink {
    /// The routes in the table.
    pub async fn tunnel_routes(&self) -> Result<BTreeSet<TunnelRoute>, Error> {
        let routes = self.routes_in(libc::RT_TABLE_UNSPEC, RouteType::Unspec, PROTOCOL);
        let routes = routes.await?.into_iter();
        let read = |route: Route| {
            let device = (route.interface > LOOPBACK).then_some(route.interface);
            (route.destination.ip(), device)
        };
        Ok(routes.map(read).collect())
    }

    /// Changes the table from `held` to `wanted`. The rules for `ports` exist as long as it has routes.
    ///
    /// Unbound sockets get `source`. The device has no address, and WireGuard's peers accept only the node's.
    pub async fn set_tunnel_routes(
        &self,
        ports: &RangeInclusive<u16>,
        source: Option<IpAddr>,
        held: &BTreeSet<TunnelRoute>,
        wanted: &BTreeSet<TunnelRoute>,
    ) -> Result<(), Error> {
        for route in wanted.difference(held) {
            let request = self.handle.route().replace(message(*route, source));
            let operation = format!("lead {} into the tunnel", route.0);
            request.execute().await.map_err(Error::of(operation))?;
        }
        for is_ipv4 in [true, false] {
            let is_of_family = |(address, _): &TunnelRoute| address.is_ipv4() == is_ipv4;
            for rule in rules(ports, is_ipv4) {
                if wanted.iter().any(is_of_family) {
                    match self.handle.rule().add(rule).execute().await {
                        Err(error) if is(&error, libc::EEXIST) => {}
                        done => done.map_err(Error::of("add a rule for the tunnel"))?,
                    }
                } else if held.iter().any(is_of_family) {
                    let done = self.handle.rule().del(rule).execute().await;
                    let done = absent_is_fine(done, libc::ENOENT);
                    done.map_err(Error::of("remove a rule for the tunnel"))?;
                }
            }
        }
        for route in held.difference(wanted) {
            let done = self
                .handle
                .route()
                .del(message(*route, None))
                .execute()
                .await;
            let operation = format!("lead {} out of the tunnel", route.0);
            absent_is_fine(done, libc::ESRCH).map_err(Error::of(operation))?;
        }
        Ok(())
    }
}

fn message((address, device): TunnelRoute, source: Option<IpAddr>) -> RouteMessage {
    let route = Route {
        destination: IpNetwork::from(address),
        interface: device.unwrap_or_default(),
        gateway: None,
        source: source.filter(|it| device.is_some() && it.is_ipv4() == address.is_ipv4()),
        mtu: None,
    };
    let mut message = route.message();
    message.header.protocol = PROTOCOL;
    message.header.table = libc::RT_TABLE_UNSPEC;
    if device.is_none() {
        message.header.kind = RouteType::BlackHole;
        message.header.scope = RouteScope::Universe;
        let attributes = &mut message.attributes;
        attributes.retain(|it| !matches!(it, RouteAttribute::Oif(_)));
    }
    let metric = RouteAttribute::Priority(if device.is_some() { 1 } else { 2 });
    let table = RouteAttribute::Table(TABLE);
    message.attributes.extend([table, metric]);
    message
}

/// One rule for each end of a connection.
fn rules(ports: &RangeInclusive<u16>, is_ipv4: bool) -> [RuleMessage; 2] {
    let range = RulePortRange::new(*ports.start(), *ports.end());
    let ends = [
        RuleAttribute::SourcePortRange(range),
        RuleAttribute::DestinationPortRange(range),
    ];
    ends.map(|end| {
        let mut message = RuleMessage::default();
        message.header.family = family(is_ipv4);
        message.header.action = RuleAction::ToTable;
        message.attributes = vec![
            RuleAttribute::Priority(PRIORITY),
            RuleAttribute::Table(TABLE),
            RuleAttribute::Protocol(PROTOCOL),
            RuleAttribute::IifName("lo".to_owned()),
            RuleAttribute::IpProtocol(IpProtocol::Tcp),
            end,
        ];
        message
    })
}
