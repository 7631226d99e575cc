//! The outside addresses that the node's maps hold.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::RangeInclusive,
};

use fairlead_api::{BackendId, ServiceId, address_pool::range_of};
use fairlead_plan::desired::{DEFAULT_NETWORK, Desired, Location};
use ipnetwork::IpNetwork;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Held {
    pub(super) vips: BTreeMap<IpNetwork, Backing>,
    /// The addresses of the NAT gateways on this node.
    pub(super) gateways: Vec<IpAddr>,
    /// The floating IPs of this node's pods.
    pub(super) floating: Vec<IpAddr>,
}

/// The backends that packets for a VIP reach from this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Backing {
    /// No port has a healthy backend.
    None,
    /// The healthy backends are too few, and there is no sorry server.
    BelowQuorum,
    /// The VIP is a virtual router's, whose master is another balancer.
    Backup,
    /// Any node's, or real servers. A draining one counts until its drain time ends, because it may have connections.
    /// So does one that a packet would wake.
    Any,
    /// With a local traffic policy: so many pods of this node take new connections.
    Local(u32),
}

impl Held {
    /// `lapsed` are the backends that have drained or are unhealthy.
    pub(super) fn of(
        desired: &Desired,
        lapsed: &BTreeSet<BackendId>,
        is_below_quorum: impl Fn(ServiceId) -> bool,
        failover_vips: &[IpAddr],
    ) -> Self {
        let mut vips = BTreeMap::new();
        let mut pods: BTreeMap<IpNetwork, BTreeSet<IpAddr>> = BTreeMap::new();
        for (id, service) in &desired.services {
            let needs_sorry = service.quorum.is_some() && is_below_quorum(*id);
            let backends = service.backends.iter();
            let mut healthy = backends.filter(|(id, _)| !lapsed.contains(*id)).peekable();
            let own = if service.holds() {
                Backing::Any
            } else if healthy.peek().is_none() {
                Backing::None
            } else if needs_sorry && !healthy.any(|(_, it)| it.is_sorry) {
                Backing::BelowQuorum
            } else {
                Backing::Any
            };
            let frontends = service.frontends.iter();
            let frontends = frontends.filter(|at| at.external && at.vpc == DEFAULT_NETWORK);
            // A range of ports is many frontends at one address.
            for vip in BTreeSet::from_iter(frontends.map(|at| at.address)) {
                let backing = vips.entry(vip).or_insert(Backing::None);
                if service.external_local && !service.holds() {
                    let here = service.backends.values().filter(|backend| {
                        !backend.draining && matches!(desired.location(backend), Location::Here)
                    });
                    pods.entry(vip)
                        .or_default()
                        .extend(here.map(|it| it.address));
                } else if *backing == Backing::None || own == Backing::Any {
                    *backing = own;
                }
            }
        }
        let counts = pods.into_iter();
        vips.extend(counts.map(|(vip, pods)| (vip, Backing::Local(pods.len() as u32))));
        for vip in failover_vips.iter().filter(|vip| !desired.announces(**vip)) {
            vips.entry(IpNetwork::from(*vip))
                .and_modify(|backing| *backing = Backing::Backup);
        }
        let is_floating = |address: &IpAddr| desired.floating_ips.contains_key(address);
        let (floating, gateways) = desired.translated().partition(is_floating);
        Self {
            vips,
            gateways,
            floating,
        }
    }

