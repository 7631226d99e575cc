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

    /// Returns what to ask the proxy at `proxy` for, or why the server is closed. A proxy may find another address for
    /// `name` than the member has `found`, so it gets the name only if an administrator trusts the proxy's own rules.
    pub(crate) fn admit_through(
        &self,
        proxy: &[SocketAddr],
        name: &str,
        found: &[SocketAddr],
        own: &Own,
    ) -> Result<String, String> {
        if proxy.iter().any(|address| self.listed.names(*address)) {
            for address in found {
                self.admit(*address, own)?;
            }
            return Ok(name.to_owned());
        }
        // Many proxies have no IPv6.
        match found.iter().min_by_key(|address| address.is_ipv6()) {
            Some(address) => Ok(self.admit(*address, own)?.to_string()),
            None => Err(format!(
                "the control plane cannot look {name} up, so it cannot check that address: name a Service as \
                 NAME.NAMESPACE.svc, or {}",
                self.advice_on(proxy)
            )),
        }
    }

    /// How the proxy at `proxy` comes to be trusted with names.
    pub(crate) fn advice_on(&self, proxy: &[SocketAddr]) -> String {
        let address = proxy.first().map(ToString::to_string);
        format!(
            "have an administrator add the HTTP proxy's address {} to the annotation {ANNOTATION} of the namespace {}",
            address.unwrap_or_default(),
            self.namespace
        )
    }
}

fn zone(address: IpAddr, own: &Own) -> Zone {
    let is_of_machine = match address {
        // Linux takes 0.0.0.0 for the loopback.
        IpAddr::V4(address) => {
            address.octets()[0] == 0 || address.is_link_local() || address.is_broadcast()
        }
        IpAddr::V6(address) => address.is_unspecified() || address.is_unicast_link_local(),
    };
    if is_of_machine
        || address.is_loopback()
        || address.is_multicast()
        || METADATA.contains(&address)
        || own.members.contains(&address)
    {
        Zone::Machine
    } else if fairlead_http::is_private(address)
        || own.nodes.contains(&address)
        || own.ranges.iter().any(|range| range.contains(address))
    {
        Zone::Private
    } else {
        Zone::Public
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
    fn proxy_gets_a_checked_address_unless_it_is_listed() {
        let own = Own {
            members: HashSet::from(["9.0.0.11".parse().unwrap()]),
            ..Own::default()
        };
        for (listed, found, expected) in [
            ("", "[2a00:2::1]:443 9.0.0.1:443", "9.0.0.1:443"),
            ("", "9.0.0.11:443", "9.0.0.11:443 belongs to a member"),
            ("", "", "the control plane cannot look r.example:443 up"),
            ("10.0.0.0/24", "", "the control plane cannot look"),
            ("10.0.0.8:3128", "", "r.example:443"),
            ("10.0.0.8:3128", "9.0.0.1:443", "r.example:443"),
            ("10.0.0.8", "0.0.0.0:443", "0.0.0.0:443 belongs to a member"),
        ] {
            let reach = Reach {
                namespace: "shop".to_owned(),
                is_separated: true,
                listed: Reachable::of([listed]),
            };
            let found = Vec::from_iter(found.split_whitespace().map(|it| it.parse().unwrap()));
            let proxy = ["10.0.0.8:3128".parse().unwrap()];
            let (Ok(text) | Err(text)) = reach.admit_through(&proxy, "r.example:443", &found, &own);
            assert!(text.starts_with(expected), "{listed} {found:?}: {text}");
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
