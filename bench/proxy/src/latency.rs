//! The time of a request at a fixed rate, on kept connections without TLS.

use std::{process::Command, sync::Arc, thread, time::Duration};

use anyhow::{Context, Result};
use bench_figures::{percentile, table::Table};
use nix::unistd::gettid;
use serde::Serialize;
use tokio::{
    task::{JoinSet, yield_now},
    time::{Instant, sleep_until},
};

use crate::{
    client::{Door, Http1, Request},
    proxies::{Bench, Kind, Protocol, Proxy},
    sample::{Pace, finish},
};

const CONNECTIONS: u32 = 32;
/// tokio's timers count milliseconds, so a client spins through the last part of its wait.
const SPIN: Duration = Duration::from_millis(2);
/// A sample's p99 rests on its few slowest requests, so it varies more than a rate does.
const ROUNDS_FACTOR: u32 = 6;
/// The machine stalls in spells of a second or less. So a sample consists of many short turns, and the servers alternate.
const TURNS: u32 = 25;

/// Each figure is the median of the rounds.
#[derive(Serialize)]
pub(crate) struct Delays {
    /// `None` for the backend itself.
    proxy: Option<Kind>,
    requests_per_s: u32,
    p50_us: f64,
    p99_us: f64,
    /// The p99 divided by the first proxy's, as the median over the samples. These share the machine's noise.
    p99_ratio: f64,
}

/// A proxy or the backend itself, with its clients.
struct Side<'a> {
    proxy: Option<&'a Proxy>,
    connections: Vec<Http1>,
    /// The microseconds of each turn's requests.
    turns: Vec<Vec<f64>>,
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
    let _awake = bench.cpus.for_measured(async { stay_awake() }).await?;
    let mut sides = Vec::new();
    for proxy in proxies.iter().map(Some).chain([None]) {
        sides.push(Side::open(proxy).await?);
    }
    let gap = Duration::from_secs(1) / requests_per_s;
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..pace.rounds * ROUNDS_FACTOR * TURNS {
        // A server may leave work or cold caches to the next one. A random order spreads that over all.
        let mut order: Vec<_> = sides.iter_mut().collect();
        random.shuffle(&mut order);
        for side in order {
            let turn = side.turn(gap, pace.time / TURNS).await;
            turn.with_context(|| side.proxy.map_or("no proxy".into(), Proxy::describe))?;
        }
    }
    let delays = sides.iter().map(|side| Delays {
        proxy: side.proxy.map(|proxy| proxy.kind),
        requests_per_s,
        p50_us: percentile(side.samples(50), 50),
        p99_us: percentile(side.samples(99), 50),
        p99_ratio: {
            let pairs = side.samples(99).zip(sides[0].samples(99));
            percentile(pairs.map(|(own, first)| own / first), 50)
        },
    });
    Ok(delays.collect())
}

/// Gives a proxy real-time priority. Its CPU is mostly idle, so the machine's other programs run there. Each would
/// otherwise finish its time slice first, and decide the p99.
fn prefer(proxy: &Proxy) {
    let prefer = |pid| chrt(&format!("--all-tasks --rr --pid 1 {pid}"));
    if !proxy.pids().into_iter().all(prefer) {
        eprintln!("measure: {} has no real-time priority", proxy.kind.name());
    }
}

/// Keeps this CPU from halting until the result is dropped, by a thread that yields to all others. A virtual machine's host
/// can take milliseconds to resume a halted CPU, which would decide the p99.
fn stay_awake() -> Arc<()> {
    let awake = Arc::new(());
    let watched = Arc::downgrade(&awake);
    thread::spawn(move || {
        if !chrt(&format!("--idle --pid 0 {}", gettid())) {
            return eprintln!("measure: the proxies' CPU may halt between requests");
        }
        // A hint for spinning would let the host take the CPU away.
        while watched.strong_count() > 0 {}
    });
    awake
}

/// Whether a change of scheduling has succeeded.
fn chrt(arguments: &str) -> bool {
    let status = Command::new("chrt").args(arguments.split(' ')).status();
    status.is_ok_and(|status| status.success())
}

impl<'a> Side<'a> {
    async fn open(proxy: Option<&'a Proxy>) -> Result<Self> {
        let door = proxy.map_or(Door::FLOOR, |proxy| proxy.door(Protocol::Http));
        let mut connections = Vec::new();
        for _ in 0..CONNECTIONS {
            connections.push(Http1::open(&door, &Request::small(false)).await?);
        }
        Ok(Self {
            proxy,
            connections,
            turns: Vec::new(),
        })
    }

    /// Sends a request every `gap`. Its time counts from when it was due, so a stall counts for all that it delays. The
    /// first request on each connection refills the CPU's caches, and does not count.
    async fn turn(&mut self, gap: Duration, time: Duration) -> Result<()> {
        let start = Instant::now();
        let counted_from = start + gap * CONNECTIONS;
        let end = counted_from + time;
        let client = |(index, mut connection): (u32, Http1)| async move {
            let request = Request::small(false);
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
            Ok((connection, times))
        };
        let clients: JoinSet<_> = (0..).zip(self.connections.drain(..)).map(client).collect();
        let times: Vec<_>;
        (self.connections, times) = finish(clients).await?.into_iter().unzip();
        self.turns.push(times.concat());
        Ok(())
    }

    /// A percentile of each sample.
    fn samples(&self, percent: usize) -> impl Iterator<Item = f64> {
        (self.turns.chunks(TURNS as usize)).map(move |turns| percentile(turns.concat(), percent))
    }
}

pub(crate) fn table(all: &[Delays]) -> Table {
    let columns = ["", "requests a second", "p50, µs", "p99, µs", "ratio"];
    let mut table = Table::new("A request at a fixed rate", columns);
    for delays in all {
        table.add([
            delays.proxy.map_or("no proxy", Kind::name).to_owned(),
            delays.requests_per_s.to_string(),
            format!("{:.0}", delays.p50_us),
            format!("{:.0}", delays.p99_us),
            format!("{:.2}", delays.p99_ratio),
        ]);
    }
    table
}
