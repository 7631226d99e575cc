//! From the file to the state of the dataplane, the same message that a control plane would send.

use std::{collections::BTreeMap, net::IpAddr, path::Path};

use anyhow::Context;
use fairlead_api::{NodeName, balancing::CheckKind};
use fairlead_plan::desired::{Changes, Desired, single};
use fairlead_proto::octets;
use fairlead_proto_node as proto;
use ipnetwork::IpNetwork;
use serde_saphyr::Spanned;

use crate::{
    bgp,
    check::is_translated,
    field::{Interval, Ports, Seconds, Seed},
    file::{Backend, File, Health, Protocol, Service, Sorry},
    floods, ids,
};

/// What the services of a file are called in, as those of a cluster are in their namespaces.
pub(crate) const NAMESPACE: &str = "standalone";

/// RFC 7348. Other nodes are not spoken to; the number has to be one all the same.
const VXLAN_PORT: u32 = 4789;

/// The state that a file, which was checked, asks for.
pub(crate) fn compile(file: &File, seed: Seed) -> proto::DataplaneState {
    let node = &file.node.value;
    let ports: Vec<Port<'_>> = file
        .services
        .iter()
        .flat_map(|service| Port::all(file, service))
        .collect();
    let names: Vec<String> = ports.iter().map(Port::key).collect();
    let backend_names: Vec<String> = ports
        .iter()
        .flat_map(|port| {
            let servers = port.service.servers();
            servers.map(|(address, own)| port.backend_key(address, own))
        })
        .collect();
    let services = ids::assign(names.iter().map(String::as_str));
    let backends = ids::assign(backend_names.iter().map(String::as_str));
    proto::DataplaneState {
        parameters: Some(proto::Parameters {
            hash_seed: seed.0.to_vec().into(),
            cluster_cidrs: Vec::new(),
            vxlan_port: VXLAN_PORT,
            dns: None,
            encryption: None,
        }),
        services: ports
            .iter()
            .map(|port| port.compile(services[&*port.key()], &backends))
            .collect(),
        nodes: vec![proto::NodeAddress {
            name: node.name.clone(),
            id: ids::assign([&*node.name])[&*node.name],
            address: octets(node.address),
            other_address: node.other_address.map(octets).unwrap_or_default(),
            guard: file.floods.as_ref().map(floods::guard),
            ..proto::NodeAddress::default()
        }],
        announcements: announcements(file),
        prefix_lists: floods::lists(file),
        ..proto::DataplaneState::default()
    }
}

/// Applies the rules of the plan, which come after those of the file.
pub(crate) fn try_plan(path: &Path, file: &File) -> anyhow::Result<()> {
    bgp::compile(path, file)?;
    let seed = Seed([0; 16]);
    let changes = Changes::whole(compile(file, seed));
    let own = NodeName::new(&file.node.value.name);
    Desired::default()
        .advance(&changes, &own)
        .with_context(|| format!("{}", path.display()))?;
    Ok(())
}

/// One port of a service of the file, or all its ports if they are grouped. The dataplane calls this
/// a service.
struct Port<'a> {
    file: &'a File,
    service: &'a Service,
    /// `None` for a group.
    number: Option<u16>,
}

impl<'a> Port<'a> {
    fn all(file: &'a File, service: &'a Service) -> impl Iterator<Item = Self> {
        let numbers = if service.is_grouped() {
            vec![None]
        } else {
            service
                .ports
                .value
                .iter()
                .map(|ports| ports.value.single())
                .collect()
        };
        numbers.into_iter().map(move |number| Self {
            file,
            service,
            number,
        })
    }

    /// The source of its id. A group keeps its id if its ports change.
    fn key(&self) -> String {
        let (service, number) = (self.service, self.number.unwrap_or(0));
        format!("{}/{number}/{:?}", service.name.value, service.protocol)
    }

    fn backend_key(&self, address: &Spanned<IpAddr>, port: Option<&Spanned<u16>>) -> String {
        // No flow can change its source, so such a change makes new backends.
        let source = if self.service.keeps_client_address() {
            "/client"
        } else {
            ""
        };
        format!(
            "{}/{}/{}{source}",
            self.key(),
            address.value,
            self.port_of(port)
        )
    }

