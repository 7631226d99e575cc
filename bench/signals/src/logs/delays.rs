//! The time from a line's write to its arrival at the receiver.

use std::iter::repeat_n;
use std::time::Duration;

use anyhow::Result;
use bench_api::load::percentile_ms;
use bench_figures::table::{Table, grouped};
use serde::Serialize;
use tokio::time::interval;

use super::files::{Files, line};
use super::senders::{Bench, Kind};

const WRITES_PER_S: u32 = 500;
/// Of each case. The containers take turns.
const WRITES: usize = 2_000;
/// The containers, and the lines of a write. A quiet container's line waits for the rest of a stack trace.
const CASES: [(usize, usize); 2] = [(10, 20), (500, 1)];

#[derive(Serialize)]
pub(super) struct Delay {
    sender: Kind,
    containers: usize,
    lines_per_s: u64,
    p50_ms: f64,
    p99_ms: f64,
    peak_mb: f64,
}

pub(super) async fn measure(bench: &Bench, kinds: &[Kind]) -> Result<Vec<Delay>> {
    eprintln!("measure: the delay of a line");
    let mut delays = Vec::new();
    for (containers, lines) in CASES {
        for kind in [Kind::Syslog, Kind::Rsyslog] {
            if kinds.contains(&kind) {
                delays.push(sample(bench, kind, containers, lines).await?);
            }
        }
    }
    Ok(delays)
}

async fn sample(bench: &Bench, kind: Kind, containers: usize, lines: usize) -> Result<Delay> {
    let (files, tally) = (Files::new(containers, 1)?, bench.tally());
    let mut sender = bench.start(kind, &files).await?;
    sender.finish(containers as u64).await?;
    tally.reset();
    let mut turns = interval(Duration::from_secs(1) / WRITES_PER_S);
    for container in files.containers.iter().cycle().take(WRITES) {
        turns.tick().await;
        container.print(repeat_n(line(Some(tally.epoch.elapsed())), lines));
    }
    sender.finish((WRITES * lines) as u64).await?;
    let times = tally.reset();
    Ok(Delay {
        sender: kind,
        containers,
        lines_per_s: u64::from(WRITES_PER_S) * lines as u64,
        p50_ms: percentile_ms(times.iter().copied(), 50),
        p99_ms: percentile_ms(times.iter().copied(), 99),
        peak_mb: sender.peak_mb()?,
    })
}

pub(super) fn table(delays: &[Delay]) -> Table {
    let columns = ["", "containers", "lines/s", "p50 ms", "p99 ms", "peak MB"];
    let mut table = Table::new("From a line's write to the receiver", columns);
    for delay in delays {
        let case = [
            delay.sender.name().to_owned(),
            delay.containers.to_string(),
            grouped(delay.lines_per_s),
        ];
        let figures = [delay.p50_ms, delay.p99_ms, delay.peak_mb].map(|one| format!("{one:.1}"));
        table.add(case.into_iter().chain(figures));
    }
    table
}
