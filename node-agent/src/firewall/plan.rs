//! Which clients must reach which ports, and what to say if some cannot.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use fairlead_api::{
    cluster_dns,
    network::{CLUSTER_PORTS_CLOSED, MONITORING_PORTS_CLOSED, PROXY_PORTS_CLOSED},
};
use fairlead_dataplane::Knock;
use fairlead_ports::{Firewall, Listener, Ports, Protocol};

const _: () = assert!(Listener::Dns.port() == cluster_dns::NODE_PORT);

/// They stand for the proxy's clients, which may be anywhere. No host has them (RFC 5737, RFC 3849).
const STRANGERS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 51, 100, 254)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 0xfe)),
];
/// So many of the other nodes stand for all. They are the newest, which a list in a firewall is likeliest to lack.
const NODES_MAX: usize = 4;
/// A message names so many ports of one listener.
const PORTS_NAMED_MAX: usize = 3;

/// What the node listens for, and who its clients are.
#[derive(Default)]
pub(super) struct Uses {
    /// The node's own, the first one first.
    pub(super) addresses: Vec<IpAddr>,
    /// The ports of all the host's sockets, each with whether it is of TCP.
    pub(super) listening: Vec<(bool, u16)>,
    /// The other nodes, by id.
    pub(super) nodes: Vec<IpAddr>,
    pub(super) members: Vec<IpAddr>,
    /// The addresses of one of the node's pods.
    pub(super) pod: Vec<IpAddr>,
    /// Those whose BFD session is not up.
    pub(super) routers: Vec<IpAddr>,
    pub(super) is_encrypting: bool,
    /// Whether it has a copy of a replicated volume.
    pub(super) is_replicating: bool,
    /// Whether the node's own guard may drop a stranger's knock.
    pub(super) is_guarded: bool,
    pub(super) proxy: Vec<u16>,
    pub(super) kubelet: u16,
    pub(super) health_checks: Vec<u16>,
}

impl Uses {
    /// A knock for each port that is in use, from each kind of client that it has.
    pub(super) fn knocks(&self) -> BTreeMap<Knock, Listener> {
        let mut knocks = BTreeMap::new();
        for listener in Listener::ALL {
            let clients = self.clients(listener);
            for ports in self.ports(listener) {
                for from in clients.iter().filter(|it| !self.addresses.contains(it)) {
                    let mut own = self.addresses.iter();
                    let Some(own) = own.find(|own| own.is_ipv4() == from.is_ipv4()) else {
                        continue;
                    };
                    let knock = Knock {
                        from: *from,
                        to: SocketAddr::new(*own, ports.first),
                        is_tcp: ports.protocol == Protocol::Tcp,
                    };
                    knocks.insert(knock, listener);
                }
            }
        }
        knocks
    }

    /// The single ports that `listener` has on this machine.
    fn ports(&self, listener: Listener) -> Vec<Ports> {
        let tcp = |ports: &[u16]| Vec::from_iter(ports.iter().copied().map(Ports::tcp));
        let is_member = self.addresses.iter().any(|it| self.members.contains(it));
        let mut ports = match listener {
            Listener::Vxlan => return Vec::new(),
            _ if Listener::OF_MEMBER.contains(&listener) && !is_member => return Vec::new(),
            Listener::WireGuard if !self.is_encrypting => return Vec::new(),
            // The next keys use the port that has no socket yet.
            Listener::WireGuard => return listener.ports().to_vec(),
            Listener::Proxy => tcp(&self.proxy),
            Listener::Kubelet => tcp(&[self.kubelet]),
            Listener::Replication if !self.is_replicating => return Vec::new(),
            // DRBD listens only until it is connected, so a closed port is always among these.
            Listener::Replication => {
                let range = listener.ports()[0];
                let ports = self.listening.iter().map(|(_, port)| *port);
                let ports = ports.filter(|port| (range.first..=range.last).contains(port));
                ports.map(Ports::tcp).collect()
            }
            Listener::HealthChecks => tcp(&self.health_checks),
            _ => listener.ports().to_vec(),
        };
        ports.retain(|it| (self.listening).contains(&(it.protocol == Protocol::Tcp, it.first)));
        ports
    }

