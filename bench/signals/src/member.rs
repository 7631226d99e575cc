//! The time of a member's pages with 30,000 pods, and of the writes that meet a scrape.

use std::ops::Range;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench_api::load::{Clients, SMALL_BYTES, Write, percentile_ms};
use bench_api::{Call, Connection, Control, Wire};
use bench_cluster::cluster;
use bench_figures::table::{Table, grouped};
use serde::Serialize;
use serde_json::json;
use tokio::task::block_in_place;
use tokio::time::{MissedTickBehavior, interval, sleep};

const PAGES: [&str; 2] = ["/metrics/state", "/metrics"];
/// The nodes' heartbeats come in bursts, and cause the slowest writes. A run must span many bursts, so that
/// scrapes and pauses meet them alike.
const ROUNDS: usize = 151;
/// The time for the effects of the filling to pass.
const REST: Duration = Duration::from_secs(10);
/// From the start of a scrape to the next. It is out of step with the heartbeats.
const SCRAPE_PERIOD: Duration = Duration::from_millis(713);
/// The time before each scrape whose writes serve for comparison.
const PAUSE: Duration = Duration::from_millis(150);
const WRITE_PERIOD: Duration = Duration::from_millis(4);
/// A member encodes only the pods that have changed since its last scrape. These percentages of them change.
const CHANGED_PERCENT: [usize; 2] = [1, 5];
const CHANGED_ROUNDS: usize = 9;

#[derive(Serialize)]
pub(crate) struct Scrapes {
    pods: u32,
    pages: Vec<Page>,
    writes: Vec<Writes>,
    /// The member's first `/metrics/state`.
    first_ms: f64,
    /// How much the member's resident memory grows by it.
    first_grown_bytes: u64,
    changed: Vec<Changed>,
}

/// `/metrics/state` after some pods have changed.
#[derive(Serialize)]
struct Changed {
    percent: usize,
    p50_ms: f64,
}

#[derive(Serialize)]
struct Page {
    path: &'static str,
    series: usize,
    bytes: usize,
    p50_ms: f64,
    max_ms: f64,
}

