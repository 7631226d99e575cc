//! The outcome of the scheduled backups, for the doctor and for metrics.

use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicI64, Ordering::Relaxed},
};

use fairlead_metrics::{Page, Type};
use fairlead_views::vitals::Backups;

use super::settings::Schedule;

/// The times of the last successes, in seconds since 1970. 0 means that none is known.
#[derive(Default)]
pub(super) struct Successes {
    pub(super) written: AtomicI64,
    pub(super) uploaded: AtomicI64,
    /// Why the last write or upload failed. Empty once a backup has reached all its destinations.
    error: Mutex<String>,
}

impl Successes {
    pub(super) fn vitals(&self, schedule: &Schedule) -> Backups {
        Backups {
            interval_s: schedule.series.interval().as_secs(),
            written_s: self.written.load(Relaxed),
            error: self.error().clone(),
        }
    }

    pub(super) fn error(&self) -> MutexGuard<'_, String> {
        self.error.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write_metrics(&self, schedule: &Schedule, page: &mut Page) {
        let name = "fairlead_backup_last_success_timestamp_seconds";
        let mut family = page.family(name, Type::Gauge, "The last scheduled backup.");
        family.sample(&[("to", "disk")], self.written.load(Relaxed));
        if schedule.upload.is_some() {
            family.sample(&[("to", "s3")], self.uploaded.load(Relaxed));
        }
    }
}