    /// A server's port. In a group, 0 stands for the port that the client used.
    fn port_of(&self, own: Option<&Spanned<u16>>) -> u16 {
        own.map(|port| port.value).or(self.number).unwrap_or(0)
    }

    /// The ports that it has at `vip`.
    fn ports_at(&self, vip: IpNetwork) -> Vec<Interval> {
        if let Some(number) = self.number {
            return vec![Interval::of(number)];
        }
        let listed = |service: &'a Service| {
            service
                .ports
                .value
                .iter()
                .filter_map(|ports| match ports.value {
                    Ports::Listed(interval) => Some(interval),
                    Ports::All => None,
                })
        };
        if listed(self.service).next().is_some() {
            return listed(self.service).collect();
        }
        let neighbours = self.file.services.iter().filter(|other| {
            other.protocol == self.service.protocol
                && other.vips.value.iter().any(|one| one.value == vip)
        });
        free_ports(neighbours.flat_map(listed).collect())
    }

    fn frontends(&self, vip: IpNetwork) -> impl Iterator<Item = proto::Frontend> {
        self.ports_at(vip)
            .into_iter()
            .map(move |Interval { first, last }| proto::Frontend {
                address: octets(vip.ip()),
                port: first.into(),
                last_port: if last == first { 0 } else { last.into() },
                scope: proto::FrontendScope::External.into(),
                prefix_length: match single(vip) {
                    Some(_) => 0,
                    None => vip.prefix().into(),
                },
                vpc: 0,
            })
    }

    /// Whether this machine is one of the servers, and gets their packets with the VIP as the destination.
    fn is_own_server(&self) -> bool {
        let mut servers = self.service.servers();
        servers.any(|(address, _)| self.file.node.value.has(address.value))
            && !is_translated(self.service)
    }

    fn compile(&self, id: u32, backends: &BTreeMap<&str, u32>) -> proto::Service {
        let service = self.service;
        let prefix = service.affinity_prefix.as_ref().map(|prefix| prefix.value);
        let servers = service
            .backends
            .iter()
            .map(|one| self.backend(backends, one));
        let sorry = service.sorry.iter().map(|one| self.sorry(backends, one));
        proto::Service {
            id,
            namespace: NAMESPACE.to_owned(),
            name: service.name.value.clone(),
            port_name: self.number.map(|port| port.to_string()).unwrap_or_default(),
            protocol: match service.protocol {
                Protocol::Tcp => proto::Protocol::Tcp,
                Protocol::Udp => proto::Protocol::Udp,
            }
            .into(),
            frontends: service
                .vips
                .value
                .iter()
                .flat_map(|vip| self.frontends(vip.value))
                .collect(),
            backends: servers.chain(sorry).collect(),
            scheduler: service.scheduler.to_string(),
            forwarding: service.forwarding.to_string(),
            keeps_client_address: service.keeps_client_address(),
            is_own_server: self.is_own_server(),
            tunnel: service.tunnel.to_string(),
            tracking: service.tracking.to_string(),
            quic: service
                .quic
                .as_ref()
                .map(|format| format.value.clone())
                .unwrap_or_default(),
            timeouts: Some(proto::Timeouts {
                established_seconds: seconds(service.timeouts.established),
                fin_seconds: seconds(service.timeouts.fin),
                udp_seconds: seconds(service.timeouts.udp),
            }),
            affinity_seconds: seconds(service.affinity),
            affinity_prefix_ipv4: prefix.and_then(|prefix| prefix.ipv4).map_or(0, u32::from),
            affinity_prefix_ipv6: prefix.and_then(|prefix| prefix.ipv6).map_or(0, u32::from),
            quorum: number(service.quorum.as_ref()).max(service.sorry.is_some().into()),
            hysteresis: number(service.hysteresis.as_ref()),
            source_ranges: service
                .source_ranges
                .iter()
                .map(|range| range.value.to_string())
                .collect(),
            health_check: service
                .health
                .as_ref()
                .map(|health| health_check(&health.value)),
            guard: service.floods.as_ref().map(floods::guard),
            drain_seconds: seconds(service.drain),
            ..proto::Service::default()
        }
    }

    fn backend(&self, ids: &BTreeMap<&str, u32>, backend: &Backend) -> proto::Backend {
        let state = match backend.weight {
            0 => proto::BackendState::Draining,
            _ => proto::BackendState::Active,
        };
        proto::Backend {
            weight: backend.weight.into(),
            state: state.into(),
            max_connections: number(backend.max_connections.as_ref()),
            resume_below: number(backend.resume_below.as_ref()),
            quic_server_id: backend.quic_server_id.as_ref().map_or(0, |id| id.value),
            ..self.server(ids, &backend.address, backend.port.as_ref())
        }
    }

    fn sorry(&self, ids: &BTreeMap<&str, u32>, sorry: &Sorry) -> proto::Backend {
        proto::Backend {
            weight: 1,
            state: proto::BackendState::Active.into(),
            sorry: true,
            name: format!("sorry-{}", sorry.address.value),
            ..self.server(ids, &sorry.address, sorry.port.as_ref())
        }
    }

    fn server(
        &self,
        ids: &BTreeMap<&str, u32>,
        address: &Spanned<IpAddr>,
        port: Option<&Spanned<u16>>,
    ) -> proto::Backend {
        proto::Backend {
            id: ids[&*self.backend_key(address, port)],
            address: octets(address.value),
            port: self.port_of(port).into(),
            name: address.value.to_string(),
            ..proto::Backend::default()
        }
    }
}

