use std::{
    collections::{BTreeMap, HashSet},
    net::IpAddr,
};

use fairlead_api::balancing::{
    Percents, SLOW_START_PERCENTS, WEIGHTS, Weights, percents_text, quic, weight_of_pod,
    weights_text,
};
use fairlead_objects::{Object, ObjectName, pod_state};
use k8s_openapi::{
    api::{
        core::v1::{Pod, Service},
        discovery::v1::{
            Endpoint, EndpointConditions, EndpointHints, EndpointPort, EndpointSlice, ForNode,
            ForZone,
        },
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use super::{
    target,
    topology::{self, Shares},
};
use crate::workload::owner_reference;

/// The label that names a slice's Service.
pub(crate) const SERVICE_LABEL: &str = "kubernetes.io/service-name";
pub(super) const MANAGED_BY_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGED_BY: &str = "endpointslice-controller.k8s.io";
/// How many endpoints one slice holds at most, as upstream's default.
const ENDPOINTS_MAX: usize = 100;

/// One write.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Action {
    Create(Box<EndpointSlice>),
    Update {
        name: ObjectName,
        uid: String,
        slice: Box<EndpointSlice>,
    },
    Delete {
        name: ObjectName,
        uid: String,
    },
}

/// The Service a slice belongs to.
pub(super) fn service(slice: &EndpointSlice) -> Option<&str> {
    slice
        .metadata
        .labels
        .as_ref()?
        .get(SERVICE_LABEL)
        .map(String::as_str)
}

/// Whether this controller keeps the slice, for that Service.
pub(super) fn is_ours(slice: &EndpointSlice, name: &ObjectName) -> bool {
    let labels = slice.metadata.labels.as_ref();
    let manager = labels
        .and_then(|labels| labels.get(MANAGED_BY_LABEL))
        .map(String::as_str);
    manager == Some(MANAGED_BY) && service(slice) == Some(&name.name)
}

/// Name, protocol, number, application protocol.
type Port = (Option<String>, Option<String>, Option<i32>, Option<String>);

/// Slices of one kind share an address family and the pods' port numbers.
type Kind = (String, Vec<Port>);

/// The writes that make the slices list exactly the Service's pods, with their nodes' zones. An endpoint stays in
/// its slice, so a change of one pod changes one slice. With `shares`, those decide the hints.
pub(super) fn plan(
    service: &Service,
    pods: &[&Pod],
    zone_of: &dyn Fn(&str) -> Option<String>,
    shares: Option<&Shares>,
    percents: &Percents,
    present: &[&EndpointSlice],
) -> Vec<Action> {
    let mut wanted = desired(service, pods, zone_of);
    if let Some(shares) = shares {
        for family in ["IPv4", "IPv6"] {
            let groups = wanted.iter_mut().filter(|((own, _), _)| own == family);
            topology::hint(shares, groups.flat_map(|(_, (_, endpoints))| endpoints));
        }
    }
    let labels = labels(service);
    let weights = weights(pods);
    let server_ids = server_ids(service, pods);
    let mut actions = Vec::new();
    let mut kept: BTreeMap<Kind, Vec<(&EndpointSlice, EndpointSlice)>> = BTreeMap::new();
    let mut placed = HashSet::new();
    for &slice in present {
        let kind = kind(slice);
        let Some((_, endpoints)) = wanted.get_mut(&kind) else {
            actions.push(delete(slice));
            continue;
        };
        let mut next = slice.clone();
        next.metadata.labels = Some(labels.clone());
        next.endpoints = Some(
            slice
                .endpoints
                .iter()
                .flatten()
                .filter_map(|old| {
                    let at = endpoints
                        .iter()
                        .position(|new| identity(new) == identity(old))?;
                    placed.insert(identity(old)).then(|| endpoints.remove(at))
                })
                .collect(),
        );
        kept.entry(kind).or_default().push((slice, next));
    }
    for (kind, (ports, mut left)) in wanted {
        let mut slices = kept.remove(&kind).unwrap_or_default();
        // The fullest slice with capacity takes the new ones, so that few slices change.
        slices.sort_by_key(|(_, next)| std::cmp::Reverse(count(next)));
        for (_, next) in &mut slices {
            let capacity = ENDPOINTS_MAX.saturating_sub(count(next)).min(left.len());
            next.endpoints
                .get_or_insert_default()
                .extend(left.drain(..capacity));
        }
        let is_first = slices.is_empty();
        let mut full = 0;
        for (slice, mut next) in slices {
            annotate(&mut next, &weights, percents, &server_ids);
            // Keep one slice, even an empty one, to show that the Service was reconciled.
            if count(&next) == 0 && (full > 0 || !left.is_empty()) {
                actions.push(delete(slice));
                continue;
            }
            full += 1;
            if next != *slice {
                let (name, uid) = (slice.object_name(), slice.uid().to_owned());
                actions.push(Action::Update {
                    name,
                    uid,
                    slice: Box::new(next),
                });
            }
        }
        while !left.is_empty() || (is_first && full == 0) {
            let rest = left.split_off(left.len().min(ENDPOINTS_MAX));
            let endpoints = std::mem::replace(&mut left, rest);
            full += 1;
            let mut slice = slice(service, &kind.0, &ports, endpoints, &labels);
            annotate(&mut slice, &weights, percents, &server_ids);
            actions.push(Action::Create(Box::new(slice)));
        }
    }
    actions
}

/// The weights of pods that do not weigh 1, by their addresses.
fn weights(pods: &[&Pod]) -> Weights {
    let mut weights = Weights::new();
    for pod in pods {
        let (weight, _) = weight_of_pod(pod.metadata.annotations.as_ref());
        let Some(status) = pod.status.as_ref().filter(|_| weight != 1) else {
            continue;
        };
        let others = status.pod_ips.iter().flatten().map(|address| &address.ip);
        let addresses = status.pod_ip.iter().chain(others);
        weights.extend(addresses.filter_map(|ip| Some((ip.parse().ok()?, weight))));
    }
    weights
}

/// The QUIC server ids of pods, by their addresses.
fn server_ids(service: &Service, pods: &[&Pod]) -> quic::ServerIds {
    let mut ids = quic::ServerIds::new();
    for pod in pods {
        if let Some(id) = quic::server_id_of_pod(pod.metadata.annotations.as_ref()) {
            let addresses = target::addresses(service, pod);
            ids.extend(addresses.into_iter().map(|address| (address, id)));
        }
    }
    ids
}

/// The values of a slice's own endpoints.
fn own<T: Copy>(slice: &EndpointSlice, all: &BTreeMap<IpAddr, T>) -> BTreeMap<IpAddr, T> {
    let endpoints = slice.endpoints.iter().flatten();
    let addresses = endpoints.flat_map(|endpoint| &endpoint.addresses);
    addresses
        .filter_map(|address| {
            let address: IpAddr = address.parse().ok()?;
            Some((address, *all.get(&address)?))
        })
        .collect()
}

/// Writes the endpoints' weights into a slice, the progress of their slow starts, and their server ids.
fn annotate(
    slice: &mut EndpointSlice,
    weights: &Weights,
    percents: &Percents,
    server_ids: &quic::ServerIds,
) {
    let texts = [
        (WEIGHTS, weights_text(&own(slice, weights))),
        (SLOW_START_PERCENTS, percents_text(&own(slice, percents))),
        (
            quic::SERVER_IDS,
            quic::server_ids_text(&own(slice, server_ids)),
        ),
    ];
    let annotations = slice.metadata.annotations.get_or_insert_default();
    for (key, text) in texts {
        match text {
            Some(text) => drop(annotations.insert(key.to_owned(), text)),
            None => drop(annotations.remove(key)),
        }
    }
    if annotations.is_empty() {
        slice.metadata.annotations = None;
    }
}

fn count(slice: &EndpointSlice) -> usize {
    slice.endpoints.as_ref().map_or(0, Vec::len)
}

fn delete(slice: &EndpointSlice) -> Action {
    Action::Delete {
        name: slice.object_name(),
        uid: slice.uid().to_owned(),
    }
}

fn identity(endpoint: &Endpoint) -> (Vec<String>, Option<String>) {
    let uid = endpoint
        .target_ref
        .as_ref()
        .and_then(|target| target.uid.clone());
    (endpoint.addresses.clone(), uid)
}

fn kind(slice: &EndpointSlice) -> Kind {
    (
        slice.address_type.clone(),
        port_key(slice.ports.as_deref().unwrap_or_default()),
    )
}

fn port_key(ports: &[EndpointPort]) -> Vec<Port> {
    ports
        .iter()
        .map(|port| {
            (
                port.name.clone(),
                port.protocol.clone(),
                port.port,
                port.app_protocol.clone(),
            )
        })
        .collect()
}

/// The endpoints there should be, grouped by what a slice has in common. A family without pods has
/// one empty group.
fn desired(
    service: &Service,
    pods: &[&Pod],
    zone_of: &dyn Fn(&str) -> Option<String>,
) -> BTreeMap<Kind, (Vec<EndpointPort>, Vec<Endpoint>)> {
    let mut groups: BTreeMap<Kind, (Vec<EndpointPort>, Vec<Endpoint>)> = BTreeMap::new();
    for &pod in pods {
        let ports: Vec<_> = target::ports(service)
            .iter()
            .filter_map(|port| {
                Some(EndpointPort {
                    name: Some(port.name.clone().unwrap_or_default()),
                    port: Some(target::port_of(pod, port)?),
                    protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
                    app_protocol: port.app_protocol.clone(),
                })
            })
            .collect();
        // A pod that has none of the named ports cannot be reached through the Service.
        if ports.is_empty() && !target::ports(service).is_empty() {
            continue;
        }
        for address in target::addresses(service, pod) {
            let key = (target::family(address).to_owned(), port_key(&ports));
            let new = || (ports.clone(), Vec::new());
            let (_, endpoints) = groups.entry(key).or_insert_with(new);
            endpoints.push(endpoint(service, pod, address, zone_of));
        }
    }
    let mut families = target::families(service).to_vec();
    if families.is_empty() && groups.is_empty() {
        families.push("IPv4".to_owned());
    }
    for family in families {
        if !groups.keys().any(|(present, _)| *present == family) {
            groups.insert((family, Vec::new()), (Vec::new(), Vec::new()));
        }
    }
    groups
}

fn endpoint(
    service: &Service,
    pod: &Pod,
    address: IpAddr,
    zone_of: &dyn Fn(&str) -> Option<String>,
) -> Endpoint {
    let serving = pod_state::is_serving(pod);
    let terminating = pod.is_terminating();
    let ready = target::publishes_not_ready(service) || (serving && !terminating);
    let node = pod_state::node(pod);
    let zone = node.and_then(zone_of);
    Endpoint {
        addresses: vec![address.to_string()],
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hostname: target::hostname(service, pod),
        hints: hints(service, node, zone.as_deref()).filter(|_| ready),
        node_name: node.map(str::to_owned),
        zone,
        target_ref: Some(target::reference(pod)),
        ..Endpoint::default()
    }
}

/// An endpoint's topology hints, if the Service asks for them (KEP-2433, KEP-3015). A preference for the same node
/// falls back to the same zone.
fn hints(service: &Service, node: Option<&str>, zone: Option<&str>) -> Option<EndpointHints> {
    let spec = service.spec.as_ref()?;
    let for_zones = || {
        Some(vec![ForZone {
            name: zone?.to_owned(),
        }])
    };
    let for_nodes = || {
        Some(vec![ForNode {
            name: node?.to_owned(),
        }])
    };
    let hints = match spec.traffic_distribution.as_deref()? {
        "PreferClose" | "PreferSameZone" => EndpointHints {
            for_zones: for_zones(),
            for_nodes: None,
        },
        "PreferSameNode" => EndpointHints {
            for_zones: for_zones(),
            for_nodes: for_nodes(),
        },
        _ => return None,
    };
    (hints != EndpointHints::default()).then_some(hints)
}

fn labels(service: &Service) -> BTreeMap<String, String> {
    let mut labels = target::labels(service);
    let name = service.metadata.name.clone().unwrap_or_default();
    labels.insert(SERVICE_LABEL.to_owned(), name);
    labels.insert(MANAGED_BY_LABEL.to_owned(), MANAGED_BY.to_owned());
    labels
}

fn slice(
    service: &Service,
    family: &str,
    ports: &[EndpointPort],
    endpoints: Vec<Endpoint>,
    labels: &BTreeMap<String, String>,
) -> EndpointSlice {
    let name = service.object_name();
    EndpointSlice {
        address_type: family.to_owned(),
        endpoints: Some(endpoints),
        ports: Some(ports.to_vec()),
        metadata: ObjectMeta {
            generate_name: Some(format!("{}-", name.name)),
            namespace: Some(name.namespace),
            labels: Some(labels.clone()),
            owner_references: Some(vec![owner_reference(service)]),
            ..ObjectMeta::default()
        },
    }
}

#[cfg(test)]
mod tests;
