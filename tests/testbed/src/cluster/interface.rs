//! A host's connection to one segment of the test network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::layout::{address, address_v6};
use super::spec::Host;

/// An interface with its addresses. Those of segment N lie in `198.18.N.0/24` and `2001:db8:N::/64`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// The host that has it.
    pub host: Host,
    /// Its name there.
    pub name: String,
    /// The segment's number. The hosts of the cluster reach each other in segment 0, and the client is in segment 1.
    pub segment: u8,
    /// The kind of its device.
    pub medium: Medium,
    /// Whether the host's default routes lead through it, to the router.
    pub has_default_route: bool,
    /// Whether it has an IPv4 address beside that of IPv6.
    pub has_ipv4: bool,
    /// Whether a node's addresses end in 20N instead of 10N.
    pub is_renumbered: bool,
}

/// A kind of device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// A card, whose cable ends at the switch.
    Card,
    /// A bridge, whose only port is the card `eth0`.
    Bridge,
    /// A device without Ethernet. Its packets reach the switch through a relay, and the switch routes them.
    Vpn,
    /// A device of WireGuard. Its peer is a device of the switch, which routes its packets.
    WireGuard,
    /// A bridge over the bond `bond0` of the cards `eth0` and `eth1`. The switch bonds their cables too.
    BondedBridge,
    /// A VLAN on that bond, with the segment's number as its tag.
    Vlan,
    /// A node's bridge for containers. It is their gateway, and has the same addresses on every node.
    Gateway,
    /// A container's end of a veth to that bridge of the first node.
    Container,
}

impl Medium {
    /// Whether it leads to a segment's bridge in the switch.
    pub(super) fn is_wired(self) -> bool {
        matches!(
            self,
            Self::Card | Self::Bridge | Self::BondedBridge | Self::Vlan
        )
    }

    /// Whether the switch routes its packets.
    pub(super) fn is_vpn(self) -> bool {
        matches!(self, Self::Vpn | Self::WireGuard)
    }
}

impl Interface {
    /// A card with addresses of both families, and no route beyond its segment.
    pub fn card(host: Host, name: &str, segment: u8) -> Self {
        Self {
            host,
            name: name.to_owned(),
            segment,
            medium: Medium::Card,
            has_default_route: false,
            has_ipv4: true,
            is_renumbered: false,
        }
    }

    /// The same as another kind of device.
    #[must_use]
    pub fn medium(self, medium: Medium) -> Self {
        Self { medium, ..self }
    }

    /// The same with the default routes.
    #[must_use]
    pub fn with_default_route(self) -> Self {
        Self {
            has_default_route: true,
            ..self
        }
    }

    /// The same with the node's other addresses.
    #[must_use]
    pub fn renumbered(self) -> Self {
        Self {
            is_renumbered: true,
            ..self
        }
    }

    /// Its addresses, that of IPv4 first.
    pub fn addresses(&self) -> Vec<IpAddr> {
        match self.medium {
            Medium::Gateway => self.gateways(),
            _ => self.addresses_of(self.host, self.is_renumbered),
        }
    }

    /// Its addresses with the lengths of their prefixes, as `ip address` takes them.
    pub fn prefixes(&self) -> Vec<String> {
        let with_length = |address: IpAddr| match address {
            IpAddr::V4(_) => format!("{address}/24"),
            IpAddr::V6(_) => format!("{address}/64"),
        };
        self.addresses().into_iter().map(with_length).collect()
    }

    /// The addresses of the segment's gateway.
    pub(super) fn gateways(&self) -> Vec<IpAddr> {
        self.addresses_of(Host::Router, false)
    }

    /// The name of the device at which its cable ends.
    pub(super) fn port(&self) -> String {
        match self.segment {
            0 => self.host.to_string(),
            segment => format!("{}-s{segment}", self.host),
        }
    }

    /// The names of the devices at which a bond's two cables end.
    pub(super) fn bonded_ports(&self) -> [String; 2] {
        ["a", "b"].map(|cable| format!("{}{cable}", self.host))
    }

    /// A random MAC address may begin like a node's mark, and nodes would drop the host's packets.
    pub(super) fn mac(&self) -> String {
        let own = address(self.host).expect("the switch has no interface");
        format!("02:00:c6:12:{:02x}:{:02x}", self.segment, own.octets()[3])
    }

    fn addresses_of(&self, host: Host, is_renumbered: bool) -> Vec<IpAddr> {
        let (Some(v4), Some(v6)) = (address(host), address_v6(host)) else {
            unreachable!("the switch has no interface");
        };
        let (mut v4, mut v6) = (v4.octets(), v6.segments());
        (v4[2], v6[2]) = (self.segment, self.segment.into());
        if is_renumbered {
            v4[3] += 100;
            v6[7] += 0x100;
        }
        let v4 = self.has_ipv4.then(|| IpAddr::V4(Ipv4Addr::from(v4)));
        Vec::from_iter(v4.into_iter().chain([IpAddr::V6(Ipv6Addr::from(v6))]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_follow_from_host_and_segment() {
        let card = |host, segment| Interface::card(host, "eth0", segment);
        let node = Host::Node(2);
        for (interface, expect) in [
            (card(node, 0), "198.18.0.102/24 2001:db8::102/64"),
            (card(Host::Client, 1), "198.18.1.10/24 2001:db8:1::10/64"),
            (
                card(node, 3).renumbered(),
                "198.18.3.202/24 2001:db8:3::202/64",
            ),
            (
                card(node, 4).medium(Medium::Gateway),
                "198.18.4.1/24 2001:db8:4::1/64",
            ),
        ] {
            assert_eq!(interface.prefixes().join(" "), expect);
        }
    }
}
