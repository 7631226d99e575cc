//! The ports of the node that pods ask for, as the dataplane takes them.

use std::{collections::HashMap, net::IpAddr};

use fairlead_plan::local::host_ports::HostPort;
use k8s_openapi::api::core::v1::{Container, ContainerPort, Pod};

use crate::{desired::Workload, sent_object::read};

/// By the pods' uids.
pub(crate) fn of_workload(workload: &Workload) -> HashMap<String, Vec<HostPort>> {
    let pods = workload.pods().filter_map(|json| read::<Pod>("Pod", json));
    let ports = pods.filter_map(|pod| {
        let ports = of_pod(&pod);
        (!ports.is_empty()).then_some((pod.metadata.uid?, ports))
    });
    ports.collect()
}

fn of_pod(pod: &Pod) -> Vec<HostPort> {
    let Some(spec) = &pod.spec else {
        return Vec::new();
    };
    // An init container that restarts runs beside the others.
    let is_sidecar = |one: &&Container| one.restart_policy.as_deref() == Some("Always");
    let sidecars = spec.init_containers.iter().flatten().filter(is_sidecar);
    let containers = spec.containers.iter().chain(sidecars);
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    ports.filter_map(host_port).collect()
}

fn host_port(port: &ContainerPort) -> Option<HostPort> {
    let number = |number: i32| u16::try_from(number).ok().filter(|number| *number != 0);
    let address = port.host_ip.as_deref().filter(|text| !text.is_empty());
    Some(HostPort {
        // As in IP headers. SCTP has no host ports, and admission warns of that.
        protocol: match port.protocol.as_deref() {
            None | Some("TCP") => 6,
            Some("UDP") => 17,
            Some(_) => return None,
        },
        address: match address {
            Some(text) => Some(text.parse::<IpAddr>().ok()?),
            None => None,
        },
        port: number(port.host_port?)?,
        pod_port: number(port.container_port)?,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn of(ports: Value) -> Vec<(u8, String, u16, u16)> {
        let sidecar = json!({"name": "s", "restartPolicy": "Always", "ports": [{"containerPort": 9, "hostPort": 9}]});
        let once = json!({"name": "o", "ports": [{"containerPort": 8, "hostPort": 8}]});
        let pod = json!({"spec": {
            "containers": [{"name": "c", "ports": ports}], "initContainers": [sidecar, once],
        }});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let ports = of_pod(&pod).into_iter().map(|port| {
            let address = port.address.map(|address| address.to_string());
            (
                port.protocol,
                address.unwrap_or_default(),
                port.port,
                port.pod_port,
            )
        });
        ports.collect()
    }

    #[test]
    fn ports_of_containers_that_stay_are_the_nodes_too() {
        let sidecars = (6, String::new(), 9, 9);
        for (port, expected) in [
            (json!({"containerPort": 80}), None),
            (json!({"containerPort": 80, "hostPort": 0}), None),
            (
                json!({"containerPort": 80, "hostPort": 8080}),
                Some((6, "", 8080, 80)),
            ),
            (
                json!({"containerPort": 53, "hostPort": 53, "hostIP": "127.0.0.1", "protocol": "UDP"}),
                Some((17, "127.0.0.1", 53, 53)),
            ),
            (
                json!({"containerPort": 5, "hostPort": 5, "protocol": "SCTP"}),
                None,
            ),
        ] {
            let expected =
                expected.map(|(protocol, at, host, own)| (protocol, at.to_owned(), host, own));
            let expected: Vec<_> = expected.into_iter().chain([sidecars.clone()]).collect();
            assert_eq!(of(json!([port])), expected);
        }
    }
}
