//! Fast clients beside slow ones: their rate and p99, and the proxy's memory.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use bench_figures::{
    percentile,
    table::{Table, grouped},
};
use clap::ValueEnum;
use serde::Serialize;
use tokio::{
    task::JoinSet,
    time::{interval, sleep},
};

use crate::{
    backend::HUGE_PATH,
    client::{Door, Habit, Http1, Http2, Request, Trickle},
    proxies::{Bench, Kind, Protocol, Proxy},
    rates::{Row, with_lead},
    sample::{Load, Pace, Sample, Turn, finish, take_turns},
    tls::HOST,
};

/// A slow client takes a step once in so many ticks, and only during its proxy's turns.
const TICKS_PER_STEP: usize = 100;
const TICK: Duration = Duration::from_millis(1);
/// The clients begin with fewer steps than this, so that their requests end at different times.
const HEAD_START_STEPS: usize = 16;
const SETTLE_POLL: Duration = Duration::from_millis(100);
const SETTLE_POLLS_MAX: usize = 30;

/// The slow clients of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Crowd {
    None,
    HttpReaders,
    TlsReaders,
    Http2Readers,
    Heads,
    Bodies,
}

#[derive(Serialize)]
pub(crate) struct Beside {
    crowd: Crowd,
    proxies: BTreeMap<Kind, Figures>,
}

#[derive(Serialize)]
struct Figures {
    fast: Sample,
    /// The median over the turns, with the pages of the program and its libraries, and without the kernel's sockets.
    resident_mb: f64,
    /// The growth of the anonymous memory, for one slow client.
    client_kib: f64,
    /// The rate of one slow client. A proxy that starves them would look fast.
    client_bytes_per_s: f64,
}

/// A proxy with its clients.
struct Side<'a> {
    proxy: &'a Proxy,
    fast: Load,
    trickles: Vec<Arc<Trickle>>,
    clients: JoinSet<Result<()>>,
    ticks: usize,
    kib_before: f64,
    /// After each turn: all resident memory, and the anonymous part of it.
    kib: Vec<[f64; 2]>,
}

impl Crowd {
    fn title(self) -> &'static str {
        match self {
            Self::None => "no slow client",
            Self::HttpReaders => "200 readers, HTTP",
            Self::TlsReaders => "200 readers, TLS",
            Self::Http2Readers => "200 readers, HTTP/2",
            Self::Heads => "1,000 senders of heads",
            Self::Bodies => "1,000 senders of bodies",
        }
    }

    /// How many they are, and what each does again and again.
    fn task(self) -> (usize, Protocol, Habit, Request) {
        let huge = Request::new(HOST, HUGE_PATH, false);
        let sends = |piece_bytes| Habit::Sends { piece_bytes };
        match self {
            Self::None => (0, Protocol::Http, Habit::Reads, huge),
            Self::HttpReaders => (200, Protocol::Http, Habit::Reads, huge),
            Self::TlsReaders => (200, Protocol::Tls, Habit::Reads, huge),
            Self::Http2Readers => (200, Protocol::Http2, Habit::Reads, huge),
            // Four steps, which fit into the 10 s that a proxy allows for a head.
            Self::Heads => (1_000, Protocol::Http, sends(32), Request::small(false)),
            Self::Bodies => (1_000, Protocol::Http, sends(512), Request::upload()),
        }
    }
}

pub(crate) async fn measure(
    bench: &Bench,
    kinds: &[Kind],
    crowds: &[Crowd],
    pace: Pace,
) -> Result<Vec<Beside>> {
    let mut all = Vec::new();
    for &crowd in crowds {
        eprintln!("measure: beside {}", crowd.title());
        // New processes, so that no clients reuse the memory of others.
        let proxies = bench.start_all(kinds).await?;
        let mut sides = Vec::new();
        for proxy in &proxies {
            let side = Side::open(proxy, crowd, pace).await;
            sides.push(side.with_context(|| proxy.describe())?);
        }
        let samples = take_turns(sides.len(), pace, async |index| {
            let turn = sides[index].turn(pace).await;
            turn.with_context(|| proxies[index].describe())
        })
        .await?;
        // The last head of one proxy's clients must not wait while another proxy's clients finish.
        let figures = sides.iter().zip(samples).map(|(side, fast)| side.end(fast));
        let proxies = kinds.iter().copied().zip(figures).collect();
        for Side { proxy, clients, .. } in sides {
            finish(clients).await.with_context(|| proxy.describe())?;
        }
        all.push(Beside { crowd, proxies });
    }
    Ok(all)
}

impl<'a> Side<'a> {
    async fn open(proxy: &'a Proxy, crowd: Crowd, pace: Pace) -> Result<Self> {
        let mut fast = Row::HttpKept.load(proxy.door(Protocol::Http));
        fast.is_timed = true;
        fast.turn(Some(proxy), pace).await?;
        let kib_before = proxy.memory_kib("RssAnon")?;
        let (count, protocol, habit, request) = crowd.task();
        let (mut trickles, mut clients) = (Vec::new(), JoinSet::new());
        for index in 0..count {
            let trickle = Arc::new(Trickle::new(habit, index % HEAD_START_STEPS));
            let door = Door {
                trickle: Some(Arc::clone(&trickle)),
                ..proxy.door(protocol)
            };
            trickles.push(Arc::clone(&trickle));
            if protocol == Protocol::Http2 {
                let connection = Http2::open(&door, &request, 1).await?;
                clients.spawn(repeat_http2(connection, trickle));
            } else {
                let connection = Http1::open(&door, &request).await?;
                clients.spawn(repeat_http1(connection, request.clone(), trickle));
            }
        }
        settle(proxy).await?;
        Ok(Self {
            proxy,
            fast,
            trickles,
            clients,
            ticks: 0,
            kib_before,
            kib: Vec::new(),
        })
    }

