//! The memory of an idle proxy, and of its idle clients.

use std::time::Duration;

use anyhow::{Context, Result};
use bench_figures::table::Table;
use serde::Serialize;
use tokio::time::{sleep, timeout};

use crate::{
    client::{Http1, Http2, Request},
    proxies::{Bench, Kind, Protocol, Proxy},
};

/// The silence after which a proxy and its clients count as idle.
const REST: Duration = Duration::from_secs(2);
/// Less than the time after which the proxies close idle connections.
const TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Serialize)]
pub(crate) struct Footprint {
    proxy: Kind,
    /// Resident, with the pages of its program and libraries.
    idle_mb: f64,
    /// The growth of its anonymous memory, for a client that has had one response. The kernel's sockets do not count.
    tls_client_kib: f64,
    http2_client_kib: f64,
}

pub(crate) async fn measure(bench: &Bench, kinds: &[Kind], clients: u32) -> Result<Vec<Footprint>> {
    let mut all = Vec::new();
    for &kind in kinds {
        eprintln!("measure: the memory of {}", kind.name());
        // A process for each, so that no clients reuse the memory of others.
        let (first, second) = (bench.start(kind).await?, bench.start(kind).await?);
        sleep(REST).await;
        let idle_mb = first.memory_kib("VmRSS")? * 1024.0 / 1e6;
        let request = Request::small(false);
        let tls = async || {
            let mut connection = Http1::open(&first.door(Protocol::Tls), &request).await?;
            connection.get(&request).await?;
            Ok(connection)
        };
        let http2 = async || {
            let mut connection = Http2::open(&second.door(Protocol::Http2), &request, 1).await?;
            connection.step(1).await?;
            connection.finish().await?;
            Ok(connection)
        };
        all.push(Footprint {
            proxy: kind,
            idle_mb,
            tls_client_kib: client_kib(&first, clients, tls).await?,
            http2_client_kib: client_kib(&second, clients, http2).await?,
        });
    }
    Ok(all)
}

async fn client_kib<T>(
    proxy: &Proxy,
    count: u32,
    open: impl AsyncFn() -> Result<T>,
) -> Result<f64> {
    let measuring = async {
        let before = proxy.memory_kib("RssAnon")?;
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(open().await?);
        }
        sleep(REST).await;
        anyhow::Ok((proxy.memory_kib("RssAnon")? - before) / f64::from(count))
    };
    let measured = timeout(TIME_MAX, measuring).await;
    let measured = measured.context("the clients took too long: lower --clients");
    measured.flatten().with_context(|| proxy.describe())
}

pub(crate) fn table(all: &[Footprint]) -> Table {
    let columns = [
        "",
        "idle, MB",
        "idle TLS client, KiB",
        "idle HTTP/2 client, KiB",
    ];
    let mut table = Table::new("Memory", columns);
    for one in all {
        let figures = [one.idle_mb, one.tls_client_kib, one.http2_client_kib];
        let figures = figures.map(|figure| format!("{figure:.1}"));
        table.add([one.proxy.name().to_owned()].into_iter().chain(figures));
    }
    table
}
