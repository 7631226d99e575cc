//! Compiles each port of a Service into frontends and backends.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use fairlead_api::balancing::{Percents, Weights};
use fairlead_ingress::PROXY_PORT_PREFIX;
use fairlead_objects::Object;
use fairlead_proto::octets;
use fairlead_proto_node as node;
use k8s_openapi::api::{
    core::v1::{Service, ServicePort},
    discovery::v1::{Endpoint, EndpointHints, EndpointSlice},
};

use super::{
    capacity::Table,
    endpoints::{Readiness, Slices, endpoints},
};
use crate::{
    addresses::is_usable,
    balancing,
    identities::{Identities, PortKey},
    protocol::protocol,
    rejected::{Problem, first_unusable},
};

/// A Service's own VPC, and the VPCs whose pods can reach it inside the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reach {
    pub(super) home: u32,
    pub(super) known_in: Vec<u32>,
    /// Whether it stands for an IngressClass or a Gateway. No user can write the slices that are compiled for it.
    pub(super) is_ingress_service: bool,
    /// The ports of an ingress Service that lead to Services that may sleep, by name.
    pub(super) sleeping_ports: BTreeMap<String, node::Sleep>,
}

impl Reach {
    /// The VPC of a port's backends. Proxies are in the nodes' network, whoever owns the Gateway.
    fn of_backends(&self, port_name: &str) -> u32 {
        if self.is_ingress_service && port_name.starts_with(PROXY_PORT_PREFIX) {
            0
        } else {
            self.home
        }
    }

    /// The VPCs whose clients find the frontends of a scope. Packets from outside are in the default one.
    fn of(&self, scope: node::FrontendScope) -> BTreeSet<u32> {
        match scope {
            node::FrontendScope::External => [0, self.home].into(),
            node::FrontendScope::Cluster | node::FrontendScope::Unspecified => {
                self.known_in.iter().copied().collect()
            }
        }
    }
}

/// Fails if the Service has no ids, or alone overflows a table. Its ports might not even fit the memory of this process.
pub(super) fn compile_ports(
    service: &Service,
    slices: &Slices<'_>,
    identities: &Identities,
    reach: &Reach,
) -> Result<Vec<node::Service>, Problem> {
    let name = service.object_name();
    let addresses = frontend_addresses(service);
    if addresses.is_empty() {
        return Ok(Vec::new());
    }
    if let Some(problem) = identities.problem(&name) {
        return Err(problem);
    }
    let settings = balancing::settings(service);
    for (table, per_port) in [
        (Table::Frontends, addresses.len()),
        (Table::SourceRanges, settings.source_ranges.len()),
    ] {
        let count = per_port * ports_of(service).len();
        if count > table.capacity() {
            return Err(table.problem(count));
        }
    }
    let own = slices.get(&name).map_or(&[][..], Vec::as_slice);
    let weights = (balancing::weights(service, own), balancing::percents(own));
    let quic = super::quic::of(service, own);
    let ports = port_keys(service).into_iter().filter_map(|(key, port)| {
        let protocol = protocol(Some(&key.protocol))?;
        let number = u32::try_from(port.port).ok()?;
        let quic = quic.as_ref().filter(|_| protocol == node::Protocol::Udp);
        // The ports of a Gateway may give the same pod different weights.
        let of_port = reach
            .is_ingress_service
            .then(|| weights_of_port(service, own, &key.name));
        let (weights, percents) = of_port.as_ref().unwrap_or(&weights);
        let backends = endpoints(slices, &name, &key).filter_map(|(address, number, endpoint)| {
            let target = endpoint
                .target_ref
                .as_ref()
                .and_then(|target| target.name.clone());
            let readiness = Readiness::of(endpoint);
            let state = match readiness {
                Readiness::Ready => node::BackendState::Active,
                _ => node::BackendState::Draining,
            };
            Some(node::Backend {
                id: identities.backend(&name, &key, address, number)?,
                address: octets(address),
                port: u32::from(number),
                node: endpoint.node_name.clone().unwrap_or_default(),
                weight: if readiness >= Readiness::Serving {
                    weights.get(&address).copied().unwrap_or(1)
                } else {
                    0
                },
                slow_start_percent: percents.get(&address).copied().unwrap_or(0),
                quic_server_id: quic
                    .and_then(|(_, ids)| ids.get(&address))
                    .map_or(0, |id| *id),
                state: state.into(),
                name: target.unwrap_or_else(|| address.to_string()),
                for_zones: hinted(endpoint, |hints| {
                    names_of(&hints.for_zones, |one| &one.name)
                }),
                for_nodes: hinted(endpoint, |hints| {
                    names_of(&hints.for_nodes, |one| &one.name)
                }),
                ..node::Backend::default()
            })
        });
        let mut backends: Vec<_> = backends.collect();
        let sleep = if reach.is_ingress_service {
            reach.sleeping_ports.get(&key.name).cloned()
        } else {
            crate::sleep::of([service])
        };
        crate::sleep::drain(sleep.as_ref(), &mut backends);
        let only_terminating = balancing::settle_states(&mut backends);
        // Every node builds its tables from this order.
        backends.sort_by_key(|backend| backend.id);
        Some(node::Service {
            id: identities.service(&name, &key)?,
            namespace: name.namespace.clone(),
            name: name.name.clone(),
            port_name: key.name.clone(),
            protocol: protocol.into(),
            vpc: reach.of_backends(&key.name),
            frontends: addresses
                .iter()
                .filter(|(address, _)| address.is_ipv6() == key.is_ipv6)
                .flat_map(|(address, scope)| {
                    let frontend = move |vpc| node::Frontend {
                        address: octets(*address),
                        port: number,
                        scope: (*scope).into(),
                        vpc,
                        ..node::Frontend::default()
                    };
                    reach.of(*scope).into_iter().map(frontend)
                })
                .collect(),
            backends,
            only_terminating,
            sleep,
            quic: quic
                .map(|(format, _)| format.to_string())
                .unwrap_or_default(),
            node_port: balancing::node_port(service, port),
            ..settings.clone()
        })
    });
    Ok(ports.collect())
}

