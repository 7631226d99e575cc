//! The rate at which a sender catches up with full files, and its memory meanwhile.

use std::time::Instant;

use anyhow::{Result, ensure};
use bench_figures::percentile;
use bench_figures::table::{Table, grouped};
use bench_proxy::machine::cpu_time;
use serde::Serialize;

use super::Effort;
use super::files::Files;
use super::senders::{Bench, Kind};

const FEW: usize = 10;
const MANY: usize = 500;
/// The senders that also follow many containers. Elasticsearch's replies take the most memory.
const WITH_MANY: [Kind; 3] = [Kind::Syslog, Kind::Rsyslog, Kind::Elasticsearch];

/// The times are the rounds' medians, and the memory is their maximum.
#[derive(Serialize)]
pub(super) struct Rate {
    sender: Kind,
    containers: usize,
    lines_per_s: f64,
    cpu_ns_per_line: f64,
    peak_mb: f64,
}

pub(super) async fn measure(bench: &Bench, kinds: &[Kind], effort: &Effort) -> Result<Vec<Rate>> {
    let mut rates = Vec::new();
    for containers in [FEW, MANY] {
        eprintln!("measure: the backlog of {containers} containers");
        let lines_each = effort.lines as usize / containers;
        let files = Files::new(containers, lines_each)?;
        let kinds = (kinds.iter()).filter(|kind| containers == FEW || WITH_MANY.contains(kind));
        let mut turns = Vec::from_iter(kinds.map(|kind| (*kind, Vec::new())));
        for _ in 0..effort.rounds {
            for (kind, rounds) in &mut turns {
                rounds.push(sample(bench, *kind, &files, (containers * lines_each) as u64).await?);
            }
        }
        rates.extend(turns.iter().map(|(sender, rounds)| Rate {
            sender: *sender,
            containers,
            lines_per_s: percentile(rounds.iter().map(|one| one.lines_per_s), 50),
            cpu_ns_per_line: percentile(rounds.iter().map(|one| one.cpu_ns_per_line), 50),
            peak_mb: percentile(rounds.iter().map(|one| one.peak_mb), 100),
        }));
    }
    Ok(rates)
}

/// The first and the last tenth of the lines do not count. They wait for the connection, and for continuations.
async fn sample(bench: &Bench, kind: Kind, files: &Files, lines: u64) -> Result<Rate> {
    let mut sender = bench.start(kind, files).await?;
    let first = sender.arrived(lines / 10).await?;
    let (began, cpu_before) = (Instant::now(), cpu_time(sender.pid())?);
    let last = sender.arrived(lines - lines / 10).await?;
    let (time, cpu) = (began.elapsed(), cpu_time(sender.pid())?);
    ensure!(last > first, "{} is too quick: raise --lines", kind.name());
    sender.finish(lines).await?;
    let counted = (last - first) as f64;
    Ok(Rate {
        sender: kind,
        containers: files.containers.len(),
        lines_per_s: counted / time.as_secs_f64(),
        cpu_ns_per_line: cpu.saturating_sub(cpu_before).as_secs_f64() * 1e9 / counted,
        peak_mb: sender.peak_mb()?,
    })
}

pub(super) fn table(rates: &[Rate]) -> Table {
    let columns = [
        "",
        "containers",
        "lines/s",
        "× rsyslog",
        "CPU, ns a line",
        "peak MB",
    ];
    let mut table = Table::new("Lines of 200 bytes on one core", columns);
    for rate in rates {
        let is_peer =
            |one: &&Rate| (one.sender, one.containers) == (Kind::Rsyslog, rate.containers);
        let ratio = |peer: &Rate| format!("{:.2}", rate.lines_per_s / peer.lines_per_s);
        table.add([
            rate.sender.name().to_owned(),
            rate.containers.to_string(),
            grouped(rate.lines_per_s as u64),
            rates.iter().find(is_peer).map(ratio).unwrap_or_default(),
            grouped(rate.cpu_ns_per_line as u64),
            format!("{:.1}", rate.peak_mb),
        ]);
    }
    table
}
