//! Servers under full load, which take turns.

use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use bench_figures::percentile;
use bench_proxy::machine::cpu_time;
use serde::Serialize;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    client::{Door, Http1, Http2, Request},
    proxies::Proxy,
};

/// A turn counts once each client has had this many responses, or after [`WARM_UP_MAX`].
const WARM_UP_RESPONSES: usize = 4;
const WARM_UP_MAX: Duration = Duration::from_millis(100);
const WARM_UP_POLL: Duration = Duration::from_millis(10);
/// The machine's speed varies from second to second. So a round consists of short turns, and the servers alternate.
const TURNS: u32 = 10;
/// How long the last responses may take.
const FINISH_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
pub(crate) struct Pace {
    /// The length of one round.
    pub(crate) time: Duration,
    pub(crate) rounds: u32,
}

/// The clients' load. Each sends its next request as soon as it has a response.
#[derive(Clone)]
pub(crate) struct Load {
    pub(crate) door: Door,
    pub(crate) manner: Manner,
    pub(crate) connections: usize,
    /// They are sent in turn. HTTP/2 repeats the first.
    pub(crate) requests: Arc<[Request]>,
    /// The requests so far. A short turn goes on where the last one ended, so that all of `requests` are used.
    pub(crate) begun: Arc<AtomicUsize>,
    /// Whether the requests of [`Manner::Kept`] are timed.
    pub(crate) is_timed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Manner {
    Kept,
    /// A connection for each request.
    New,
    Http2 {
        streams: usize,
    },
}

#[derive(Clone, Copy, Serialize)]
pub(crate) struct Sample {
    pub(crate) requests_per_s: f64,
    /// The proxy's CPU time for a request.
    pub(crate) cpu_us: f64,
    /// That of the client and the backend together. If it is the larger one, they limit the rate.
    pub(crate) load_cpu_us: f64,
    /// The rate divided by the first load's, as the median over neighbouring turns. These share the machine's noise.
    pub(crate) rate_ratio: f64,
    /// The same for `cpu_us`.
    pub(crate) cpu_ratio: f64,
    /// Over all turns together. Unlike a median, it includes rare work, such as moving a full log.
    pub(crate) requests_per_cpu_s: f64,
    /// Not a number unless the load is timed.
    pub(crate) p99_us: f64,
    pub(crate) p99_ratio: f64,
}

#[derive(Clone, Copy)]
pub(crate) struct Turn {
    requests: f64,
    p99_us: f64,
    requests_per_s: f64,
    cpu_us: f64,
    load_cpu_us: f64,
}

#[derive(Default)]
struct Progress {
    warm_clients: AtomicUsize,
    answered: AtomicUsize,
    is_over: AtomicBool,
    /// The microseconds of each timed request.
    times: Mutex<Vec<f64>>,
}

impl Pace {
    /// The same time in rounds of at most a second, whose turns last at most 100 ms.
    pub(crate) fn in_short_turns(self) -> Self {
        let parts = self.time.as_secs_f64().ceil() as u32;
        Self {
            time: self.time / parts,
            rounds: self.rounds * parts,
        }
    }
}

impl Progress {
    fn times(&self) -> MutexGuard<'_, Vec<f64>> {
        self.times.lock().expect("no client panics")
    }
}

impl Sample {
    /// The medians of `turns`. Those of the first load are `base`.
    fn of(turns: &[Turn], base: &[Turn]) -> Self {
        let median = |figure: fn(&Turn) -> f64| percentile(turns.iter().map(figure), 50);
        let ratio = |figure: fn(&Turn) -> f64| {
            let pairs = turns.iter().zip(base);
            percentile(pairs.map(|(own, base)| figure(own) / figure(base)), 50)
        };
        let sum = |figure: fn(&Turn) -> f64| turns.iter().map(figure).sum::<f64>();
        Self {
            requests_per_s: median(|turn| turn.requests_per_s),
            cpu_us: median(|turn| turn.cpu_us),
            load_cpu_us: median(|turn| turn.load_cpu_us),
            rate_ratio: ratio(|turn| turn.requests_per_s),
            cpu_ratio: ratio(|turn| turn.cpu_us),
            requests_per_cpu_s: sum(|turn| turn.requests)
                / sum(|turn| turn.requests * turn.cpu_us / 1e6),
            p99_us: median(|turn| turn.p99_us),
            p99_ratio: ratio(|turn| turn.p99_us),
        }
    }
}

