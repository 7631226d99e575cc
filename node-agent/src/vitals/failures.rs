//! Collects the traffic that fails on this node.

use std::{sync::Arc, time::Instant};

use fairlead_types::shares::sort_in_turns;
use fairlead_views::vitals::Failures;
use serde_json::json;
use tokio::task::spawn_blocking;

use super::deaf::Looks;
use crate::work::Node;

/// Half of what a leader reads.
const BYTES_MAX: usize = 8 << 10;

pub(super) async fn collect(node: &Node, looks: &mut Looks) -> Failures {
    let pods = node.pods.assigned().await;
    let mut names = Vec::new();
    for (client, mut name) in node.dns.unknown_names().await {
        let asker = pods.iter().map(|pod| &pod.metadata).find(|pod| {
            let addresses = || node.dataplane.host_addresses(pod.uid.as_ref()?);
            pod.namespace.as_ref() == Some(&name.namespace)
                && addresses().is_some_and(|all| all.contains(&client))
        });
        if let Some(pod) = asker.and_then(|pod| pod.name.clone()) {
            name.pod = pod;
            names.push(name);
        }
    }
    // If the list is cut, the names of Services stay.
    names.sort_by_key(|name| !name.other.is_empty());
    let (dataplane, mut moved) = (Arc::clone(&node.dataplane), std::mem::take(looks));
    let history = Arc::clone(&node.flow_history);
    let look = move || {
        let sockets = |uid: &str| dataplane.bound_sockets(uid);
        let deaf = moved.update(&pods, dataplane.called_ports(), sockets, Instant::now());
        (moved, deaf, history.denials(), history.dead_ends())
    };
    let (kept, deaf_pods, denials, dead_ends) = spawn_blocking(look).await.unwrap_or_default();
    *looks = kept;
    let logged = node.pods.logged_errors().await;
    bounded(Failures {
        deaf_pods,
        routes: node.proxy_view.errors(),
        denials,
        names,
        logged,
        dead_ends,
        strays: node.proxy_view.strays(),
        rebuffed: node.proxy_view.rebuffed(),
    })
}

/// Cuts the ends of the lists. Each namespace's part of each list gets an equal share.
fn bounded(mut all: Failures) -> Failures {
    let bytes = |item: serde_json::Value| item.to_string().len() + 1;
    let deaf = (all.deaf_pods.iter()).map(|it| (&it.namespace, bytes(json!(it))));
    let routes = (all.routes.iter()).map(|it| (&it.namespace, bytes(json!(it))));
    let denials = (all.denials.iter()).map(|it| (&it.own.namespace, bytes(json!(it))));
    let names = (all.names.iter()).map(|it| (&it.namespace, bytes(json!(it))));
    let logged = (all.logged.iter()).map(|it| (&it.namespace, bytes(json!(it))));
    let dead_ends = (all.dead_ends.iter()).map(|it| (&it.client.namespace, bytes(json!(it))));
    let nobody = String::new();
    let strays = (all.strays.iter()).map(|it| (&nobody, bytes(json!(it))));
    let rebuffed = (all.rebuffed.iter()).map(|it| (&nobody, bytes(json!(it))));
    let lists: [Vec<_>; 8] = [
        deaf.collect(),
        routes.collect(),
        denials.collect(),
        names.collect(),
        logged.collect(),
        dead_ends.collect(),
        strays.collect(),
        rebuffed.collect(),
    ];
    let mut fits = lists.each_ref().map(|list| vec![false; list.len()]);
    let mut positions = Vec::new();
    for (list, items) in lists.iter().enumerate() {
        positions.extend((0..items.len()).map(|index| (list, index)));
    }
    sort_in_turns(&mut positions, |&(list, index)| {
        let (namespace, bytes) = lists[list][index];
        ((list, namespace), bytes)
    });
    let mut total = 0;
    for (list, index) in positions {
        total += lists[list][index].1;
        fits[list][index] = total <= BYTES_MAX;
    }
    let [
        mut deaf,
        mut routes,
        mut denials,
        mut names,
        mut logged,
        mut dead_ends,
        mut strays,
        mut rebuffed,
    ] = fits.map(Vec::into_iter);
    all.deaf_pods.retain(|_| deaf.next() == Some(true));
    all.routes.retain(|_| routes.next() == Some(true));
    all.denials.retain(|_| denials.next() == Some(true));
    all.names.retain(|_| names.next() == Some(true));
    all.logged.retain(|_| logged.next() == Some(true));
    all.dead_ends.retain(|_| dead_ends.next() == Some(true));
    all.strays.retain(|_| strays.next() == Some(true));
    all.rebuffed.retain(|_| rebuffed.next() == Some(true));
    all
}

#[cfg(test)]
mod tests {
    use fairlead_views::vitals::{DeafPod, UnknownName};

    use super::*;

    #[test]
    fn flood_of_one_namespace_hides_nothing_else() {
        let deaf = |namespace: &str| DeafPod {
            namespace: namespace.to_owned(),
            ..DeafPod::default()
        };
        let kept = bounded(Failures {
            deaf_pods: [vec![deaf("noisy"); 500], vec![deaf("shop")]].concat(),
            names: vec![UnknownName::default()],
            ..Failures::default()
        });
        assert_eq!(kept.deaf_pods.last(), Some(&deaf("shop")));
        assert_eq!(kept.names.len(), 1);
        let bytes = json!(kept).to_string().len();
        assert!(bytes.abs_diff(BYTES_MAX) < 200, "{bytes}");
    }
}
