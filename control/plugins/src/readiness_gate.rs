//! Gives a new pod behind a load balancer the gate that keeps it unready until it is in all nodes' maps.

use fairlead_api::{
    balancing::{Balancing, IN_LOAD_BALANCER, LOAD_BALANCER_CLASS},
    json::list,
    kinds::pod::mirror,
};
use serde_json::{Value, json};

use crate::{Write, pod, write::decode};

pub(crate) fn mutate(write: &Write<'_>, pod: &mut Value) {
    let is_ours = |gate: &Value| gate["conditionType"] == IN_LOAD_BALANCER;
    // A node runs a static pod from its file, which has no gate.
    if list(pod, "/spec/readinessGates").iter().any(is_ours) || mirror::static_uid(pod).is_some() {
        return;
    }
    // Most Services are of other types, and are not worth decoding for each pod.
    let is_candidate =
        |json: &[u8]| str::from_utf8(json).is_ok_and(|json| json.contains("\"LoadBalancer\""));
    let services = write.state.objects("", "services", write.namespace);
    let mut services = services
        .filter(|stored| is_candidate(stored.value))
        .filter_map(decode);
    if services.any(|service| gates(&service, &pod["metadata"]["labels"])) {
        pod::push(
            &mut pod["spec"],
            "readinessGates",
            json!({"conditionType": IN_LOAD_BALANCER}),
        );
    }
}

fn gates(service: &Value, labels: &Value) -> bool {
    let spec = &service["spec"];
    let selector = spec["selector"]
        .as_object()
        .filter(|selector| !selector.is_empty());
    let annotations = serde_json::from_value(service["metadata"]["annotations"].clone()).ok();
    spec["type"] == "LoadBalancer"
        && spec["loadBalancerClass"]
            .as_str()
            .is_none_or(|class| class == LOAD_BALANCER_CLASS)
        && selector
            .is_some_and(|selector| selector.iter().all(|(key, value)| labels[key] == *value))
        && Balancing::of_service(annotations.as_ref()).0.gates_pods
}

#[cfg(test)]
mod tests {
    use fairlead_api::{balancing::READINESS_GATE, kinds, patch};

    use super::*;
    use crate::fixture::{self, World};

    #[test]
    fn only_pods_behind_our_load_balancers_get_the_gate() {
        let service =
            json!({"metadata": {}, "spec": {"type": "LoadBalancer", "selector": {"app": "web"}}});
        for (change, is_gated) in [
            (json!({}), true),
            (json!({"spec": {"type": "NodePort"}}), false),
            (json!({"spec": {"selector": {"tier": "front"}}}), false),
            (json!({"spec": {"selector": null}}), false),
            (
                json!({"spec": {"loadBalancerClass": "example.com/other"}}),
                false,
            ),
            (
                json!({"metadata": {"annotations": {READINESS_GATE: "false"}}}),
                false,
            ),
        ] {
            let world =
                World::default().with("services", "web", patch::merge(&service, &change).unwrap());
            let mut pod =
                fixture::pod(json!({"readinessGates": [{"conditionType": "example.com/own"}]}));
            pod["metadata"]["labels"] = json!({"app": "web"});
            let (pod, _) = world.admit(&kinds::POD, None, pod).unwrap();
            let gates = list(&pod, "/spec/readinessGates");
            let added = Vec::from_iter(gates[1..].iter().map(|gate| &gate["conditionType"]));
            assert_eq!(
                added,
                Vec::from_iter(is_gated.then_some(IN_LOAD_BALANCER)),
                "{change}"
            );
        }
    }
}
