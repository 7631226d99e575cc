//! Three real members and many simulated nodes: the leader's memory and CPU, the time from a pod's change to the last
//! acknowledgement, and the leader's death. Two sizes show whether a cost grows faster than the cluster.

#![forbid(unsafe_code)]

mod cluster;
mod node;
mod phases;

use anyhow::{Context, Result, ensure};
use bench_api::Control;
use clap::Parser;
use nix::sys::resource::{Resource, setrlimit};
use serde::Serialize;
use serde_json::json;
use testbed::Output;
use testbed::table::{Table, grouped};

use self::cluster::{PODS_PER_SERVICE, SERVICES_PER_NODE};
use self::phases::{Churn, Failover};

/// Measures a control plane with many nodes.
#[derive(Parser)]
#[command(name = "bench-scale")]
struct Options {
    /// The sizes of the clusters.
    #[arg(long, value_delimiter = ',', default_value = "250,1000", value_parser = clap::value_parser!(u32).range(200..=4_000))]
    nodes: Vec<u32>,
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Outcome {
    nodes: u32,
    pods: u32,
    services: u32,
    resident_bytes: u64,
    /// Of one core, as in `churn`.
    idle_cpu_percent: f64,
    churn: Churn,
    failover: Failover,
}

fn main() -> Result<()> {
    let options = Options::parse();
    ensure!(
        !testbed::skip_without_root(),
        "a network namespace needs root"
    );
    // During an election each node has a connection to every member.
    let files = u64::from(options.nodes.iter().copied().max().unwrap_or(0)) * 4 + 1_024;
    setrlimit(Resource::RLIMIT_NOFILE, files, files).context("allow that many open files")?;
    let outcomes: Vec<Outcome> = options
        .nodes
        .iter()
        .map(|nodes| measure(*nodes))
        .collect::<Result<_>>()?;
    let results = json!(outcomes);
    options.output.save("scale", &results)?;
    options.output.print(&results, &[table(&outcomes)])
}

fn measure(nodes: u32) -> Result<Outcome> {
    let ranges = [
        "--cluster-cidr",
        "10.128.0.0/9",
        "--vip-pool",
        "198.18.100.0/24",
    ];
    let mut control = Control::start_with(&ranges, &[])?;
    control.grow()?;
    control.grow()?;
    control.run(async || {
        let handles = cluster::fill(&control, nodes).await?;
        let idle_cpu_percent = phases::rest(&control, &handles).await?;
        let churn = phases::churn(&control, &handles).await?;
        Ok(Outcome {
            nodes,
            pods: nodes * SERVICES_PER_NODE * PODS_PER_SERVICE,
            services: nodes * SERVICES_PER_NODE,
            resident_bytes: control.resident_bytes()?,
            idle_cpu_percent,
            churn,
            failover: phases::failover(&control, &handles).await?,
        })
    })
}

fn table(outcomes: &[Outcome]) -> Table {
    let sizes = outcomes
        .iter()
        .map(|one| format!("{} nodes", grouped(one.nodes.into())));
    let mut table = Table::new(
        "Scale",
        [String::new()]
            .into_iter()
            .chain(sizes)
            .chain(["aim".to_owned()]),
    );
    let mut add = |title: &str, aim: &str, cell: fn(&Outcome) -> String| {
        table.add(
            [title.to_owned()]
                .into_iter()
                .chain(outcomes.iter().map(cell))
                .chain([aim.to_owned()]),
        );
    };
    add("pods", "", |one| grouped(one.pods.into()));
    add("Services", "", |one| grouped(one.services.into()));
    add("leader's memory, MB", "", |one| {
        grouped(one.resident_bytes / 1_000_000)
    });
    add("its CPU at rest, % of a core", "", |one| {
        format!("{:.0}", one.idle_cpu_percent)
    });
    add("at 50 pod changes a second", "", |one| {
        format!("{:.0}", one.churn.cpu_percent)
    });
    add("change to last acknowledgement, p50 ms", "", |one| {
        one.churn.p50_ms.to_string()
    });
    add("p99 ms", "1,000", |one| one.churn.p99_ms.to_string());
    add("leader's death to last session, ms", "3,000", |one| {
        grouped(one.failover.sessions_ms)
    });
    add("to last acknowledgement, ms", "", |one| {
        grouped(one.failover.current_ms)
    });
    add("nodes that needed a snapshot", "", |one| {
        one.failover.snapshots.to_string()
    });
    add("VIPs moved", "0", |one| {
        format!("{} of {}", one.failover.vips_moved, one.failover.vips)
    });
    table
}
