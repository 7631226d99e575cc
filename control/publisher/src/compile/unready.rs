//! Decides which unready endpoints stay in the tables, so that their open connections go on.
//!
//! Only one that already has an id can have connections. A pod that never was ready therefore costs no node anything,
//! and the ids in the store tell the next leader which pods were.

use std::collections::BTreeSet;

use fairlead_objects::{
    Cache, Object, ObjectName,
    nodes::{is_declared_dead, is_silent},
};
use k8s_openapi::api::{
    core::v1::{Node, Pod},
    discovery::v1::Endpoint,
};

use super::endpoints::{Readiness, service_of};
use crate::identities::PortKey;

/// Whether an unready endpoint can still serve its connections at a port of a Service in `namespace`.
///
/// Nothing but a new backend ends a flow of datagrams, so those leave at the first doubt, and stay only with a pod that
/// runs. A node that is declared dead without being silent was lost together with most others, and probably only the
/// leader cannot hear it.
pub(super) fn may_serve(
    cache: &Cache,
    namespace: &str,
    port: &PortKey,
    endpoint: &Endpoint,
) -> bool {
    let node = endpoint.node_name.as_deref().map(ObjectName::cluster);
    let node = node.and_then(|name| cache.nodes.get(&name));
    let (is_dead, is_gone) = node.map_or((false, false), |node| loss(node));
    let pod = pod_of(endpoint, namespace).and_then(|name| cache.pods.get(&name));
    let (is_in_doubt, has_stopped) = pod.map_or((true, false), |pod| stoppage(pod));
    if port.protocol == "UDP" {
        !is_dead && !is_in_doubt
    } else {
        !is_gone && !has_stopped
    }
}

/// The Services with an unready endpoint whose pod has stopped, or whose node was lost. Their slices do not change.
pub(super) fn bereft_services(before: &Cache, now: &Cache) -> BTreeSet<ObjectName> {
    let nodes = now
        .nodes
        .since(&before.nodes)
        .filter_map(|(name, then, now)| {
            let (then, now) = (loss(then?), loss(now?));
            (now > then).then_some(name.name.as_str())
        });
    let pods = now
        .pods
        .since(&before.pods)
        .filter_map(|(name, then, now)| {
            let (then, now) = (then?, now?);
            (stoppage(now) > stoppage(then) && !now.is_terminating()).then_some(name)
        });
    let (nodes, pods) = (BTreeSet::from_iter(nodes), BTreeSet::from_iter(pods));
    if nodes.is_empty() && pods.is_empty() {
        return BTreeSet::new();
    }
    let slices = now.endpoint_slices.iter().filter(|slice| {
        let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
        let endpoints = slice.endpoints.iter().flatten();
        let mut unready = endpoints.filter(|it| Readiness::of(it) == Readiness::Unready);
        unready.any(|it| {
            it.node_name
                .as_deref()
                .is_some_and(|node| nodes.contains(node))
                || pod_of(it, namespace).is_some_and(|pod| pods.contains(&pod))
        })
    });
    slices.filter_map(|slice| service_of(slice)).collect()
}

/// Whether a node is declared dead, and whether it is silent as well.
fn loss(node: &Node) -> (bool, bool) {
    let is_dead = is_declared_dead(node);
    (is_dead, is_dead && is_silent(node))
}

fn pod_of(endpoint: &Endpoint, namespace: &str) -> Option<ObjectName> {
    let target = endpoint.target_ref.as_ref();
    let target = target.filter(|it| it.kind.as_deref() == Some("Pod"))?;
    let namespace = target.namespace.as_deref().unwrap_or(namespace);
    Some(ObjectName::new(namespace, target.name.as_deref()?))
}

/// Whether one of its containers and sidecars has stopped, and whether all have. A silent node reports no stop.
fn stoppage(pod: &Pod) -> (bool, bool) {
    let is_sidecar = |name: &str| {
        let spec = pod.spec.iter();
        let mut init = spec.flat_map(|it| it.init_containers.iter().flatten());
        init.any(|it| it.name == name && it.restart_policy.as_deref() == Some("Always"))
    };
    let containers = pod.status.iter().flat_map(|status| {
        let init = status.init_container_statuses.iter().flatten();
        let main = status.container_statuses.iter().flatten();
        main.chain(init.filter(|it| is_sidecar(&it.name)))
    });
    let (mut one_runs, mut one_stopped) = (false, false);
    for container in containers {
        let state = container.state.as_ref();
        let is_running = state.is_some_and(|it| it.running.is_some());
        one_runs |= is_running;
        one_stopped |= !is_running;
    }
    (one_stopped, one_stopped && !one_runs)
}
