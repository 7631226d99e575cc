//! Requests a second under full load, and the proxy's CPU time for each.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use anyhow::{Context, Result};
use bench_figures::table::{Table, grouped};
use clap::ValueEnum;
use serde::Serialize;

use crate::{
    backend::LARGE_PATH,
    client::{Door, Request},
    proxies::{Bench, Kind, Protocol},
    relay,
    sample::{Load, Manner, Pace, Sample, compare},
    tls::HOST,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Row {
    HttpKept,
    HttpNew,
    TlsKept,
    TlsNew,
    Http2,
    HttpDownload,
    TlsDownload,
    Http2Download,
}

/// The medians of one row.
#[derive(Serialize)]
pub(crate) struct Rates {
    row: Row,
    /// The backend itself, which speaks only plain HTTP/1.1. For the download with TLS, the relay.
    floor: Option<Sample>,
    proxies: BTreeMap<Kind, Sample>,
}

impl Row {
    /// The usual rows with two workers, and with access logs.
    pub(crate) const WITH_WORKERS: [Self; 5] = [
        Self::HttpKept,
        Self::HttpNew,
        Self::TlsNew,
        Self::Http2,
        Self::TlsDownload,
    ];
    pub(crate) const WITH_LOGS: [Self; 3] = [Self::HttpKept, Self::TlsKept, Self::Http2];

    fn title(self) -> &'static str {
        match self {
            Self::HttpKept => "HTTP, kept",
            Self::HttpNew => "HTTP, new connections",
            Self::TlsKept => "TLS, kept",
            Self::TlsNew => "TLS, new connections",
            Self::Http2 => "HTTP/2 over TLS",
            Self::HttpDownload => "1 MiB, HTTP",
            Self::TlsDownload => "1 MiB, TLS",
            Self::Http2Download => "1 MiB, HTTP/2",
        }
    }

    fn protocol(self) -> Protocol {
        match self {
            Self::HttpKept | Self::HttpNew | Self::HttpDownload => Protocol::Http,
            Self::TlsKept | Self::TlsNew | Self::TlsDownload => Protocol::Tls,
            Self::Http2 | Self::Http2Download => Protocol::Http2,
        }
    }

    /// 64 small requests at a time, or 8 large ones.
    pub(crate) fn load(self, door: Door) -> Load {
        let (small, large) = (Request::small(false), Request::new(HOST, LARGE_PATH, false));
        let (manner, connections, request) = match self {
            Self::HttpKept | Self::TlsKept => (Manner::Kept, 64, small),
            Self::HttpNew | Self::TlsNew => (Manner::New, 64, Request::small(true)),
            Self::Http2 => (Manner::Http2 { streams: 8 }, 8, small),
            Self::HttpDownload | Self::TlsDownload => (Manner::Kept, 8, large),
            Self::Http2Download => (Manner::Http2 { streams: 2 }, 4, large),
        };
        Load {
            door,
            manner,
            connections,
            requests: [request].into(),
            begun: Arc::default(),
            is_timed: false,
        }
    }
}

pub(crate) async fn measure(
    bench: &Bench,
    kinds: &[Kind],
    rows: &[Row],
    pace: Pace,
) -> Result<Vec<Rates>> {
    let mut all = Vec::new();
    for &row in rows {
        eprintln!("measure: {}", row.title());
        let proxies = bench.start_all(kinds).await?;
        let mut loads: Vec<_> = (proxies.iter())
            .map(|proxy| (Some(proxy), row.load(proxy.door(row.protocol()))))
            .collect();
        if row.protocol() == Protocol::Http {
            loads.push((None, row.load(Door::FLOOR)));
        } else if row == Row::TlsDownload {
            loads.push((None, row.load(relay::start(bench).await?)));
        }
        let samples = compare(&loads, pace).await?;
        for (proxy, (_, load)) in proxies.iter().zip(&loads) {
            let checked = proxy.check_log(load.begun.load(Relaxed), &load.requests[0].path);
            checked.await.with_context(|| proxy.describe())?;
        }
        all.push(Rates {
            row,
            floor: samples.get(proxies.len()).copied(),
            proxies: (proxies.iter().map(|proxy| proxy.kind))
                .zip(samples)
                .collect(),
        });
    }
    Ok(all)
}

/// `title` says how the proxies are set up.
pub(crate) fn tables(title: &'static str, all: &[Rates]) -> [Table; 3] {
    let rate = |sample: &Sample| grouped(sample.requests_per_s.round() as u64);
    let lead = |ours: &Sample, theirs: &Sample| ours.rate_ratio / theirs.rate_ratio;
    let speeds = table(
        title,
        all,
        ("floor", |rates| {
            let floor = rates.floor.as_ref()?;
            Some(match rates.proxies.get(&Kind::Fairlead) {
                Some(ours) => format!("{} ({:.2})", rate(floor), lead(ours, floor)),
                None => rate(floor),
            })
        }),
        rate,
        lead,
    );
    let costs = table(
        "The proxy's CPU time for a request, µs (in brackets: this, divided by Fairlead's)",
        all,
        ("client and backend", |rates| {
            let first = rates.proxies.values().next()?;
            Some(format!("{:.1}", first.load_cpu_us))
        }),
        |sample| format!("{:.1}", sample.cpu_us),
        |ours, theirs| theirs.cpu_ratio / ours.cpu_ratio,
    );
    let yields = table(
        "Requests for a second of the proxy's CPU time (in brackets: Fairlead's, divided by this)",
        all,
        ("Fairlead's CPUs", |rates| {
            let ours = rates.proxies.get(&Kind::Fairlead)?;
            Some(format!("{:.2}", ours.requests_per_s * ours.cpu_us / 1e6))
        }),
        |sample| grouped(sample.requests_per_cpu_s.round() as u64),
        |ours, theirs| ours.requests_per_cpu_s / theirs.requests_per_cpu_s,
    );
    [speeds, costs, yields]
}

/// A column for each proxy, and a last one.
fn table(
    title: &'static str,
    all: &[Rates],
    (last_title, last): (&str, impl Fn(&Rates) -> Option<String>),
    figure: impl Fn(&Sample) -> String,
    lead: impl Fn(&Sample, &Sample) -> f64,
) -> Table {
    let kinds = all.iter().take(1).flat_map(|rates| rates.proxies.keys());
    let names = kinds.map(|kind| kind.name());
    let mut table = Table::new(title, [""].into_iter().chain(names).chain([last_title]));
    for rates in all {
        let mut cells = vec![rates.row.title().to_owned()];
        cells.extend(with_lead(&rates.proxies, &figure, &lead));
        cells.push(last(rates).unwrap_or_default());
        table.add(cells);
    }
    table
}

/// Each proxy's figure. A peer's is followed by Fairlead's lead over it.
pub(crate) fn with_lead<T>(
    proxies: &BTreeMap<Kind, T>,
    figure: impl Fn(&T) -> String,
    lead: impl Fn(&T, &T) -> f64,
) -> impl Iterator<Item = String> {
    let ours = proxies.get(&Kind::Fairlead);
    proxies.iter().map(move |(kind, own)| match ours {
        Some(ours) if *kind != Kind::Fairlead => {
            format!("{} ({:.2})", figure(own), lead(ours, own))
        }
        Some(_) | None => figure(own),
    })
}
