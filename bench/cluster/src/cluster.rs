//! Fills a control plane: groups of six pods, a Service for each group, and 100 groups in each
//! namespace. Beyond 10,000 groups, the further ones have no Service.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench_api::{Call, Connection, Control, Login, send_all};
use futures::{StreamExt, TryStreamExt, stream};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::node::{self, Handle, Node};

/// With it, 5,000 nodes have the 150,000 pods of Kubernetes' limits.
pub const PODS_PER_NODE: u32 = 30;
const PODS_PER_SERVICE: u32 = 6;
/// Kubernetes' limit, like 5,000 nodes and 150,000 pods (sig-scalability's "thresholds").
const SERVICES_MAX: u32 = 10_000;
const SERVICES_PER_NAMESPACE: u32 = 100;
const CONNECTIONS: usize = 128;
/// Each new state goes to all nodes, so nodes that connect together cost the least.
const CONNECTING_MAX: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(1_800);
/// How often a long run prints its progress.
pub const PROGRESS_PERIOD: Duration = Duration::from_secs(10);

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

/// The nodes' handles, once they have certificates.
pub type Joined = OnceLock<Vec<Handle>>;

/// The size of a cluster.
#[derive(Clone, Copy)]
pub struct Size {
    /// The number of nodes.
    pub nodes: u32,
    /// The last group is filled up, so a few nodes may have one more.
    pub pods_per_node: u32,
}

impl Size {
    /// With [`PODS_PER_NODE`].
    pub fn usual(nodes: u32) -> Self {
        Self {
            nodes,
            pods_per_node: PODS_PER_NODE,
        }
    }

    /// The number of pods.
    pub fn pods(self) -> u32 {
        self.groups() * PODS_PER_SERVICE
    }

    /// The number of Services.
    pub fn services(self) -> u32 {
        SERVICES_MAX.min(self.groups())
    }

    fn groups(self) -> u32 {
        (self.nodes * self.pods_per_node).div_ceil(PODS_PER_SERVICE)
    }

    /// The time between two lists. Each takes CPU from the members, in proportion to the cluster's size.
    fn look_period(self) -> Duration {
        Duration::from_millis(2) * self.nodes
    }
}

/// The number of pods in a cluster of the [usual](Size::usual) size.
pub fn pods(nodes: u32) -> u32 {
    Size::usual(nodes).pods()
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

/// Fills a cluster of the [usual](Size::usual) size. Returns when all nodes hold a state in which all pods are ready.
pub async fn fill(control: &Control, nodes: u32) -> Result<Vec<Handle>> {
    let (size, began, joined) = (Size::usual(nodes), Instant::now(), OnceLock::new());
    let filled = async {
        let handles = join(control, nodes, &joined).await?;
        start_pods(&control.login, size, handles).await?;
        add_services(&control.login, size, handles).await
    };
    let progress = async {
        loop {
            sleep(PROGRESS_PERIOD).await;
            print_progress(control, &joined, began);
        }
    };
    tokio::select! {
        filled = filled => filled?,
        () = progress => {}
    }
    Ok(joined.into_inner().unwrap_or_default())
}

/// Returns when all nodes have their ranges. Their handles are in `joined` as soon as they have certificates.
pub async fn join<'a>(control: &Control, nodes: u32, joined: &'a Joined) -> Result<&'a [Handle]> {
    eprintln!("prepare: {nodes} nodes");
    let token = control.token()?.parse()?;
    let join = |number| Node::join(number, nodes as usize, control.node_endpoints(), &token);
    let joining = stream::iter(0..nodes).map(join).buffered(CONNECTIONS);
    let certified: Vec<(Node, Handle)> = joining.try_collect().await?;
    let (waiting, handles): (Vec<Node>, Vec<Handle>) = certified.into_iter().unzip();
    let handles = joined.get_or_init(|| handles);
    connect(waiting, handles).await?;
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
pub fn print_progress(control: &Control, joined: &Joined, began: Instant) {
    let (mut sessions, mut ranges, mut pods) = (0, 0, 0);
    let (mut shared_bytes, mut ends) = (0, BTreeMap::<String, usize>::new());
    for record in joined.get().into_iter().flatten().map(Handle::record) {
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
        "progress: after {:.0?}: {sessions} sessions, {ranges} ranges, {pods} pods, {} MB received; the first member has \
         {megabytes} MB and has used {:.0?} of CPU, the benchmark {:.0?}",
        began.elapsed(),
        shared_bytes / 1_000_000,
        control.cpu_time().unwrap_or_default(),
        bench_api::cpu_time(std::process::id()).unwrap_or_default()
    );
    for (end, count) in ends {
        eprintln!("note: {count} nodes have lost a session: {end}");
    }
}

/// Returns when the status of every pod says that it runs.
pub async fn start_pods(login: &Login, size: Size, handles: &[Handle]) -> Result<()> {
    let namespaces = (0..size.groups())
        .step_by(SERVICES_PER_NAMESPACE as usize)
        .map(|service| {
            vec![Call::post(
                "/api/v1/namespaces",
                json!({"metadata": {"name": namespace(service)}}),
            )]
        });
    send_all(login, "namespaces", namespaces.collect(), CONNECTIONS).await?;
    let pods = (0..size.groups()).map(|service| create_pods(service, size.nodes));
    send_all(login, "groups of pods", pods.collect(), CONNECTIONS).await?;
    until("all pods are on their nodes", || {
        handles.iter().map(|node| node.record().pods).sum::<usize>() == size.pods() as usize
    })
    .await?;
    let (mut api, began) = (Connection::open(login).await?, Instant::now());
    while !api.json(Call::get(PENDING_POD)).await?["items"][0].is_null() {
        ensure!(began.elapsed() < TIMEOUT, "not all pods run");
        sleep(size.look_period()).await;
    }
    Ok(())
}

/// Returns when all nodes hold a state in which each Service has all its pods.
pub async fn add_services(login: &Login, size: Size, handles: &[Handle]) -> Result<()> {
    let services = size.services();
    let creations = (0..services).map(|service| vec![create_service(service)]);
    send_all(login, "Services", creations.collect(), CONNECTIONS).await?;
    let (mut api, began) = (Connection::open(login).await?, Instant::now());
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
        sleep(size.look_period()).await;
    };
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
