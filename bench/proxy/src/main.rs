//! The speed and the memory of `fairlead-proxy`, beside nginx, HAProxy and Traefik. bench/results.md has the method.
//!
//! The proxies take turns on one CPU. This program is their client and their backend, in one thread on another CPU.

#![forbid(unsafe_code)]

mod backend;
mod client;
mod latency;
mod memory;
mod proxies;
mod rates;
mod records;
mod relay;
mod routes;
mod sample;
mod slow;
mod tls;

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use bench_figures::{Output, chosen};
use bench_proxy::machine::Cpus;
use clap::{Parser, ValueEnum};
use serde_json::{Map, Value, json};

use crate::{
    proxies::{Bench, Kind},
    rates::Row,
    sample::Pace,
};

/// Measures proxies for HTTP and TLS. It needs root and two CPUs.
#[derive(Parser)]
#[command(name = "bench-proxy")]
struct Options {
    /// Measure these parts only.
    #[arg(long, value_enum, value_delimiter = ',')]
    part: Vec<Part>,
    /// Measure these rows only, in the parts `rates`, `workers` and `logs`.
    #[arg(long, value_enum, value_delimiter = ',')]
    row: Vec<Row>,
    /// Measure beside these slow clients only, in the part `slow`.
    #[arg(long, value_enum, value_delimiter = ',')]
    crowd: Vec<slow::Crowd>,
    /// Measure these proxies only.
    #[arg(long, value_enum, value_delimiter = ',')]
    proxy: Vec<Kind>,
    /// Every proxy's workers, each with a CPU. If no CPU is left, the client and the backend share one of them.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=64))]
    workers: u8,
    /// How long each proxy is measured in a round.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(50..=60_000))]
    milliseconds: u64,
    /// How many rounds each figure has; the median counts.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=99))]
    rounds: u8,
    /// Requests a second, in the part `latency`.
    #[arg(long, default_value_t = 3_000, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    rate: u32,
    /// Idle clients, in the part `memory`.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(100..=10_000))]
    clients: u32,
    /// Fairlead's proxy [default: fairlead-proxy beside this program].
    #[arg(long, value_name = "FILE")]
    fairlead: Option<PathBuf>,
    /// Another build of Fairlead's proxy, which takes turns with the others.
    #[arg(long, value_name = "FILE")]
    earlier: Option<PathBuf>,
    /// The folder with nginx, haproxy and traefik [default: those on the PATH].
    #[arg(long, value_name = "FOLDER")]
    peers: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Requests a second, and the proxy's CPU time for each.
    Rates,
    /// The same with two workers, or as many as `--workers` says.
    Workers,
    /// The same with access logs.
    Logs,
    /// Fast clients beside slow ones: their rate and p99, and the proxy's memory.
    Slow,
    /// The time of a request at a fixed rate.
    Latency,
    /// The memory of an idle proxy, and of its idle clients.
    Memory,
    /// Fairlead with 10,000 routes: the cost of a request, and the time of a change.
    Routes,
}

fn main() -> Result<()> {
    let options = Options::parse();
    bench_proxy::machine::run(async |cpus| measure(&options, cpus).await)
}

async fn measure(options: &Options, cpus: Cpus) -> Result<()> {
    let mut kinds = chosen(&options.proxy);
    kinds.extend(options.earlier.as_ref().map(|_| Kind::Earlier));
    backend::start()?;
    let (fairlead, peers) = (options.fairlead.clone(), options.peers.clone());
    let earlier = options.earlier.clone();
    let mut bench = Bench::new(cpus, fairlead, earlier, peers)?;
    let pace = Pace {
        time: Duration::from_millis(options.milliseconds),
        rounds: options.rounds.into(),
    };
    let (mut results, mut tables) = (Map::new(), Vec::new());
    results.insert("versions".to_owned(), json!(bench.versions(&kinds)?));
    results.insert("workers".to_owned(), json!(options.workers));
    let rows_or = |usual: &[Row]| match options.row[..] {
        [] => usual.to_vec(),
        _ => chosen(&options.row),
    };
    for part in chosen(&options.part) {
        let workers_min = if part == Part::Workers { 2 } else { 1 };
        bench.set_up(options.workers.max(workers_min).into(), part == Part::Logs);
        let (name, figures) = match part {
            Part::Rates => {
                let rates = rates::measure(&bench, &kinds, &chosen(&options.row), pace).await?;
                let title = "Requests a second (in brackets: Fairlead's, divided by this)";
                tables.extend(rates::tables(title, &rates));
                ("rates", json!(rates))
            }
            Part::Workers => {
                let rows = rows_or(&Row::WITH_WORKERS);
                let rates = rates::measure(&bench, &kinds, &rows, pace).await?;
                let title = "With several workers: requests a second (in brackets: Fairlead's, divided by this)";
                tables.extend(rates::tables(title, &rates));
                ("with_workers", json!(rates))
            }
            Part::Logs => {
                let rows = rows_or(&Row::WITH_LOGS);
                let rates = rates::measure(&bench, &kinds, &rows, pace.in_short_turns()).await?;
                let title = "With access logs: requests a second (in brackets: Fairlead's, divided by this)";
                tables.extend(rates::tables(title, &rates));
                ("with_logs", json!(rates))
            }
            Part::Slow => {
                let crowds = chosen(&options.crowd);
                let beside = slow::measure(&bench, &kinds, &crowds, pace.in_short_turns()).await?;
                tables.extend(slow::tables(&beside));
                ("slow", json!(beside))
            }
            Part::Latency => {
                let delays = latency::measure(&bench, &kinds, options.rate, pace).await?;
                tables.push(latency::table(&delays));
                ("latency", json!(delays))
            }
            Part::Memory => {
                let footprints = memory::measure(&bench, &kinds, options.clients).await?;
                tables.push(memory::table(&footprints));
                ("memory", json!(footprints))
            }
            Part::Routes if kinds.contains(&Kind::Fairlead) => {
                let routes = routes::measure(&bench, pace).await?;
                tables.extend(routes.tables());
                ("routes", json!(routes))
            }
            Part::Routes => continue,
        };
        results.insert(name.to_owned(), figures);
    }
    let results = Value::Object(results);
    options.output.save("proxy", &results)?;
    options.output.print(&results, &tables)
}
