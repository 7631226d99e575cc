//! Fills a control plane: five groups of six pods for each node, a Service for each group, and 100 groups in each
//! namespace. Beyond 10,000 groups, the further ones have no Service.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench_api::{Call, Connection, Control, Login, send_all};
use futures::{StreamExt, TryStreamExt, stream};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::node::{self, Handle, Node};

const SERVICES_PER_NODE: u32 = 5;
const PODS_PER_SERVICE: u32 = 6;
/// Kubernetes' limit, like 5,000 nodes and 150,000 pods (sig-scalability's "thresholds").
const SERVICES_MAX: u32 = 10_000;
const SERVICES_PER_NAMESPACE: u32 = 100;
const CONNECTIONS: usize = 128;
/// Each new state goes to all nodes, so nodes that connect together cost the least.
const CONNECTING_MAX: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(1_800);
const PROGRESS_PERIOD: Duration = Duration::from_secs(10);

/// The flags of `init` that give the nodes and the Services their addresses.
pub const RANGES: [&str; 4] = [
    "--cluster-cidr",
    "10.128.0.0/9",
    "--vip-pool",
    "198.18.100.0/24",
];

/// The slices of the benchmark's Services.
pub const SLICES: &str = "/apis/discovery.k8s.io/v1/endpointslices?labelSelector=bench";

const PENDING_POD: &str = "/api/v1/pods?fieldSelector=status.phase%3DPending&limit=1";

/// The number of pods in a cluster of this size.
pub fn pods(nodes: u32) -> u32 {
    nodes * SERVICES_PER_NODE * PODS_PER_SERVICE
}

/// The number of Services in a cluster of this size.
pub fn services(nodes: u32) -> u32 {
    SERVICES_MAX.min(nodes * SERVICES_PER_NODE)
}

/// The name of the Service with this number.
pub fn service_name(service: u32) -> String {
    format!("service-{service}")
}

/// The name of one pod of a Service, and the number of its node.
pub fn pod(service: u32, replica: u32, nodes: u32) -> (String, u32) {
    let number = service * PODS_PER_SERVICE + replica;
    (format!("pod-{number}"), number % nodes)
}

/// The namespace and the name of one of all [`pods`].
pub fn numbered_pod(number: u32) -> (String, String) {
    let (service, replica) = (number / PODS_PER_SERVICE, number % PODS_PER_SERVICE);
    (namespace(service), pod(service, replica, 1).0)
}

/// Lets this process and its children open the connections of so many nodes.
pub fn allow_connections(nodes: u32) -> Result<()> {
    // During an election each node has a connection to every member.
    let files = (u64::from(nodes) * 3 + 1_024).max(getrlimit(Resource::RLIMIT_NOFILE)?.1);
    setrlimit(Resource::RLIMIT_NOFILE, files, files)
        .with_context(|| format!("allow {files} open files"))
}

/// Returns when all nodes hold a state in which all pods are ready.
pub async fn fill(control: &Control, nodes: u32) -> Result<Vec<Handle>> {
    eprintln!("prepare: {nodes} nodes");
    let (token, began) = (control.token()?.parse()?, Instant::now());
    let join = |number| Node::join(number, nodes as usize, control.node_endpoints(), &token);
    let joining = stream::iter(0..nodes).map(join).buffered(CONNECTIONS);
    let joined: Vec<(Node, Handle)> = joining.try_collect().await?;
    let (waiting, handles): (Vec<Node>, Vec<Handle>) = joined.into_iter().unzip();
    eprintln!(
        "prepare: all have certificates after {:.0?}",
        began.elapsed()
    );
    let filled = async {
        connect(waiting, &handles).await?;
        eprintln!("prepare: all have ranges after {:.0?}", began.elapsed());
        create_objects(&control.login, nodes, &handles).await
    };
    let progress = async {
        loop {
            sleep(PROGRESS_PERIOD).await;
            print_progress(control, &handles, began);
        }
    };
    tokio::select! {
        filled = filled => filled?,
        () = progress => {}
    }
    Ok(handles)
}

/// Returns when all nodes have their ranges.
async fn connect(nodes: Vec<Node>, handles: &[Handle]) -> Result<()> {
    for (number, node) in nodes.into_iter().enumerate() {
        if let Some(earlier) = number.checked_sub(CONNECTING_MAX) {
            let has_session = || !handles[earlier].record().sessions.is_empty();
            until("all nodes have sessions", has_session).await?;
        }
        tokio::spawn(node.live());
    }
    until("all nodes have ranges", || {
        handles.iter().all(|node| node.record().has_pod_range)
    })
    .await
}