#[derive(Serialize)]
struct Writes {
    during: &'static str,
    count: usize,
    p50_ms: f64,
    p90_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

pub(crate) fn measure(program: PathBuf, nodes: u32) -> Result<Scrapes> {
    if cfg!(debug_assertions) {
        eprintln!("note: this debug build reads pages slowly, which adds to their times");
    }
    cluster::allow_connections(nodes)?;
    let control = Control::start_from(program, &cluster::RANGES, &[])?;
    let clients = Clients::new(control.host())?;
    control.run(async || {
        let _nodes = cluster::fill(&control, nodes).await?;
        sleep(REST).await;
        scrape(&control, &clients, cluster::pods(nodes)).await
    })
}

async fn scrape(control: &Control, clients: &Clients, pods: u32) -> Result<Scrapes> {
    eprintln!("measure: scrapes of a member");
    let mut api = Connection::open(&control.login).await?;
    let mut wire = Wire::open(&control.login).await?;
    let resident_bytes = control.resident_bytes()?;
    let first = read(&mut wire, PAGES[0]).await?;
    let first_grown_bytes = control.resident_bytes()?.saturating_sub(resident_bytes);
    let mut texts = Vec::new();
    for path in PAGES {
        texts.push(api.text(Call::get(path)).await?);
    }
    let pod_paths = Vec::from_iter(texts[0].lines().filter_map(pod_path));
    let shown = pod_paths.len();
    ensure!(shown == pods as usize, "{shown} of {pods} pods are shown");

    let logins = vec![control.login.clone()];
    let load = block_in_place(|| clients.load(logins, WRITE_PERIOD, SMALL_BYTES))?;
    let (mut spans, mut pauses, mut floors) = (PAGES.map(|_| Vec::new()), Vec::new(), Vec::new());
    let mut turns = interval(SCRAPE_PERIOD);
    turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for _ in 0..ROUNDS {
        for (path, spans) in PAGES.into_iter().zip(&mut spans) {
            turns.tick().await;
            pauses.push(Instant::now()..Instant::now() + PAUSE);
            sleep(PAUSE).await;
            spans.push(read(&mut wire, path).await?);
        }
        turns.tick().await;
        floors.push(block_in_place(use_spare_cpu));
    }
    let (mut changed, mut changed_windows) = (Vec::new(), Vec::new());
    for percent in CHANGED_PERCENT {
        let spans = after_changes(&mut wire, &pod_paths, percent).await?;
        let p50_ms = percentile_ms(spans.iter().map(|span| span.end - span.start), 50);
        changed.push(Changed { percent, p50_ms });
        changed_windows.extend(windows(&spans, p50_ms));
    }
    let all = block_in_place(|| load.finish())?;
    let is_whole = all.iter().all(|write| write.is_acknowledged);
    ensure!(is_whole, "a write has failed");

    let (mut pages, mut writes) = (Vec::new(), Vec::new());
    for ((path, text), spans) in PAGES.into_iter().zip(&texts).zip(&spans) {
        let time_ms =
            |percent| percentile_ms(spans.iter().map(|span| span.end - span.start), percent);
        pages.push(Page {
            path,
            series: crate::series(text),
            bytes: text.len(),
            p50_ms: time_ms(50),
            max_ms: time_ms(100),
        });
        writes.push(Writes::of(path, &all, &windows(spans, time_ms(50))));
    }
    writes.push(Writes::of("no scrape", &all, &pauses));
    writes.push(Writes::of(
        "/metrics/state after changes",
        &all,
        &changed_windows,
    ));
    writes.push(Writes::of("floor: a busy thread", &all, &floors));
    Ok(Scrapes {
        pods,
        pages,
        writes,
        first_ms: (first.end - first.start).as_secs_f64() * 1e3,
        first_grown_bytes,
        changed,
    })
}

async fn read(wire: &mut Wire, path: &str) -> Result<Range<Instant>> {
    let began = Instant::now();
    let code = wire.send(&Call::get(path)).await?;
    ensure!(code == 200, "{path} has answered {code}");
    Ok(began..Instant::now())
}

/// Keeps a CPU busy outside the member, but gives way to any other thread at once.
fn use_spare_cpu() -> Range<Instant> {
    let span = Instant::now()..Instant::now() + PAUSE;
    while Instant::now() < span.end {
        thread::yield_now();
    }
    span
}

/// The pod's path in the API, if the line is a series of `kube_pod_info`.
fn pod_path(line: &str) -> Option<String> {
    let mut pieces = line.strip_prefix("kube_pod_info{")?.split('"');
    let (namespace, name) = (pieces.nth(1)?, pieces.nth(1)?);
    Some(format!("/api/v1/namespaces/{namespace}/pods/{name}"))
}

/// The changes are spread evenly, which costs most: a member copies the series of a changed pod's neighbours.
async fn after_changes(
    wire: &mut Wire,
    pod_paths: &[String],
    percent: usize,
) -> Result<Vec<Range<Instant>>> {
    eprintln!("measure: scrapes after changes of {percent} % of the pods");
    let mut spans = Vec::new();
    for round in 0..CHANGED_ROUNDS {
        let change = json!({"metadata": {"annotations": {"round": format!("{percent}-{round}")}}});
        for path in pod_paths.iter().skip(round).step_by(100 / percent) {
            let code = wire.send(&Call::patch(path, change.clone())).await?;
            ensure!(code == 200, "a patch of {path} was answered with {code}");
        }
        // The nodes' work on this burst of patches must not count as the scrape's.
        sleep(SCRAPE_PERIOD).await;
        spans.push(read(wire, PAGES[0]).await?);
    }
    Ok(spans)
}

/// Whatever slows writes also stretches a scrape, so the scrapes' own spans would attract the slow writes.
fn windows(spans: &[Range<Instant>], p50_ms: f64) -> Vec<Range<Instant>> {
    let usual = Duration::from_secs_f64(p50_ms / 1e3);
    Vec::from_iter(spans.iter().map(|span| span.start..span.start + usual))
}

impl Writes {
    /// The writes that began in one of the `windows`.
    fn of(during: &'static str, all: &[Write], windows: &[Range<Instant>]) -> Self {
        let is_inside = |write: &&Write| windows.iter().any(|one| one.contains(&write.begun));
        let times = Vec::from_iter(all.iter().filter(is_inside).map(Write::time));
        let time_ms = |percent| percentile_ms(times.iter().copied(), percent);
        Self {
            during,
            count: times.len(),
            p50_ms: time_ms(50),
            p90_ms: time_ms(90),
            p99_ms: time_ms(99),
            max_ms: time_ms(100),
        }
    }
}

impl Scrapes {
    pub(crate) fn tables(&self) -> [Table; 3] {
        let columns = ["page", "pods", "series", "kB", "p50 ms", "max ms"];
        let mut pages = Table::new("A scrape of a member whose pods do not change", columns);
        for page in &self.pages {
            pages.add([
                page.path.to_owned(),
                grouped(self.pods.into()),
                grouped(page.series as u64),
                grouped(page.bytes as u64 / 1_000),
                format!("{:.0}", page.p50_ms),
                format!("{:.0}", page.max_ms),
            ]);
        }
        let columns = ["during", "writes", "p50 ms", "p90 ms", "p99 ms", "max ms"];
        let mut writes = Table::new("A write's time beside scrapes", columns);
        for row in &self.writes {
            let names = [row.during.to_owned(), grouped(row.count as u64)];
            let times =
                [row.p50_ms, row.p90_ms, row.p99_ms, row.max_ms].map(|ms| format!("{ms:.1}"));
            writes.add(names.into_iter().chain(times));
        }
        let columns = ["changed pods", "p50 ms"];
        let mut changed = Table::new("/metrics/state after changes", columns);
        for row in &self.changed {
            changed.add([format!("{} %", row.percent), format!("{:.0}", row.p50_ms)]);
        }
        changed.add([
            "all: the one first scrape".to_owned(),
            format!("{:.0}", self.first_ms),
        ]);
        [pages, changed, writes]
    }
}
