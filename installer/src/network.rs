//! The machine's interfaces, addresses and routes, and which of them a node uses.

mod netlink;

use std::{cmp::Reverse, net::IpAddr};

use ipnetwork::IpNetwork;

#[derive(Clone, Debug, Default)]
pub(crate) struct Network {
    pub(crate) links: Vec<Link>,
    /// Those of global scope.
    pub(crate) addresses: Vec<Address>,
    /// The main table's, without those that the agent has made. A route has an entry for each next hop.
    pub(crate) routes: Vec<Route>,
}

#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) name: String,
    pub(crate) is_ethernet: bool,
    /// It is Ethernet, or its packets have no link header, as those of tun and WireGuard.
    pub(crate) can_be_uplink: bool,
    pub(crate) is_up: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Address {
    pub(crate) link: String,
    /// The address, with the length of its prefix.
    pub(crate) network: IpNetwork,
    /// It is not secondary, temporary (RFC 8981) or deprecated.
    pub(crate) is_primary: bool,
    /// It has a lifetime, as from DHCP.
    pub(crate) is_leased: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) destination: IpNetwork,
    pub(crate) link: String,
    pub(crate) gateway: Option<IpAddr>,
    pub(crate) source: Option<IpAddr>,
    pub(crate) metric: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    IPv4,
    IPv6,
}

impl Family {
    pub(crate) fn of(ip: IpAddr) -> Self {
        match ip {
            IpAddr::V4(_) => Self::IPv4,
            IpAddr::V6(_) => Self::IPv6,
        }
    }
}

impl Network {
    pub(crate) fn link(&self, name: &str) -> Option<&Link> {
        self.links.iter().find(|link| link.name == name)
    }

    pub(crate) fn address(&self, ip: IpAddr) -> Option<&Address> {
        self.addresses.iter().find(|own| own.network.ip() == ip)
    }

    /// The default routes of the lowest metric.
    pub(crate) fn default_routes(&self, family: Family) -> Vec<&Route> {
        let mut routes = Vec::from_iter(self.routes.iter().filter(|route| {
            route.destination.prefix() == 0 && Family::of(route.destination.ip()) == family
        }));
        let lowest = routes.iter().map(|route| route.metric).min();
        routes.retain(|route| Some(route.metric) == lowest);
        routes
    }

    /// The address from which this machine reaches `server`, or else the outside. Without such a route, it is the only
    /// address of the family. If `link` is given, only that link counts.
    pub(crate) fn source(
        &self,
        family: Family,
        server: Option<IpAddr>,
        link: Option<&str>,
    ) -> Option<IpAddr> {
        let counts = |ip, on: &str| Family::of(ip) == family && link.is_none_or(|link| link == on);
        let leads_there =
            |to: IpNetwork| to.prefix() == 0 || server.is_some_and(|ip| to.contains(ip));
        let route = (self.routes.iter())
            .filter(|route| counts(route.destination.ip(), &route.link))
            .filter(|route| leads_there(route.destination))
            .min_by_key(|route| (Reverse(route.destination.prefix()), route.metric));
        let mut own = Vec::from_iter(
            (self.addresses.iter())
                .filter(|own| own.is_primary && counts(own.network.ip(), &own.link)),
        );
        let Some(route) = route else {
            return (own.len() == 1).then(|| own[0].network.ip());
        };
        own.retain(|own| own.link == route.link);
        let next_hop = route.gateway.or(server);
        let beside_hop = own
            .iter()
            .find(|own| next_hop.is_some_and(|hop| own.network.contains(hop)));
        let chosen = beside_hop.or(own.first()).map(|own| own.network.ip());
        route.source.or(chosen)
    }

    /// The links of `addresses`, and the cards by which pods reach the outside.
    pub(crate) fn uplinks(&self, addresses: &[IpAddr]) -> Vec<String> {
        let own = addresses.iter().filter_map(|ip| self.address(*ip));
        let outward = (addresses.iter())
            .flat_map(|ip| self.default_routes(Family::of(*ip)))
            .map(|route| &route.link)
            .filter(|name| self.link(name).is_some_and(|link| link.is_ethernet));
        let mut uplinks = Vec::new();
        for name in own.map(|own| &own.link).chain(outward) {
            if !uplinks.contains(name) {
                uplinks.push(name.clone());
            }
        }
        uplinks
    }
}

