//! Which of the nodes that a pod may run on is the best.

use fairlead_api::placement;
use k8s_openapi::api::core::v1::Pod;

use crate::{
    allocation,
    cluster::{Cluster, PendingPod},
    filter,
    node_info::NodeInfo,
    pod_affinity,
    profile::Plugin,
    scaling::shares,
    spread,
};

/// The node with the highest weighted sum of scores. Ties go to the node with fewer pods, then to the first name,
/// so that a decision can be repeated.
pub(crate) fn best<'a>(
    cluster: &Cluster,
    pending_pod: &PendingPod<'_>,
    fitting: &[&'a NodeInfo],
) -> Option<&'a NodeInfo> {
    let mut totals = vec![0.0; fitting.len()];
    for (plugin, weight) in &pending_pod.profile.weights {
        for (total, score) in totals
            .iter_mut()
            .zip(scores(*plugin, cluster, pending_pod, fitting))
        {
            *total += f64::from(*weight) * score;
        }
    }
    let ranked = totals.into_iter().zip(fitting.iter().copied());
    let best = ranked.min_by(|(a_total, a), (b_total, b)| {
        let tie = || (a.count(), &a.name).cmp(&(b.count(), &b.name));
        b_total.total_cmp(a_total).then_with(tie)
    });
    best.map(|(_, info)| info)
}

/// From 0 to 1 for each of `fitting`; empty if the plugin makes no difference.
fn scores(
    plugin: Plugin,
    cluster: &Cluster,
    pending_pod: &PendingPod<'_>,
    fitting: &[&NodeInfo],
) -> Vec<f64> {
    let PendingPod {
        pod,
        pod_info,
        profile,
        namespaces,
        ..
    } = pending_pod;
    let Cluster { nodes, peers, .. } = cluster;
    let each = fitting.iter();
    match plugin {
        Plugin::TaintToleration => {
            let avoided = shares(each.map(|info| avoidance(pod, info)));
            avoided.into_iter().map(|share| 1.0 - share).collect()
        }
        Plugin::NodeAffinity => shares(each.map(|info| preference(pod, info))),
        Plugin::PodTopologySpread if spread::has_constraints(pod) => {
            spread::scores(pod, &pod_info.peer, fitting, peers, nodes)
        }
        Plugin::PodTopologySpread => {
            let siblings = pod_info
                .owner
                .as_ref()
                .and_then(|owner| cluster.owned.get(owner));
            siblings.map_or_else(Vec::new, |siblings| {
                spread::by_default(siblings, fitting, nodes)
            })
        }
        Plugin::InterPodAffinity => {
            pod_affinity::scores(&pod_info.peer, fitting, peers, nodes, namespaces)
        }
        Plugin::NodeResourcesFit => each
            .map(|info| profile.strategy.score(pod_info, info))
            .collect(),
        Plugin::NodeResourcesBalancedAllocation
            if allocation::is_needed(&profile.balanced, pod_info) =>
        {
            each.map(|info| allocation::balance(&profile.balanced, pod_info, info))
                .collect()
        }
        Plugin::ImageLocality => nodes.images.scores(pod, fitting, nodes.order().len()),
        Plugin::NodeResourcesBalancedAllocation | Plugin::All => Vec::new(),
    }
}

/// The weight of the pod's preferred terms that a node meets.
fn preference(pod: &Pod, info: &NodeInfo) -> i64 {
    let affinity = pod
        .spec
        .as_ref()
        .and_then(|spec| spec.affinity.as_ref()?.node_affinity.as_ref());
    let terms = affinity.and_then(|own| {
        own.preferred_during_scheduling_ignored_during_execution
            .as_ref()
    });
    let (Some(terms), Some(node)) = (terms, &info.node) else {
        return 0;
    };
    let met = terms
        .iter()
        .filter(|term| placement::is_met(&term.preference, node));
    met.map(|term| i64::from(term.weight)).sum()
}

