//! Host ports: ports at a node's own addresses that forward to one local pod.
//!
//! While the pod is connected, each host port is a service that exists only on this node and has
//! the pod as its only backend. The control plane does not know host ports, so a cluster Service at
//! the same address and port takes precedence.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use fairlead_dataplane_common::{Address, hash, protocol};
use fairlead_types::balancing::{Forwarding, Scheduler, Tunnel};
use fairlead_types::{BackendId, NodeName, ServiceId, VpcId};

use crate::desired::{Backend, DEFAULT_NETWORK, Frontend, Service, Timeouts};

/// The lowest id of these services and their backends. The control plane's ids are far lower.
const FIRST_ID: u32 = 1 << 31;

/// A port of the node that forwards to a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    /// IP protocol number.
    pub protocol: u8,
    /// The host address. An unspecified address means all addresses of its family, and `None` means
    /// all of both families.
    pub address: Option<IpAddr>,
    /// The node's port.
    pub port: u16,
    /// The pod's port.
    pub pod_port: u16,
}

/// The error for a host port that another pod holds.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "host port {port} is taken by pod {holder}: give one of them another hostPort, or another node"
)]
pub struct Taken {
    port: HostPort,
    /// The other pod's namespace and name, or its uid.
    holder: String,
}

/// The host ports of this node's pods, by uid.
#[derive(Debug, Default)]
pub struct HostPorts {
    /// The ports that each pod requests, whether granted or not.
    pub asked: HashMap<String, Vec<HostPort>>,
    /// Pods with `hostNetwork`. Their processes listen on the ports themselves.
    pub at_host: HashSet<String>,
}

/// A pod that is connected to the pod network.
pub struct Connected<'a> {
    /// Its uid.
    pub uid: &'a str,
    /// Namespace and name, if they are known.
    pub name: String,
    /// Its VPC.
    pub vpc: VpcId,
    /// Its addresses, one for each family.
    pub addresses: Vec<IpAddr>,
}

impl HostPort {
    /// Whether the port is served at `address`. A loopback address serves only the node's own
    /// processes.
    fn is_at(&self, address: IpAddr) -> bool {
        self.address.is_none_or(|own| {
            own == address || own.is_unspecified() && own.is_ipv4() == address.is_ipv4()
        })
    }

    /// Whether the two host ports conflict.
    fn excludes(&self, other: &Self) -> bool {
        let overlap = match (self.address, other.address) {
            (Some(one), Some(two)) => self.is_at(two) || other.is_at(one),
            (None, _) | (_, None) => true,
        };
        (self.protocol, self.port) == (other.protocol, other.port) && overlap
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = match self.protocol {
            protocol::TCP => "TCP",
            protocol::UDP => "UDP",
            _ => "SCTP",
        };
        match self.address {
            Some(address) => write!(f, "{}/{protocol} at {address}", self.port),
            None => write!(f, "{}/{protocol}", self.port),
        }
    }
}

impl HostPorts {
    /// Checks that the ports of pod `uid` are free. `holders` lists the uid and name of each pod
    /// that already holds its ports.
    pub fn check<'a>(
        &self,
        uid: &str,
        holders: impl Iterator<Item = (&'a str, String)>,
    ) -> Result<(), Taken> {
        let Some(wanted) = self.asked.get(uid).filter(|wanted| !wanted.is_empty()) else {
            return Ok(());
        };
        for (holder, name) in holders.filter(|(holder, _)| *holder != uid) {
            let held = self.asked.get(holder).into_iter().flatten();
            for held in held {
                if let Some(port) = wanted.iter().find(|port| port.excludes(held)) {
                    return Err(Taken {
                        port: *port,
                        holder: name,
                    });
                }
            }
        }
        Ok(())
    }

    /// Builds the services for the host ports of `pods`. `node` and `addresses` are this node's
    /// name and addresses.
    pub fn services<'a>(
        &self,
        pods: impl Iterator<Item = Connected<'a>>,
        node: &NodeName,
        addresses: &[IpAddr],
    ) -> BTreeMap<ServiceId, Service> {
        let mut services = BTreeMap::new();
        for pod in pods {
            for port in self.asked.get(pod.uid).into_iter().flatten() {
                for &to in &pod.addresses {
                    let service = service(&pod, port, to, addresses);
                    if service.frontends.is_empty() {
                        continue;
                    }
                    let mut id = id(pod.uid, port, to);
                    while services.contains_key(&ServiceId(id)) {
                        id = id.wrapping_add(1) | FIRST_ID;
                    }
                    let backend = (BackendId(id), backend(&pod, port, to, node));
                    let backends = [backend].into();
                    services.insert(
                        ServiceId(id),
                        Service {
                            backends,
                            ..service
                        },
                    );
                }
            }
        }
        services
    }
}

/// Builds a host port's service, without its backend.
fn service(pod: &Connected<'_>, port: &HostPort, to: IpAddr, addresses: &[IpAddr]) -> Service {
    let loopback = match to {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::LOCALHOST),
    };
    let locations = addresses.iter().copied().chain([loopback]);
    let locations =
        locations.filter(|address| address.is_ipv4() == to.is_ipv4() && port.is_at(*address));
    let frontends = locations.map(|address| Frontend {
        address: address.into(),
        port: port.port,
        is_block: false,
        external: !address.is_loopback(),
        vpc: DEFAULT_NETWORK,
    });
    Service {
        name: format!("{}:{}", pod.name, port.port),
        protocol: port.protocol,
        vpc: pod.vpc,
        frontends: frontends.collect(),
        backends: BTreeMap::new(),
        scheduler: Scheduler::Maglev,
        forwarding: Forwarding::Tun,
        keeps_client_address: false,
        is_own_server: false,
        automatic: None,
        tunnel: Tunnel::default(),
        is_always_tracked: false,
        quic: None,
        timeouts: Timeouts::default(),
        affinity: None,
        affinity_prefixes: (32, 128),
        quorum: None,
        is_limited: false,
        external_local: false,
        internal_local: false,
        source_ranges: Default::default(),
        guard: Default::default(),
        node_port: None,
        health_check_node_port: None,
        only_terminating: false,
        health_check: None,
        drain: None,
        sleep: None,
    }
}

