//! The cost of cluster rules and names, with the real control plane, agents, DNS and pods.
//!
//! Two namespaces have the same three pods, and the rules apply to only one. Both take many short turns, so that the
//! machine's noise meets them alike.

mod name_server;
mod objects;

use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use serde_json::Value;
use testbed::cluster::{Cluster, Host, PodProcess, Spec, TestCluster};
use testbed::table::Table;
use testbed::{Deadline, NetNsHandle, Workspace};

use self::objects::{FREE, NAMES, RULED, RULES};
use crate::measure;
use crate::policies::KEPT_MIN;
use crate::report::median;
use crate::site::{PORT, Pair};

/// A turn has this part of a round's time.
const TURNS_PER_TIME: u32 = 10;
/// Neighbouring turns differ by several percent, so a ratio needs many of them to be right to half a percent.
const TURNS_PER_ROUND: u32 = 50;
/// The ways from the client, each with its server.
const WAYS: [(&str, &str); 2] = [("same node", "near"), ("across nodes", "far")];
const CLUSTER_DNS: &str = "@10.96.0.10";

/// Measures a speed for some time.
type Speed = fn(&Pair, Duration) -> Result<f64>;

const FIGURES: [(&str, Speed); 3] = [
    ("TCP stream, Gbit/s", measure::throughput),
    ("round trips/s", |pair, time| {
        Ok(measure::round_trips(pair, pair.server_at, time)?.per_second)
    }),
    ("new TCP connections/s", measure::connection_rate),
];

/// The medians of one figure's turns.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    way: &'static str,
    figure: &'static str,
    without: f64,
    with: f64,
    /// The median of the ratios of neighbouring turns.
    ratio: f64,
    /// Their first and third quartile.
    quartiles: [f64; 2],
    is_met: bool,
}

/// Starts a cluster of two nodes, and measures each figure on each way.
pub(crate) fn measure(workspace: &Workspace, time: Duration, rounds: u32) -> Result<Vec<Row>> {
    let cluster = TestCluster::up_in(workspace, Spec::named("bench-tiers").nodes(2))?;
    create(&cluster, &objects::pods())?;
    let mut ways = Vec::new();
    for (way, server) in WAYS {
        let pairs = [
            pair(&cluster, FREE, server)?,
            pair(&cluster, RULED, server)?,
        ];
        ways.push((way, pairs));
    }
    let ruled = Vec::from_iter(ways.iter().map(|(_, [_, ruled])| ruled));
    restrict(&cluster, &ruled)?;
    let turns = (time / TURNS_PER_TIME, rounds * TURNS_PER_ROUND);
    let _cpu = measure::OneCpu::take()?;
    let mut rows = Vec::new();
    for (way, pairs) in &ways {
        eprintln!("measure: {RULES} cluster rules and {NAMES} names, {way}");
        for figure in FIGURES {
            rows.push(compare(way, pairs, figure, turns)?);
        }
    }
    Ok(rows)
}

fn create(cluster: &Cluster, list: &Value) -> Result<()> {
    let created = cluster
        .kubectl()?
        .run_with("create -f -", &list.to_string())?;
    ensure!(created.success, "kubectl create: {}", created.stderr);
    Ok(())
}

fn process(cluster: &Cluster, namespace: &str, pod: &str) -> Result<PodProcess> {
    cluster.pod_process(&format!("{namespace}-{pod}"), Deadline::seconds(60))
}

fn pair(cluster: &Cluster, namespace: &str, server: &str) -> Result<Pair> {
    let open = |pod| {
        let pid = process(cluster, namespace, pod)?.process.pid;
        NetNsHandle::open(format!("/proc/{pid}/ns/net"))
    };
    let kubectl = cluster.kubectl()?;
    let asked = format!("get pod {server} -n {namespace} -o jsonpath={{.status.podIP}}");
    let address = cluster.wait_for(Deadline::seconds(60), "a pod's address", || {
        Ok(kubectl.ok(&asked)?.trim().parse::<Ipv4Addr>().ok())
    })?;
    Ok(Pair {
        client: open("client")?,
        server: open(server)?,
        server_at: (address, PORT).into(),
        service_at: (address, PORT).into(),
    })
}

/// Applies the rules and resolves the names. It proves on the way that only the names let the client out.
fn restrict(cluster: &Cluster, pairs: &[&Pair]) -> Result<()> {
    name_server::start(
        cluster,
        Vec::from_iter(pairs.iter().map(|pair| pair.server_at.ip())),
    )?;
    create(cluster, &objects::policies())?;
    for node in [Host::Node(1), Host::Node(2)] {
        cluster.wait_for(Deadline::seconds(60), "all names on a node", || {
            Ok((names(cluster, node)?.len() == NAMES).then_some(()))
        })?;
    }
    for pair in pairs {
        cluster.wait_for(Deadline::seconds(30), "the denial of a server", || {
            Ok((!passes(pair)?).then_some(()))
        })?;
    }
    let dig = cluster.launch_in_pod(&process(cluster, RULED, "client")?, "dig")?;
    let dig = dig.arguments([CLUSTER_DNS, "+short"]);
    let dig = dig.arguments((0..NAMES).map(objects::name));
    dig.command()?.output().context("run dig")?;
    let names = names(cluster, Host::Node(1))?;
    let resolved = names.iter().filter(|name| name["address"].is_string());
    let resolved = resolved.count();
    ensure!(resolved == NAMES, "only {resolved} names have an address");
    for pair in pairs {
        ensure!(passes(pair)?, "{} is denied", pair.server_at);
    }
    Ok(())
}

fn names(cluster: &Cluster, node: Host) -> Result<Vec<Value>> {
    Ok(serde_json::from_value(
        cluster.node_view(node, "policy-names")?,
    )?)
}

/// Whether the server's pod answers a SYN. Nothing listens there yet, so the response is a reset.
fn passes(pair: &Pair) -> Result<bool> {
    let connect = || TcpStream::connect_timeout(&pair.server_at, Duration::from_secs(1));
    let refused = pair.client.run(connect)?.err();
    Ok(refused.is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused))
}

fn compare(
    way: &'static str,
    pairs: &[Pair; 2],
    (figure, speed): (&'static str, Speed),
    (time, turns): (Duration, u32),
) -> Result<Row> {
    let mut speeds = [Vec::new(), Vec::new()];
    for turn in 0..turns as usize {
        // The side that comes first in one turn comes second in the next.
        for side in [turn % 2, 1 - turn % 2] {
            speeds[side].push(speed(&pairs[side], time)?);
        }
    }
    let [without, with] = speeds;
    let mut ratios = Vec::from_iter(with.iter().zip(&without).map(|(with, free)| with / free));
    ratios.sort_by(f64::total_cmp);
    let ratio = median(&ratios);
    Ok(Row {
        way,
        figure,
        without: median(&without),
        with: median(&with),
        ratio,
        quartiles: [1, 3].map(|quarter| ratios[ratios.len() * quarter / 4]),
        is_met: ratio >= KEPT_MIN,
    })
}

pub(crate) fn table(rows: &[Row]) -> Table {
    let columns = ["", "without", "with", "ratio", "quartiles"];
    let mut table = Table::new("1,000 cluster rules and 1,000 names", columns);
    for row in rows {
        let precision = if row.without < 100.0 { 2 } else { 0 };
        table.add([
            format!("{}: {}", row.way, row.figure),
            format!("{:.precision$}", row.without),
            format!("{:.precision$}", row.with),
            format!("{:.3}", row.ratio),
            format!("{:.2} to {:.2}", row.quartiles[0], row.quartiles[1]),
        ]);
    }
    table
}
