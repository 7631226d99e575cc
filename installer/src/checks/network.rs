//! Checks a node's addresses and uplinks, and the cluster's ranges against the machine's networks.

use std::net::{IpAddr, Ipv4Addr};

use ipnetwork::IpNetwork;

use super::{Check, Finding};
use crate::{
    commas,
    network::{Family, Network},
};

/// A VPN replaces the default route by `0.0.0.0/1` and `128.0.0.0/1`, and some networks route `2000::/3` instead of it.
const DEFAULT_PREFIX_MAX: u8 = 3;

/// A range of pods or Services.
pub(crate) struct Range {
    pub(crate) network: IpNetwork,
    /// The flag that chooses it. `None` if the cluster exists.
    pub(crate) flag: Option<&'static str>,
}

/// `families` are those of the cluster's ranges.
pub(crate) fn addressing(
    network: &Network,
    addresses: &[IpAddr],
    uplinks: &[String],
    families: &[Family],
) -> Vec<Finding> {
    let own = network.addresses.iter();
    let own = Vec::from_iter(own.map(|own| format!("{} ({})", own.network.ip(), own.link)));
    let choose = match own.is_empty() {
        true => "Give an interface an address.".to_owned(),
        false => format!("Choose one with --address: {}.", own.join(", ")),
    };
    match addresses {
        [] => return vec![Check::Flags.fault("cannot tell this machine's address", choose)],
        [_] => {}
        [first, other] if first.is_ipv4() != other.is_ipv4() => {}
        _ => {
            let problem = format!("--address {}: too many addresses", commas(addresses));
            return vec![Check::Flags.fault(problem, "Give one, or one of each family.")];
        }
    }
    let mut findings = Vec::new();
    for &ip in addresses {
        let family = Family::of(ip);
        match network.address(ip) {
            None => findings.push(
                Check::Flags.fault(format!("{ip} is not an address of this machine"), &choose),
            ),
            Some(own) if !uplinks.contains(&own.link) => findings.push(Check::Network.fault(
                format!("{ip} is on {}, which is no uplink", own.link),
                format!("Add --uplink {}.", own.link),
            )),
            Some(own) if own.is_leased => findings.push(Check::Network.warning(
                format!(
                    "{ip} is leased, and the cluster loses this machine if the address changes"
                ),
                "Reserve it in your DHCP server, or configure it statically.",
            )),
            Some(_) => {}
        }
        if network.default_routes(family).is_empty() {
            findings.push(Check::Network.fault(
                format!(
                    "there is no default route for {family:?}, which the traffic of pods needs"
                ),
                "Add one to the machine's network settings, even if its gateway leads nowhere.",
            ));
        }
    }
    let has = |family: &Family| addresses.iter().any(|ip| Family::of(*ip) == *family);
    findings.extend(families.iter().filter(|it| !has(it)).map(|family| {
        Check::Network.warning(
            format!("the cluster has {family:?} ranges, but this node gets no such address"),
            "Give the uplink one, and name both addresses in --address.",
        )
    }));
    findings.extend(uplinks.iter().filter_map(|name| uplink(network, name)));
    findings
}

/// Checks `--external-address` against the node's own `addresses`.
pub(crate) fn external(ip: IpAddr, addresses: &[IpAddr]) -> Option<Finding> {
    let is_usable = !ip.is_unspecified() && !ip.is_loopback() && !ip.is_multicast();
    let has_family = addresses.iter().any(|own| own.is_ipv4() == ip.is_ipv4());
    (!is_usable || !has_family).then(|| {
        Check::Flags.fault(
            format!("--external-address {ip}: no NAT can translate it to this node's address"),
            "Give the machine's public address, in a family of --address.",
        )
    })
}

fn uplink(network: &Network, name: &str) -> Option<Finding> {
    let fit = network.links.iter().filter(|link| link.can_be_uplink);
    let choose = format!(
        "Choose one with --uplink: {}.",
        commas(fit.map(|link| &link.name))
    );
    match network.link(name) {
        None => Some(Check::Flags.fault(format!("the uplink {name} does not exist"), choose)),
        Some(link) if !link.can_be_uplink => Some(Check::Network.fault(
            format!("the uplink {name} is neither Ethernet nor a VPN's device"),
            choose,
        )),
        Some(link) if !link.is_up => Some(Check::Network.fault(
            format!("the uplink {name} is down"),
            format!("Run `ip link set {name} up`."),
        )),
        Some(_) => None,
    }
}

