//! Three real members and many simulated nodes: the leader's memory and CPU, the time from a pod's change to the last
//! acknowledgement, and the leader's death. Two sizes show whether a cost grows faster than the cluster.

#![forbid(unsafe_code)]

mod leader;
mod phases;

use anyhow::{Result, ensure};
use bench_api::Control;
use bench_cluster::cluster;
use clap::Parser;
use serde::Serialize;
use serde_json::json;
use testbed::Output;
use testbed::table::{Table, grouped};

use self::leader::Leader;
use self::phases::{Churn, Failover};

/// Measures a control plane with many nodes.
#[derive(Parser)]
#[command(name = "bench-scale")]
struct Options {
    /// The sizes of the clusters.
    #[arg(long, value_delimiter = ',', default_value = "250,1000", value_parser = clap::value_parser!(u32).range(200..=5_000))]
    nodes: Vec<u32>,
    /// Runs one member instead of three, for a small machine. The leader's death is then not measured.
    #[arg(long)]
    one_member: bool,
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
    peak_resident_bytes: u64,
    /// Of one core, as in `churn`.
    idle_cpu_percent: f64,
    churn: Churn,
    failover: Option<Failover>,
}

fn main() -> Result<()> {
    let options = Options::parse();
    ensure!(
        !testbed::skip_without_root(),
        "a network namespace needs root"
    );
    cluster::allow_connections(options.nodes.iter().copied().max().unwrap_or(0))?;
    let outcomes: Vec<Outcome> = options
        .nodes
        .iter()
        .map(|nodes| measure(*nodes, options.one_member))
        .collect::<Result<_>>()?;
    let results = json!(outcomes);
    options.output.save("scale", &results)?;
    options.output.print(&results, &[table(&outcomes)])
}

fn measure(nodes: u32, is_alone: bool) -> Result<Outcome> {
    let mut control = Control::start_with(&cluster::RANGES, &[])?;
    if !is_alone {
        control.grow()?;
        control.grow()?;
    }
    control.run(async || {
        let handles = cluster::fill(&control, nodes).await?;
        let leader = phases::settle(&control, &handles).await?;
        let idle_cpu_percent = phases::rest(&leader).await?;
        // A later phase may fail on a machine that is too small.
        let megabytes = leader.resident_bytes()? / 1_000_000;
        eprintln!("result: {idle_cpu_percent:.1} % of a core, {megabytes} MB");
        let churn = phases::churn(&control, &leader, &handles).await?;
        ensure!(
            Leader::of(&control, &handles).is_some_and(|now| now.member == leader.member),
            "the leader has changed during the measurements"
        );
        Ok(Outcome {
            nodes,
            pods: cluster::pods(nodes),
            services: cluster::services(nodes),
            resident_bytes: leader.resident_bytes()?,
            peak_resident_bytes: leader.peak_resident_bytes()?,
            idle_cpu_percent,
            churn,
            failover: if is_alone {
                None
            } else {
                Some(phases::failover(&control, &leader, &handles).await?)
            },
        })
    })
}

fn of_failover(outcome: &Outcome, cell: fn(&Failover) -> String) -> String {
    outcome.failover.as_ref().map(cell).unwrap_or_default()
}

fn table(outcomes: &[Outcome]) -> Table {
    let sizes = outcomes
        .iter()
        .map(|one| format!("{} nodes", grouped(one.nodes.into())));
    let mut table = Table::new("Scale", [String::new()].into_iter().chain(sizes));
    let mut add = |title: &str, cell: fn(&Outcome) -> String| {
        table.add(
            [title.to_owned()]
                .into_iter()
                .chain(outcomes.iter().map(cell)),
        );
    };
    add("pods", |one| grouped(one.pods.into()));
    add("Services", |one| grouped(one.services.into()));
    add("leader's memory, MB", |one| {
        grouped(one.resident_bytes / 1_000_000)
    });
    add("its peak, MB", |one| {
        grouped(one.peak_resident_bytes / 1_000_000)
    });
    add("its CPU at rest, % of a core", |one| {
        format!("{:.0}", one.idle_cpu_percent)
    });
    add("at 50 pod changes a second", |one| {
        format!("{:.0}", one.churn.cpu_percent)
    });
    add("change to last acknowledgement, p50 ms", |one| {
        one.churn.p50_ms.to_string()
    });
    add("p99 ms", |one| one.churn.p99_ms.to_string());
    add("leader's death to last session, ms", |one| {
        of_failover(one, |it| grouped(it.sessions_ms))
    });
    add("to last acknowledgement, ms", |one| {
        of_failover(one, |it| grouped(it.current_ms))
    });
    add("nodes that needed a snapshot", |one| {
        of_failover(one, |it| it.snapshots.to_string())
    });
    add("VIPs moved", |one| {
        of_failover(one, |it| format!("{} of {}", it.vips_moved, it.vips))
    });
    table
}
