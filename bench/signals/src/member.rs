//! The time of a member's pages with 30,000 pods, and of the writes that meet a scrape.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench_api::load::{Clients, SMALL_BYTES, Write, percentile_ms};
use bench_api::{Call, Connection, Control, Wire};
use bench_cluster::cluster;
use bench_figures::table::{Table, grouped};
use serde::Serialize;
use testbed::Workspace;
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

#[derive(Serialize)]
pub(crate) struct Scrapes {
    pods: u32,
    pages: Vec<Page>,
    writes: Vec<Writes>,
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
    p99_ms: f64,
    max_ms: f64,
}

pub(crate) fn measure(workspace: &Workspace, nodes: u32) -> Result<Scrapes> {
    if cfg!(debug_assertions) {
        eprintln!("note: this debug build reads pages slowly, which adds to their times");
    }
    cluster::allow_connections(nodes)?;
    let program = workspace.binary("fairlead-control")?;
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
    let mut texts = Vec::new();
    for path in PAGES {
        texts.push(api.text(Call::get(path)).await?);
    }
    let shown = texts[0].matches("\nkube_pod_info{").count();
    ensure!(shown == pods as usize, "{shown} of {pods} pods are shown");

    let (mut wire, logins) = (
        Wire::open(&control.login).await?,
        vec![control.login.clone()],
    );
    let load = block_in_place(|| clients.load(logins, WRITE_PERIOD, SMALL_BYTES))?;
    let (mut spans, mut pauses) = (PAGES.map(|_| Vec::new()), Vec::new());
    let mut turns = interval(SCRAPE_PERIOD);
    turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for _ in 0..ROUNDS {
        for (path, spans) in PAGES.into_iter().zip(&mut spans) {
            turns.tick().await;
            pauses.push(Instant::now()..Instant::now() + PAUSE);
            sleep(PAUSE).await;
            let began = Instant::now();
            let code = wire.send(&Call::get(path)).await?;
            spans.push(began..Instant::now());
            ensure!(code == 200, "{path} has answered {code}");
        }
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
        // Whatever slows writes also stretches a scrape, so the scrapes' own spans would attract the slow writes.
        let usual = Duration::from_secs_f64(time_ms(50) / 1e3);
        let windows = spans.iter().map(|span| span.start..span.start + usual);
        writes.push(Writes::of(path, &all, &Vec::from_iter(windows)));
    }
    writes.push(Writes::of("no scrape", &all, &pauses));
    Ok(Scrapes {
        pods,
        pages,
        writes,
    })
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
            p99_ms: time_ms(99),
            max_ms: time_ms(100),
        }
    }
}

impl Scrapes {
    pub(crate) fn tables(&self) -> [Table; 2] {
        let columns = ["page", "pods", "series", "kB", "p50 ms (aim 300)", "max ms"];
        let mut pages = Table::new("A scrape of a member", columns);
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
        let columns = ["during", "writes", "p50 ms", "p99 ms", "max ms"];
        let mut writes = Table::new("A write's time beside scrapes", columns);
        for row in &self.writes {
            let names = [row.during.to_owned(), grouped(row.count as u64)];
            let times = [row.p50_ms, row.p99_ms, row.max_ms].map(|ms| format!("{ms:.1}"));
            writes.add(names.into_iter().chain(times));
        }
        [pages, writes]
    }
}
