//! The test network: a switch, the hosts plugged into it, and a client behind a router. In the plain layout:
//!
//! ```text
//!   control-N 198.18.0.1N ─┐
//!      node-N 198.18.0.10N ┼─ switch ─ 198.18.0.1 router 198.18.1.1 ─ 198.18.1.10 client
//! ```
//! Each has an IPv6 address too: `2001:db8::1N`, `2001:db8::10N`, `2001:db8::1` and
//! `2001:db8:1::1`, `2001:db8:1::10`. Other [layouts](NetworkLayout) have more segments, each a bridge of the switch.
//!
//! The router sends the virtual addresses to all nodes, each flow to one of them, as a router
//! that learned the same route from several neighbours does.

use anyhow::Result;

use super::devices::{plug, segment};
use super::interface::{Interface, Medium};
use super::layout::Layout;
use super::network_layout::NetworkLayout;
use super::spec::{Host, Spec};
use crate::NetNs;

/// One change in a host's namespace.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Runs `ip` commands.
    Ip(Vec<String>),
    /// Makes a device behave as the end of a wire.
    Wire(String),
    Sysctls(&'static [(&'static str, &'static str)]),
    /// Loads rules into nftables.
    Rules(String),
    /// Gives the named device of WireGuard this configuration.
    WireGuard(String, String),
}

/// Actions in their order, each with its host.
pub(super) type Plan = Vec<(Host, Action)>;

/// Settings of a router, which sends some packets back by where they came from.
const FORWARDING: &[(&str, &str)] = &[
    ("net.ipv4.ip_forward", "1"),
    ("net.ipv4.conf.all.rp_filter", "0"),
    ("net.ipv4.conf.default.rp_filter", "0"),
    ("net.ipv4.conf.eth0.rp_filter", "0"),
    ("net.ipv4.conf.all.send_redirects", "0"),
];

const ROUTER_SETTINGS: &[(&str, &str)] = &[
    ("net.ipv4.conf.eth1.rp_filter", "0"),
    ("net.ipv6.conf.all.forwarding", "1"),
    // Addresses and ports choose the next hop, so that a client's flows are spread.
    ("net.ipv4.fib_multipath_hash_policy", "1"),
    ("net.ipv6.fib_multipath_hash_policy", "1"),
];

/// A load generator opens connections faster than closed ones are forgotten.
const CLIENT_SETTINGS: &[(&str, &str)] = &[
    ("net.ipv4.ip_local_port_range", "1024 65535"),
    ("net.ipv4.tcp_tw_reuse", "1"),
];

/// Settings of a VPN's hub, and of a host with Docker.
const BOTH_FAMILIES_FORWARDED: &[(&str, &str)] = &[
    ("net.ipv4.ip_forward", "1"),
    ("net.ipv6.conf.all.forwarding", "1"),
];

/// Makes every host's namespace, and the links between them. Nodes are [hardened](crate::NetNsHandle::harden) hosts,
/// unless Docker's rules decide what they forward. A VPN's devices have no relay yet.
///
/// # Errors
/// A namespace of the same name exists, or a command failed.
pub(super) fn build(spec: &Spec, layout: &Layout) -> Result<()> {
    connect(spec, layout)?;
    if spec.network != NetworkLayout::Docker {
        for node in spec.node_hosts() {
            NetNs::open(&layout.netns(node))?.harden()?;
        }
    }
    Ok(())
}

/// Makes the same network with nodes that route whatever comes, as balancers in the kernel's own stack need it.
///
/// # Errors
/// As [`build`].
pub(super) fn build_forwarding(spec: &Spec, layout: &Layout) -> Result<()> {
    connect(spec, layout)?;
    let forward = |node| (node, Action::Sysctls(FORWARDING));
    apply(spec.node_hosts().map(forward).collect(), layout)
}

/// Plugs one more node into the running plain network. The router gets no static route through it.
///
/// # Errors
/// As [`build`].
pub(super) fn add_node(node: Host, layout: &Layout) -> Result<()> {
    NetNs::create(&layout.netns(node))?.keep();
    for interface in NetworkLayout::Plain.interfaces(node) {
        apply(plug(&interface, layout), layout)?;
    }
    NetNs::open(&layout.netns(node))?.harden()
}

fn connect(spec: &Spec, layout: &Layout) -> Result<()> {
    for host in spec.hosts() {
        NetNs::create(&layout.netns(host))?.keep();
    }
    apply(plan(spec, layout), layout)
}

pub(super) fn apply(plan: Plan, layout: &Layout) -> Result<()> {
    for (host, action) in plan {
        let netns = NetNs::open(&layout.netns(host))?;
        match action {
            Action::Ip(lines) => netns.ip_batch(&lines)?,
            Action::Wire(device) => {
                netns.make_wire_like(&device)?;
                if host == Host::Switch {
                    netns.take_xdp_frames(&device)?;
                }
            }
            Action::Sysctls(settings) => {
                for (key, value) in settings {
                    netns.sysctl(key, value)?;
                }
            }
            Action::Rules(rules) => netns.nft(&rules)?,
            Action::WireGuard(device, settings) => netns.wireguard(&device, &settings)?,
        }
    }
    Ok(())
}

