//! Endpoints, the older form that some clients still read.
//!
//! Source: `k8s.io/kubernetes/pkg/controller/endpoint`.

use std::{collections::BTreeMap, net::IpAddr};

use fairlead_objects::{Object, annotate, annotation, pod_state};
use k8s_openapi::{
    api::core::v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Pod, Service},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use super::target;
use crate::workload::owner_reference;

/// How many addresses one object holds at most, as upstream.
const ADDRESSES_MAX: usize = 1000;
/// Says that there are more.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
const MANAGED_BY_LABEL: &str = "endpoints.kubernetes.io/managed-by";
const MANAGED_BY: &str = "endpoint-controller";

type Ports = Vec<(Option<String>, i32, Option<String>, Option<String>)>;

/// The Endpoints of a Service: one subset for each different set of port numbers.
pub(super) fn endpoints(service: &Service, pods: &[&Pod]) -> Endpoints {
    let mut entries = Vec::new();
    let pods = pods
        .iter()
        .filter(|pod| target::publishes_not_ready(service) || !pod.is_terminating());
    for pod in pods {
        // The older form knows one family: the Service's first.
        let addresses = target::addresses(service, pod);
        let family = target::families(service).first();
        let is_first =
            |address: &&IpAddr| family.is_none_or(|family| family == target::family(**address));
        let Some(address) = addresses.iter().find(is_first) else {
            continue;
        };
        let wanted = target::ports(service);
        let ports: Ports = wanted
            .iter()
            .filter_map(|port| {
                let number = target::port_of(pod, port)?;
                let protocol = port.protocol.clone().or_else(|| Some("TCP".to_owned()));
                Some((
                    port.name.clone(),
                    number,
                    protocol,
                    port.app_protocol.clone(),
                ))
            })
            .collect();
        if ports.is_empty() && !wanted.is_empty() {
            continue;
        }
        let entry = EndpointAddress {
            ip: address.to_string(),
            node_name: pod_state::node(pod).map(str::to_owned),
            target_ref: Some(target::reference(pod)),
            hostname: target::hostname(service, pod),
        };
        let is_ready = target::publishes_not_ready(service) || pod_state::is_serving(pod);
        entries.push((is_ready, ports, entry));
    }
    let is_truncated = entries.len() > ADDRESSES_MAX;
    entries.sort_by_key(|(is_ready, ..)| !is_ready);
    let mut groups: BTreeMap<Ports, (Vec<EndpointAddress>, Vec<EndpointAddress>)> = BTreeMap::new();
    for (is_ready, ports, entry) in entries.into_iter().take(ADDRESSES_MAX) {
        let group = groups.entry(ports).or_default();
        if is_ready {
            group.0.push(entry);
        } else {
            group.1.push(entry);
        }
    }
    let some = |mut list: Vec<EndpointAddress>| {
        list.sort_by(|a, b| a.ip.cmp(&b.ip));
        Some(list).filter(|list| !list.is_empty())
    };
    let subsets: Vec<_> = groups
        .into_iter()
        .map(|(ports, (ready, not_ready))| EndpointSubset {
            addresses: some(ready),
            not_ready_addresses: some(not_ready),
            ports: (!ports.is_empty()).then(|| {
                ports
                    .into_iter()
                    .map(|(name, port, protocol, app_protocol)| EndpointPort {
                        name,
                        port,
                        protocol,
                        app_protocol,
                    })
                    .collect()
            }),
        })
        .collect();
    let name = service.object_name();
    let mut labels = target::labels(service);
    labels.insert(MANAGED_BY_LABEL.to_owned(), MANAGED_BY.to_owned());
    Endpoints {
        metadata: ObjectMeta {
            name: Some(name.name),
            namespace: Some(name.namespace),
            labels: Some(labels),
            annotations: is_truncated
                .then(|| [(OVER_CAPACITY.to_owned(), "truncated".to_owned())].into()),
            owner_references: Some(vec![owner_reference(service)]),
            ..ObjectMeta::default()
        },
        subsets: Some(subsets).filter(|subsets| !subsets.is_empty()),
    }
}

/// Whether this controller has written the Endpoints.
pub(super) fn is_ours(endpoints: &Endpoints) -> bool {
    let labels = endpoints.metadata.labels.as_ref();
    let manager = labels.and_then(|labels| labels.get(MANAGED_BY_LABEL));
    manager.is_some_and(|manager| manager == MANAGED_BY)
}

/// Whether `present` needs no [`update`].
pub(super) fn is_current(present: &Endpoints, wanted: &Endpoints) -> bool {
    present.subsets == wanted.subsets
        && present.metadata.labels == wanted.metadata.labels
        && annotation(present, OVER_CAPACITY) == annotation(wanted, OVER_CAPACITY)
}

/// Other writers' annotations stay.
pub(super) fn update(present: &mut Endpoints, wanted: &Endpoints) {
    present.subsets.clone_from(&wanted.subsets);
    present.metadata.labels.clone_from(&wanted.metadata.labels);
    if let Some(value) = annotation(wanted, OVER_CAPACITY) {
        annotate(present, OVER_CAPACITY, value);
    } else if let Some(annotations) = &mut present.metadata.annotations {
        annotations.remove(OVER_CAPACITY);
    }
}

#[cfg(test)]
mod tests {
    use control_fixtures::{in_phase, patched, pod};
    use serde_json::json;

    use super::*;

    fn headless() -> Service {
        let spec = json!({"clusterIP": "None", "ipFamilies": ["IPv4", "IPv6"]});
        patched(
            json!({"metadata": {"name": "db", "labels": {"team": "a"}}, "spec": spec}),
            &[],
        )
    }

    #[test]
    fn headless_service_lists_host_names_in_its_first_family() {
        let named = json!({"spec": {"hostname": "db-0", "subdomain": "db"}, "status": {"podIP": "10.0.0.1"}});
        let pods = [
            pod("a", &[named]),
            pod("b", &[json!({"status": {"podIP": "fd00::2"}})]),
        ];
        let wanted = json!(endpoints(&headless(), &Vec::from_iter(&pods)));
        let reference = target::reference(&pods[0]);
        let address =
            json!({"ip": "10.0.0.1", "hostname": "db-0", "nodeName": "n1", "targetRef": reference});
        assert_eq!(wanted["subsets"], json!([{"addresses": [address]}]));
        assert_eq!(
            wanted["metadata"]["labels"]["service.kubernetes.io/headless"],
            ""
        );
    }

    #[test]
    fn ready_addresses_are_the_last_to_be_cut_off() {
        let address = json!({"status": {"podIP": "10.0.0.1"}});
        let (starting, ready) = (
            pod("a", &[address.clone(), in_phase("Running")]),
            pod("b", &[address]),
        );
        let mut pods = vec![&starting; ADDRESSES_MAX];
        let fitting = endpoints(&headless(), &pods);
        pods.push(&ready);
        let mut present = endpoints(&headless(), &pods);
        let subset = &present.subsets.as_ref().unwrap()[0];
        let counts = [&subset.addresses, &subset.not_ready_addresses]
            .map(|list| list.iter().flatten().count());
        assert_eq!(
            (counts, annotation(&present, OVER_CAPACITY)),
            ([1, 999], Some("truncated"))
        );
        update(&mut present, &fitting);
        assert!(is_current(&present, &fitting) && annotation(&present, OVER_CAPACITY).is_none());
    }
}
