//! How soon one pod's change is in the maps of all nodes of a large cluster.
//!
//! The control plane is the program that users run, with its API, its store on disk, controllers and publisher. A
//! node is a session of its own by gRPC and TLS, with the certificate that joining gave it; the agent's desired
//! state, plan and apply; and real maps of its own, as large as on any node. What there is not: programs, as nobody
//! sends packets; pods' processes, whose statuses are written by the API instead; and for maps that programs alone
//! fill all nodes have one set.
//!
//! One pod is changed at a time. The clock begins with the API's response, and ends when the last node has applied what
//! came of it: each then reads its maps to see whether the change is there.

mod node;
mod objects;
mod shared_maps;

use std::fs;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench_api::{Call, Connection, Control, send_all};
use fairlead_dataplane_common::ROUTE_NEXT_HOPS;
use fairlead_pki::JoinToken;
use fairlead_types::VpcId;
use nix::sys::resource::{Resource, UsageWho, getrusage, setrlimit};
use nix::sys::time::TimeValLike;
use serde::Serialize;
use serde_json::Value;
use testbed::table::{Table, grouped};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::node::{Awaited, Links, Node, Seen, Sight};
use self::shared_maps::SharedMaps;

/// The most that one change in a hundred may take.
const P99_MS_MAX: f64 = 100.0;
/// How long anything may take before it counts as lost.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Between two changes.
const PAUSE: Duration = Duration::from_millis(50);
/// Connections by which the cluster is filled.
const CONNECTIONS: usize = 16;
/// A node gives addresses of a /24, of which one is left for guests.
const PODS_PER_NODE_MAX: u32 = 248;
/// Memory of one node's maps and state.
const NODE_MIB: u64 = 200;
/// Files that one node's maps take, at most.
const NODE_FILES: u64 = 128;

/// How large the cluster is, and how much is measured.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) nodes: u8,
    pub(crate) pods: u32,
    pub(crate) routes: u32,
    pub(crate) changes: u32,
}

/// What all changes of one kind took.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    change: &'static str,
    count: usize,
    /// Until the first node had it.
    first_median_ms: f64,
    /// Until all had it.
    median_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    aim_p99_ms: f64,
    is_met: bool,
}

/// All figures.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outcome {
    nodes: u8,
    pods: u32,
    routes: u32,
    changes: Vec<Row>,
    /// Time of the CPUs that the control plane takes for one change.
    control_cpu_ms: f64,
    /// The same of one node.
    node_cpu_ms: f64,
}

/// One change's times.
struct Taken {
    first: Duration,
    all: Duration,
}

/// Builds the cluster, measures, and takes it down.
pub(crate) fn measure(size: Size) -> Result<Outcome> {
    ensure_capacity(size)?;
    let control = Control::start(&[])?;
    let token = control.token()?.parse()?;
    let shared = SharedMaps::new()?;
    control.run(async || run(size, &control, &token, &shared).await)
}

fn ensure_capacity(size: Size) -> Result<()> {
    ensure!(
        size.pods / u32::from(size.nodes) < PODS_PER_NODE_MAX,
        "a node has addresses for {PODS_PER_NODE_MAX} pods: choose fewer with --pods"
    );
    let info = fs::read_to_string("/proc/meminfo").context("read /proc/meminfo")?;
    let available = info
        .lines()
        .find_map(|line| line.strip_prefix("MemAvailable:"));
    let available = available.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    let available_mib = available.context("the kernel says how much memory is left")? / 1024;
    let wanted_mib = u64::from(size.nodes) * NODE_MIB + 2_048;
    ensure!(
        available_mib >= wanted_mib,
        "{} nodes take {wanted_mib} MiB, and {available_mib} are left: choose fewer with --nodes",
        size.nodes
    );
    let files = u64::from(size.nodes) * NODE_FILES + 1_024;
    setrlimit(Resource::RLIMIT_NOFILE, files, files).context("allow that many open files")
}

async fn run(
    size: Size,
    control: &Control,
    token: &JoinToken,
    shared: &SharedMaps,
) -> Result<Outcome> {
    let login = &control.login;
    send_all(login, "network", vec![objects::networks()], 1).await?;
    // Each is checked against all, one after the other.
    let routes = (0..size.routes).map(|number| vec![objects::route(number)]);
    send_all(login, "routes", routes.collect(), 1).await?;

    eprintln!("prepare: {} nodes", size.nodes);
    let (awaited, looked_for) = watch::channel(None);
    let (filled, is_filled) = watch::channel(false);
    let (seen, mut sights) = mpsc::unbounded_channel();
    let links = Links {
        control: control.node_endpoint(),
        is_filled,
        awaited: looked_for,
        seen,
    };
    let mut nodes = JoinSet::new();
    for number in 1..=size.nodes {
        let node = Node::new(number, shared.path())?;
        let (token, links) = (token.clone(), links.clone());
        nodes.spawn(async move { node.live(&token, links).await });
    }
    let mut driver = Driver {
        size,
        api: Connection::open(login).await?,
        filled,
        awaited,
        sights: &mut sights,
        serial: 0,
    };
    let measured = async {
        let cluster = driver.fill(control).await?;
        driver.measure(control, &cluster).await
    };
    tokio::select! {
        measured = measured => measured,
        Some(ended) = nodes.join_next() => {
            ended.context("a node has panicked")??;
            anyhow::bail!("a node has ended")
        }
    }
}

