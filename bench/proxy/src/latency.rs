//! The time of a request at a fixed rate, on kept connections without TLS.

use std::{process::Command, time::Duration};

use anyhow::{Context, Result};
use bench_figures::{percentile, table::Table};
use serde::Serialize;
use tokio::{
    task::{JoinSet, yield_now},
    time::{Instant, sleep_until},
};

use crate::{
    client::{Door, Http1, Request},
    proxies::{Bench, Kind, Protocol, Proxy},
    sample::{Pace, WARM_UP, finish},
};

const CONNECTIONS: u32 = 32;
/// tokio's timers count milliseconds, so a client spins through the last part of its wait.
const SPIN: Duration = Duration::from_millis(2);
/// A sample's p99 rests on its few slowest requests, so it varies more than a rate does.
const ROUNDS_FACTOR: u32 = 3;

/// Each figure is the median of the rounds.
#[derive(Serialize)]
pub(crate) struct Delays {
    /// `None` for the backend itself.
    proxy: Option<Kind>,
    requests_per_s: u32,
    p50_us: f64,
    p99_us: f64,
}

pub(crate) async fn measure(
    bench: &Bench,
    kinds: &[Kind],
    requests_per_s: u32,
    pace: Pace,
) -> Result<Vec<Delays>> {
    eprintln!("measure: {requests_per_s} requests a second");
    let proxies = bench.start_all(kinds).await?;
    proxies.iter().for_each(prefer);
    let turns = proxies.iter().map(Some).chain([None]);
    let mut turns: Vec<_> = turns.map(|proxy| (proxy, Vec::new())).collect();
    for _ in 0..u32::from(pace.rounds) * ROUNDS_FACTOR {
        for (proxy, rounds) in &mut turns {
            let door = proxy.map_or(Door::FLOOR, |proxy| proxy.door(Protocol::Http));
            let times = sample(&door, requests_per_s, pace.time).await;
            let times = times.with_context(|| proxy.map_or("no proxy".into(), |p| p.describe()))?;
            rounds.push([50, 99].map(|percent| percentile(times.iter().copied(), percent)));
        }
    }
    let delays = turns.iter().map(|(proxy, rounds)| Delays {
        proxy: proxy.map(|proxy| proxy.kind),
        requests_per_s,
        p50_us: percentile(rounds.iter().map(|[p50, _]| *p50), 50),
        p99_us: percentile(rounds.iter().map(|[_, p99]| *p99), 50),
    });
    Ok(delays.collect())
}

/// Gives a proxy real-time priority. Its CPU is mostly idle, so the machine's other programs run there. Each would
/// otherwise finish its time slice first, and decide the p99.
fn prefer(proxy: &Proxy) {
    let mut chrt = Command::new("chrt");
    chrt.args([
        "--all-tasks",
        "--rr",
        "--pid",
        "1",
        &proxy.pid().to_string(),
    ]);
    if !chrt.status().is_ok_and(|status| status.success()) {
        eprintln!("measure: {} has no real-time priority", proxy.kind.name());
    }
}

/// The microseconds of each request. They count from when it was due, so a stall counts for all that it delays.
async fn sample(door: &Door, requests_per_s: u32, time: Duration) -> Result<Vec<f64>> {
    let (start, gap) = (Instant::now(), Duration::from_secs(1) / requests_per_s);
    let (counted_from, end) = (start + WARM_UP, start + WARM_UP + time);
    let client = |index| {
        let door = door.clone();
        async move {
            let request = Request::small(false);
            let mut connection = Http1::open(&door, &request).await?;
            let (mut due, mut times) = (start + gap * index, Vec::new());
            while due < end {
                if Instant::now() + SPIN < due {
                    sleep_until(due - SPIN).await;
                }
                while Instant::now() < due {
                    yield_now().await;
                }
                connection.get(&request).await?;
                if due >= counted_from {
                    times.push(due.elapsed().as_secs_f64() * 1e6);
                }
                due += gap * CONNECTIONS;
            }
            Ok(times)
        }
    };
    let clients: JoinSet<_> = (0..CONNECTIONS).map(client).collect();
    sleep_until(end).await;
    Ok(finish(clients).await?.concat())
}

pub(crate) fn table(all: &[Delays]) -> Table {
    let columns = ["", "requests a second", "p50, µs", "p99, µs"];
    let mut table = Table::new("A request at a fixed rate", columns);
    for delays in all {
        table.add([
            delays.proxy.map_or("no proxy", Kind::name).to_owned(),
            delays.requests_per_s.to_string(),
            format!("{:.0}", delays.p50_us),
            format!("{:.0}", delays.p99_us),
        ]);
    }
    table
}