    /// The VIPs whose addresses are all in `range`.
    pub(super) fn vips_in(
        &self,
        range: &RangeInclusive<IpAddr>,
    ) -> impl Iterator<Item = (IpNetwork, Backing)> {
        // Networks sort by their address, and then by their length.
        let first = IpNetwork::new(*range.start(), 0).expect("zero is a prefix length");
        let vips = self
            .vips
            .range(first..)
            .map(|(vip, backing)| (*vip, *backing));
        vips.take_while(move |(vip, _)| vip.ip() <= *range.end())
            .filter(move |(vip, _)| range_of(*vip).end() <= range.end())
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::NodeName;
    use fairlead_plan::desired::Changes;
    use fairlead_proto::octets;
    use fairlead_proto_node::{self as node, BackendState};

    use super::*;

    const VIP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 200));

    fn at(last: u32) -> bytes::Bytes {
        octets([192, 0, 2, last as u8].into())
    }

    /// A Service with two ports. The first backend has the ids 11 and 21.
    fn desired(is_local: bool, backends: &[(&str, BackendState)]) -> Desired {
        with_sleep(is_local, backends, None)
    }

    /// `holds` is `None` unless the Service may sleep.
    fn with_sleep(
        is_local: bool,
        backends: &[(&str, BackendState)],
        holds: Option<bool>,
    ) -> Desired {
        let port = |id: u32| node::Service {
            id,
            namespace: "shop".to_owned(),
            name: "web".to_owned(),
            port_name: id.to_string(),
            protocol: node::Protocol::Tcp.into(),
            frontends: vec![node::Frontend {
                address: at(200),
                port: 80 + id,
                scope: node::FrontendScope::External.into(),
                ..node::Frontend::default()
            }],
            backends: Vec::from_iter((1..).zip(backends).map(|(number, (node, state))| {
                node::Backend {
                    id: id * 10 + number,
                    address: at(100 + number),
                    port: 80 + id,
                    node: (*node).to_owned(),
                    weight: 1,
                    state: (*state).into(),
                    ..node::Backend::default()
                }
            })),
            external_local: is_local,
            quorum: (!is_local).into(),
            sleep: holds.map(|holds| node::Sleep {
                holds,
                ..node::Sleep::default()
            }),
            ..node::Service::default()
        };
        seen_from_here(node::DataplaneState {
            services: vec![port(1), port(2)],
            ..node::DataplaneState::default()
        })
    }

    /// Adds the nodes `here` and `there`.
    fn seen_from_here(state: node::DataplaneState) -> Desired {
        let nodes = [(1, "here"), (2, "there")].map(|(id, name)| node::NodeAddress {
            id,
            name: name.to_owned(),
            address: at(id),
            ..node::NodeAddress::default()
        });
        let changes = Changes::whole(node::DataplaneState {
            parameters: Some(node::Parameters {
                hash_seed: vec![7; 16].into(),
                vxlan_port: 4789,
                ..node::Parameters::default()
            }),
            nodes: nodes.into(),
            ..state
        });
        let own = NodeName::new("here");
        Desired::default().advance(&changes, &own).unwrap().0
    }

    fn backing(is_local: bool, backends: &[(&str, BackendState)], unhealthy: &[u32]) -> Backing {
        let unhealthy = unhealthy.iter().map(|id| BackendId(*id)).collect();
        let held = Held::of(&desired(is_local, backends), &unhealthy, |_| false, &[]);
        held.vips[&IpNetwork::from(VIP)]
    }

    #[test]
    fn node_holds_only_its_own_gateways_and_floating_ips() {
        let both = |last: u8| {
            let ipv6 = [0x2001, 0xdb8, 0, 0, 0, 0, 0, u16::from(last)];
            [IpAddr::from([192, 0, 2, last]), IpAddr::from(ipv6)]
        };
        let mut state = node::DataplaneState::default();
        for (number, node) in [(0, "here"), (1, "there")] {
            state.nat_gateways.push(node::NatGateway {
                name: node.to_owned(),
                vpc: 0,
                node: node.to_owned(),
                addresses: both(50 + number).map(octets).into(),
            });
            for (address, pod) in both(60 + number).into_iter().zip(both(100 + number)) {
                state.floating_ips.push(node::FloatingIp {
                    address: octets(address),
                    vpc: 0,
                    pod_address: octets(pod),
                    node: node.to_owned(),
                });
            }
        }
        let held = Held::of(&seen_from_here(state), &BTreeSet::new(), |_| false, &[]);
        assert_eq!(held.gateways, both(50));
        assert_eq!(held.floating, both(60));
    }

    #[test]
    fn vip_needs_one_port_with_its_quorum_and_the_masters_role() {
        let desired = desired(false, &[("", BackendState::Active)]);
        let backing = |below: &[u32], failover_vips: &[IpAddr]| {
            let is_below = |id: ServiceId| below.contains(&id.0);
            Held::of(&desired, &BTreeSet::new(), is_below, failover_vips).vips
                [&IpNetwork::from(VIP)]
        };
        assert_eq!(backing(&[1], &[]), Backing::Any);
        assert_eq!(backing(&[2], &[]), Backing::Any);
        assert_eq!(backing(&[1, 2], &[]), Backing::BelowQuorum);
        assert_eq!(backing(&[], &[VIP]), Backing::Backup);
    }

    #[test]
    fn every_node_backs_the_vip_of_a_sleeping_service() {
        use BackendState::{Active, Draining};
        let (holds, passes) = (Some(true), Some(false));
        for (case, is_local, backends, sleep, expected) in [
            ("asleep", false, vec![], holds, Backing::Any),
            ("asleep", true, vec![], holds, Backing::Any),
            (
                "falling asleep",
                true,
                vec![("here", Draining)],
                holds,
                Backing::Any,
            ),
            (
                "waking elsewhere",
                true,
                vec![("there", Draining)],
                holds,
                Backing::Any,
            ),
            (
                "awake elsewhere",
                false,
                vec![("there", Active)],
                passes,
                Backing::Any,
            ),
            (
                "awake elsewhere",
                true,
                vec![("there", Active)],
                passes,
                Backing::Local(0),
            ),
            (
                "awake here",
                true,
                vec![("here", Active)],
                passes,
                Backing::Local(1),
            ),
            ("stopped by its owner", false, vec![], passes, Backing::None),
            (
                "stopped by its owner",
                true,
                vec![],
                passes,
                Backing::Local(0),
            ),
        ] {
            let desired = with_sleep(is_local, &backends, sleep);
            let held = Held::of(&desired, &BTreeSet::new(), |_| false, &[]);
            let backing = held.vips[&IpNetwork::from(VIP)];
            assert_eq!(backing, expected, "{case}, local: {is_local}");
        }
    }

    #[test]
    fn vip_is_backed_by_any_healthy_backend_or_by_local_pods() {
        use BackendState::{Active, Draining};
        let mixed = [
            ("here", Active),
            ("here", Active),
            ("here", Draining),
            ("there", Active),
        ];
        assert_eq!(backing(false, &[], &[]), Backing::None);
        assert_eq!(backing(false, &[("there", Draining)], &[]), Backing::Any);
        assert_eq!(backing(false, &[("", Active)], &[11]), Backing::Any);
        assert_eq!(backing(false, &[("", Active)], &[11, 21]), Backing::None);
        assert_eq!(backing(true, &mixed, &[]), Backing::Local(2));
        assert_eq!(backing(true, &mixed[2..], &[]), Backing::Local(0));
    }
}