fn plan(spec: &Spec, layout: &Layout) -> Plan {
    let interfaces = spec.interfaces();
    let is_wired = |each: &&Interface| each.host != Host::Client && each.medium.is_wired();
    let mut segments = Vec::from_iter(interfaces.iter().filter(is_wired).map(|i| i.segment));
    segments.sort_unstable();
    segments.dedup();
    let mut plan = Vec::from_iter(segments.into_iter().map(segment));
    plan.extend(interfaces.iter().flat_map(|each| plug(each, layout)));
    plan.push((Host::Router, Action::Sysctls(FORWARDING)));
    plan.push((Host::Router, Action::Sysctls(ROUTER_SETTINGS)));
    plan.push((Host::Client, Action::Sysctls(CLIENT_SETTINGS)));
    plan.push(route_vips(spec.network, &interfaces));
    for interface in &interfaces {
        let host = match interface.medium {
            Medium::Vpn | Medium::WireGuard => Host::Switch,
            Medium::Gateway => interface.host,
            _ => continue,
        };
        plan.push((host, Action::Sysctls(BOTH_FAMILIES_FORWARDED)));
    }
    for host in spec.hosts() {
        let rules = spec.network.rules(host, spec.node_hosts());
        plan.extend(rules.map(|rules| (host, Action::Rules(rules))));
    }
    plan
}

/// Gives the router its static routes to the VIPs.
pub(super) fn route_vips(network: NetworkLayout, interfaces: &[Interface]) -> (Host, Action) {
    let takes_vips = |interface: &&Interface| {
        matches!(interface.host, Host::Node(_)) && interface.segment == network.vip_segment()
    };
    let route = |pool: &&str| {
        let hops = interfaces.iter().filter(takes_vips);
        let hops = hops.flat_map(Interface::addresses);
        let hops = hops.filter(|hop| hop.is_ipv6() == pool.contains(':'));
        let hops = String::from_iter(hops.map(|hop| format!(" nexthop via {hop}")));
        format!("route replace {pool}{hops}")
    };
    let lines = network.routed_vips().iter().map(route).collect();
    (Host::Router, Action::Ip(lines))
}

/// Tells the machines beside a node that its pods have the IPv6 addresses of `range`.
pub(super) fn route_pods(node: Host, range: &str, interfaces: &[Interface]) -> Plan {
    let neighbour = interfaces.iter().find(|each| each.host == Host::Neighbour);
    let mut plan = Plan::new();
    let mut route = |host: Host, way: &str| {
        let line = format!("route replace {range} {way}");
        plan.push((host, Action::Ip(vec![line])));
    };
    for interface in interfaces.iter().filter(|each| each.host == node) {
        let own = interface.addresses().pop().expect("all have IPv6");
        let via = format!("via {own}");
        if interface.has_default_route {
            route(Host::Router, &via);
        }
        if neighbour.is_some_and(|neighbour| neighbour.segment == interface.segment) {
            route(Host::Neighbour, &via);
        }
        if interface.medium.is_vpn() {
            route(Host::Switch, &format!("dev {}", interface.port()));
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, TcpListener, TcpStream};
    use std::path::Path;

    use super::*;
    use crate::cgroup::Hierarchies;
    use crate::cluster::{Remains, address, address_v6};

    fn layout(name: &str, folder: &Path) -> Layout {
        let hierarchies = Hierarchies::mounted().unwrap_or(Hierarchies {
            unified: folder.to_owned(),
            legacy: Vec::new(),
        });
        Layout::new(name, folder, hierarchies)
    }

    #[test]
    fn the_router_spreads_virtual_addresses_over_all_nodes() {
        let spec = Spec::named("a").nodes(2);
        let routes = [
            "route replace 198.18.100.0/24 nexthop via 198.18.0.101 nexthop via 198.18.0.102",
            "route replace 2001:db8:100::/120 nexthop via 2001:db8::101 nexthop via 2001:db8::102",
        ];
        assert_eq!(
            route_vips(spec.network, &spec.interfaces()),
            (Host::Router, Action::Ip(routes.map(str::to_owned).to_vec()))
        );
    }

    #[test]
    fn only_the_router_forwards() {
        let plan = plan(&Spec::named("a"), &layout("a", Path::new("/t")));
        let forwards = |action: &Action| match action {
            Action::Sysctls(settings) => settings.contains(&("net.ipv4.ip_forward", "1")),
            _ => false,
        };
        let hosts = plan.iter().filter(|(_, action)| forwards(action));
        assert_eq!(Vec::from_iter(hosts.map(|(host, _)| *host)), [Host::Router]);
    }

    #[test]
    fn a_built_network_carries_tcp_from_the_client_to_every_node_and_is_removed_whole() {
        if crate::skip_without_root() {
            return;
        }
        let folder = tempfile::tempdir().expect("make a folder");
        let name = format!("net-{}", std::process::id());
        let spec = Spec::named(&name).nodes(2);
        let layout = layout(&name, folder.path());
        build(&spec, &layout).expect("build");
        let client = NetNs::open(&layout.netns(Host::Client)).expect("open the client");
        for host in spec.node_hosts().chain(spec.control_hosts()) {
            let netns = NetNs::open(&layout.netns(host)).expect("open the host");
            let (v4, v6) = (address(host), address_v6(host));
            for ip in [v4.map(IpAddr::from), v6.map(IpAddr::from)] {
                let ip = ip.expect("it has one");
                let listener = netns
                    .run(|| TcpListener::bind((ip, 0)))
                    .expect("enter")
                    .expect("bind");
                let target = listener.local_addr().expect("bound");
                let stream = client
                    .run(|| TcpStream::connect(target))
                    .expect("enter")
                    .expect("connect through the router");
                let (_, peer) = listener.accept().expect("accept");
                assert_eq!(peer, stream.local_addr().expect("connected"));
            }
        }
        Remains::of(&layout).remove().expect("remove");
        assert!(Remains::of(&layout).is_empty());
    }
}
