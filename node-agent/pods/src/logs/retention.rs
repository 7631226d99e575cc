//! Decides which kept logs go.

use fairlead_api::quantity::Quantity;
use fairlead_runtime::Settings;
use fairlead_usage::Filesystem;
use jiff::{SignedDuration, Timestamp};

/// The kept log of one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kept {
    pub(super) since: Timestamp,
    pub(super) bytes: u64,
    /// A pipeline has not sent all of it.
    pub(super) is_unsent: bool,
}

/// The indexes of the logs to remove. `disk` is their file system.
pub(super) fn plan(
    kept: &[Kept],
    settings: &Settings,
    disk: &Filesystem,
    now: Timestamp,
) -> Vec<usize> {
    let (bounds, eviction) = (&settings.kept_logs, &settings.eviction);
    let size = Quantity::parse(&bounds.size).map_or(0, |size| size.value().unsigned_abs());
    let total: u64 = kept.iter().map(|log| log.bytes).sum();
    let lacking_bytes = lacking(
        disk.capacity_bytes,
        disk.available_bytes,
        eviction.disk_percent,
    );
    let mut excess_bytes = total.saturating_sub(size).max(lacking_bytes);
    // Each log frees at least one inode.
    let lacking_inodes = lacking(disk.inodes, disk.inodes_free, eviction.inodes_percent);
    let beyond_count = (kept.len() as u64).saturating_sub(bounds.runs.into());
    let mut excess_logs = beyond_count.max(lacking_inodes);

    let has_expired = |log: &Kept| {
        let unsent_hours = if log.is_unsent {
            bounds.unsent_hours
        } else {
            0
        };
        let hours = bounds.hours.max(unsent_hours);
        now.duration_since(log.since) >= SignedDuration::from_hours(hours.into())
    };
    let mut order = Vec::from_iter(kept.iter().enumerate());
    order.sort_by_key(|(_, log)| (!has_expired(log), log.is_unsent, log.since));
    let mut removed = Vec::new();
    for (index, log) in order {
        if !has_expired(log) && excess_bytes == 0 && excess_logs == 0 {
            break;
        }
        excess_bytes = excess_bytes.saturating_sub(log.bytes);
        excess_logs = excess_logs.saturating_sub(1);
        removed.push(index);
    }
    removed
}

/// The amount to free so that one percent more than the eviction's threshold is available.
fn lacking(total: u64, available: u64, threshold_percent: u8) -> u64 {
    if threshold_percent == 0 {
        return 0;
    }
    (total / 100 * (u64::from(threshold_percent) + 1)).saturating_sub(available)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_go_first_and_unsent_last() {
        let now = Timestamp::UNIX_EPOCH;
        let log = |age_hours, is_unsent| Kept {
            since: now - SignedDuration::from_hours(age_hours),
            bytes: 100,
            is_unsent,
        };
        let kept = [log(1, false), log(30, true), log(5, false), log(2, true)];
        type Change = fn(&mut Settings, &mut Filesystem);
        let cases: [(Change, &[usize]); 10] = [
            (|_, _| {}, &[]),
            (|it, _| it.kept_logs.hours = 5, &[2]),
            (|it, _| it.kept_logs.hours = 0, &[2, 0]),
            (|it, _| it.kept_logs.unsent_hours = 0, &[1]),
            (|it, _| it.kept_logs.size = "399".to_owned(), &[2]),
            (|it, _| it.kept_logs.size = "100".to_owned(), &[2, 0, 1]),
            (|it, _| it.kept_logs.runs = 2, &[2, 0]),
            (|_, disk| disk.available_bytes = 950, &[2, 0]),
            (|_, disk| disk.inodes_free = 5, &[2]),
            (
                |it, disk| (it.eviction.disk_percent, disk.available_bytes) = (0, 0),
                &[],
            ),
        ];
        for (number, (change, expected)) in cases.into_iter().enumerate() {
            let mut settings = Settings::default();
            let mut disk = Filesystem {
                capacity_bytes: 10_000,
                available_bytes: 5_000,
                used_bytes: 5_000,
                inodes: 100,
                inodes_free: 50,
                is_read_only: false,
            };
            change(&mut settings, &mut disk);
            assert_eq!(
                plan(&kept, &settings, &disk, now),
                expected,
                "case {number}"
            );
        }
    }
}