    fn clients(&self, listener: Listener) -> Vec<IpAddr> {
        let nodes = self.nodes.iter().rev().take(NODES_MAX).copied();
        match listener {
            Listener::Raft => self.members.clone(),
            Listener::Bfd => self.routers.clone(),
            // Pods ask only at the node's first address.
            Listener::Dns => {
                let family = self.addresses.first().map(IpAddr::is_ipv4);
                let pod = self.pod.iter().copied();
                pod.filter(|it| Some(it.is_ipv4()) == family).collect()
            }
            Listener::Proxy if self.is_guarded => nodes.take(1).collect(),
            // Other nodes pass clients on, perhaps by another interface than the default route's.
            Listener::Proxy => nodes.take(1).chain(STRANGERS).collect(),
            _ => nodes.collect(),
        }
    }
}

/// The content of the condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Closed {
    pub(super) reason: &'static str,
    /// Two sentences: the fault, and the remedy.
    pub(super) message: String,
}

impl Closed {
    /// Describes the knocks of `wanted` that were `refused`, each on its interface.
    pub(super) fn of(
        wanted: &BTreeMap<Knock, Listener>,
        refused: &[(Knock, String)],
        uplinks: &[String],
        firewall: impl FnOnce() -> Option<Firewall>,
    ) -> Option<Self> {
        let mut groups: BTreeMap<(Listener, &str), (IpAddr, BTreeSet<Ports>)> = BTreeMap::new();
        for (knock, interface) in refused {
            // The default route may lead into a VPN, by which no client comes.
            if STRANGERS.contains(&knock.from) && !uplinks.contains(interface) {
                continue;
            }
            let port = match knock.is_tcp {
                true => Ports::tcp(knock.to.port()),
                false => Ports::udp(knock.to.port()),
            };
            let group = groups.entry((wanted[knock], interface.as_str()));
            let (_, ports) = group.or_insert((knock.from, BTreeSet::new()));
            ports.insert(port);
        }
        let (mut faults, mut to_open) = (Vec::new(), Vec::new());
        for (&(listener, interface), (from, ports)) in &groups {
            let location = match listener {
                Listener::Dns => "the pods' interfaces (fl*)".to_owned(),
                _ => format!("{interface} from {from}"),
            };
            let (named, purpose) = (named(ports), listener.purpose());
            faults.push(format!("{named} ({purpose}) on {location}"));
            let ports = match listener {
                Listener::Dns => Vec::new(),
                // The next listener would get another port of the range.
                Listener::Proxy | Listener::Replication => listener.ports().to_vec(),
                Listener::HealthChecks if ports.len() > PORTS_NAMED_MAX => {
                    listener.ports().to_vec()
                }
                _ => Vec::from_iter(ports.iter().copied()),
            };
            to_open.extend(ports.into_iter().map(|ports| (ports, interface)));
        }
        let listeners = Vec::from_iter(groups.keys().map(|(listener, _)| *listener));
        // A firewall that refuses only strangers may admit all real clients, such as a CDN or the LAN.
        let is_proxy_closed = refused
            .iter()
            .any(|(knock, _)| wanted[knock] == Listener::Proxy && !STRANGERS.contains(&knock.from));
        let may_be_meant = |it: &Listener| {
            matches!(
                it,
                Listener::Kubelet | Listener::HealthChecks | Listener::Proxy
            )
        };
        let reason = if listeners.is_empty() {
            return None;
        } else if is_proxy_closed {
            PROXY_PORTS_CLOSED
        } else if listeners.iter().all(may_be_meant) {
            MONITORING_PORTS_CLOSED
        } else {
            CLUSTER_PORTS_CLOSED
        };
        let remedy = Firewall::remedy(firewall(), listeners.contains(&Listener::Dns), &to_open);
        let message = format!(
            "The node's firewall refuses {}. {remedy}.",
            faults.join("; ")
        );
        Some(Self { reason, message })
    }
}

