//! Decides which addresses a member dials on behalf of a namespace.

use std::{
    collections::HashSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use fairlead_api::{
    reachable::{ANNOTATION, Reachable},
    tenancy::{self, SEPARATION, SETTINGS_NAMESPACE, TENANT},
};
use fairlead_store::{Key, Snapshot};
use ipnetwork::IpNetwork;
use serde_json::Value;

/// The clouds' metadata services that are not link-local: Alibaba's, Azure's, Oracle's, Amazon's and Google's.
const METADATA: [IpAddr; 5] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// The addresses of a cluster, which may look public.
#[derive(Default)]
pub(crate) struct Own {
    /// Those of all members, and of each interface of this one.
    pub(crate) members: HashSet<IpAddr>,
    pub(crate) nodes: HashSet<IpAddr>,
    /// Those of pods and Services.
    pub(crate) ranges: Vec<IpNetwork>,
}

/// What one namespace may have dialled.
pub(crate) struct Reach {
    namespace: String,
    pub(crate) is_separated: bool,
    listed: Reachable,
}

/// The most open comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Zone {
    Public,
    Private,
    /// What answers here trusts a member's machine.
    Machine,
}

impl Reach {
    /// Reads the namespace's labels and the administrator's lists.
    pub(crate) fn of(snapshot: &Snapshot, namespace: &str) -> Self {
        let [own, settings] = [namespace, SETTINGS_NAMESPACE].map(|name| {
            let entry = snapshot.get(&Key::object("", "namespaces", None, name));
            let object = entry.and_then(|it| serde_json::from_slice::<Value>(&it.value).ok());
            object.unwrap_or_default()
        });
        let (own, settings) = (&own["metadata"], &settings["metadata"]);
        let lists = [own, settings].map(|it| it["annotations"][ANNOTATION].as_str());
        Self {
            namespace: namespace.to_owned(),
            is_separated: tenancy::is_separated(
                own["labels"][TENANT].as_str(),
                settings["labels"][SEPARATION].as_str(),
            ),
            listed: Reachable::of(lists.into_iter().flatten()),
        }
    }

    /// Returns the address to connect to, or why it is closed.
    pub(crate) fn admit(&self, server: SocketAddr, own: &Own) -> Result<SocketAddr, String> {
        let address = server.ip().to_canonical();
        let server = match address {
            IpAddr::V4(_) => SocketAddr::new(address, server.port()),
            IpAddr::V6(_) => server,
        };
        let behind = translated(address).map_or(Zone::Public, |it| zone(it.into(), own));
        let what = match zone(address, own).max(behind) {
            Zone::Machine if !self.listed.names(server) => {
                "belongs to a member, or to its machine's own services"
            }
            Zone::Private if self.is_separated && !self.listed.covers(server) => {
                "is a private address, or one of this cluster"
            }
            Zone::Machine | Zone::Private | Zone::Public => return Ok(server),
        };
        Err(format!(
            "{server} {what}, so the control plane does not connect to it for a namespace: name a Service as \
             NAME.NAMESPACE.svc, or have an administrator add {server} to the annotation {ANNOTATION} of the namespace {}",
            self.namespace
        ))
    }
}

fn zone(address: IpAddr, own: &Own) -> Zone {
    let (is_of_machine, is_private) = match address {
        IpAddr::V4(address) => (
            // Linux takes 0.0.0.0 for the loopback.
            address.octets()[0] == 0 || address.is_link_local() || address.is_broadcast(),
            is_private_v4(address),
        ),
        IpAddr::V6(address) => (
            address.is_unspecified() || address.is_unicast_link_local(),
            is_private_v6(address),
        ),
    };
    if is_of_machine
        || address.is_loopback()
        || address.is_multicast()
        || METADATA.contains(&address)
        || own.members.contains(&address)
    {
        Zone::Machine
    } else if is_private
        || own.nodes.contains(&address)
        || own.ranges.iter().any(|range| range.contains(address))
    {
        Zone::Private
    } else {
        Zone::Public
    }
}

/// The ranges that the Internet does not route (RFC 6890).
fn is_private_v4(address: Ipv4Addr) -> bool {
    address.is_private()
        || address.is_documentation()
        || matches!(
            address.octets(),
            [100, 64..=127, ..] | [192, 0, 0, _] | [198, 18 | 19, ..] | [240..=255, ..]
        )
}

