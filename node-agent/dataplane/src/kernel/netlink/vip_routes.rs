//! The routes that a virtual router's master has. They never replace another route.

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::route::{RouteFlags, RouteMessage, RouteProtocol};
use rtnetlink::packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL};

use super::{Error, Netlink, Route, absent_is_fine, ask};

/// Marks these routes. It is unassigned in linux/rtnetlink.h. keepalived's routes have 18, or 112 in its release 2.0.
const PROTOCOL: RouteProtocol = RouteProtocol::Other(0xfb);

impl Netlink {
    /// The routes that [`Self::add_vip_route`] has added.
    pub async fn vip_routes(&self) -> Result<Vec<Route>, Error> {
        self.routes_of(PROTOCOL).await
    }

    /// Adds a route. With interface 0, the kernel finds the gateway's. An IPv4 route takes precedence
    /// over an equal one. An IPv6 route fails then, because the kernel would merge the two.
    pub async fn add_vip_route(&self, route: &Route) -> Result<(), Error> {
        let mut flags = NLM_F_ACK | NLM_F_CREATE;
        if route.destination.is_ipv6() {
            flags |= NLM_F_EXCL;
        }
        let request = RouteNetlinkMessage::NewRoute(message(route));
        let done = ask(&self.handle, request, flags).await.map(drop);
        done.map_err(Error::of(format!("add route to {}", route.destination)))
    }

    /// Removes one of [`Self::vip_routes`], if it is still there.
    pub async fn remove_vip_route(&self, route: &Route) -> Result<(), Error> {
        let done = self.handle.route().del(message(route)).execute().await;
        let operation = format!("remove route to {}", route.destination);
        absent_is_fine(done, libc::ESRCH).map_err(Error::of(operation))
    }
}

fn message(route: &Route) -> RouteMessage {
    let mut message = route.message();
    message.header.protocol = PROTOCOL;
    message.header.flags.remove(RouteFlags::OnLink);
    message
}
