//! The last results of the claims that VolumeBackups select.

use fairlead_api::volume_backup::{ClaimBackups, VolumeBackup};
use fairlead_metrics::{Number, Page};
use fairlead_objects::Cache;

use crate::objects::{Objects, Series};

#[rustfmt::skip]
pub(crate) fn write(cache: &Cache, page: &mut Page) {
    Objects::new(page, &cache.volume_backups, "volumebackup")
        .gauge("fairlead_volume_backup_last_success_timestamp_seconds", "The start of a claim's last good backup, or 0.", |it, series| {
            each(it, series, |claim| claim.last_backup_time.as_ref().map_or(0, |time| time.0.as_second()));
        })
        .gauge("fairlead_volume_backup_size_bytes", "The size of the data in that backup.", |it, series| {
            each(it, series, |claim| claim.bytes);
        })
        .gauge("fairlead_volume_backup_failing", "1 if a claim's last backup has failed, or has a warning.", |it, series| {
            each(it, series, |claim| !claim.backup_error.is_empty());
        })
        .gauge("fairlead_volume_backup_check_failing", "1 if the last check of a claim's backups has failed.", |it, series| {
            each(it, series, |claim| !claim.check_error.is_empty());
        });
}

fn each<N: Number>(
    backup: &VolumeBackup,
    series: &mut Series<'_, '_>,
    read: impl Fn(&ClaimBackups) -> N,
) {
    for claim in &backup.status.claims {
        series.add(
            &[("persistentvolumeclaim", claim.name.as_str())],
            read(claim),
        );
    }
}
