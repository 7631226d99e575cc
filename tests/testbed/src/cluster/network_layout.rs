//! The named layouts of the test network: which interfaces each host has, and what is filtered on the way.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::interface::{Interface, Medium};
use super::spec::{Host, PODS_V6, VIP_POOL, VIP_POOL_V6};

/// A kind of network in which real clusters run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum NetworkLayout {
    /// One card in one segment.
    #[default]
    Plain,
    /// A private card for the cluster, a public one with the default route, and a VPN for an administrator.
    Rented,
    /// A bridge over the card, a segment for VIPs, and one for storage.
    Office,
    /// Filters on source MAC and IP addresses, and public addresses by 1:1 NAT.
    Cloud,
    /// Two sites whose nodes reach each other only through a VPN.
    Sites,
    /// No IPv4 at all.
    Ipv6,
    /// Nodes with ufw's rules.
    Ufw,
    /// Nodes with firewalld's rules.
    Firewalld,
    /// Nodes with Docker's bridge and rules.
    Docker,
    /// The office with its bridge over a bond, and VLANs for the other segments. The kernel must have both.
    Bonded,
    /// The two sites, joined by WireGuard. The kernel must have it.
    #[value(name = "wireguard")]
    WireGuard,
}

impl NetworkLayout {
    /// A host's interfaces. The first has the addresses by which the cluster knows the host.
    pub fn interfaces(self, host: Host) -> Vec<Interface> {
        let card = |name: &str, segment: u8| Interface {
            has_ipv4: self.has_ipv4(),
            ..Interface::card(host, name, segment)
        };
        let way_out = |name: &str, segment: u8| card(name, segment).with_default_route();
        let vlan = |segment: u8| card(&format!("vlan{segment}"), segment).medium(Medium::Vlan);
        let vpn = |segment: u8| match self {
            Self::WireGuard => card("wg0", segment).medium(Medium::WireGuard),
            _ => card("vpn0", segment).medium(Medium::Vpn),
        };
        match (self.topology(), host) {
            (_, Host::Switch) | (Self::Plain, Host::Neighbour) => Vec::new(),
            (_, Host::Client) => vec![way_out("eth0", 1)],

            (Self::Rented, Host::Router) => vec![card("eth0", 2)],
            (Self::Rented, Host::Control(_)) => vec![card("eth0", 0)],
            (Self::Rented, Host::Node(_)) => vec![card("eth0", 0), way_out("eth1", 2), vpn(3)],
            (Self::Rented, Host::Neighbour) => vec![vpn(3)],

            (Self::Office, Host::Router) => vec![card("eth0", 0), card("eth2", 2)],
            (Self::Office, Host::Node(_)) if self == Self::Bonded => vec![
                way_out("br0", 0).medium(Medium::BondedBridge),
                vlan(2),
                vlan(3),
            ],
            (Self::Office, Host::Node(_)) => vec![
                way_out("br0", 0).medium(Medium::Bridge),
                card("eth1", 2),
                card("eth2", 3),
            ],
            (Self::Office, Host::Neighbour) => vec![card("eth0", 3)],

            (Self::Sites, Host::Router) => vec![card("eth0", 2), card("eth3", 3)],
            (Self::Sites, Host::Control(_) | Host::Neighbour) => vec![vpn(0)],
            (Self::Sites, Host::Node(number)) => vec![vpn(0), way_out("eth0", 3 - number % 2)],

            (Self::Docker, Host::Node(_)) => vec![
                way_out("eth0", 0),
                card("docker0", 4).medium(Medium::Gateway),
            ],
            (Self::Docker, Host::Neighbour) => vec![way_out("eth0", 4).medium(Medium::Container)],

            (_, Host::Router) => vec![card("eth0", 0)],
            (_, Host::Control(_) | Host::Node(_) | Host::Neighbour) => vec![way_out("eth0", 0)],
        }
    }

    /// The layout with the same segments and routes, made of devices that every kernel has.
    fn topology(self) -> Self {
        match self {
            Self::Bonded => Self::Office,
            Self::WireGuard => Self::Sites,
            _ => self,
        }
    }

    /// The addresses by which the cluster knows a host.
    pub fn addresses(self, host: Host) -> Vec<IpAddr> {
        let interfaces = self.interfaces(host);
        interfaces.first().map_or(Vec::new(), Interface::addresses)
    }