/// What of the cluster is changed.
struct Cluster {
    pods: Vec<Pod>,
    routers: Vec<Pod>,
    /// By number of the service.
    services: Vec<IpAddr>,
    /// An address that no pod has, and its node.
    spare: (u8, IpAddr),
    tenant: VpcId,
}

struct Pod {
    path: String,
    address: IpAddr,
}

struct Driver<'a> {
    size: Size,
    api: Connection,
    filled: watch::Sender<bool>,
    awaited: watch::Sender<Option<Awaited>>,
    sights: &'a mut mpsc::UnboundedReceiver<Seen>,
    serial: u64,
}

impl Driver<'_> {
    /// Makes pods and services, and waits until all nodes know them.
    async fn fill(&mut self, control: &Control) -> Result<Cluster> {
        let login = &control.login;
        let shops = (0..objects::NAMESPACES).map(objects::shop).collect();
        send_all(login, "namespaces", shops, 1).await?;
        let count = self.size.pods / objects::PODS_PER_SERVICE;
        let services = (0..count).map(|number| vec![objects::service(number)]);
        send_all(login, "services", services.collect(), CONNECTIONS).await?;
        let ranges = self.pod_ranges().await?;
        let address = |node: u8, index: u32| offset(ranges[usize::from(node) - 1], index);
        let mut pods = Vec::new();
        let mut calls = Vec::new();
        for number in 0..self.size.pods {
            let service = number / objects::PODS_PER_SERVICE;
            let node = 1 + (number % u32::from(self.size.nodes)) as u8;
            let address = address(node, 1 + number / u32::from(self.size.nodes))?;
            let (namespace, name) = (objects::namespace(service), format!("pod-{number}"));
            let app = objects::service_name(service);
            calls.push(objects::ready_pod(&namespace, &name, &app, (node, address)));
            pods.push(Pod {
                path: objects::pod_path(&namespace, &name),
                address,
            });
        }
        let mut last = calls.pop().context("there are pods")?;
        send_all(login, "pods", calls, CONNECTIONS).await?;
        let routers = self.make_routers(control).await?;
        let mut addresses = Vec::new();
        for number in 0..count {
            let (namespace, name) = (objects::namespace(number), objects::service_name(number));
            let path = format!("/api/v1/namespaces/{namespace}/services/{name}");
            let service = self.api.json(Call::get(path)).await?;
            let address = service["spec"]["clusterIP"].as_str();
            addresses.push(address.context("a service has an address")?.parse()?);
        }
        let path = format!("/apis/net.fairlead.io/v1alpha1/vpcs/{}", objects::TENANT);
        let vni = self.api.json(Call::get(path)).await?["status"]["vni"].as_u64();
        let vni = vni.context("a network has a number")?;
        let status = last.pop().context("a pod gets a status")?;
        let of_last = pods.last().context("there are pods")?.address;
        send_all(login, "last pod", vec![last], 1).await?;
        eprintln!("prepare: the maps of {} nodes", self.size.nodes);
        self.filled.send_replace(true);
        self.change(Sight::Pod(of_last), true, status).await?;
        // What is left to do about so many new objects is no part of what one change takes.
        self.wait_for_rest(control).await?;
        Ok(Cluster {
            pods,
            routers,
            services: addresses,
            spare: (1, address(1, 250)?),
            tenant: VpcId(vni.try_into()?),
        })
    }

    /// The ranges of the nodes' pods, by number.
    async fn pod_ranges(&mut self) -> Result<Vec<IpAddr>> {
        let mut ranges = Vec::new();
        for number in 1..=self.size.nodes {
            let path = format!("/api/v1/nodes/{}", node::name(number));
            let node = self
                .until(&path, |node| node["spec"]["podCIDR"].is_string())
                .await?;
            let range = node["spec"]["podCIDR"].as_str().unwrap_or_default();
            let range: ipnetwork::IpNetwork = range.parse()?;
            ranges.push(range.network());
        }
        Ok(ranges)
    }

    /// Pods of the tenant that routes lead by.
    async fn make_routers(&mut self, control: &Control) -> Result<Vec<Pod>> {
        let nodes = u32::from(self.size.nodes);
        let on_node = |number: u32| 1 + (number % nodes) as u8;
        let pods = (0..objects::ROUTERS).map(|number| {
            let name = objects::router(number);
            vec![objects::pod(objects::TENANT, &name, &name, on_node(number))]
        });
        send_all(&control.login, "routers", pods.collect(), 1).await?;
        let path = format!("/apis/net.fairlead.io/v1alpha1/subnets/{}", objects::TENANT);
        let mut routers = Vec::new();
        for number in 0..objects::ROUTERS {
            let node = node::name(on_node(number));
            let block_of = |subnet: &Value| {
                let blocks = subnet["status"]["blocks"].as_array();
                let mut blocks = blocks.into_iter().flatten();
                let block = blocks.find(|block| block["node"] == node.as_str())?;
                let range: ipnetwork::IpNetwork = block["cidr"].as_str()?.parse().ok()?;
                Some(range.network())
            };
            let subnet = self
                .until(&path, |subnet| block_of(subnet).is_some())
                .await?;
            let block = block_of(&subnet).context("the node has a block")?;
            let path = objects::pod_path(objects::TENANT, &objects::router(number));
            let address = offset(block, 1 + number / nodes)?;
            let status = objects::running(address);
            self.api
                .send(Call::patch(format!("{path}/status"), status))
                .await?;
            routers.push(Pod { path, address });
        }
        Ok(routers)
    }

    async fn until(&mut self, path: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let object = self.api.json(Call::get(path)).await;
            match object {
                Ok(object) if holds(&object) => return Ok(object),
                found if Instant::now() > deadline => {
                    anyhow::bail!("{path} is not as awaited: {found:?}")
                }
                _ => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// Waits until the control plane has nothing to do.
    async fn wait_for_rest(&self, control: &Control) -> Result<()> {
        const LOOK: Duration = Duration::from_secs(2);
        eprintln!("prepare: wait until all is quiet");
        let deadline = Instant::now() + 2 * TIMEOUT;
        loop {
            let before = control.cpu_time()?;
            sleep(LOOK).await;
            let used = control.cpu_time()?.saturating_sub(before);
            if used < LOOK / 5 {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "the control plane is busy: {used:?} of the CPUs in {LOOK:?}"
            );
        }
    }

    /// Changes one pod at a time.
    async fn measure(&mut self, control: &Control, cluster: &Cluster) -> Result<Outcome> {
        let (control_before, nodes_before) = (control.cpu_time()?, cpu_time()?);
        let begun = Instant::now();
        let [mut served, mut known, mut routed] = [Vec::new(), Vec::new(), Vec::new()];
        let rounds = self.size.changes.div_ceil(8);
        eprintln!("measure: {} changes, one at a time", rounds * 8);
        for round in 0..rounds {
            for number in [2 * round, 2 * round + 1] {
                let number = number * 97 % self.size.pods;
                let pod = &cluster.pods[number as usize];
                let service = cluster.services[(number / objects::PODS_PER_SERVICE) as usize];
                let sight = Sight::Backend {
                    service: (service, objects::PORT),
                    pod: pod.address,
                };
                for is_ready in [false, true] {
                    served.push(self.set_ready(sight, pod, is_ready).await?);
                }
            }
            known.extend(self.come_and_go(round, cluster).await?);
            let number = round % objects::ROUTERS;
            let sight = Sight::Route {
                vpc: cluster.tenant,
                to: objects::destination(number).into(),
                kind: ROUTE_NEXT_HOPS,
            };
            for is_ready in [false, true] {
                let router = &cluster.routers[number as usize];
                routed.push(self.set_ready(sight, router, is_ready).await?);
            }
        }
        let count = f64::from(rounds * 8);
        let per_change = |used: Duration| used.as_secs_f64() * 1e3 / count;
        let control_cpu_ms = per_change(control.cpu_time()?.saturating_sub(control_before));
        let nodes_cpu_ms = per_change(cpu_time()?.saturating_sub(nodes_before));
        eprintln!("measure: took {:.0} s", begun.elapsed().as_secs_f64());
        Ok(Outcome {
            nodes: self.size.nodes,
            pods: self.size.pods,
            routes: self.size.routes,
            changes: vec![
                Row::of("a service's pod becomes ready, or unready", &served),
                Row::of("a pod gets its address, or is deleted", &known),
                Row::of(
                    "a pod that a route leads by becomes ready, or unready",
                    &routed,
                ),
            ],
            control_cpu_ms,
            node_cpu_ms: nodes_cpu_ms / f64::from(self.size.nodes),
        })
    }

    async fn set_ready(&mut self, sight: Sight, pod: &Pod, is_ready: bool) -> Result<Taken> {
        let (path, body) = (format!("{}/status", pod.path), objects::readiness(is_ready));
        self.change(sight, is_ready, Call::patch(path, body)).await
    }

    /// A pod that its node gives an address, and that is deleted.
    async fn come_and_go(&mut self, round: u32, cluster: &Cluster) -> Result<[Taken; 2]> {
        let ((node, address), name) = (cluster.spare, format!("guest-{round}"));
        let (namespace, app) = (objects::namespace(0), objects::service_name(0));
        let [pod, status] = &objects::ready_pod(&namespace, &name, &app, (node, address))[..]
        else {
            unreachable!("a pod is made, and gets a status");
        };
        self.api.send(pod.clone()).await?;
        sleep(PAUSE).await;
        let comes = self
            .change(Sight::Pod(address), true, status.clone())
            .await?;
        let path = objects::pod_path(&namespace, &name);
        let goes = self
            .change(Sight::Pod(address), false, Call::delete(&path))
            .await?;
        Ok([comes, goes])
    }

    /// Asks the API for a change, and waits until all nodes' maps show it.
    async fn change(&mut self, sight: Sight, is_there: bool, call: Call) -> Result<Taken> {
        self.serial += 1;
        let serial = self.serial;
        self.awaited.send_replace(Some(Awaited {
            serial,
            sight,
            is_there,
        }));
        self.api.send(call).await?;
        let answered = Instant::now();
        let mut times = Vec::new();
        while times.len() < usize::from(self.size.nodes) {
            let seen = timeout(TIMEOUT, self.sights.recv()).await;
            let seen = seen.with_context(|| {
                let (held, all) = (times.len(), self.size.nodes);
                format!("{held} of {all} nodes show {sight:?} as {is_there}")
            })?;
            let seen = seen.context("nodes live")?;
            if seen.serial == serial {
                // The first may have it before the API has answered.
                times.push(seen.at.saturating_duration_since(answered));
            }
        }
        sleep(PAUSE).await;
        Ok(Taken {
            first: times.iter().min().copied().unwrap_or_default(),
            all: times.iter().max().copied().unwrap_or_default(),
        })
    }
}

impl Row {
    fn of(change: &'static str, taken: &[Taken]) -> Self {
        let ms = |time: &Duration| time.as_secs_f64() * 1e3;
        let sorted = |mut times: Vec<f64>| {
            times.sort_by(f64::total_cmp);
            times
        };
        let first = sorted(taken.iter().map(|taken| ms(&taken.first)).collect());
        let all = sorted(taken.iter().map(|taken| ms(&taken.all)).collect());
        let p99_ms = rank(&all, 99);
        Self {
            change,
            count: taken.len(),
            first_median_ms: rank(&first, 50),
            median_ms: rank(&all, 50),
            p99_ms,
            max_ms: rank(&all, 100),
            aim_p99_ms: P99_MS_MAX,
            is_met: p99_ms <= P99_MS_MAX,
        }
    }
}

/// The smallest of the sorted times that so many of a hundred do not exceed.
pub(crate) fn rank(times: &[f64], percent: usize) -> f64 {
    let rank = (times.len() * percent).div_ceil(100).max(1);
    times.get(rank - 1).copied().unwrap_or_default()
}

/// The address so far behind another.
fn offset(address: IpAddr, by: u32) -> Result<IpAddr> {
    let IpAddr::V4(address) = address else {
        anyhow::bail!("{address} is not of IPv4");
    };
    Ok(std::net::Ipv4Addr::from(u32::from(address) + by).into())
}

/// What this process has had of the CPUs so far.
fn cpu_time() -> Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_SELF).context("ask for the time of the CPUs")?;
    let used = usage.user_time() + usage.system_time();
    Ok(Duration::from_micros(
        used.num_microseconds().unsigned_abs(),
    ))
}

pub(crate) fn table(outcome: &Outcome) -> Table {
    let columns = [
        "one pod's change until it is in all nodes' maps, ms",
        "changes",
        "first node, median",
        "median",
        "p99",
        "max",
    ];
    let mut table = Table::new("Changes in a large cluster", columns);
    for row in &outcome.changes {
        table.add([
            row.change.to_owned(),
            grouped(row.count as u64),
            format!("{:.0}", row.first_median_ms),
            format!("{:.0}", row.median_ms),
            format!("{:.0}", row.p99_ms),
            format!("{:.0}", row.max_ms),
        ]);
    }
    for (what, cpu_ms) in [
        ("CPU of the control plane, a change", outcome.control_cpu_ms),
        ("CPU of one node, a change", outcome.node_cpu_ms),
    ] {
        let mut cells = vec![what.to_owned(), String::new(), String::new()];
        cells.push(format!("{cpu_ms:.1}"));
        cells.resize(columns.len(), String::new());
        table.add(cells);
    }
    table
}