fn backend(pod: &Connected<'_>, port: &HostPort, address: IpAddr, node: &NodeName) -> Backend {
    Backend {
        address,
        port: port.pod_port,
        node: node.clone(),
        weight: 1,
        slow_start: None,
        draining: false,
        is_sorry: false,
        limit: None,
        quic_server_id: None,
        name: pod.name.clone(),
        for_zones: Vec::new(),
        for_nodes: Vec::new(),
    }
}

/// Derives a deterministic id, so that a restarted agent finds the previous agent's entries.
fn id(uid: &str, port: &HostPort, to: IpAddr) -> u32 {
    let own = port.address.map_or(Address::UNSPECIFIED, Address::from);
    let ports = [port.port.to_be_bytes(), port.pod_port.to_be_bytes()].concat();
    let family = [
        port.protocol,
        u8::from(to.is_ipv4()),
        u8::from(port.address.is_some()),
    ];
    let bytes = uid.bytes().chain(own.to_bytes()).chain(ports).chain(family);
    let mixed = bytes.fold(1, |mixed, byte| hash::mix(mixed ^ u64::from(byte)));
    mixed as u32 | FIRST_ID
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(address: &str, port: u16) -> HostPort {
        HostPort {
            protocol: protocol::TCP,
            address: (!address.is_empty()).then(|| address.parse().unwrap()),
            port,
            pod_port: 80,
        }
    }

    fn ports(asked: &[(&str, HostPort)]) -> HostPorts {
        let mut ports = HostPorts::default();
        for (uid, port) in asked {
            let of_pod = ports.asked.entry((*uid).to_owned()).or_default();
            of_pod.push(*port);
        }
        ports
    }

    #[test]
    fn second_pod_is_refused_a_port_unless_addresses_differ() {
        let udp = HostPort {
            protocol: protocol::UDP,
            ..port("", 80)
        };
        for (held, wanted, is_free) in [
            (port("", 80), port("", 80), false),
            (port("", 80), port("", 81), true),
            (port("", 80), udp, true),
            (port("", 80), port("192.0.2.1", 80), false),
            (port("0.0.0.0", 80), port("192.0.2.1", 80), false),
            (port("127.0.0.1", 80), port("0.0.0.0", 80), false),
            (port("127.0.0.1", 80), port("192.0.2.1", 80), true),
            (port("0.0.0.0", 80), port("::", 80), true),
            (port("::", 80), port("", 80), false),
        ] {
            let ports = ports(&[("a", held), ("b", wanted)]);
            let checked = |uid, holder: &'static str| {
                ports.check(uid, [(holder, "shop/web".to_owned())].into_iter())
            };
            assert_eq!(checked("b", "a").is_ok(), is_free, "{held} then {wanted}");
            assert_eq!(checked("a", "b").is_ok(), is_free, "{wanted} then {held}");
            assert_eq!(checked("a", "a"), Ok(()), "it keeps what it has");
        }
        let ports = ports(&[("a", port("", 80)), ("b", port("", 80))]);
        let refused = ports.check("b", [("a", "shop/web".to_owned())].into_iter());
        let told = refused.unwrap_err().to_string();
        assert!(
            told.starts_with("host port 80/TCP is taken by pod shop/web"),
            "{told}"
        );
    }

    /// The frontends that `port` gives a single dual-stack pod on a dual-stack node.
    fn locations(port: HostPort) -> Vec<String> {
        let addresses = |texts: [&str; 2]| texts.map(|text| text.parse::<IpAddr>().unwrap());
        let pod = Connected {
            uid: "a",
            name: "shop/web".to_owned(),
            vpc: DEFAULT_NETWORK,
            addresses: addresses(["10.244.1.2", "2001:db8:a::2"]).to_vec(),
        };
        let node = addresses(["198.18.0.101", "2001:db8::65"]);
        let services =
            ports(&[("a", port)]).services([pod].into_iter(), &NodeName::new("n"), &node);
        let mut locations: Vec<String> = services
            .values()
            .flat_map(|service| {
                let backend = service.backends.values().next().unwrap();
                let to = backend.address;
                let locations = service.frontends.iter();
                locations.map(move |at| format!("{} {} {to}", at.address.ip(), at.external))
            })
            .collect();
        locations.sort();
        locations
    }

    #[test]
    fn port_answers_at_the_addresses_that_were_asked_for() {
        let (v4, v6) = ("10.244.1.2", "2001:db8:a::2");
        let of_v4 = [
            format!("127.0.0.1 false {v4}"),
            format!("198.18.0.101 true {v4}"),
        ];
        let of_v6 = [format!("2001:db8::65 true {v6}"), format!("::1 false {v6}")];
        let both = [&of_v4[..], &of_v6].concat();
        assert_eq!(locations(port("", 80)), both);
        assert_eq!(locations(port("0.0.0.0", 80)), of_v4);
        assert_eq!(locations(port("::", 80)), of_v6);
        assert_eq!(locations(port("127.0.0.1", 80)), of_v4[..1]);
        assert_eq!(locations(port("198.18.0.101", 80)), of_v4[1..]);
        assert_eq!(locations(port("192.0.2.1", 80)), Vec::<String>::new());
    }
}