/// `servers` are the addresses that the machine must still reach, each with what it is.
pub(crate) fn ranges(
    network: &Network,
    ranges: &[Range],
    vip_pools: &[IpNetwork],
    servers: &[(&str, IpAddr)],
) -> Vec<Finding> {
    let own = (network.addresses.iter()).map(|own| ("this machine's address", own.network.ip()));
    let gateways =
        (network.routes.iter()).filter_map(|route| Some(("the gateway", route.gateway?)));
    let hosts = Vec::from_iter(own.chain(gateways).chain(servers.iter().copied()));
    let host_in = |range: IpNetwork| {
        let (what, ip) = hosts.iter().find(|(_, ip)| range.contains(*ip))?;
        Some(format!("contains {what} {ip}"))
    };
    let routes = network.routes.iter();
    let routes = Vec::from_iter(routes.filter(|it| it.destination.prefix() > DEFAULT_PREFIX_MAX));
    // Says what a range collides with, and whether that is certain. A wide route through a gateway may have no host there.
    let collision = |range: IpNetwork| {
        let routes = routes.iter().filter(|it| overlap(it.destination, range));
        let routes = routes.map(|route| {
            let is_wide = route.gateway.is_some() && route.destination.prefix() < range.prefix();
            let (to, link) = (route.destination, &route.link);
            (format!("overlaps the route to {to} on {link}"), !is_wide)
        });
        let all = routes.chain(host_in(range).map(|host| (host, true)));
        all.min_by_key(|(_, is_certain)| !is_certain)
    };

    let mut taken = Vec::from_iter(ranges.iter().map(|range| range.network));
    taken.extend(vip_pools);
    let mut findings = Vec::new();
    for Range { network, flag } in ranges {
        let Some((with, is_certain)) = collision(*network) else {
            continue;
        };
        let free = private_ranges().find(|free| {
            network.is_ipv4()
                && collision(*free).is_none()
                && !taken.iter().any(|other| overlap(*other, *free))
        });
        taken.extend(free);
        let remedy = match (flag, free) {
            (Some(flag), Some(free)) => format!("Choose another range, such as {flag} {free}."),
            (Some(flag), None) => format!("Choose another range with {flag}."),
            (None, _) => "A cluster's ranges cannot change, so renumber that network.".to_owned(),
        };
        let problem = format!("{} {network} {with}", flag.unwrap_or("the cluster's range"));
        findings.push(match is_certain {
            true => Check::Ranges.fault(
                problem,
                format!("{remedy} If an earlier cluster has left an interface there, delete it."),
            ),
            false => {
                Check::Ranges.warning(problem, format!("Pods cannot reach hosts in it. {remedy}"))
            }
        });
    }
    // A pool may be a part of the machine's own segment.
    findings.extend(vip_pools.iter().filter_map(|pool| {
        Some(Check::Ranges.fault(
            format!("--vip-pool {pool} {}", host_in(*pool)?),
            "Choose addresses that no machine has.",
        ))
    }));
    findings
}

fn overlap(a: IpNetwork, b: IpNetwork) -> bool {
    a.contains(b.network()) || b.contains(a.network())
}