/// How many `PreferNoSchedule` taints of a node the pod does not tolerate.
fn avoidance(pod: &Pod, info: &NodeInfo) -> i64 {
    let taints = info
        .taints
        .iter()
        .filter(|taint| taint.effect == "PreferNoSchedule");
    taints
        .map(|taint| i64::from(!filter::is_tolerated(pod, taint)))
        .sum()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::{profile::tests::parse, state::State, volumes::Needs};
    use control_fixtures::{patched, pod};
    use fairlead_objects::Table;
    use serde_json::{Value, json};

    use super::*;

    fn needing(cpu: &str, memory: &str) -> Value {
        let resources = json!({"requests": {"cpu": cpu, "memory": memory}});
        json!({"spec": {"containers": [{"name": "c", "image": "shop/web", "resources": resources}]}})
    }

    /// Where a pod of 1 CPU and 1 GiB goes. Each node has 8 of both, and is given as a patch and its one other pod.
    fn choice(settings: &str, nodes: &[(Value, Value)]) -> String {
        let state = State::default();
        for (number, (patch, other)) in (1..).zip(nodes) {
            let name = format!("n{number}");
            let allocatable = json!({"cpu": "8", "memory": "8Gi", "pods": "9"});
            let node = json!({"metadata": {"name": name}, "status": {"allocatable": allocatable}});
            state.set_node(
                &name,
                Some(Arc::new(patched(node, std::slice::from_ref(patch)))),
            );
            let bound = json!({"metadata": {"ownerReferences": null}, "spec": {"nodeName": name}});
            state.set_pod(&pod(&name, &[bound, other.clone()]));
        }
        let (new, profiles) = (pod("new", &[needing("1", "1Gi")]), parse(settings).unwrap());
        let (namespaces, needs) = (Table::default(), Needs::default());
        let pending_pod =
            PendingPod::new(&new, None, &namespaces, &needs, profiles.of(&new).unwrap());
        state.place(&pending_pod).unwrap()
    }

    #[test]
    fn strategy_chooses_among_empty_and_full_nodes() {
        let nodes = [("3", "3Gi"), ("1", "1Gi"), ("6", "6Gi")]
            .map(|(cpu, memory)| (json!({}), needing(cpu, memory)));
        let peak = "[{utilization: 0, score: 0}, {utilization: 50, score: 10}, {utilization: 100, score: 0}]";
        for (strategy, expected) in [
            ("type: LeastAllocated".to_owned(), "n2"),
            ("type: MostAllocated".to_owned(), "n3"),
            (
                format!(
                    "type: RequestedToCapacityRatio, requestedToCapacityRatio: {{shape: {peak}}}"
                ),
                "n1",
            ),
        ] {
            let plugin =
                format!("{{name: NodeResourcesFit, args: {{scoringStrategy: {{{strategy}}}}}}}");
            let settings = format!("profiles: [{{pluginConfig: [{plugin}]}}]");
            assert_eq!(choice(&settings, &nodes), expected, "{strategy}");
        }
    }

    #[test]
    fn each_plugin_tips_the_balance_unless_it_is_disabled() {
        let (plain, idle) = (json!({}), needing("2", "2Gi"));
        let holding = json!({"status": {"images": [{"names": ["docker.io/shop/web:latest"], "sizeBytes": 500 << 20}]}});
        let shunned = json!({"spec": {"taints": [{"key": "old", "effect": "PreferNoSchedule"}]}});
        let mut sibling = idle.clone();
        sibling["metadata"] = json!({"ownerReferences": pod("any", &[]).metadata.owner_references});
        for (plugin, first, second) in [
            (
                "NodeResourcesBalancedAllocation",
                (&plain, &needing("4", "0")),
                &plain,
            ),
            ("ImageLocality", (&plain, &idle), &holding),
            ("TaintToleration", (&shunned, &idle), &plain),
            ("PodTopologySpread", (&plain, &sibling), &plain),
        ] {
            let nodes = [
                (first.0.clone(), first.1.clone()),
                (second.clone(), idle.clone()),
            ];
            assert_eq!(choice("", &nodes), "n2", "{plugin}");
            let without =
                format!("profiles: [{{plugins: {{score: {{disabled: [{{name: {plugin}}}]}}}}}}]");
            assert_eq!(choice(&without, &nodes), "n1", "{plugin}");
        }
    }

    #[test]
    fn replicas_prefer_a_zone_without_one() {
        let zone =
            |zone: &str| json!({"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}});
        let sibling =
            json!({"metadata": {"ownerReferences": pod("any", &[]).metadata.owner_references}});
        let nodes = [
            (zone("a"), sibling),
            (zone("a"), json!({})),
            (zone("b"), json!({})),
        ];
        assert_eq!(choice("", &nodes), "n3");
    }
}