    /// The interfaces that a node lists as uplinks: those of its address, of its default route, and of the VIPs.
    pub fn uplinks(self, node: Host) -> Vec<String> {
        let is_listed = |interface: &Interface| {
            interface.has_default_route || [0, self.vip_segment()].contains(&interface.segment)
        };
        let listed = self.interfaces(node).into_iter().filter(is_listed);
        listed.map(|interface| interface.name).collect()
    }

    /// The public address to which the router translates `address`, if it does.
    pub fn public_address(self, address: IpAddr) -> Option<IpAddr> {
        match (self, address) {
            (Self::Cloud, IpAddr::V4(private)) => match private.octets() {
                [198, 18, 0, number] => Some(Ipv4Addr::new(198, 18, 9, number).into()),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether the network drops some replies that a node sends in another node's name. Pods may then see a node's
    /// address instead of the client's.
    pub fn filters_sources(self) -> bool {
        matches!(self.topology(), Self::Cloud | Self::Sites)
    }

    pub(super) fn has_ipv4(self) -> bool {
        self != Self::Ipv6
    }

    /// The segment in which the router hands over packets for VIPs.
    pub(super) fn vip_segment(self) -> u8 {
        match self.topology() {
            Self::Rented | Self::Office | Self::Sites => 2,
            _ => 0,
        }
    }

    /// The ranges that the router sends to the nodes. In the office it asks for VIPs as for any neighbour.
    pub(super) fn routed_vips(self) -> &'static [&'static str] {
        match self.topology() {
            Self::Office => &[],
            Self::Ipv6 => &[VIP_POOL_V6],
            _ => &[VIP_POOL, VIP_POOL_V6],
        }
    }

    /// The ranges of VIPs, separated by commas.
    pub(super) fn vip_pool(self) -> String {
        match self.topology() {
            Self::Office => "198.18.2.64/27,2001:db8:2::1000/120".to_owned(),
            _ => self.routed_vips().join(","),
        }
    }

    /// A host's rules for nftables, in a cluster with these nodes.
    pub(super) fn rules(self, host: Host, nodes: impl Iterator<Item = Host>) -> Option<String> {
        let rules = match (self.topology(), host) {
            (Self::Cloud, Host::Switch) => return Some(nodes.map(port_filter).collect()),
            (Self::Cloud, Host::Router) => include_str!("network_layout/cloud.nft"),
            (Self::Rented | Self::Sites, Host::Switch) => include_str!("network_layout/vpn.nft"),
            (Self::Sites, Host::Router) => include_str!("network_layout/sites.nft"),
            (Self::Ufw, Host::Node(_)) => include_str!("network_layout/ufw.nft"),
            (Self::Firewalld, Host::Node(_)) => include_str!("network_layout/firewalld.nft"),
            (Self::Docker, Host::Node(_)) => include_str!("network_layout/docker.nft"),
            _ => return None,
        };
        Some(rules.to_owned())
    }
}

impl fmt::Display for NetworkLayout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no layout is hidden");
        f.write_str(value.get_name())
    }
}

/// Lets a node send only from its own addresses, and from the ranges that a cloud's customer would assign to it.
fn port_filter(node: Host) -> String {
    let card = Interface::card(node, "eth0", 0);
    let (port, mac) = (card.port(), card.mac());
    let (own, other) = (card.addresses(), card.renumbered().addresses());
    let v4 = format!("{}, {}, {VIP_POOL}", own[0], other[0]);
    let v6 = format!("{}, {}, {VIP_POOL_V6}, {PODS_V6}", own[1], other[1]);
    format!(
        "table bridge cloud {{
            chain {port} {{
                type filter hook prerouting priority filter
                iifname != \"{port}\" accept
                ether saddr != {mac} counter drop
                arp saddr ip != {{ {v4}, 0.0.0.0 }} counter drop
                ip saddr != {{ {v4} }} counter drop
                ip6 saddr != {{ {v6}, fe80::/10, :: }} counter drop
            }}
        }}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_list_only_some_interfaces_as_uplinks() {
        for (layout, expect) in [
            (NetworkLayout::Plain, "eth0"),
            (NetworkLayout::Rented, "eth0 eth1"),
            (NetworkLayout::Office, "br0 eth1"),
            (NetworkLayout::Sites, "vpn0 eth0"),
            (NetworkLayout::Docker, "eth0"),
            (NetworkLayout::Bonded, "br0 vlan2"),
            (NetworkLayout::WireGuard, "wg0 eth0"),
        ] {
            for node in [Host::Node(1), Host::Node(2)] {
                assert_eq!(layout.uplinks(node).join(" "), expect, "{layout}");
            }
        }
    }
}