fn is_private_v6(address: Ipv6Addr) -> bool {
    match address.segments() {
        // The protocols' own range, which has Teredo, and the ranges for documentation.
        [0x2001, 0..=0x1ff | 0xdb8, ..] | [0x3fff, 0..=0xfff, ..] => true,
        // A cluster without IPv4 reaches much of the Internet by NAT64.
        [0x2000..=0x3fff, ..] | [0x64, 0xff9b, 0, 0, 0, 0, ..] => false,
        _ => true,
    }
}

/// The IPv4 address that a translator or a tunnel would deliver to: NAT64, 6to4, and the forms of RFC 2765 and RFC 4291.
fn translated(address: IpAddr) -> Option<Ipv4Addr> {
    let IpAddr::V6(address) = address else {
        return None;
    };
    match address.segments() {
        [0x64, 0xff9b, 0 | 1, _, _, _, high, low]
        | [0, 0, 0, 0, 0 | 0xffff, 0, high, low]
        | [0x2002, high, low, ..] => Some(((u32::from(high) << 16) | u32::from(low)).into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These tests open no socket.
    fn admit(server: &str, is_separated: bool, listed: &str) -> Result<SocketAddr, String> {
        let own = Own {
            members: HashSet::from(["10.0.0.11", "9.0.0.11"].map(|it| it.parse().unwrap())),
            nodes: HashSet::from(["9.0.0.21".parse().unwrap()]),
            ranges: vec!["2a00:1::/48".parse().unwrap()],
        };
        let reach = Reach {
            namespace: "shop".to_owned(),
            is_separated,
            listed: Reachable::of([listed]),
        };
        reach.admit(server.parse().unwrap(), &own)
    }

    #[test]
    fn address_is_judged_in_every_spelling() {
        let closed = "127.0.0.1 127.9.9.9 0.0.0.0 0.1.2.3 169.254.0.9 224.0.0.1 255.255.255.255 100.100.100.200 10.0.0.11 \
            9.0.0.11 [::1] [::] [fe80::1] [ff02::1] [fd00:ec2::254] [::ffff:127.0.0.1] [::ffff:9.0.0.11] [::127.0.0.1] \
            [::ffff:0:a9fe:9] [64:ff9b::169.254.0.9] [64:ff9b:1::127.0.0.1] [2002:7f00:1::1]";
        let private = "10.0.0.1 172.31.0.1 192.168.0.1 100.64.0.1 198.18.0.1 192.0.2.1 240.0.0.1 9.0.0.21 [fd00::1] \
            [fec0::1] [2001::1] [2001:db8::1] [2a00:1::5] [::ffff:10.0.0.1] [64:ff9b::10.0.0.1] [2002:a00:1::1]";
        let public =
            "9.0.0.1 172.32.0.1 100.128.0.1 [2a00:2::1] [::ffff:9.0.0.1] [64:ff9b::9.0.0.1]";
        for (hosts, expected) in [
            (closed, [false, false]),
            (private, [true, false]),
            (public, [true, true]),
        ] {
            for host in hosts.split_whitespace() {
                let server = format!("{host}:443");
                let open =
                    [false, true].map(|is_separated| admit(&server, is_separated, "").is_ok());
                assert_eq!(open, expected, "{host}");
            }
        }
    }

    #[test]
    fn only_its_own_entry_opens_an_address_of_a_members_machine() {
        for (server, listed, is_open) in [
            ("10.0.0.5:443", "10.0.0.0/24", true),
            ("10.0.1.5:443", "10.0.0.0/24", false),
            ("10.0.0.5:443", "nonsense, 10.0.0.5", true),
            ("10.0.0.5:443", "10.0.0.5:5000", false),
            ("10.0.0.11:443", "10.0.0.0/24", false),
            ("10.0.0.11:443", "10.0.0.11", true),
            ("127.0.0.1:5000", "0.0.0.0/0", false),
            ("[::ffff:127.0.0.1]:5000", "127.0.0.1:5000", true),
        ] {
            let admitted = admit(server, true, listed);
            assert_eq!(admitted.is_ok(), is_open, "{server} {listed}");
        }
        let refusal = admit("10.0.0.5:443", true, "").unwrap_err();
        assert!(refusal.contains(&format!("add 10.0.0.5:443 to the annotation {ANNOTATION}")));
    }
}
