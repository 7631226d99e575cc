//! Ports of a node that pods ask for: as upstream's `NodePorts` plugin has it, no two pods of a node have the same.

use k8s_openapi::api::core::v1::{Container, Pod};

/// Why a pod cannot run on a node, in upstream's words.
pub(crate) const REASON: &str = "node(s) didn't have free ports for the requested pod ports";

/// A port of the node's that a pod uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostPort {
    protocol: String,
    /// "0.0.0.0" is every one, "::" every one of IPv6.
    address: String,
    port: i32,
}

impl HostPort {
    /// Whether no two pods of a node can have both.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        let is_any = |one: &Self, of: &Self| {
            one.address == "0.0.0.0" || one.address == "::" && of.address.contains(':')
        };
        self.protocol == other.protocol
            && self.port == other.port
            && (self.address == other.address || is_any(self, other) || is_any(other, self))
    }
}

/// Those of containers that run beside each other.
pub(crate) fn of_pod(pod: &Pod) -> Vec<HostPort> {
    let Some(spec) = &pod.spec else {
        return Vec::new();
    };
    let is_host = spec.host_network.unwrap_or(false);
    let is_sidecar = |one: &&Container| one.restart_policy.as_deref() == Some("Always");
    let sidecars = spec.init_containers.iter().flatten().filter(is_sidecar);
    spec.containers
        .iter()
        .chain(sidecars)
        .flat_map(|container| container.ports.iter().flatten())
        .filter_map(|port| {
            let number = port.host_port.or(is_host.then_some(port.container_port))?;
            let address = port.host_ip.clone().filter(|address| !address.is_empty());
            (number > 0).then(|| HostPort {
                protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
                address: address.unwrap_or_else(|| "0.0.0.0".to_owned()),
                port: number,
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn ports(spec: Value) -> Vec<HostPort> {
        of_pod(&serde_json::from_value(json!({ "spec": spec })).unwrap())
    }

    fn port(more: Value) -> HostPort {
        let mut port = json!({"containerPort": 80, "hostPort": 80});
        for (key, value) in more.as_object().unwrap() {
            port[key] = value.clone();
        }
        ports(json!({"containers": [{"name": "c", "ports": [port]}]})).remove(0)
    }

    #[test]
    fn ports_exclude_each_other_where_address_and_protocol_overlap() {
        let at = |address: &str| port(json!({ "hostIP": address }));
        for (one, other, expected) in [
            (at(""), at(""), true),
            (at(""), at("192.0.2.1"), true),
            (at("0.0.0.0"), at("2001:db8::1"), true),
            (at("192.0.2.1"), at("192.0.2.2"), false),
            (at("::"), at("2001:db8::1"), true),
            (at("::"), at("192.0.2.1"), false),
            (at(""), port(json!({"protocol": "UDP"})), false),
            (at(""), port(json!({"hostPort": 81})), false),
        ] {
            assert_eq!(one.excludes(&other), expected, "{one:?} {other:?}");
            assert_eq!(other.excludes(&one), expected, "{other:?} {one:?}");
        }
    }

    #[test]
    fn sidecars_and_pods_of_the_nodes_network_use_ports_too() {
        let container = json!({"name": "c", "ports": [{"containerPort": 80}]});
        let mut sidecar = json!({"name": "s", "ports": [{"containerPort": 9, "hostPort": 9}]});
        let once = ports(json!({"containers": [container], "initContainers": [sidecar]}));
        assert_eq!(once, []);
        sidecar["restartPolicy"] = "Always".into();
        let both = json!({
            "hostNetwork": true, "containers": [container], "initContainers": [sidecar],
        });
        let numbers: Vec<i32> = ports(both).iter().map(|port| port.port).collect();
        assert_eq!(numbers, [80, 9]);
    }
}
