//! The agent's CPU time for a scrape of each of its pages, with 100 real pods.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench_api::cpu_time;
use bench_figures::table::{Table, grouped};
use serde::Serialize;
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Host, Spec, TestCluster, address};
use testbed::{Deadline, Workspace};

const NODE: Host = Host::Node(1);
const SERVICES: usize = 10;
const PODS_PER_SERVICE: usize = 10;
const PODS: usize = SERVICES * PODS_PER_SERVICE;
const CADVISOR: &str = "/metrics/cadvisor";
const PAGES: [&str; 5] = [
    "/metrics",
    CADVISOR,
    "/metrics/resource",
    "/metrics/probes",
    "/metrics/node",
];
/// The kernel shows CPU time in steps of 10 ms, so a figure is exact to 0.1 ms.
const SCRAPES: u32 = 100;
/// One period of the pods' probes.
const REST: Duration = Duration::from_secs(10);

#[derive(Serialize)]
pub(crate) struct Page {
    path: &'static str,
    series: usize,
    bytes: usize,
    cpu_ms: f64,
}

pub(crate) fn measure(workspace: &Workspace) -> Result<Vec<Page>> {
    let cluster = TestCluster::up_in(workspace, Spec::named("bench-signals").nodes(1))?;
    let token = deploy(&cluster)?;
    cluster.wait_for(Deadline::seconds(60), "all pods on the page", || {
        let page = scrape(&cluster, &token, CADVISOR, 1)?;
        let shown = page.lines().filter(|line| {
            line.starts_with("container_memory_working_set_bytes{")
                && line.contains("container=\"web\"")
        });
        Ok((shown.count() == PODS).then_some(()))
    })?;

    eprintln!("measure: scrapes of a node");
    let agent = cluster.process(NODE).context("no agent runs")?;
    let agent = agent.pid.cast_unsigned();
    let before = cpu_time(agent)?;
    sleep(REST);
    let idle_share = (cpu_time(agent)? - before).div_duration_f64(REST);
    let mut pages = Vec::new();
    for path in PAGES {
        let page = scrape(&cluster, &token, path, 1)?;
        let (before, began) = (cpu_time(agent)?, Instant::now());
        scrape(&cluster, &token, path, SCRAPES)?;
        let used = (cpu_time(agent)? - before).saturating_sub(began.elapsed().mul_f64(idle_share));
        pages.push(Page {
            path,
            series: crate::series(&page),
            bytes: page.len(),
            cpu_ms: (used / SCRAPES).as_secs_f64() * 1e3,
        });
    }
    cluster.down()?;
    Ok(pages)
}

/// Returns a token that may read the pages, when all pods are ready.
fn deploy(cluster: &Cluster) -> Result<String> {
    eprintln!("prepare: {PODS} pods");
    let kubectl = cluster.kubectl()?;
    let items = Vec::from_iter((0..SERVICES).flat_map(application));
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    let created = kubectl.run_with("create -f -", &list.to_string())?;
    ensure!(created.success, "{}", created.stderr);
    kubectl.ok("wait deployments --all --for=condition=Available --timeout=180s")?;
    kubectl.ok("create serviceaccount scraper")?;
    kubectl.ok("create clusterrolebinding scraper --clusterrole system:monitoring --serviceaccount default:scraper")?;
    Ok(kubectl.ok("create token scraper")?.trim().to_owned())
}

/// A Deployment and its Service.
fn application(number: usize) -> [Value; 2] {
    let name = format!("web-{number}");
    let (metadata, labels) = (json!({"name": name}), json!({"app": name}));
    let container = json!({
        "name": "web", "image": "fairlead/hello:0.1", "readinessProbe": {"tcpSocket": {"port": 8080}},
    });
    let pods = json!({
        "replicas": PODS_PER_SERVICE, "selector": {"matchLabels": labels},
        "strategy": {"type": "Recreate"},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
    });
    let service = json!({"selector": labels, "ports": [{"port": 8080}]});
    [
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": pods}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service}),
    ]
}

/// Reads a page `count` times on one connection to kubelet's port, as Prometheus does.
fn scrape(cluster: &Cluster, token: &str, path: &str, count: u32) -> Result<String> {
    let node = address(NODE).context("a node has an address")?;
    let (url, header) = (
        format!("https://{node}:10250{path}"),
        format!("Authorization: Bearer {token}"),
    );
    // The node's certificate names no address.
    let flags = "-sS --insecure --fail --fail-early --compressed --noproxy * --header";
    let mut arguments = Vec::from_iter(flags.split(' '));
    arguments.push(&header);
    arguments.extend((0..count).map(|_| url.as_str()));
    cluster.exec(Host::Control(1), "curl", &arguments)
}

pub(crate) fn table(pages: &[Page]) -> Table {
    let columns = ["page", "series", "kB", "agent's CPU, ms"];
    let mut table = Table::new("A scrape of a node with 100 pods", columns);
    let all = Page {
        path: "all",
        series: pages.iter().map(|page| page.series).sum(),
        bytes: pages.iter().map(|page| page.bytes).sum(),
        cpu_ms: pages.iter().map(|page| page.cpu_ms).sum(),
    };
    for page in pages.iter().chain([&all]) {
        table.add([
            page.path.to_owned(),
            grouped(page.series as u64),
            grouped(page.bytes as u64 / 1_000),
            format!("{:.1}", page.cpu_ms),
        ]);
    }
    table
}
