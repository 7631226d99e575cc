//! Writes, uploads and removes the scheduled backups.

use std::{
    io,
    path::PathBuf,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use anyhow::Context;
use fairlead_backup::{NewFile, in_background, remove};
use fairlead_outbound::Outbound;
use fairlead_privileges::file_broker::{make_private_folder, names_in};
use fairlead_store::{Keys, Snapshot};
use jiff::Timestamp;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use super::{
    Service, load_keys,
    settings::{Schedule, Upload},
    successes::Successes,
};

/// The pause after a failure.
const RETRY_AFTER: Duration = Duration::from_mins(5);
/// What a backup leaves free for the store's log, beside space for a snapshot. A full disk stops the member.
const SPARE_BYTES: u64 = 256 << 20;

pub(super) async fn run(service: Arc<Service>, outbound: Outbound) {
    let Some(schedule) = &service.settings.schedule else {
        return;
    };
    let (series, successes) = (&schedule.series, &service.successes);
    let directory = schedule.directory.clone();
    // If the directory cannot be read, the first backup reports that.
    let names = in_background(move || names_in(&directory)).await;
    let newest = series.newest(&names.unwrap_or_default());
    let newest_s = newest.map_or(0, Timestamp::as_second);
    successes.written.store(newest_s, Relaxed);
    let mut due = Instant::now() + series.first_wait(newest, Timestamp::now());
    // A restart may have interrupted the upload of the newest backup.
    let mut written = newest.map(|time| series.name(time));
    loop {
        if let (Some(upload), Some(name)) = (&schedule.upload, written.take())
            && upload_until(due, &outbound, schedule, upload, &name, successes).await
        {
            let now_s = Timestamp::now().as_second();
            successes.uploaded.store(now_s, Relaxed);
            successes.error().clear();
        }
        sleep_until(due).await;
        let now = Timestamp::now();
        let name = series.name(now);
        due = Instant::now() + series.interval();
        match write(Arc::clone(&service), name.clone()).await {
            Ok(bytes) => {
                info!(backup = %schedule.directory.join(&name).display(), bytes, "backup written");
                successes.written.store(now.as_second(), Relaxed);
                if schedule.upload.is_none() {
                    successes.error().clear();
                }
                written = Some(name);
            }
            Err(error) => {
                let (directory, error) = (schedule.directory.display(), format!("{error:#}"));
                warn!(%directory, error, "the scheduled backup failed");
                *successes.error() = format!("cannot write to {directory}: {error}");
                due = due.min(Instant::now() + RETRY_AFTER);
            }
        }
    }
}

/// Adds a backup to the series at once, and returns its file. It is not uploaded.
pub(crate) async fn write_now(service: Arc<Service>) -> anyhow::Result<PathBuf> {
    let schedule = service.settings.schedule.as_ref();
    let schedule = schedule.context("--backup-interval 0 leaves it no folder for backups")?;
    let name = schedule.series.name(Timestamp::now());
    write(Arc::clone(&service), name.clone()).await?;
    Ok(schedule.directory.join(name))
}

/// Writes a backup, removes the expired ones, and returns the new one's length in bytes.
async fn write(service: Arc<Service>, name: String) -> anyhow::Result<u64> {
    let writing = Arc::clone(&service);
    let _alone = writing.series_lock.lock().await;
    // A member without a quorum must not replace good backups by stale ones.
    let snapshot = service.store.linearizable().await?;
    let keys = load_keys(service.settings.key_file.as_deref())?;
    match in_background(move || write_file(&service, &name, &snapshot, &keys)).await {
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
            Err(error).context("under systemd, add the directory to the unit's ReadWritePaths")
        }
        written => Ok(written?),
    }
}

fn write_file(service: &Service, name: &str, snapshot: &Snapshot, keys: &Keys) -> io::Result<u64> {
    let schedule = service.settings.schedule.as_ref();
    let Schedule {
        series, directory, ..
    } = schedule.expect("only a schedule writes files");
    make_private_folder(directory)?;
    let names = names_in(directory)?;
    for left in names.iter().filter(|name| series.is_unfinished(name)) {
        remove(&directory.join(left))?;
    }
    let file = NewFile::create(&directory.join(name))?;
    let (free, needed) = (file.free_bytes()?, 2 * service.store.bytes() + SPARE_BYTES);
    if free < needed {
        let (free, needed) = (free >> 20, needed >> 20);
        return Err(io::Error::other(format!(
            "the disk has {free} MiB free and needs {needed} MiB: free space, or change --backup-dir"
        )));
    }
    let bytes = service.write(file, snapshot, keys)?.finish()?;
    for old in series.expired(&names, name) {
        let old = directory.join(old);
        if let Err(error) = remove(&old) {
            warn!(backup = %old.display(), %error, "an expired backup cannot be removed");
        }
    }
    Ok(bytes)
}

/// Tries at least once, and again until the next backup is `due`. Returns whether the upload succeeded.
async fn upload_until(
    due: Instant,
    outbound: &Outbound,
    schedule: &Schedule,
    upload: &Upload,
    name: &str,
    successes: &Successes,
) -> bool {
    let (series, directory) = (&schedule.series, &schedule.directory);
    loop {
        let attempt = async {
            let (bucket, credentials) = (&upload.bucket, upload.credentials()?);
            let uploaded = bucket.upload(outbound, &credentials, series, directory, name);
            if let Some(error) = uploaded.await? {
                warn!(%error, "Object Lock keeps an expired backup in the bucket");
            }
            anyhow::Ok(())
        };
        let Err(error) = attempt.await else {
            info!(backup = name, "backup uploaded");
            return true;
        };
        let error = format!("{error:#}");
        warn!(backup = name, error, "the upload of a backup failed");
        *successes.error() = format!("cannot upload: {error}");
        if Instant::now() + RETRY_AFTER >= due {
            return false;
        }
        sleep(RETRY_AFTER).await;
    }
}