/// The medians of each load. The proxy is `None` for the floor.
pub(crate) async fn compare(loads: &[(Option<&Proxy>, Load)], pace: Pace) -> Result<Vec<Sample>> {
    take_turns(loads.len(), pace, async |index| {
        let (proxy, load) = &loads[index];
        let turn = load.turn(*proxy, pace).await;
        turn.with_context(|| proxy.map_or("the floor".into(), Proxy::describe))
    })
    .await
}

/// The medians of `count` servers. `turn` gets a server's index.
pub(crate) async fn take_turns(
    count: usize,
    pace: Pace,
    mut turn: impl AsyncFnMut(usize) -> Result<Turn>,
) -> Result<Vec<Sample>> {
    let mut turns = vec![Vec::new(); count];
    for _ in 0..pace.rounds * TURNS {
        for (index, turns) in turns.iter_mut().enumerate() {
            turns.push(turn(index).await?);
        }
    }
    Ok((turns.iter().map(|own| Sample::of(own, &turns[0]))).collect())
}

impl Load {
    /// Any failed request is an error.
    pub(crate) async fn turn(&self, proxy: Option<&Proxy>, pace: Pace) -> Result<Turn> {
        let progress = Arc::new(Progress::default());
        let clients = (0..self.connections).map(|_| self.clone().run(Arc::clone(&progress)));
        let clients: JoinSet<_> = clients.collect();
        let read = || {
            let cpu = proxy.map_or(Ok(Duration::ZERO), Proxy::cpu_time)?;
            let times = (Instant::now(), cpu, cpu_time(std::process::id())?);
            anyhow::Ok((progress.answered.load(Relaxed), times))
        };
        let began = Instant::now();
        while progress.warm_clients.load(Relaxed) < self.connections
            && began.elapsed() < WARM_UP_MAX
        {
            sleep(WARM_UP_POLL).await;
        }
        let (answered_before, before) = read()?;
        progress.times().clear();
        sleep(pace.time / TURNS).await;
        let (answered, after) = read()?;
        progress.is_over.store(true, Relaxed);
        finish(clients).await?;
        proxy.map_or(Ok(()), Proxy::follow_log)?;
        ensure!(answered > answered_before, "no request was answered");
        let count = (answered - answered_before) as f64;
        let us_each = |time: Duration| time.as_secs_f64() * 1e6 / count;
        let times = std::mem::take(&mut *progress.times());
        Ok(Turn {
            requests: count,
            p99_us: if times.is_empty() {
                f64::NAN
            } else {
                percentile(times, 99)
            },
            requests_per_s: count / (after.0 - before.0).as_secs_f64(),
            cpu_us: us_each(after.1.saturating_sub(before.1)),
            load_cpu_us: us_each(after.2.saturating_sub(before.2)),
        })
    }

    async fn run(self, progress: Arc<Progress>) -> Result<()> {
        let (door, first) = (&self.door, &self.requests[0]);
        let goes_on = || !progress.is_over.load(Relaxed);
        let next = || &self.requests[self.begun.fetch_add(1, Relaxed) % self.requests.len()];
        let mut own = 0;
        let mut count = |responses| {
            progress.answered.fetch_add(responses, Relaxed);
            if own < WARM_UP_RESPONSES && own + responses >= WARM_UP_RESPONSES {
                progress.warm_clients.fetch_add(1, Relaxed);
            }
            own += responses;
        };
        match self.manner {
            Manner::Kept => {
                let mut connection = Http1::open(door, first).await?;
                while goes_on() {
                    let began = self.is_timed.then(Instant::now);
                    connection.get(next()).await?;
                    if let Some(began) = began {
                        progress.times().push(began.elapsed().as_secs_f64() * 1e6);
                    }
                    count(1);
                }
            }
            Manner::New => {
                while goes_on() {
                    Http1::get_once(door, next()).await?;
                    count(1);
                }
            }
            Manner::Http2 { streams } => {
                let mut connection = Http2::open(door, first, streams).await?;
                while goes_on() {
                    count(connection.step(streams).await?);
                }
                connection.finish().await?;
                self.begun.fetch_add(connection.begun(), Relaxed);
            }
        }
        Ok(())
    }
}

/// The results of clients that are about to end.
pub(crate) async fn finish<T: 'static>(clients: JoinSet<Result<T>>) -> Result<Vec<T>> {
    let results = timeout(FINISH_MAX, clients.join_all()).await;
    (results.context("an answer is missing")?.into_iter()).collect()
}
