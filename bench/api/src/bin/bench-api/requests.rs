//! Requests per second, from clients that each send the next request when they have the last response.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench_api::{Call, Login, Wire, cpu_time};
use clap::ValueEnum;
use serde::Serialize;
use serde_json::json;
use testbed::NetNs;
use testbed::table::{Table, grouped};
use tokio::task::JoinSet;

use crate::setting::{CLIENTS, LIMITED, MAPS, Member, Setting, config_map, fill};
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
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
    /// A create under a ResourceQuota.
    Quota,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rate {
    pub(crate) verb: Verb,
    pub(crate) per_second: u64,
    pub(crate) p99_ms: f64,
    /// The servers' CPU time for one request, including the work that follows its response.
    pub(crate) cpu_us: f64,
}

/// The members of one cluster. The clients spread evenly over them.
pub(crate) struct Servers<'a> {
    pub(crate) host: &'a NetNs,
    pub(crate) logins: Vec<Login>,
    pub(crate) process_ids: Vec<u32>,
    /// Several kube-apiservers answer 409 when they compete for a quota. Their clients then repeat the request.
    pub(crate) may_conflict: bool,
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

    /// Those of `all` that the user has chosen. No choice means all.
    pub(crate) fn among(all: &[Self], chosen: &[Self]) -> Vec<Self> {
        let is_chosen = |verb: &Self| chosen.is_empty() || chosen.contains(verb);
        all.iter().copied().filter(is_chosen).collect()
    }

    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Floor => "floor: /livez",
            Self::Get => "get",
            Self::List => "list of 4,000",
            Self::Update => "update",
            Self::Patch => "merge patch",
            Self::Apply => "server-side apply",
            Self::Create => "create",
            Self::Quota => "create under a quota",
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
            Self::Quota => Call::post(
                format!("/api/v1/namespaces/{LIMITED}/configmaps"),
                object(&format!("new-{serial}")),
            ),
        }
    }
}

impl<'a> Servers<'a> {
    pub(crate) fn of(member: &'a Member) -> Self {
        Self {
            host: member.control.host(),
            logins: vec![member.login.clone()],
            process_ids: member.control.process_ids(),
            may_conflict: false,
        }
    }

    /// Sends requests of one kind for a time. All clients share one thread, so none needs a wake-up from another.
    pub(crate) fn round(&self, verb: Verb, time: Duration) -> Result<Sample> {
        self.host.run(|| {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build()?;
            runtime.block_on(self.send(verb, time))
        })?
    }

    async fn send(&self, verb: Verb, time: Duration) -> Result<Sample> {
        let mut wires = Vec::new();
        for login in self.logins.iter().cycle().take(CLIENTS) {
            wires.push(Wire::open(login).await?);
        }
        let (cpu_before, begun) = (self.cpu_time()?, Instant::now());
        let (mut clients, may_conflict) =
            (JoinSet::new(), self.may_conflict && verb == Verb::Quota);
        for (client, mut wire) in wires.into_iter().enumerate() {
            clients.spawn(async move {
                let mut times = Vec::new();
                while times.is_empty() || begun.elapsed() < time {
                    let (call, sent) = (verb.call(client), Instant::now());
                    let mut code = wire.send(&call).await?;
                    while may_conflict && code == 409 {
                        code = wire.send(&call).await?;
                    }
                    ensure!(
                        (200..300).contains(&code),
                        "{}: status {code}",
                        verb.title()
                    );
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
            cpu_time: self.cpu_time()? - cpu_before,
        })
    }

    fn cpu_time(&self) -> Result<Duration> {
        self.process_ids.iter().copied().map(cpu_time).sum()
    }
}

/// Measures each verb on a new member.
pub(crate) fn measure(chosen: &[Verb], pace: Pace) -> Result<Vec<Rate>> {
    let member = Setting::Plain.start()?;
    member.run(async |_, login| {
        fill(login, MAPS, CLIENTS).await?;
        fill(login, LISTED.0, LISTED.1).await
    })?;
    let (servers, mut rates) = (Servers::of(&member), Vec::new());
    for verb in Verb::among(&Verb::ALL, chosen) {
        eprintln!("measure: {}", verb.title());
        let rounds = (0..pace.rounds).map(|_| servers.round(verb, pace.time));
        rates.push(median(rounds.collect::<Result<_>>()?, verb));
    }
    Ok(rates)
}

/// The round with the median rate.
pub(crate) fn median(rounds: Vec<Sample>, verb: Verb) -> Rate {
    let mut rates = Vec::from_iter(rounds.into_iter().map(|round| round.rate(verb)));
    rates.sort_by_key(|rate| rate.per_second);
    rates[rates.len() / 2]
}

pub(crate) fn table(rates: &[Rate]) -> Table {
    let columns = ["request", "per s", "p99 ms", "CPU µs"];
    let mut table = Table::new("Requests of 16 clients", columns);
    for rate in rates {
        table.add([
            rate.verb.title().to_owned(),
            grouped(rate.per_second),
            format!("{:.1}", rate.p99_ms),
            grouped(rate.cpu_us.round() as u64),
        ]);
    }
    table
}
