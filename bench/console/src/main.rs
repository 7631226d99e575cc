//! The console's pod list in Chromium, with 30,000 pods and 50 changes a second. bench/results.md has the method.

#![forbid(unsafe_code)]

mod browser;

use std::path::{self, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use bench_api::{Call, Connection, Control};
use bench_cluster::cluster;
use bench_figures::table::{Table, grouped};
use bench_figures::{Output, percentile};
use clap::Parser;
use serde::Serialize;
use serde_json::json;
use testbed::Workspace;
use tokio::task::block_in_place;
use tokio::time::{interval, sleep};

use crate::browser::{Browser, FirstLoad};

const CHANGES_PER_S: u32 = 50;
/// The time for the effects of the filling to pass.
const REST: Duration = Duration::from_secs(10);
/// The time for the last change to reach the screen.
const LAST_WAIT: Duration = Duration::from_secs(1);

/// Measures the console's first load and its pod list. It needs root, Node and Chromium.
#[derive(Parser)]
#[command(name = "bench-console")]
struct Options {
    /// Simulated nodes with 30 pods each.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=5_000))]
    nodes: u32,
    /// The duration of the changes.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// The folder with fairlead-control [default: that of this program].
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    /// The browser.
    #[arg(long, value_name = "FILE", default_value = "/usr/bin/chromium")]
    chromium: PathBuf,
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
struct Figures {
    pods: u32,
    first_load: FirstLoad,
    changes: usize,
    changes_seen: usize,
    changes_per_s: f64,
    bytes_per_s: f64,
    tab_bytes: f64,
    heap_bytes: f64,
    collected_bytes: f64,
    delay_p50_ms: f64,
    delay_p99_ms: f64,
}

fn main() -> Result<()> {
    let options = Options::parse();
    ensure!(
        !testbed::skip_without_root(),
        "a network namespace needs root"
    );
    ensure!(
        options.seconds * CHANGES_PER_S * 2 <= cluster::pods(options.nodes),
        "the changes may take at most half of the pods: raise --nodes or lower --seconds"
    );
    let mut workspace = Workspace::locate()?;
    if let Some(folder) = &options.programs {
        workspace = workspace.with_binaries(path::absolute(folder)?);
    }
    cluster::allow_connections(options.nodes)?;
    let program = workspace.binary("fairlead-control")?;
    let control = Control::start_from(program, &cluster::RANGES, &[])?;
    let figures = control.run(async || {
        let _nodes = cluster::fill(&control, options.nodes).await?;
        sleep(REST).await;
        measure(&control, &workspace, &options).await
    })?;
    options.output.save("console", &json!(figures))?;
    options.output.print(&json!(figures), &[figures.table()])
}

async fn measure(control: &Control, workspace: &Workspace, options: &Options) -> Result<Figures> {
    eprintln!("measure: the pod list");
    let mut api = Connection::open(&control.login).await?;
    let link = api.json(Call::post("/console/api/link", json!({}))).await?;
    let path = link["path"].as_str().context("the link has no path")?;
    let mut node = control.host().command(workspace.tools().join("node"))?;
    node.arg(workspace.root().join("console/bench/pods.mjs"));
    node.arg(format!("{}{path}", control.login.kubeconfig.server));
    node.arg(&options.chromium);
    let mut browser = Browser::start(node)?;
    let first_load = block_in_place(|| browser.first_load())?;

    // The list shows failing pods first, by name. With descending names, each change adds a row at the top.
    let pods = cluster::pods(options.nodes);
    let container = json!({
        "name": "web", "image": "web", "imageID": "", "ready": false, "restartCount": 1,
        "state": {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 10s restarting failed container"}},
    });
    let failure = json!({"status": {"containerStatuses": [container]}});
    let (mut ticks, mut changes) = (interval(Duration::from_secs(1) / CHANGES_PER_S), Vec::new());
    let began_ms = now_ms()?;
    for number in (0..pods)
        .rev()
        .take((options.seconds * CHANGES_PER_S) as usize)
    {
        ticks.tick().await;
        let (namespace, name) = cluster::numbered_pod(number);
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/status");
        changes.push((name, now_ms()?));
        api.json(Call::patch(path, failure.clone())).await?;
    }
    let seconds = (now_ms()? - began_ms) / 1_000.0;
    sleep(LAST_WAIT).await;
    let tab = block_in_place(|| browser.finish())?;

    let delay_ms = |(name, sent_ms): &(String, f64)| Some(tab.seen_ms.get(name)? - sent_ms);
    let delays = Vec::from_iter(changes.iter().filter_map(delay_ms));
    ensure!(!delays.is_empty(), "no change has reached the screen");
    Ok(Figures {
        pods,
        first_load,
        changes: changes.len(),
        changes_seen: delays.len(),
        changes_per_s: changes.len() as f64 / seconds,
        bytes_per_s: tab.received_bytes / seconds,
        tab_bytes: tab.private_bytes,
        heap_bytes: tab.heap_bytes,
        collected_bytes: tab.collected_bytes,
        delay_p50_ms: percentile(delays.iter().copied(), 50),
        delay_p99_ms: percentile(delays.iter().copied(), 99),
    })
}

/// By the clock that the browser reads too.
fn now_ms() -> Result<f64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64() * 1_000.0)
}

impl Figures {
    fn table(&self) -> Table {
        let mut table = Table::new("The console's pod list", ["figure", "measured"]);
        for (figure, measured) in [
            ("pods", self.pods.into()),
            ("first load, kB", self.first_load.bytes / 1e3),
            ("first load until a pod's row, ms", self.first_load.ms),
            ("changes a second", self.changes_per_s),
            (
                "changes never on the screen",
                (self.changes - self.changes_seen) as f64,
            ),
            ("traffic, kB/s", self.bytes_per_s / 1e3),
            ("the tab's private memory, MB", self.tab_bytes / 1e6),
            ("of that the scripts' heap, MB", self.heap_bytes / 1e6),
            ("after a garbage collection, MB", self.collected_bytes / 1e6),
            ("from a write to the screen, p50 ms", self.delay_p50_ms),
            ("from a write to the screen, p99 ms", self.delay_p99_ms),
        ] {
            table.add([figure.to_owned(), grouped(f64::round(measured) as u64)]);
        }
        table
    }
}
