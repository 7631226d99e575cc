//! The time from sending a change until each of many watchers has its event.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bench_api::{Call, Connection};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde::Serialize;
use testbed::table::{Table, grouped};
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use crate::setting::{MAPS, Setting, config_map};

const CHANGES: usize = 100;
/// 20 changes a second.
const PAUSE: Duration = Duration::from_millis(50);
/// An event that takes longer counts as lost.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Delays {
    watchers: u32,
    p50_ms: f64,
    p99_ms: f64,
}

pub(crate) fn measure(watchers: u32) -> Result<Delays> {
    // The member inherits the limit.
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
    let mut delays = Setting::Plain.run(async |_, login| {
        eprintln!("measure: {watchers} watchers");
        let mut writer = Connection::open(login).await?;
        let created = writer.json(Call::post(MAPS, config_map("map", 0))).await?;
        let revision = created["metadata"]["resourceVersion"].as_str();
        let revision = revision.context("an object has a resourceVersion")?;
        // The selector leaves out the ConfigMap that a controller may still be creating.
        let watch =
            format!("{MAPS}?watch&resourceVersion={revision}&fieldSelector=metadata.name=map");
        let mut tasks = JoinSet::new();
        for _ in 0..watchers {
            let mut connection = Connection::open(login).await?;
            tasks.spawn(arrivals(connection.begin(Call::get(&watch)).await?));
        }
        let (mut pace, mut sent) = (interval(PAUSE), Vec::new());
        for serial in 1..=CHANGES as u64 {
            pace.tick().await;
            sent.push(Instant::now());
            let change = Call::put(format!("{MAPS}/map"), config_map("map", serial));
            writer.send(change).await?;
        }
        let mut delays = Vec::new();
        while let Some(ended) = tasks.join_next().await {
            let arrivals = ended.context("a watcher has panicked")??;
            delays.extend(arrivals.iter().zip(&sent).map(|(came, sent)| *came - *sent));
        }
        Ok(delays)
    })?;
    Ok(Delays {
        watchers,
        p50_ms: percentile_ms(&mut delays, 50),
        p99_ms: percentile_ms(&mut delays, 99),
    })
}

/// The time at which each event was complete.
async fn arrivals(mut watch: Incoming) -> Result<Vec<Instant>> {
    let mut arrivals = Vec::new();
    while arrivals.len() < CHANGES {
        let frame = timeout(TIMEOUT, watch.frame()).await;
        let frame = frame.ok().flatten().context("an event was lost")??;
        let bytes = frame.data_ref().into_iter().flatten();
        arrivals.extend(bytes.filter(|byte| **byte == b'\n').map(|_| Instant::now()));
    }
    Ok(arrivals)
}

pub(crate) fn percentile_ms(times: &mut [Duration], percent: usize) -> f64 {
    let (_, time, _) = times.select_nth_unstable(times.len() * percent / 100);
    time.as_secs_f64() * 1e3
}

impl Delays {
    pub(crate) fn table(&self) -> Table {
        let columns = ["watchers", "p50 ms", "p99 ms"];
        let mut table = Table::new(
            "From a change to its event, at 20 changes a second",
            columns,
        );
        table.add([
            grouped(self.watchers.into()),
            format!("{:.1}", self.p50_ms),
            format!("{:.1}", self.p99_ms),
        ]);
        table
    }
}