    async fn turn(&mut self, pace: Pace) -> Result<Turn> {
        let turn = tokio::select! {
            turn = self.fast.turn(Some(self.proxy), pace) => turn?,
            never = allow_steps(&self.trickles, &mut self.ticks) => match never {},
        };
        if let Some(ended) = self.clients.try_join_next() {
            ended?.context("a slow client has failed")?;
        }
        let kib = |field| self.proxy.memory_kib(field);
        self.kib.push([kib("VmRSS")?, kib("RssAnon")?]);
        Ok(turn)
    }

    /// The slow clients now finish their requests at full speed, so that their responses are checked too.
    fn end(&self, fast: Sample) -> Figures {
        self.trickles.iter().for_each(|trickle| trickle.end());
        let [resident, anonymous] =
            [0, 1].map(|part| percentile(self.kib.iter().map(|kib| kib[part]), 50));
        let each = |sum: f64| match self.trickles.len() {
            0 => 0.0,
            count => sum / count as f64,
        };
        let bytes: usize = self.trickles.iter().map(|trickle| trickle.bytes()).sum();
        Figures {
            fast,
            resident_mb: resident * 1024.0 / 1e6,
            client_kib: each(anonymous - self.kib_before),
            client_bytes_per_s: each(bytes as f64) / (self.ticks as f64 * TICK.as_secs_f64()),
        }
    }
}

/// Waits while the slow clients' first requests fill the buffers, which would take a whole turn of the fast ones.
async fn settle(proxy: &Proxy) -> Result<()> {
    for _ in 0..SETTLE_POLLS_MAX {
        let before = proxy.cpu_time()?;
        sleep(SETTLE_POLL).await;
        if proxy.cpu_time()?.saturating_sub(before) < SETTLE_POLL / 100 {
            break;
        }
    }
    Ok(())
}

/// Spreads the clients' steps evenly over the time.
async fn allow_steps(trickles: &[Arc<Trickle>], ticks: &mut usize) -> Infallible {
    let mut clock = interval(TICK);
    loop {
        clock.tick().await;
        let due = trickles.iter().skip(*ticks % TICKS_PER_STEP);
        (due.step_by(TICKS_PER_STEP)).for_each(|trickle| trickle.allow_step());
        *ticks += 1;
    }
}

async fn repeat_http1(mut connection: Http1, request: Request, own: Arc<Trickle>) -> Result<()> {
    while !own.has_ended() {
        connection.get(&request).await?;
    }
    Ok(())
}

async fn repeat_http2(mut connection: Http2, own: Arc<Trickle>) -> Result<()> {
    while !own.has_ended() {
        connection.step(1).await?;
    }
    connection.finish().await
}

pub(crate) fn tables(all: &[Beside]) -> [Table; 5] {
    let whole = |figure: f64| grouped(figure.round() as u64);
    [
        table(
            "Fast requests a second, beside slow clients (in brackets: Fairlead's, divided by this)",
            all,
            |one| whole(one.fast.requests_per_s),
            |ours, theirs| ours.fast.rate_ratio / theirs.fast.rate_ratio,
        ),
        table(
            "Their p99, µs (in brackets: this, divided by Fairlead's)",
            all,
            |one| whole(one.fast.p99_us),
            |ours, theirs| theirs.fast.p99_ratio / ours.fast.p99_ratio,
        ),
        table(
            "The proxy's memory, MB (in brackets: this, divided by Fairlead's)",
            all,
            |one| format!("{:.1}", one.resident_mb),
            |ours, theirs| theirs.resident_mb / ours.resident_mb,
        ),
        table(
            "Its growth for one slow client, KiB (in brackets: this, divided by Fairlead's)",
            all.iter().filter(|row| row.crowd != Crowd::None),
            |one| format!("{:.1}", one.client_kib),
            |ours, theirs| theirs.client_kib / ours.client_kib,
        ),
        table(
            "One slow client's bytes a second (in brackets: Fairlead's, divided by this)",
            all.iter().filter(|row| row.crowd != Crowd::None),
            |one| whole(one.client_bytes_per_s),
            |ours, theirs| ours.client_bytes_per_s / theirs.client_bytes_per_s,
        ),
    ]
}

fn table<'a>(
    title: &'static str,
    rows: impl IntoIterator<Item = &'a Beside>,
    figure: impl Fn(&Figures) -> String,
    lead: impl Fn(&Figures, &Figures) -> f64,
) -> Table {
    let rows = Vec::from_iter(rows);
    let kinds = rows.iter().take(1).flat_map(|row| row.proxies.keys());
    let mut table = Table::new(title, [""].into_iter().chain(kinds.map(|kind| kind.name())));
    for row in rows {
        let cells = with_lead(&row.proxies, &figure, &lead);
        table.add([row.crowd.title().to_owned()].into_iter().chain(cells));
    }
    table
}