fn weights_of_port(
    service: &Service,
    slices: &[&Arc<EndpointSlice>],
    name: &str,
) -> (Weights, Percents) {
    let mut slices = slices.to_vec();
    slices.retain(|slice| {
        let mut ports = slice.ports.iter().flatten();
        ports.any(|port| port.name.as_deref() == Some(name))
    });
    (
        balancing::weights(service, &slices),
        balancing::percents(&slices),
    )
}

/// Describes the first address of a Service or its endpoints that is left out.
pub(super) fn unusable_address(
    service: &Service,
    slices: &[&Arc<EndpointSlice>],
) -> Option<Problem> {
    let of_slice = |slice: &&Arc<EndpointSlice>| {
        let endpoints = slice.endpoints.iter().flatten();
        let texts = endpoints.flat_map(|endpoint| &endpoint.addresses);
        let field = format!("EndpointSlice {}", slice.object_name().name);
        first_unusable(&field, texts.filter_map(|text| text.parse().ok()))
    };
    first_unusable("spec.externalIPs", external_ips(service))
        .or_else(|| first_unusable("status.loadBalancer.ingress", allocated_vips(service)))
        .or_else(|| slices.iter().find_map(of_slice))
        .or_else(|| {
            let mut slices = slices.iter();
            slices.find_map(|slice| super::manual_slices::problem(slice))
        })
}

/// Whether the dataplane handles the Service. A headless Service has only DNS names.
pub(super) fn is_forwarded(service: &Service) -> bool {
    !frontend_addresses(service).is_empty()
}

/// The ports of a Service, each in the families it has addresses of.
pub(super) fn port_keys(service: &Service) -> Vec<(PortKey, &ServicePort)> {
    let families: BTreeSet<bool> = frontend_addresses(service)
        .iter()
        .map(|(address, _)| address.is_ipv6())
        .collect();
    let of_port = |port: &ServicePort, is_ipv6| PortKey {
        name: port.name.clone().unwrap_or_default(),
        protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
        is_ipv6,
    };
    let ports = ports_of(service).iter();
    ports
        .flat_map(|port| {
            families
                .iter()
                .map(move |is_ipv6| (of_port(port, *is_ipv6), port))
        })
        .collect()
}

fn frontend_addresses(service: &Service) -> Vec<(IpAddr, node::FrontendScope)> {
    let Some(spec) = &service.spec else {
        return Vec::new();
    };
    if spec.type_.as_deref() == Some("ExternalName") || balancing::has_other_proxy(service) {
        return Vec::new();
    }
    let parsed = |text: &String| text.parse::<IpAddr>().ok();
    let cluster: BTreeSet<IpAddr> = spec
        .cluster_ips
        .iter()
        .flatten()
        .chain(&spec.cluster_ip)
        .filter_map(parsed)
        .collect();
    let external = external_ips(service).chain(allocated_vips(service));
    let external: BTreeSet<IpAddr> = external.filter(is_usable).collect();
    let cluster = cluster
        .into_iter()
        .map(|address| (address, node::FrontendScope::Cluster));
    cluster
        .chain(
            external
                .into_iter()
                .map(|address| (address, node::FrontendScope::External)),
        )
        .collect()
}

fn external_ips(service: &Service) -> impl Iterator<Item = IpAddr> {
    let specs = service.spec.iter();
    let texts = specs.flat_map(|spec| spec.external_ips.iter().flatten());
    texts.filter_map(|text| text.parse().ok())
}

/// The addresses that a load balancer has given to a Service.
pub(crate) fn allocated_vips(service: &Service) -> impl Iterator<Item = IpAddr> {
    let kind = service.spec.as_ref().and_then(|spec| spec.type_.as_deref());
    let status = service.status.as_ref();
    let status = status.filter(|_| kind == Some("LoadBalancer"));
    let ingress = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_deref());
    ingress
        .unwrap_or_default()
        .iter()
        // Packets for such an address must pass through the load balancer that holds it.
        .filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy"))
        .filter_map(|ingress| ingress.ip.as_ref()?.parse().ok())
}

fn ports_of(service: &Service) -> &[ServicePort] {
    service
        .spec
        .as_ref()
        .and_then(|spec| spec.ports.as_deref())
        .unwrap_or_default()
}

/// The names in an endpoint's hints; empty if it has no hints.
fn hinted(endpoint: &Endpoint, names: impl Fn(&EndpointHints) -> Vec<String>) -> Vec<String> {
    endpoint.hints.as_ref().map(names).unwrap_or_default()
}

fn names_of<T>(hints: &Option<Vec<T>>, name: impl Fn(&T) -> &String) -> Vec<String> {
    hints
        .iter()
        .flatten()
        .map(|hint| name(hint).clone())
        .collect()
}