/// The ranges of ports between those that are `taken`, which are disjoint.
fn free_ports(mut taken: Vec<Interval>) -> Vec<Interval> {
    taken.sort_unstable();
    let (mut free, mut first) = (Vec::new(), 1);
    for interval in taken {
        if first < interval.first {
            let last = interval.first - 1;
            free.push(Interval { first, last });
        }
        let Some(next) = interval.last.checked_add(1) else {
            return free;
        };
        first = next;
    }
    free.push(Interval {
        first,
        last: u16::MAX,
    });
    free
}

/// The VIPs that some service wants this node to answer for.
fn announcements(file: &File) -> Vec<proto::Announcement> {
    let announced = |service: &&Service| service.announce.as_ref().is_some_and(|one| one.value);
    let vips: std::collections::BTreeSet<IpAddr> = file
        .services
        .iter()
        .filter(announced)
        .flat_map(|service| service.vips.value.iter().map(|vip| vip.value.ip()))
        .collect();
    vips.into_iter()
        .map(|vip| proto::Announcement {
            address: octets(vip),
            node: file.node.value.name.clone(),
            uplinks: Vec::new(),
        })
        .collect()
}

fn health_check(health: &Health) -> proto::HealthCheck {
    let asked = health.asked();
    let text = |given: &Option<Spanned<String>>, default: &str| {
        given
            .as_ref()
            .map_or(default, |text| text.value.as_str())
            .to_owned()
    };
    let (host, record) = if asked.kind == CheckKind::Dns {
        (text(&health.name, "."), text(&health.record, "SOA"))
    } else {
        (text(&health.host, ""), String::new())
    };
    let statuses = health.status.iter().map(|status| proto::StatusRange {
        first: status.value.first.into(),
        last: status.value.last.into(),
    });
    proto::HealthCheck {
        kind: asked.kind.to_string(),
        port: asked.port.into(),
        path: asked.path,
        interval_milliseconds: asked.interval_milliseconds,
        timeout_milliseconds: asked.timeout_milliseconds,
        rise: asked.rise,
        fall: asked.fall,
        host,
        statuses: statuses.collect(),
        body: text(&health.body, ""),
        send: health.datagram().expect("the file was checked").into(),
        record,
        command: health
            .command
            .iter()
            .map(|word| word.value.clone())
            .collect(),
        user: text(&health.user, ""),
    }
}

fn number(given: Option<&Spanned<u32>>) -> u32 {
    given.map_or(0, |number| number.value)
}

