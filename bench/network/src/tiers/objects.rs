//! The pods and the policies of the benchmark.

use serde_json::{Value, json};

use crate::site::PORT;

/// The namespace without policies.
pub(super) const FREE: &str = "free";
/// The namespace that all policies select.
pub(super) const RULED: &str = "ruled";
/// The rules in each direction.
pub(super) const RULES: usize = 1_000;
pub(super) const NAMES: usize = 1_000;
/// The API's limit for the rules of a direction, and for the names of a peer.
const PER_POLICY: usize = 25;

pub(super) fn name(number: usize) -> String {
    format!("host-{number}.example.org.")
}

/// The containers only hold the pods' networks. The benchmark opens its own sockets there.
pub(super) fn pods() -> Value {
    let mut items = Vec::new();
    for namespace in [FREE, RULED] {
        items.push(
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}),
        );
        for (pod, node) in [("client", "node-1"), ("near", "node-1"), ("far", "node-2")] {
            let name = format!("{namespace}-{pod}");
            let container = json!({
                "name": "idle", "image": "fairlead/hello:0.1", "imagePullPolicy": "IfNotPresent",
                "env": [{"name": "PORT", "value": "9090"}, {"name": "POD_NAME", "value": name}],
            });
            items.push(json!({
                "apiVersion": "v1", "kind": "Pod",
                "metadata": {"name": pod, "namespace": namespace, "labels": {"pod": pod}},
                "spec": {"nodeName": node, "containers": [container]},
            }));
        }
    }
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

/// In each direction, the last rule denies everything, and the one before it accepts the measured connections. The
/// others match the same pods or other addresses, at other ports. Each policy has one rule with names.
pub(super) fn policies() -> Value {
    let count = RULES / PER_POLICY;
    let namespace = json!({"namespaces": {"matchLabels": {"kubernetes.io/metadata.name": RULED}}});
    let measured = json!([{"tcp": {"destinationPort": {"number": PORT}}}]);
    let policy = |policy: usize| {
        let numbers = policy * PER_POLICY..(policy + 1) * PER_POLICY;
        let ingress = numbers.clone().map(|number| match RULES - number {
            1 => json!({"action": "Deny", "from": [{"namespaces": {}}]}),
            2 => json!({"action": "Accept", "from": [namespace], "protocols": measured}),
            _ => other_rule(number, "from", &namespace),
        });
        let names = Vec::from_iter(numbers.clone().map(name));
        let egress = numbers.clone().map(|number| {
            if number == RULES - 1 {
                json!({"action": "Deny", "to": [{"networks": ["0.0.0.0/0", "::/0"]}]})
            } else if number % PER_POLICY == PER_POLICY - 2 {
                json!({"action": "Accept", "to": [{"domainNames": names}], "protocols": measured})
            } else if number % 2 == 0 {
                other_rule(number, "to", &namespace)
            } else {
                let block = format!("172.{}.{}.0/24", 16 + number / 256, number % 256);
                other_rule(number, "to", &json!({"networks": [block]}))
            }
        });
        json!({
            "apiVersion": "policy.networking.k8s.io/v1alpha2", "kind": "ClusterNetworkPolicy",
            "metadata": {"name": format!("policy-{policy}")},
            "spec": {
                "tier": "Admin", "priority": policy, "subject": namespace,
                "ingress": Vec::from_iter(ingress), "egress": Vec::from_iter(egress),
            },
        })
    };
    json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter((0..count).map(policy))})
}

/// A rule with ports of its own, so that no other rule hides it.
fn other_rule(number: usize, field: &str, peer: &Value) -> Value {
    let start = 9_000 + number * 16;
    let port = match number % 4 {
        0 => json!({"range": {"start": start, "end": start + 10}}),
        _ => json!({"number": start}),
    };
    let action = ["Accept", "Deny", "Pass"][number % 3];
    json!({"action": action, field: [peer], "protocols": [{"tcp": {"destinationPort": port}}]})
}
