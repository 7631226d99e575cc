//! Asks the file systems of mounted volumes for their figures, and tells a pod whose volume does not answer.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_usage::{Filesystem, PodPlace};
use fairlead_volumes::RESPONSE_WAIT_MAX;
use futures::future::join_all;

use super::Pods;
use crate::report::{Event, Report};

/// How long a page waits for a claim before it leaves the claim out. Scrapers wait for 10 s.
const PAGE_WAIT_MAX: Duration = Duration::from_secs(2);

impl Pods {
    /// Fills in the figures of the claims that answer in time.
    pub(super) async fn measure_claims(&self, places: &mut [PodPlace]) {
        let volumes = places.iter_mut().flat_map(|place| &mut place.volumes);
        let claims = volumes.filter(|volume| volume.claim.is_some());
        join_all(claims.map(|volume| async move {
            volume.filesystem = self
                .measure(&volume.path, PAGE_WAIT_MAX)
                .await
                .ok()
                .flatten();
        }))
        .await;
    }

    /// Gives a running pod an event when one of its volumes stops answering, and when it answers again. Never returns.
    pub(super) async fn watch_volumes(&self) {
        let mut hanging = BTreeSet::<PathBuf>::new();
        loop {
            tokio::time::sleep(fairlead_usage::PERIOD).await;
            let places = self.places().await;
            let mounts = places.iter().flat_map(|place| {
                let records = self.shared.storage.of_pod(&place.uid).into_iter();
                let records = records.filter(|(_, record)| !record.is_block);
                records.map(move |(name, record)| (place, name, record.path))
            });
            let asked = mounts.map(|(place, name, path)| async move {
                let response = self.measure(&path, RESPONSE_WAIT_MAX).await;
                (place, name, path, response.err())
            });
            let before = std::mem::take(&mut hanging);
            for (place, name, path, error) in join_all(Vec::from_iter(asked)).await {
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
                    namespace: place.namespace.clone(),
                    name: place.name.clone(),
                    uid: place.uid.clone(),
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

    async fn measure(&self, path: &Path, wait_max: Duration) -> io::Result<Option<Filesystem>> {
        let own = path.to_owned();
        let measure = move || Filesystem::at(&own);
        self.shared
            .lookups
            .attempt(path.to_owned(), wait_max, measure)
            .await
    }
}
