//! Asks the file systems of volumes and of the machine for their figures, and tells a pod whose volume does not answer.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_usage::{Filesystem, Mount, PodLocation};
use fairlead_volumes::{KeyedLocks, RESPONSE_WAIT_MAX};
use futures::future::join_all;

use super::Pods;
use crate::report::{Event, Report};

/// How long a page waits for a file system before it leaves its figures out. Scrapers wait for 10 s.
const PAGE_WAIT_MAX: Duration = Duration::from_secs(2);

impl Pods {
    /// Fills in the figures of the claims that answer in time.
    pub(super) async fn measure_claims(&self, locations: &mut [Arc<PodLocation>]) {
        let locations = locations
            .iter_mut()
            .filter(|location| !location.volumes.is_empty());
        let volumes = locations.flat_map(|location| &mut Arc::make_mut(location).volumes);
        let claims = volumes.filter(|volume| volume.claim.is_some());
        join_all(claims.map(|volume| async move {
            let measured = measure(&self.shared.lookups, &volume.path, PAGE_WAIT_MAX).await;
            volume.filesystem = measured.ok().flatten();
        }))
        .await;
    }

    /// The machine's own mounts, with the figures of those that answer in time.
    pub(super) async fn measure_mounts(&self) -> Vec<Mount> {
        let config = Arc::clone(&self.shared.config);
        let table = Arc::clone(&self.mount_table);
        let list = move || table.list(&[config.data_dir.as_path(), config.run_dir.as_path()]);
        let mounts = tokio::task::spawn_blocking(list).await.unwrap_or_default();
        join_all(mounts.into_iter().map(|mut mount| async move {
            let measured = measure(
                &self.shared.mount_lookups,
                Path::new(&mount.path),
                PAGE_WAIT_MAX,
            )
            .await;
            mount.filesystem = measured.ok().flatten();
            mount
        }))
        .await
    }

    /// Gives a running pod an event when one of its volumes stops answering, and when it answers again. Never returns.
    pub(super) async fn watch_volumes(&self) {
        let mut hanging = BTreeSet::<PathBuf>::new();
        loop {
            tokio::time::sleep(fairlead_usage::PERIOD).await;
            let locations = self.locations().await;
            let mounts = locations.iter().flat_map(|location| {
                let records = self.shared.storage.of_pod(&location.uid).into_iter();
                let records = records.filter(|(_, record)| !record.is_block);
                records.map(move |(name, record)| (location, name, record.path))
            });
            let asked = mounts.map(|(location, name, path)| async move {
                let response = measure(&self.shared.lookups, &path, RESPONSE_WAIT_MAX).await;
                (location, name, path, response.err())
            });
            let before = std::mem::take(&mut hanging);
            for (location, name, path, error) in join_all(Vec::from_iter(asked)).await {
                let hung = before.contains(&path);
                hanging.extend(error.is_some().then_some(path));
                let (event_type, reason, what) = match error {
                    Some(error) if !hung => {
                        ("Warning", "VolumeConditionAbnormal", error.to_string())
                    }
                    None if hung => (
                        "Normal",
                        "VolumeConditionNormal",
                        "its file system answers again".to_owned(),
                    ),
                    Some(_) | None => continue,
                };
                let event = Event {
                    namespace: location.namespace.clone(),
                    name: location.name.clone(),
                    uid: location.uid.clone(),
                    container: String::new(),
                    event_type,
                    reason,
                    message: format!("Volume {name}: {what}"),
                };
                // The receiver is gone only when the agent ends.
                let _ = self.shared.reports.send(Report::Event(event)).await;
            }
        }
    }
}

async fn measure(
    lookups: &KeyedLocks<PathBuf>,
    path: &Path,
    wait_max: Duration,
) -> io::Result<Option<Filesystem>> {
    let own = path.to_owned();
    let measure = move || Filesystem::at(&own);
    lookups.attempt(path.to_owned(), wait_max, measure).await
}
