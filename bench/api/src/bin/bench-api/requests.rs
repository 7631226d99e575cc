//! Requests per second, from clients that each send the next request when they have the last answer.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bench_api::{Call, Connection, Control, Login};
use serde::Serialize;
use serde_json::json;
use testbed::table::{Table, grouped};
use tokio::task::JoinSet;

use crate::setting::{CLIENTS, MAPS, Setting, config_map, fill};
use crate::watchers::percentile_ms;

/// The collection that is listed, and the number of its objects.
const LISTED: (&str, usize) = ("/api/v1/namespaces/kube-public/configmaps", 4_000);

/// Makes every write a change, and every new name unique.
static SERIAL: AtomicU64 = AtomicU64::new(1);

/// How long, and how often, each rate is measured.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    pub(crate) time: Duration,
    pub(crate) rounds: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Verb {
    /// `/livez`: TLS, HTTP and the clients alone.
    Floor,
    Get,
    List,
    Update,
    Patch,
    Apply,
    Create,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rate {
    pub(crate) verb: Verb,
    pub(crate) per_second: u64,
    p99_ms: f64,
    /// The member's CPU time for one request, including the work that follows its answer.
    pub(crate) cpu_us: f64,
}

/// What the clients did in one or more rounds.
#[derive(Default)]
pub(crate) struct Sample {
    latencies: Vec<Duration>,
    elapsed: Duration,
    cpu_time: Duration,
}

impl Sample {
    pub(crate) fn add(&mut self, other: Self) {
        self.latencies.extend(other.latencies);
        self.elapsed += other.elapsed;
        self.cpu_time += other.cpu_time;
    }

    pub(crate) fn rate(mut self, verb: Verb) -> Rate {
        let requests = self.latencies.len() as f64;
        Rate {
            verb,
            per_second: (requests / self.elapsed.as_secs_f64()) as u64,
            p99_ms: percentile_ms(&mut self.latencies, 99),
            cpu_us: self.cpu_time.as_secs_f64() * 1e6 / requests,
        }
    }
}

impl Verb {
    /// Creates come last, because they fill the store.
    const ALL: [Self; 7] = [
        Self::Floor,
        Self::Get,
        Self::List,
        Self::Update,
        Self::Patch,
        Self::Apply,
        Self::Create,
    ];

    /// The title, the aim, and the rate that Kubernetes 1.36 with etcd reached on 2 cores in another run.
    pub(crate) const fn facts(self) -> (&'static str, Option<(u64, u64)>) {
        match self {
            Self::Floor => ("floor: /livez", None),
            Self::Get => ("get", Some((25_000, 2_052))),
            Self::List => ("list of 4,000", Some((200, 18))),
            Self::Update => ("update", Some((3_500, 711))),
            Self::Patch => ("merge patch", Some((3_500, 571))),
            Self::Apply => ("server-side apply", Some((3_000, 521))),
            Self::Create => ("create", Some((4_000, 824))),
        }
    }

    /// The next request of a client. Each client has an object of its own.
    fn call(self, client: usize) -> Call {
        let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
        let name = format!("map-{client}");
        let path = format!("{MAPS}/{name}");
        let object = |name: &str| config_map(name, serial);
        match self {
            Self::Floor => Call::get("/livez"),
            Self::Get => Call::get(path),
            Self::List => Call::get(LISTED.0),
            Self::Update => Call::put(path, object(&name)),
            Self::Patch => Call::patch(path, json!({"data": {"serial": serial.to_string()}})),
            Self::Apply => Call::apply(&path, object(&name)),
            Self::Create => Call::post(MAPS, object(&format!("new-{serial}"))),
        }
    }
}

/// Measures each verb on a new member.
pub(crate) fn measure(pace: Pace) -> Result<Vec<Rate>> {
    Setting::Plain.run(async |control, login| {
        fill(login, MAPS, CLIENTS).await?;
        fill(login, LISTED.0, LISTED.1).await?;
        let mut rates = Vec::new();
        for verb in Verb::ALL {
            eprintln!("measure: {}", verb.facts().0);
            let mut rounds = Vec::new();
            for _ in 0..pace.rounds {
                rounds.push(round(control, login, verb, pace.time).await?.rate(verb));
            }
            rounds.sort_by_key(|rate| rate.per_second);
            rates.push(rounds.swap_remove(rounds.len() / 2));
        }
        Ok(rates)
    })
}

pub(crate) async fn round(
    control: &Control,
    login: &Login,
    verb: Verb,
    time: Duration,
) -> Result<Sample> {
    let mut connections = Vec::new();
    for _ in 0..CLIENTS {
        connections.push(Connection::open(login).await?);
    }
    let (cpu_before, begun) = (control.cpu_time()?, Instant::now());
    let mut clients = JoinSet::new();
    for (client, mut connection) in connections.into_iter().enumerate() {
        clients.spawn(async move {
            let mut times = Vec::new();
            while begun.elapsed() < time {
                let (call, sent) = (verb.call(client), Instant::now());
                connection.send(call).await?;
                times.push(sent.elapsed());
            }
            anyhow::Ok(times)
        });
    }
    let mut times = Vec::new();
    while let Some(ended) = clients.join_next().await {
        times.extend(ended.context("a client has panicked")??);
    }
    Ok(Sample {
        latencies: times,
        elapsed: begun.elapsed(),
        cpu_time: control.cpu_time()? - cpu_before,
    })
}

pub(crate) fn table(rates: &[Rate]) -> Table {
    let columns = [
        "request",
        "per s",
        "p99 ms",
        "CPU µs",
        "aim",
        "Kubernetes 1.36",
    ];
    let mut table = Table::new("Requests of 16 clients", columns);
    for rate in rates {
        let (title, figures) = rate.verb.facts();
        let (aim, peer) = figures.unzip();
        table.add([
            title.to_owned(),
            grouped(rate.per_second),
            format!("{:.1}", rate.p99_ms),
            grouped(rate.cpu_us.round() as u64),
            aim.map(grouped).unwrap_or_default(),
            peer.map(grouped).unwrap_or_default(),
        ]);
    }
    table
}
