//! What the hosts' own processes reach. The table expects the same of pods, node ports and host ports.

use std::net::{IpAddr, SocketAddr};

use anyhow::Result;
use testbed::cluster::{Cluster, Host, Interface, Medium, NetworkLayout};
use testbed::traffic::{Exchange, Reached};

use super::DISTURBED;
use super::origin::{self, Origin};
use super::workloads::{OPEN_PORT, PUBLISHED_PORT};

/// A connection that a host's process has made to a server outside of pods.
pub(super) struct Way {
    pub(super) from: Host,
    /// The address in words, such as `node-1's eth1`.
    pub(super) name: String,
    pub(super) target: SocketAddr,
    pub(super) reached: Reached,
}

impl Way {
    /// The host that answered.
    pub(super) fn to(&self) -> Host {
        self.reached.server.parse().expect("a host's server")
    }
}

/// Tries every address of every host from every host.
pub(super) fn ask(cluster: &Cluster, interfaces: &[Interface]) -> Result<Vec<Way>> {
    let targets = targets(cluster.spec().network, interfaces);
    let hosts = cluster.spec().hosts().into_iter().filter(has_server);
    let tries = hosts.flat_map(|from| targets.iter().map(move |(name, to)| (from, name, *to)));
    let tries = Vec::from_iter(tries);
    let probes = Vec::from_iter(tries.iter().map(|(from, _, to)| {
        let probe = origin::probe(to.ip(), to.port(), Exchange::Tcp);
        (Origin::Host(*from), probe)
    }));
    let outcomes = tries.into_iter().zip(origin::send_all(cluster, &probes)?);
    let ways = outcomes.filter_map(|((from, name, target), outcome)| {
        Some(Way {
            from,
            name: name.clone(),
            target,
            reached: outcome.ok()?,
        })
    });
    Ok(ways.collect())
}

/// The ways that every layout has, and `ways` lacks. If the agent broke them, the table would otherwise just shrink.
pub(super) fn missing(ways: &[Way], interfaces: &[Interface]) -> Vec<String> {
    let ways = || ways.iter().filter(|way| way.target.port() == OPEN_PORT);
    let interfaces = || interfaces.iter().filter(|each| has_server(&each.host));
    let mut missing = Vec::new();
    for near in interfaces() {
        let is_beside = |far: &&Interface| {
            let is_elsewhere =
                |end: &Interface| end.medium == Medium::Gateway && end.host != DISTURBED;
            far.segment == near.segment && !is_elsewhere(near) && !is_elsewhere(far)
        };
        for far in interfaces().filter(is_beside) {
            for address in far.addresses() {
                if !ways().any(|way| way.from == near.host && way.target.ip() == address) {
                    missing.push(format!("{} → {}, at {address}", near.host, far.host));
                }
            }
        }
        if !near.has_default_route {
            continue;
        }
        let mut pairs = vec![(near.host, Host::Client)];
        if matches!(near.host, Host::Node(_)) {
            pairs.push((Host::Client, near.host));
        }
        for (from, to) in pairs {
            for own in near.addresses() {
                let is_it = |way: &Way| way.from == from && way.to() == to;
                if !ways().any(|way| is_it(way) && way.target.is_ipv4() == own.is_ipv4()) {
                    missing.push(format!("{from} → {to}, by {}", family(own)));
                }
            }
        }
    }
    missing
}

pub(super) fn has_server(host: &Host) -> bool {
    matches!(host, Host::Client | Host::Neighbour | Host::Node(_))
}

fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn targets(layout: NetworkLayout, interfaces: &[Interface]) -> Vec<(String, SocketAddr)> {
    let mut targets = Vec::new();
    for interface in interfaces.iter().filter(|each| has_server(&each.host)) {
        let host = interface.host;
        let name = match (interface.medium, interface.is_renumbered) {
            (Medium::Gateway, _) if host != DISTURBED => continue,
            (Medium::Gateway, _) => format!("the local {}", interface.name),
            (_, false) => format!("{host}'s {}", interface.name),
            (_, true) => format!("{host}'s {}, new address", interface.name),
        };
        for address in interface.addresses() {
            targets.push((name.clone(), SocketAddr::new(address, OPEN_PORT)));
            if let Some(public) = layout.public_address(address) {
                let target = SocketAddr::new(public, OPEN_PORT);
                targets.push((format!("{name}, public"), target));
            }
            if layout == NetworkLayout::Docker && host == DISTURBED {
                let target = SocketAddr::new(address, PUBLISHED_PORT);
                targets.push((format!("Docker's port at {name}"), target));
            }
        }
    }
    targets
}