/// More sessions than nodes show that the machine is overloaded.
fn print_progress(control: &Control, nodes: &[Handle], began: Instant) {
    let (mut sessions, mut ranges, mut pods) = (0, 0, 0);
    let (mut shared_bytes, mut ends) = (0, BTreeMap::<String, usize>::new());
    for record in nodes.iter().map(Handle::record) {
        sessions += record.sessions.len();
        ranges += usize::from(record.has_pod_range);
        pods += record.pods;
        shared_bytes += record.shared_bytes;
        if let Some(end) = &record.end {
            *ends.entry(end.clone()).or_default() += 1;
        }
    }
    let megabytes = control.resident_bytes().unwrap_or(0) / 1_000_000;
    eprintln!(
        "prepare: after {:.0?}: {sessions} sessions, {ranges} ranges, {pods} pods, {} MB received; the first member has \
         {megabytes} MB and has used {:.0?} of CPU",
        began.elapsed(),
        shared_bytes / 1_000_000,
        control.cpu_time().unwrap_or_default()
    );
    for (end, count) in ends {
        eprintln!("note: {count} nodes have lost a session: {end}");
    }
}

async fn create_objects(login: &Login, nodes: u32, handles: &[Handle]) -> Result<()> {
    let (groups, services) = (nodes * SERVICES_PER_NODE, services(nodes));
    let namespaces = (0..groups)
        .step_by(SERVICES_PER_NAMESPACE as usize)
        .map(|service| {
            vec![Call::post(
                "/api/v1/namespaces",
                json!({"metadata": {"name": namespace(service)}}),
            )]
        });
    send_all(login, "namespaces", namespaces.collect(), CONNECTIONS).await?;
    // Pods without a Service concern one node each, so this order is the quickest.
    let pods = (0..groups).map(|service| create_pods(service, nodes));
    send_all(login, "groups of pods", pods.collect(), CONNECTIONS).await?;
    let creations = (0..services).map(|service| vec![create_service(service)]);
    send_all(login, "Services", creations.collect(), CONNECTIONS).await?;

    let (mut api, began) = (Connection::open(login).await?, Instant::now());
    // A list of all slices takes CPU from the members.
    let pause = Duration::from_millis(4) * nodes.max(500);
    let newest = loop {
        let slices = api.json(Call::get(SLICES)).await?;
        let slices = slices["items"].as_array().map_or(&[][..], Vec::as_slice);
        let endpoints = slices
            .iter()
            .filter_map(|slice| slice["endpoints"].as_array())
            .flatten();
        let ready = endpoints
            .filter(|endpoint| endpoint["conditions"]["ready"] == true)
            .count();
        if ready == (services * PODS_PER_SERVICE) as usize {
            break slices.iter().map(revision).max().unwrap_or(0);
        }
        ensure!(began.elapsed() < TIMEOUT, "only {ready} pods are ready");
        eprintln!("prepare: {ready} pods are ready");
        sleep(pause).await;
    };
    // No slice shows the pods without a Service.
    while !api.json(Call::get(PENDING_POD)).await?["items"][0].is_null() {
        ensure!(began.elapsed() < TIMEOUT, "not all pods run");
        sleep(Duration::from_secs(2)).await;
    }
    until("all nodes are current", || {
        handles.iter().all(|node| node.reached(newest).is_some())
    })
    .await
}

/// An object's `resourceVersion`, or 0.
pub fn revision(object: &Value) -> u64 {
    let version = object["metadata"]["resourceVersion"].as_str();
    version
        .and_then(|version| version.parse().ok())
        .unwrap_or(0)
}

/// Waits until the condition holds. The error names `what`.
pub async fn until(what: &str, holds: impl Fn() -> bool) -> Result<()> {
    let deadline = testbed::Deadline::after(TIMEOUT);
    deadline.until_async(what, async || holds()).await
}

fn namespace(service: u32) -> String {
    format!("team-{}", service / SERVICES_PER_NAMESPACE)
}

/// The first Service of each namespace has a VIP.
fn create_service(service: u32) -> Call {
    let kind = if service.is_multiple_of(SERVICES_PER_NAMESPACE) {
        "LoadBalancer"
    } else {
        "ClusterIP"
    };
    let name = service_name(service);
    let object = json!({
        "metadata": {"name": name, "labels": {"bench": ""}},
        "spec": {"type": kind, "selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]},
    });
    let path = format!("/api/v1/namespaces/{}/services", namespace(service));
    Call::post(path, object)
}

fn create_pods(service: u32, nodes: u32) -> Vec<Call> {
    let path = format!("/api/v1/namespaces/{}/pods", namespace(service));
    let pods = (0..PODS_PER_SERVICE).map(|replica| {
        let (name, node) = pod(service, replica, nodes);
        let container =
            json!({"name": "web", "image": "web", "resources": {"requests": {"cpu": "100m"}}});
        let object = json!({
            "metadata": {"name": name, "labels": {"app": service_name(service)}},
            "spec": {"nodeName": node::name(node), "containers": [container]},
        });
        Call::post(path.clone(), object)
    });
    pods.collect()
}
