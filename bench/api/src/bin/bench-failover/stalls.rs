//! The slowest write while one member writes and removes large files on the disk of its log.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench_api::load::{Clients, SMALL_BYTES, Write, create, percentile_ms};
use bench_api::{Control, send_all};
use serde::Serialize;
use testbed::Deadline;
use testbed::table::{Table, grouped};

const WRITE_PERIOD: Duration = Duration::from_millis(4);
/// With writes of this size, the log calls for a snapshot every 13 s.
const OBJECT_BYTES: usize = 20_000;
/// How long the writes go on after a file is complete. The member frees an old one meanwhile.
const AFTERMATH: Duration = Duration::from_secs(3);
const PHASE_MAX_S: u64 = 600;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Stalls {
    backup_bytes: u64,
    rows: Vec<Row>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    during: &'static str,
    seconds: f64,
    writes: usize,
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

pub(crate) fn measure(store_mb: u32) -> Result<Stalls> {
    let mut control = Control::start(&[])?;
    let (clients, login) = (Clients::new(control.host())?, control.login.clone());
    let data = control.data_dir(0);
    let serves = || {
        let write = || clients.text(&login, create(0)).map(Some);
        Deadline::seconds(PHASE_MAX_S).wait_for("the member", write)
    };
    let during = |during, bytes, work: &dyn Fn() -> Result<()>| {
        eprintln!("measure: {during}");
        let (load, begun) = (
            clients.load(vec![login.clone()], WRITE_PERIOD, bytes)?,
            Instant::now(),
        );
        work()?;
        sleep(AFTERMATH);
        Row::of(during, begun.elapsed(), &load.finish()?)
    };
    serves()?;
    let mut rows = vec![during("floor: an empty store", SMALL_BYTES, &|| Ok(()))?];

    let objects = store_mb as usize * 1_000_000 / OBJECT_BYTES;
    let calls = vec![vec![create(OBJECT_BYTES)]; objects];
    control.run(async || send_all(&login, "ConfigMaps of 20 KB", calls, 16).await)?;
    // The first may have begun during the filling.
    let snapshots = data.join("store/snapshots");
    rows.push(during("snapshots", OBJECT_BYTES, &|| {
        appear(2, &snapshots, "snap")
    })?);

    let file = data.join("bench.backup");
    rows.push(during("backup create", SMALL_BYTES, &|| {
        let mut command = control.command(0, &["backup", "create"])?;
        let output = command.arg(&file).output().context("run backup create")?;
        let complaint = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{complaint}");
        Ok(())
    })?);
    let backup_bytes = file.metadata()?.len();

    control.restart(&["--backup-interval=8s", "--backup-keep=1"].map(OsStr::new))?;
    serves()?;
    let backups = data.join("backups");
    rows.push(during("scheduled backups", SMALL_BYTES, &|| {
        appear(2, &backups, "backup")
    })?);
    Ok(Stalls { backup_bytes, rows })
}

/// Waits until so many new files with this extension have appeared. Their names ascend.
fn appear(count: usize, folder: &Path, extension: &str) -> Result<()> {
    let newest = || -> Option<OsString> {
        let files = folder.read_dir().ok()?.flatten();
        let finished = files.filter(|it| it.path().extension().is_some_and(|it| it == extension));
        finished.map(|file| file.file_name()).max()
    };
    for _ in 0..count {
        let before = newest();
        let what = format!("a file in {}", folder.display());
        Deadline::seconds(PHASE_MAX_S).until(&what, || newest() > before)?;
    }
    Ok(())
}

impl Row {
    fn of(during: &'static str, time: Duration, writes: &[Write]) -> Result<Self> {
        let is_whole = writes.iter().all(|write| write.is_acknowledged);
        ensure!(is_whole, "a write has failed during {during}");
        let percentile = |percent| percentile_ms(writes.iter().map(Write::time), percent);
        Ok(Self {
            during,
            seconds: time.as_secs_f64(),
            writes: writes.len(),
            p50_ms: percentile(50),
            p99_ms: percentile(99),
            max_ms: percentile(100),
        })
    }
}

impl Stalls {
    pub(crate) fn table(&self) -> Table {
        let columns = ["during", "s", "writes", "p50 ms", "p99 ms", "max ms"];
        let mut table = Table::new("A write's time beside large files", columns);
        for row in &self.rows {
            let times = [row.p50_ms, row.p99_ms, row.max_ms].map(|ms| format!("{ms:.1}"));
            let (seconds, writes) = (format!("{:.0}", row.seconds), grouped(row.writes as u64));
            table.add(
                [row.during.to_owned(), seconds, writes]
                    .into_iter()
                    .chain(times),
            );
        }
        table
    }
}
