//! Tells which recorded flows a change of policies would deny. [`ingress`] has the forecast for that kind.
//!
//! It asks the nodes for their flow history, and compiles the policies twice for the ends of those flows: as they are,
//! and as they would be. The compiler is the one whose rules the nodes get.

mod ends;
mod flows;
mod ingress;
mod outcome;
mod report;
#[cfg(test)]
mod tests;
mod turns;

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use fairlead_access::{Action, Objects};
use fairlead_api::{
    cluster_network_policy, node_policy::NodePolicy, resource::Resource, traffic_policy::MODE,
};
use fairlead_objects::{Cache, DryRun, Object, ObjectName};
use fairlead_registry::step_aside;
use fairlead_views::{
    Query,
    history::History,
    query::{FlowHistory, Relayed},
};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::Resource as _;
use serde_json::json;
use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout_at},
};

use self::{
    ends::{Endpoints, Ends},
    flows::Flows,
    report::Report,
    turns::Turns,
};
use crate::shared::Shared;

const NODES_AT_ONCE: usize = 32;
/// A node sends at most 5,000 records, which usually take less than 3 MiB.
const REPLY_BYTES_MAX: usize = 16 << 20;
const SILENT: &str = "no answer in time";

static TURNS: Turns = Turns::new();

/// Tells whether the writer has a permission.
pub(crate) type Permissions<'a> = dyn Fn(&Action<'_>) -> bool + Sync + 'a;

/// Whether a write of this kind can deny flows, or leave requests unserved.
pub fn has_forecast(resource: &Resource) -> bool {
    matches!(
        (resource.group.as_str(), resource.kind.as_str()),
        ("networking.k8s.io", "NetworkPolicy" | ingress::KIND)
            | (cluster_network_policy::GROUP, "ClusterNetworkPolicy")
            | (NodePolicy::GROUP, NodePolicy::KIND)
    ) || ingress::is_route(&resource.group, &resource.kind)
}

/// The warnings about `writes`, which are of one kind and one namespace.
pub(crate) async fn warnings(
    shared: &Shared,
    writes: &[DryRun],
    may: &Permissions<'_>,
    wait: Duration,
) -> Vec<String> {
    // Only a deletion has several writes.
    if let Some(write) = writes.first()
        && (write.kind == ingress::KIND || ingress::is_route(&write.group, &write.kind))
    {
        let warnings = ingress::warnings(shared, write).await;
        return warnings
            .unwrap_or_else(|why| vec![format!("the {} was not checked: {why}", write.kind)]);
    }
    let mut report = Report::new(writes);
    match fill(&mut report, shared, writes, may, wait).await {
        Ok(()) => report.lines(),
        Err(why) => vec![report.unchecked(&why)],
    }
}

async fn fill(
    report: &mut Report,
    shared: &Shared,
    writes: &[DryRun],
    may: &Permissions<'_>,
    wait: Duration,
) -> Result<(), String> {
    // Silence would tell the writer that no flow is harmed.
    if writes.iter().any(|write| write.kind == NodePolicy::KIND) {
        return Err(format!(
            "history lacks the nodes' own traffic; with the annotation {MODE}: audit, nodes count what a policy would deny"
        ));
    }
    let begun = Instant::now();
    let (replies_by, deadline) = (begun + wait * 4 / 5, begun + wait);
    let namespace = report.namespace.clone();
    let state = shared.states.borrow().clone();
    let endpoints = state.map(|state| state.dataplane.endpoints.clone());
    let endpoints = endpoints.ok_or("the leader is still starting; try again")?;
    let mut nodes = Vec::from_iter(
        shared
            .informer
            .cache()
            .nodes
            .iter()
            .map(|node| node.object_name().name),
    );

    let reads_nodes = nodes.iter().all(|node| {
        let path = format!("/fairlead/v1/nodes/{node}/{}", FlowHistory::VIEW.name());
        may(&Action::Path("get", &path))
    });
    if !reads_nodes && !reads_flows_of(may, &namespace) {
        if !namespace.is_empty() {
            return Err(format!(
                "you need `get` on pods/log in {namespace} to read them"
            ));
        }
        report.is_restricted = true;
    }

    let waiting = async {
        shared
            .informer
            .reached(shared.store.snapshot().revision())
            .await;
        TURNS.take(&namespace).await
    };
    let turn = timeout_at(replies_by, waiting).await.ok().flatten();
    let turn = turn.ok_or("the leader is busy; try again")?;
    let before = shared.informer.cache();
    let (mut after, catalog) = (before.clone(), shared.informer.registry().catalog());
    for write in writes {
        let applied = write.apply_to(&mut after, &catalog);
        applied.map_err(|error| format!("it cannot be read: {error}"))?;
    }

    // If time runs out, the nodes that matter most have been asked.
    let homes = nodes_of(&before, &namespace);
    nodes.sort_by_key(|node| !homes.contains(node));
    let asking = stream::iter(nodes).map(|node| ask(shared, node, &namespace, replies_by));
    let mut replies = asking.buffer_unordered(NODES_AT_ONCE);
    let (mut flows, mut readable) = (Flows::default(), HashMap::new());
    while let Some((node, reply)) = replies.next().await {
        let mut history = match reply {
            Ok(history) => history,
            Err(why) => {
                report.misses(node, why);
                continue;
            }
        };
        history.records.retain(|record| {
            let own = record.flow.own().namespace.clone().unwrap_or_default();
            let since = readable.entry(own);
            let since = since.or_insert_with_key(|own| readable_since(&before, may, own));
            reads_nodes || since.is_some_and(|since| since < record.time)
        });
        let is_whole = step_aside(|| flows.add(&node, history.records));
        let hides_packets = history.lost_packets > 0 || history.nameless_packets > 0;
        if !is_whole || hides_packets || !history.unreadable.is_empty() {
            report.misses(node, "the history has gaps".to_owned());
        }
    }

    let mut judged = report.clone();
    let judging = spawn_blocking(move || {
        let is_late = || Instant::now() >= deadline;
        judge(&mut judged, (&before, &after), &endpoints, flows, is_late);
        drop(turn);
        judged
    });
    *report = judging.await.map_err(|error| error.to_string())?;
    Ok(())
}