/// Ranges of RFC 1918 to suggest. Docker takes its networks from the start of 172.16.0.0/12.
fn private_ranges() -> impl Iterator<Item = IpNetwork> {
    let starts = (200..=255).map(|second| (10, second));
    let starts = starts.chain((16..=31).rev().map(|second| (172, second)));
    starts.filter_map(|(a, b)| IpNetwork::new(Ipv4Addr::new(a, b, 0, 0).into(), 16).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::assert_findings;

    const PLAIN: &str = "eth0 has 192.0.2.11/24; eth0 to 0.0.0.0/0 via 192.0.2.1";

    #[test]
    fn address_must_be_on_an_uplink_with_a_route() {
        let several = format!(
            "{PLAIN}; wg0 has 10.9.0.2/32; ib0 has 10.8.0.2/24; eth1 has 10.0.0.5/24 down leased"
        );
        let cases: [(&str, &str, &str, &[&str]); 11] = [
            (PLAIN, "192.0.2.11", "eth0", &[]),
            (PLAIN, "", "", &["cannot tell…--address: 192.0.2.11 (eth0)"]),
            (PLAIN, "192.0.2.12", "eth0", &["not an address of this"]),
            (PLAIN, "192.0.2.11,192.0.2.11", "eth0", &["too many"]),
            (
                PLAIN,
                "192.0.2.11",
                "eth0,ens3",
                &["ens3 does not exist…eth0"],
            ),
            (&several, "10.9.0.2", "wg0,eth0", &[]),
            (
                &several,
                "192.0.2.11",
                "eth0,ib0",
                &["ib0 is neither Ethernet…wg0"],
            ),
            (&several, "10.0.0.5", "eth0", &["Add --uplink eth1"]),
            (
                &several,
                "10.0.0.5",
                "eth1",
                &["warning…leased", "fault…down"],
            ),
            (
                "eth0 has 192.0.2.11/24",
                "192.0.2.11",
                "eth0",
                &["no default route for IPv4"],
            ),
            (
                "eth0 has 2001:db8::1/64; eth0 to ::/0",
                "2001:db8::1",
                "eth0",
                &["warning…has IPv4 ranges"],
            ),
        ];
        for (network, addresses, uplinks, expected) in cases {
            let addresses = Vec::from_iter(addresses.split(',').flat_map(str::parse::<IpAddr>));
            let uplinks = Vec::from_iter(uplinks.split(',').map(str::to_owned));
            let found = addressing(
                &Network::parse(network),
                &addresses,
                &uplinks,
                &[Family::IPv4],
            );
            assert_findings(&found, expected);
        }
    }

    #[test]
    fn range_that_hides_a_network_gets_a_free_one_suggested() {
        let cases: [(&str, &str, &str, &[&str]); 9] = [
            ("tun0 to 0.0.0.0/1", "192.0.2.1", "192.0.2.128/28", &[]),
            (
                "eth0 to 2001:db8::/32",
                "2001:db8::53",
                "203.0.113.0/24",
                &[],
            ),
            (
                "cni0 has 10.244.0.1/24; eth1 has 10.200.3.1/24",
                "192.0.2.1",
                "10.201.0.0/24",
                &["fault…10.244.0.0/24 on cni0…--cluster-cidr 10.202.0.0/16"],
            ),
            (
                "eth1 has 10.0.0.5/8",
                "192.0.2.1",
                "203.0.113.0/24",
                &[
                    "fault…--cluster-cidr 172.31.0.0/16",
                    "fault…the cluster's range 10.96…renumber",
                ],
            ),
            (
                "eth0 to 10.128.0.0/9 via 192.0.2.2",
                "192.0.2.1",
                "203.0.113.0/24",
                &["warning…10.128.0.0/9…172.31.0.0/16"],
            ),
            (
                "eth0 to 10.128.0.0/9 via 192.0.2.2",
                "10.244.0.53",
                "203.0.113.0/24",
                &["fault…contains the DNS server 10.244.0.53"],
            ),
            (
                "eth0 to 10.96.4.0/24 via 192.0.2.2",
                "192.0.2.1",
                "203.0.113.0/24",
                &["fault…10.96.4.0/24"],
            ),
            (
                "",
                "192.0.2.1",
                "192.0.2.8/29",
                &["--vip-pool…machine's address 192.0.2.11"],
            ),
            (
                "",
                "192.0.2.53",
                "192.0.2.0/29",
                &["--vip-pool…the gateway 192.0.2.1"],
            ),
        ];
        let cluster = [
            ("10.244.0.0/16", Some("--cluster-cidr")),
            ("10.96.0.0/16", None),
        ];
        let cluster = cluster.map(|(network, flag)| Range {
            network: network.parse().unwrap(),
            flag,
        });
        for (more, dns, pool, expected) in cases {
            let network = Network::parse(&format!("{PLAIN}; {more}"));
            let servers = [("the DNS server", dns.parse().unwrap())];
            let found = ranges(&network, &cluster, &[pool.parse().unwrap()], &servers);
            assert_findings(&found, expected);
        }
    }
}
