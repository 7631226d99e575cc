//! The nodes' pools, and the volumes in them.

use fairlead_api::storage::copies::VolumeState;
use fairlead_metrics::Page;
use fairlead_objects::Cache;

use crate::objects::Objects;

#[rustfmt::skip]
pub(crate) fn write(cache: &Cache, page: &mut Page) {
    Objects::new(page, &cache.storage_pools, "node")
        .number("fairlead_pool_size_bytes", "Its space for data.", |it| Some(it.status.size_bytes))
        .number("fairlead_pool_used_bytes", "The space that is written.", |it| Some(it.status.used_bytes))
        .number("fairlead_pool_promised_bytes", "The sizes of its volumes and snapshots.", |it| Some(it.status.promised_bytes))
        .number("fairlead_pool_metadata_used_ratio", "How full its metadata is.", |it| Some(f64::from(it.status.metadata_percent) / 100.0))
        .number("fairlead_pool_failing", "1 if it takes no new volume.", |it| Some(!it.status.problem.is_empty()));
    Objects::new(page, &cache.pool_volumes, "persistentvolume")
        .retain(|it| !it.spec.is_snapshot)
        .gauge("fairlead_pool_volume_state", "1 for its state.", |it, series| {
            series.info(&[("state", state(it.status.state))]);
        })
        .retain(|it| it.is_replicated())
        .number("fairlead_pool_volume_current_copies", "The copies that have every write.", |it| {
            i64::try_from(it.status.current.len()).ok()
        })
        .time("fairlead_pool_volume_verified_timestamp_seconds", "When its copies were last compared.", |it| {
            it.status.copies.iter().filter_map(|copy| copy.verified_time.as_ref()).max_by_key(|time| time.0)
        });
}

fn state(state: VolumeState) -> &'static str {
    match state {
        VolumeState::Creating => "Creating",
        VolumeState::Healthy => "Healthy",
        VolumeState::Syncing => "Syncing",
        VolumeState::Degraded => "Degraded",
        VolumeState::Unavailable => "Unavailable",
        VolumeState::Deleting => "Deleting",
    }
}

#[cfg(test)]
mod tests {
    use control_fixtures::storage::{put, two_copies, with_pools};
    use serde_json::json;

    use super::*;

    #[test]
    fn degraded_volume_shows_its_state_and_its_one_copy() {
        let (mut cache, mut page) = (with_pools(&[1]), Page::default());
        let degraded = json!({"status": {"state": "Degraded", "current": ["n1"]}});
        put(&mut cache.pool_volumes, two_copies(&[degraded]));
        write(&cache, &mut page);
        let page = page.finish();
        for expected in [
            r#"fairlead_pool_size_bytes{node="n1"} 1073741824"#,
            r#"fairlead_pool_volume_state{persistentvolume="v",state="Degraded"} 1"#,
            r#"fairlead_pool_volume_current_copies{persistentvolume="v"} 1"#,
        ] {
            assert!(page.lines().any(|line| line == expected), "{page}");
        }
    }
}
