//! Finds the drivers that have left the node, so that the scheduler stops choosing their devices.
//!
//! Kubelet deletes all of a node's ResourceSlices when it starts. The agent remembers its drivers instead, so its
//! restart disturbs none that is still there.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use fairlead_files::{Survives, write_atomically};
use fairlead_volumes::DeviceDriver;
use futures::future::join_all;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::drivers::is_reachable;
use crate::Report;

/// In the data directory: the drivers that have ever registered, one a line.
const KNOWN_FILE: &str = "device-drivers";
/// A driver's pod has this long to be replaced, as with kubelet.
const ABSENCE_MAX: Duration = Duration::from_secs(30);
const PROBE_PERIOD: Duration = Duration::from_secs(5);

/// Since when each known driver has been absent, if it is.
struct Absences(BTreeMap<String, Option<Instant>>);

impl Absences {
    /// Returns the drivers that have been absent for too long.
    fn observe(&mut self, present: &BTreeSet<String>, now: Instant) -> BTreeSet<String> {
        (self.0).extend(present.iter().map(|name| (name.clone(), None)));
        let absent = self
            .0
            .iter_mut()
            .filter(|(name, _)| !present.contains(*name));
        let gone = absent.filter_map(|(name, since)| {
            (now - *since.get_or_insert(now) >= ABSENCE_MAX).then(|| name.clone())
        });
        gone.collect()
    }
}

/// Reports each change of the drivers that are gone.
pub(crate) async fn report_absences(
    data_dir: PathBuf,
    mut drivers: watch::Receiver<Vec<DeviceDriver>>,
    reports: mpsc::Sender<Report>,
) {
    let path = data_dir.join(KNOWN_FILE);
    let mut recorded = fs::read_to_string(&path).unwrap_or_default();
    let mut absences = Absences(
        recorded
            .lines()
            .map(|name| (name.to_owned(), None))
            .collect(),
    );
    let mut told = BTreeSet::new();
    loop {
        let registered = drivers.borrow_and_update().clone();
        let probes = Vec::from_iter(registered.iter().map(is_reachable));
        let responses = join_all(probes).await;
        let reachable = registered.iter().zip(responses).filter(|(_, is_it)| *is_it);
        let present = BTreeSet::from_iter(reachable.map(|(driver, _)| driver.name.clone()));
        let gone = absences.observe(&present, Instant::now());
        let known = Vec::from_iter(absences.0.keys().map(String::as_str)).join("\n");
        if known != recorded {
            match write_atomically(&path, known.as_bytes(), Survives::ProcessCrash) {
                Ok(()) => recorded = known,
                Err(error) => tracing::warn!(%error, "cannot record the DRA drivers"),
            }
        }
        // Without a driver to watch or to wait for, only a registration changes anything.
        let is_idle = registered.is_empty() && gone.len() == absences.0.len();
        if gone != told {
            told.clone_from(&gone);
            // The receiver is gone only when the agent ends.
            let _ = reports.send(Report::DeviceDriversGone(gone)).await;
        }
        tokio::select! {
            changed = drivers.changed() => if changed.is_err() {
                return;
            },
            () = tokio::time::sleep(PROBE_PERIOD), if !is_idle => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn drivers_in_an_earlier_agents_file_are_gone_after_30_s() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("device-drivers");
        fs::write(&path, "a.io\nb.io").unwrap();
        let (_registrar, drivers) = watch::channel(Vec::new());
        let (sender, mut reports) = mpsc::channel(1);
        let start = Instant::now();
        tokio::spawn(report_absences(
            directory.path().to_owned(),
            drivers,
            sender,
        ));
        let report = tokio::time::timeout(2 * ABSENCE_MAX, reports.recv()).await;
        let gone = BTreeSet::from(["a.io", "b.io"].map(str::to_owned));
        assert_eq!(report.unwrap(), Some(Report::DeviceDriversGone(gone)));
        assert!(start.elapsed() >= ABSENCE_MAX);
        assert_eq!(fs::read_to_string(path).unwrap(), "a.io\nb.io");
    }

    #[test]
    fn driver_is_gone_after_30_s_of_unbroken_absence() {
        let (start, mut absences) = (Instant::now(), Absences([("old".to_owned(), None)].into()));
        for (seconds, present, expected) in [
            (0, "new", ""),
            (5, "", ""),
            (30, "new", "old"),
            (35, "", "old"),
            (64, "", "old"),
            (65, "", "new old"),
            (70, "old", "new"),
        ] {
            let names =
                |text: &str| BTreeSet::from_iter(text.split_whitespace().map(str::to_owned));
            let gone = absences.observe(&names(present), start + Duration::from_secs(seconds));
            assert_eq!(gone, names(expected), "{seconds}");
        }
    }
}