#[cfg(test)]
impl Network {
    /// Reads items such as `eth0 has 192.0.2.11/24` and `eth0 to 0.0.0.0/0 via 192.0.2.1`, separated by `; `. Each
    /// address brings the route to its prefix. Links are Ethernet if their names begin with `eth`, and a VPN's with `wg`.
    pub(crate) fn parse(text: &str) -> Self {
        let mut network = Self::default();
        for item in text.split("; ").filter(|item| !item.is_empty()) {
            let words = Vec::from_iter(item.split(' '));
            let after = |word| Some(words[words.iter().position(|it| *it == word)? + 1]);
            let (link, given) = (words[0].to_owned(), words[2].parse::<IpNetwork>().unwrap());
            network.links.push(Link {
                name: link.clone(),
                is_ethernet: link.starts_with("eth"),
                can_be_uplink: link.starts_with("eth") || link.starts_with("wg"),
                is_up: !words.contains(&"down"),
            });
            network.addresses.extend(after("has").map(|_| Address {
                link: link.clone(),
                network: given,
                is_primary: !words.contains(&"temporary"),
                is_leased: words.contains(&"leased"),
            }));
            network.routes.push(Route {
                destination: IpNetwork::new(given.network(), given.prefix()).unwrap(),
                link,
                gateway: after("via").map(|ip| ip.parse().unwrap()),
                source: after("src").map(|ip| ip.parse().unwrap()),
                metric: after("metric").map_or(0, |metric| metric.parse().unwrap()),
            });
        }
        network
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str =
        "docker0 has 172.17.0.1/16; eth0 has 192.0.2.11/24; eth0 to 0.0.0.0/0 via 192.0.2.1";

    #[test]
    fn address_and_uplinks_follow_the_routes() {
        let private = format!("{PLAIN}; eth1 has 10.0.0.5/24");
        let backup = format!("{private}; eth1 to 0.0.0.0/0 via 10.0.0.1 metric 9");
        let multipath = format!("{private}; eth1 to 0.0.0.0/0 via 10.0.0.1");
        let two = format!("eth0 has 10.0.0.5/24; {PLAIN}");
        let preferred = format!("{two} src 10.0.0.5");
        let vpn = "eth0 has 192.0.2.11/24; wg0 has 10.9.0.2/32; wg0 to 0.0.0.0/0";
        let sites = format!("{PLAIN}; wg0 has 10.9.0.2/24");
        for (network, server, link, expected) in [
            (&*sites, Some("10.9.0.1"), None, "10.9.0.2 wg0,eth0"),
            (PLAIN, None, None, "192.0.2.11 eth0"),
            (PLAIN, Some("198.51.100.1"), None, "192.0.2.11 eth0"),
            (&private, Some("10.0.0.4"), None, "10.0.0.5 eth1,eth0"),
            (&private, None, Some("eth1"), "10.0.0.5 eth1,eth0"),
            (&backup, None, None, "192.0.2.11 eth0"),
            (&multipath, None, None, "192.0.2.11 eth0,eth1"),
            (&two, None, None, "192.0.2.11 eth0"),
            (&preferred, None, None, "10.0.0.5 eth0"),
            (vpn, Some("192.0.2.12"), None, "192.0.2.11 eth0"),
            ("eth0 has 192.0.2.11/24", None, None, "192.0.2.11 eth0"),
            (
                "eth0 has 192.0.2.11/24; eth1 has 10.0.0.5/24",
                None,
                None,
                "",
            ),
            ("", None, None, ""),
        ] {
            let parsed = Network::parse(network);
            let found = parsed.source(Family::IPv4, server.map(|ip| ip.parse().unwrap()), link);
            let found = found.map(|ip| format!("{ip} {}", parsed.uplinks(&[ip]).join(",")));
            assert_eq!(found.unwrap_or_default(), expected, "{network}");
        }
    }

    #[test]
    fn temporary_address_is_not_chosen() {
        let network = Network::parse(&format!(
            "{PLAIN}; eth0 has 2001:db8::77/64 temporary; eth0 has 2001:db8::11/64; eth0 to ::/0 via fe80::1"
        ));
        let found = network.source(Family::IPv6, "192.0.2.12".parse().ok(), None);
        assert_eq!(found, "2001:db8::11".parse().ok());
    }
}