fn seconds(duration: Option<Seconds>) -> u32 {
    duration.map_or(0, |duration| duration.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;

    fn state(text: &str) -> proto::DataplaneState {
        let path = Path::new("services.yaml");
        let file = File::parse(path, text).unwrap();
        check(path, &file).unwrap();
        compile(&file, Seed([7; 16]))
    }

    const EXAMPLE: &str = include_str!("../../../deploy/examples/standalone.yaml");

    #[test]
    fn the_example_is_a_state_that_the_dataplane_takes() {
        let state = state(EXAMPLE);
        let own = NodeName::new(&state.nodes[0].name);
        let changes = Changes::whole(state.clone());
        let (desired, _) = Desired::default().advance(&changes, &own).unwrap();
        assert_eq!(desired.services.len(), state.services.len());
        assert!(!state.announcements.is_empty());
    }

    #[test]
    fn each_port_is_a_service_of_its_own_with_all_servers() {
        let state = state(
            "node: {name: lb, address: 192.0.2.11, uplinks: [eth0]}\n\
             services:\n\
             - name: web\n  vips: [203.0.113.1, \"2001:db8::1\"]\n  ports: [80, 443]\n  \
             scheduler: wlc\n  announce: true\n  \
             backends: [{address: 192.0.2.21}, {address: 192.0.2.22, weight: 0}]\n",
        );
        assert_eq!(state.services.len(), 2);
        let [http, https] = &state.services[..] else {
            unreachable!("there are two")
        };
        assert_eq!((&*http.port_name, &*https.port_name), ("80", "443"));
        assert_ne!(http.id, https.id);
        assert_eq!(http.frontends.len(), 2);
        assert_eq!((http.backends[0].port, https.backends[0].port), (80, 443));
        assert_ne!(http.backends[0].id, https.backends[0].id);
        assert_eq!(http.backends[1].state(), proto::BackendState::Draining);
        assert_eq!((&*http.scheduler, &*http.forwarding), ("wlc", "auto"));
        let announced: Vec<usize> = state
            .announcements
            .iter()
            .map(|one| one.address.len())
            .collect();
        assert_eq!(announced, [4, 16]);
    }

    #[test]
    fn all_is_one_service_at_the_ports_that_others_leave() {
        let state = state(
            "node: {name: lb, address: 192.0.2.11, uplinks: [eth0]}\n\
             services:\n\
             - {name: rest, vips: [203.0.113.1], ports: [all], backends: [{address: 192.0.2.21}]}\n\
             - {name: ftp, vips: [203.0.113.1], ports: [60000-65535, 21, 23], backends: []}\n\
             - {name: dns, vips: [203.0.113.1], ports: [53], protocol: udp, backends: []}\n",
        );
        let ports = |index: usize| {
            let frontends = state.services[index].frontends.iter();
            Vec::from_iter(frontends.map(|one| (one.port, one.last_port)))
        };
        assert_eq!(ports(0), [(1, 20), (22, 0), (24, 59_999)]);
        assert_eq!(ports(1), [(60_000, 65_535), (21, 0), (23, 0)]);
        assert_eq!(state.services[0].backends[0].port, 0);
    }

    #[test]
    fn prefix_is_a_vip_as_a_whole() {
        let state = state(
            "node: {name: lb, address: 192.0.2.11, uplinks: [eth0]}\n\
             services:\n\
             - {name: web, vips: [203.0.113.0/28, 203.0.113.17/32, \"2001:db8:1::/64\"], \
             ports: [80], backends: [{address: 192.0.2.21}]}\n",
        );
        let frontends = state.services[0].frontends.iter();
        let lengths: Vec<u32> = frontends.map(|one| one.prefix_length).collect();
        assert_eq!(lengths, [28, 0, 64]);
        let own = NodeName::new("lb");
        let changes = Changes::whole(state);
        let (desired, _) = Desired::default().advance(&changes, &own).unwrap();
        assert_eq!((desired.vips.len(), desired.vip_prefixes.len()), (1, 2));
    }

    #[test]
    fn servers_may_listen_at_a_port_of_their_own() {
        let state = state(
            "node: {name: lb, address: 192.0.2.11, uplinks: [eth0]}\n\
             services:\n\
             - {name: web, vips: [203.0.113.1], ports: [80], backends: [{address: 192.0.2.21, port: \
             8080}]}\n",
        );
        let service = &state.services[0];
        assert_eq!(
            (service.frontends[0].port, service.backends[0].port),
            (80, 8080)
        );
    }
}
