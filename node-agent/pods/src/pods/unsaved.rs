//! Tells the doctor which pods write files that end with them, while their claims stay empty.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fairlead_usage::{PodLocation, filled_folders};
use fairlead_views::vitals::Unsaved;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

const WAIT_MAX: Duration = Duration::from_secs(2);
const FOLDER_BYTES_MAX: usize = 96;
/// Nobody means to keep what has one of these names.
#[rustfmt::skip]
const PASSING: [&str; 16] = [
    "tmp", "temp", "run", "etc", "dev", "proc", "sys", "log", "logs", "cache", "__pycache__", "node_modules", "bin", "conf", "config",
    "sessions",
];

/// A claim's file system may hang, and then holds only one thread.
static SEARCH: Semaphore = Semaphore::const_new(1);

/// `locations` have the figures of those claims that answer.
pub(super) async fn find(mut locations: Vec<Arc<PodLocation>>) -> Vec<Unsaved> {
    locations.retain(|location| location.volumes.iter().any(|it| it.claim.is_some()));
    let turn = SEARCH.try_acquire().ok();
    let Some(turn) = turn.filter(|_| !locations.is_empty()) else {
        return Vec::new();
    };
    let search = spawn_blocking(move || {
        let _turn = turn;
        Vec::from_iter(locations.iter().filter_map(|location| unsaved(location)))
    });
    let found = timeout(WAIT_MAX, search).await;
    found.ok().and_then(Result::ok).unwrap_or_default()
}

fn unsaved(location: &PodLocation) -> Option<Unsaved> {
    let is_passing = |name: &str| name.starts_with('.') || PASSING.contains(&name);
    let written = |path: &Path| filled_folders(path, is_passing).unwrap_or_default();
    let report = |container: &str, volume: &str, folder: String| Unsaved {
        namespace: location.namespace.clone(),
        pod: location.name.clone(),
        container: container.to_owned(),
        volume: volume.to_owned(),
        folder,
    };
    let mut all = Vec::new();
    for container in &location.containers {
        let folders = written(&container.writable.join("upper")).into_iter();
        let folders = folders.filter(|it| (1..=FOLDER_BYTES_MAX).contains(&it.len()));
        // JSON would make these longer than the report allows for.
        let folders =
            folders.filter(|it| !it.contains(|it: char| it.is_control() || "\"\\".contains(it)));
        all.extend(folders.map(|it| report(&container.name, "", it)));
    }
    for volume in location.volumes.iter().filter(|it| it.claim.is_none()) {
        if !volume.name.split('-').any(is_passing) && !written(&volume.path).is_empty() {
            all.push(report("", &volume.name, String::new()));
        }
    }
    let found = all.into_iter().min_by_key(|it| !it.is_data())?;
    let mut claims = location.volumes.iter().filter(|it| it.claim.is_some());
    let are_empty = claims.all(|claim| {
        claim.filesystem.is_some_and(|it| !it.is_read_only)
            && filled_folders(&claim.path, |_| false).is_some_and(|it| it.is_empty())
    });
    are_empty.then_some(found)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use fairlead_usage::{ContainerLocation, VolumeLocation};

    use super::*;

    #[test]
    fn files_count_only_beside_an_empty_claim() {
        for (files, expected) in [
            (&["upper/app/a", "upper/srv/data/a"][..], Some("/srv/data")),
            (&["upper/srv/data/a", "claim/a"], None),
            (&["upper/var/cache/a", "upper/root/.history"], None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("claim")).unwrap();
            for file in files.iter().map(|it| dir.path().join(it)) {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, "1").unwrap();
            }
            let location = PodLocation {
                containers: vec![ContainerLocation {
                    writable: dir.path().to_owned(),
                    ..ContainerLocation::default()
                }],
                volumes: vec![VolumeLocation {
                    name: "data".to_owned(),
                    path: dir.path().join("claim"),
                    claim: Some("data".to_owned()),
                    filesystem: Some(Default::default()),
                }],
                ..PodLocation::default()
            };
            assert_eq!(unsaved(&location).map(|it| it.folder).as_deref(), expected);
        }
    }
}