/// Adds the flows that the change harms to `report`. It begins with the busiest, and stops once `is_late`.
fn judge(
    report: &mut Report,
    (before, after): (&Cache, &Cache),
    endpoints: &Endpoints,
    flows: Flows,
    is_late: impl Fn() -> bool,
) {
    let flows = flows.busiest_first();
    let ends = Ends::compile((before, after), endpoints, &flows);
    for flow in flows {
        if is_late() {
            report.left_out += 1;
        } else if let Some(harm) = outcome::harm(&ends, &flow) {
            report.harmed.push((harm, flow));
        }
    }
}

/// A LogPipeline gives the records of a namespace's pods to a user with this permission. "" is all namespaces.
fn reads_flows_of(may: &Permissions<'_>, namespace: &str) -> bool {
    let logs = Objects {
        resource: "pods",
        subresource: "log",
        namespace,
        ..Objects::default()
    };
    may(&Action::Resource("get", logs))
}

/// The time from which the user may see a namespace's flows. Earlier ones belong to a deleted namespace of that name.
fn readable_since(cache: &Cache, may: &Permissions<'_>, namespace: &str) -> Option<Timestamp> {
    let object = cache.namespaces.get(&ObjectName::cluster(namespace))?;
    let created = object.metadata.creation_timestamp.as_ref()?;
    reads_flows_of(may, namespace).then_some(created.0)
}

fn nodes_of(cache: &Cache, namespace: &str) -> BTreeSet<String> {
    let pods = cache.pods.in_namespace(namespace).map(Arc::as_ref);
    pods.filter_map(|pod| pod.spec.as_ref()?.node_name.clone())
        .collect()
}

/// Returns the node with its history, or with a reason that does not name it.
async fn ask(
    shared: &Shared,
    node: String,
    namespace: &str,
    deadline: Instant,
) -> (String, Result<History, String>) {
    let reading = async {
        if Instant::now() >= deadline {
            return Err(SILENT.to_owned());
        }
        let query = json!(Relayed {
            view: FlowHistory::VIEW.name().to_owned(),
            params: match namespace {
                "" => json!({}),
                namespace => json!({ "namespace": namespace }),
            },
        });
        let opened = shared.open(&node, "query", &query).await;
        let mut stream = opened.map_err(|_| "the agent is not connected")?;
        stream.sender.finish();
        let mut json = Vec::new();
        while let Some(chunk) = stream
            .receiver
            .recv()
            .await
            .map_err(|error| error.to_string())?
        {
            json.extend_from_slice(&chunk.data);
            if json.len() > REPLY_BYTES_MAX {
                return Err("the history is too large".to_owned());
            }
        }
        step_aside(|| serde_json::from_slice(&json))
            .map_err(|_| "the answer cannot be read".to_owned())
    };
    let reply = timeout_at(deadline, reading).await;
    (node, reply.unwrap_or_else(|_| Err(SILENT.to_owned())))
}
