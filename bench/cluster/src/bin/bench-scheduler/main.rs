//! How many pods a second a real member binds to simulated nodes, with its log on disk and all controllers running.
//!
//! The pods are created first, for a profile that the member lacks. It is then restarted with that profile, so the
//! creations take no CPU from the scheduler. The clock runs from the first decision until the store has the last binding.

#![forbid(unsafe_code)]

mod workload;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench_api::{Call, Connection, Control, send_all};
use clap::{Parser, ValueEnum};
use serde::Serialize;
use serde_json::json;
use testbed::Output;
use testbed::table::{Table, grouped};
use tokio::time::{sleep, timeout};

use self::workload::{PROFILE, Workload};

const PODS: &str = "/api/v1/namespaces/default/pods";
const DECISIONS: &str = "scheduler_scheduling_algorithm_duration_seconds";
const CONNECTIONS: usize = 32;
/// Each look makes the member count its objects.
const LOOK_PERIOD: Duration = Duration::from_millis(250);
/// The nodes have no agents, and count as unreachable 40 s after the member's start.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Measures the scheduler.
#[derive(Parser)]
#[command(name = "bench-scheduler")]
struct Options {
    /// Measure these workloads only.
    #[arg(long, value_enum, value_delimiter = ',')]
    workload: Vec<Workload>,
    /// How many nodes there are.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(3..=20_000))]
    nodes: u32,
    /// How many pods are placed; 10 for each node at most.
    #[arg(long, default_value_t = 30_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    pods: u32,
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    workload: Workload,
    pods_per_second: u64,
    aim_pods_per_second: u64,
    decision_mean_ms: f64,
    /// The upper bound of the histogram's bucket.
    decision_p99_ms_max: f64,
}

fn main() -> Result<()> {
    let options = Options::parse();
    ensure!(
        !testbed::skip_without_root(),
        "a network namespace needs root"
    );
    ensure!(
        options.pods <= options.nodes * 10,
        "--pods: so many may not fit; add --nodes"
    );
    let all = Workload::value_variants().iter();
    let chosen = all.filter(|one| options.workload.is_empty() || options.workload.contains(one));
    let rows: Vec<Row> = chosen
        .map(|one| measure(*one, &options))
        .collect::<Result<_>>()?;
    let columns = ["workload", "pods/s", "decision, mean ms", "p99 ms"];
    let mut table = Table::new("Scheduler", columns);
    for row in &rows {
        table.add([
            format!("{:?}", row.workload),
            grouped(row.pods_per_second),
            format!("{:.3}", row.decision_mean_ms),
            format!("≤ {}", row.decision_p99_ms_max),
        ]);
    }
    let results = json!({"nodes": options.nodes, "pods": options.pods, "workloads": rows});
    options.output.save("scheduler", &results)?;
    options.output.print(&results, &[table])
}

fn measure(workload: Workload, &Options { nodes, pods, .. }: &Options) -> Result<Row> {
    eprintln!("measure: {workload:?}");
    let mut control = Control::start_with(&["--cluster-cidr", "10.128.0.0/9"], &[])?;
    control.run(async || {
        let create = |number| vec![Call::post("/api/v1/nodes", workload::node(number))];
        send_all(
            &control.login,
            "nodes",
            (0..nodes).map(create).collect(),
            CONNECTIONS,
        )
        .await?;
        let create = |number| vec![Call::post(PODS, workload.pod(number, nodes))];
        send_all(
            &control.login,
            "pods",
            (0..pods).map(create).collect(),
            CONNECTIONS,
        )
        .await
    })?;
    let settings = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "profiles": [{"schedulerName": PROFILE}],
    });
    let file = tempfile::NamedTempFile::new().context("make a file for the profile")?;
    std::fs::write(&file, settings.to_string()).context("write the profile")?;
    control.restart(&["--scheduler-config-file".as_ref(), file.path().as_os_str()])?;
    control.run(async || {
        let watched = timeout(TIMEOUT, watch(&control, pods.into())).await;
        let (pods_per_second, page) = watched.context("not all pods were bound in time")??;
        let count = figure(&page, &format!("{DECISIONS}_count"));
        Ok(Row {
            workload,
            pods_per_second: pods_per_second as u64,
            aim_pods_per_second: workload.aim(),
            decision_mean_ms: figure(&page, &format!("{DECISIONS}_sum")) / count * 1e3,
            decision_p99_ms_max: bound_s(&page, count * 0.99) * 1e3,
        })
    })
}

/// Returns the pods per second, and the member's metrics at the end.
async fn watch(control: &Control, pods: f64) -> Result<(f64, String)> {
    let mut api = loop {
        match Connection::open(&control.login).await {
            Ok(api) => break api,
            Err(_not_yet) => sleep(LOOK_PERIOD).await,
        }
    };
    let mut first = None;
    let page = loop {
        let page = api.text(Call::get("/metrics")).await?;
        let placed = figure(
            &page,
            "scheduler_schedule_attempts_total{result=\"scheduled\"}",
        );
        if placed > 0.0 {
            first.get_or_insert((Instant::now(), placed));
        }
        if placed >= pods {
            break page;
        }
        sleep(LOOK_PERIOD).await;
    };
    let unbound = Call::get(format!("{PODS}?fieldSelector=spec.nodeName%3D&limit=1"));
    while !api.json(unbound.clone()).await?["items"][0].is_null() {
        sleep(LOOK_PERIOD / 5).await;
    }
    let (began, before) = first.context("no pod was placed")?;
    Ok(((pods - before) / began.elapsed().as_secs_f64(), page))
}

/// The value of one series on a page of metrics.
fn figure(page: &str, series: &str) -> f64 {
    let value = page
        .lines()
        .find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
    value.unwrap_or(0.0)
}

/// The first bound that at least `count` decisions have kept to.
fn bound_s(page: &str, count: f64) -> f64 {
    let prefix = format!("{DECISIONS}_bucket{{le=\"");
    let mut buckets = page.lines().filter_map(|line| {
        let (bound, total) = line.strip_prefix(&prefix)?.split_once("\"} ")?;
        Some((bound.parse().ok()?, total.parse::<f64>().ok()?))
    });
    buckets
        .find(|(_, total)| *total >= count)
        .map_or(f64::INFINITY, |(bound, _)| bound)
}