fn named(ports: &BTreeSet<Ports>) -> String {
    let named = Vec::from_iter(ports.iter().take(PORTS_NAMED_MAX).map(Ports::to_string));
    match ports.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(host: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, host])
    }

    /// Node 1, beside node 2 and the member 9. Other programs hold the ports of a member.
    fn node() -> Uses {
        let tcp = [1025, 6443, 6444, 6445, 6453, 10_250, 28_015].map(|port| (true, port));
        Uses {
            addresses: vec![ip(1)],
            listening: [&tcp[..], &[(false, 6453), (false, 3784)]].concat(),
            nodes: vec![ip(2)],
            members: vec![ip(9)],
            ..Uses::default()
        }
    }

    #[test]
    fn no_stranger_knocks_at_a_guarded_node() {
        for is_guarded in [false, true] {
            let uses = Uses {
                proxy: vec![1025],
                is_guarded,
                ..node()
            };
            let has_stranger = uses.knocks().keys().any(|it| STRANGERS.contains(&it.from));
            assert_eq!(has_stranger, !is_guarded);
        }
    }

    #[test]
    fn only_ports_in_use_are_tried_and_only_by_their_clients() {
        type Change = fn(&mut Uses);
        let cases: [(Change, &str); 9] = [
            (|_| {}, ""),
            (|it| it.kubelet = 10_250, "2>10250"),
            (|it| (it.kubelet, it.nodes) = (10_250, Vec::new()), ""),
            (|it| it.proxy = vec![1025], "2>1025 254>1025"),
            (|it| it.members.push(ip(1)), "2>6443 2>6444 9>6445"),
            (|it| it.is_encrypting = true, "2>6447 2>6448"),
            (|it| it.is_replicating = true, "2>28015"),
            (|it| it.routers = vec![ip(5)], "5>3784"),
            (|it| it.pod = vec![ip(7), STRANGERS[1]], "7>6453 7>6453"),
        ];
        for (change, expected) in cases {
            let mut uses = node();
            change(&mut uses);
            let knocks = uses.knocks().into_keys().map(|knock| {
                let from = knock.from.to_string();
                format!("{}>{}", from.rsplit('.').next().unwrap(), knock.to.port())
            });
            assert_eq!(Vec::from_iter(knocks).join(" "), expected);
        }
    }

    #[test]
    fn condition_names_the_port_the_interface_and_the_remedy() {
        let uses = Uses {
            proxy: vec![1025],
            kubelet: 10_250,
            pod: vec![ip(7)],
            ..node()
        };
        let wanted = uses.knocks();
        let closed = |interface: &str, is_refused: fn(&Knock) -> bool| {
            let refused = wanted.keys().copied().filter(is_refused);
            let refused = Vec::from_iter(refused.map(|knock| (knock, interface.to_owned())));
            let uplinks = ["eth0".to_owned()];
            Closed::of(&wanted, &refused, &uplinks, || Some(Firewall::Ufw))
        };
        assert_eq!(closed("eth0", |_| false), None);
        assert_eq!(closed("tun0", |it| it.from == STRANGERS[0]), None);
        let to_all = closed("eth0", |it| it.to.port() == 1025).unwrap();
        assert_eq!(to_all.reason, PROXY_PORTS_CLOSED);
        let proxy = closed("eth0", |it| it.from == STRANGERS[0]).unwrap();
        assert_eq!(proxy.reason, MONITORING_PORTS_CLOSED);
        assert_eq!(
            proxy.message,
            "The node's firewall refuses 1025/tcp (the proxy) on eth0 from 198.51.100.254. \
             On the node, run `ufw allow 1025:2047/tcp`."
        );
        let metrics = closed("eth0", |it| it.to.port() == 10_250).unwrap();
        assert_eq!(metrics.reason, MONITORING_PORTS_CLOSED);
        let names = closed("fl0", |it| !it.is_tcp).unwrap();
        assert_eq!(names.reason, CLUSTER_PORTS_CLOSED);
        assert!(names.message.ends_with("`ufw allow in on fl+`."));
    }
}
