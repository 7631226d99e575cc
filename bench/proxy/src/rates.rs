//! Requests a second under full load, and the proxy's CPU time for each.

use std::{collections::BTreeMap, sync::Arc};

use anyhow::Result;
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
        }
    }
}

pub(crate) async fn measure(
    bench: &Bench,
    kinds: &[Kind],
    rows: &[Row],
    pace: Pace,
) -> Result<Vec<Rates>> {
    let proxies = bench.start_all(kinds).await?;
    let mut all = Vec::new();
    for &row in rows {
        eprintln!("measure: {}", row.title());
        let mut loads: Vec<_> = (proxies.iter())
            .map(|proxy| (Some(proxy), row.load(proxy.door(row.protocol()))))
            .collect();
        if row.protocol() == Protocol::Http {
            loads.push((None, row.load(Door::FLOOR)));
        } else if row == Row::TlsDownload {
            loads.push((None, row.load(relay::start(bench).await?)));
        }
        let samples = compare(&loads, pace).await?;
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

pub(crate) fn tables(all: &[Rates]) -> [Table; 2] {
    let rate = |sample: &Sample| grouped(sample.requests_per_s.round() as u64);
    let lead = |ours: &Sample, theirs: &Sample| ours.rate_ratio / theirs.rate_ratio;
    let speeds = table(
        "Requests a second (in brackets: Fairlead's, divided by this)",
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
    [speeds, costs]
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
        for (kind, sample) in &rates.proxies {
            cells.push(match rates.proxies.get(&Kind::Fairlead) {
                Some(ours) if *kind != Kind::Fairlead => {
                    format!("{} ({:.2})", figure(sample), lead(ours, sample))
                }
                Some(_) | None => figure(sample),
            });
        }
        cells.push(last(rates).unwrap_or_default());
        table.add(cells);
    }
    table
}
