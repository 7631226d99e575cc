//! Decides which kept logs go.

use std::collections::BTreeMap;

use fairlead_api::quantity::Quantity;
use fairlead_api::shares::sort_in_turns;
use fairlead_runtime::Settings;
use fairlead_usage::Filesystem;
use jiff::{SignedDuration, Timestamp};

/// Each namespace may keep one in this many parts of a bound, even if others' unsent logs must go for it.
const ASSURED_PARTS: u64 = 32;

/// The kept log of one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kept<'a> {
    pub(super) namespace: &'a str,
    pub(super) since: Timestamp,
    pub(super) bytes: u64,
    /// A pipeline has not sent all of it.
    pub(super) is_unsent: bool,
}

/// The indexes of the logs to remove: the expired ones, then sent ones, and then unsent ones. Of the last two, the
/// namespace that keeps the most gives way. `disk` is their file system.
pub(super) fn plan(
    kept: &[Kept<'_>],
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
    let excess_bytes = total.saturating_sub(size).max(lacking_bytes);
    // Each log frees at least one inode.
    let lacking_inodes = lacking(disk.inodes, disk.inodes_free, eviction.inodes_percent);
    let beyond_count = (kept.len() as u64).saturating_sub(bounds.runs.into());
    let excess_logs = beyond_count.max(lacking_inodes);

    let has_expired = |log: &Kept<'_>| {
        let unsent_hours = if log.is_unsent {
            bounds.unsent_hours
        } else {
            0
        };
        let hours = bounds.hours.max(unsent_hours);
        now.duration_since(log.since) >= SignedDuration::from_hours(hours.into())
    };
    let mut order = Vec::from_iter(0..kept.len());
    order.sort_by_key(|index| (kept[*index].is_unsent, kept[*index].since));
    let (mut removed, mut rest): (Vec<usize>, Vec<usize>) = order
        .into_iter()
        .partition(|index| has_expired(&kept[*index]));
    rest.reverse();
    let mut free = |excess: u64, bound: u64, amount: &dyn Fn(usize) -> u64| {
        let mut freed: u64 = removed.iter().map(|index| amount(*index)).sum();
        sort_in_turns(&mut rest, |index| {
            (kept[*index].namespace, amount(*index) as usize)
        });
        let mut totals = BTreeMap::<&str, u64>::new();
        let (sent, others): (Vec<usize>, Vec<usize>) = rest.iter().partition(|index| {
            let total = totals.entry(kept[**index].namespace).or_default();
            *total += amount(**index);
            !kept[**index].is_unsent && *total > (bound / ASSURED_PARTS).max(1)
        });
        rest = [others, sent].concat();
        while freed < excess
            && let Some(index) = rest.pop()
        {
            freed += amount(index);
            removed.push(index);
        }
    };
    free(excess_bytes, size, &|index| kept[index].bytes);
    free(excess_logs, bounds.runs.into(), &|_| 1);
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
            namespace: "shop",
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

    #[test]
    fn namespace_that_keeps_the_most_gives_way() {
        let now = Timestamp::UNIX_EPOCH;
        let logs = [
            ("quiet", 9, 100),
            ("large", 3, 3900),
            ("many", 2, 1),
            ("many", 1, 1),
        ];
        let kept = logs.map(|(namespace, age_hours, bytes)| Kept {
            namespace,
            since: now - SignedDuration::from_hours(age_hours),
            bytes,
            is_unsent: namespace != "quiet",
        });
        for (size, runs, expected) in [
            ("4000", 9, &[1][..]),
            ("9000", 3, &[2]),
            ("4000", 2, &[1, 2]),
            // The sent log exceeds what is assured to its namespace.
            ("3100", 9, &[0, 1]),
        ] {
            let mut settings = Settings::default();
            (settings.kept_logs.size, settings.kept_logs.runs) = (size.to_owned(), runs);
            let removed = plan(&kept, &settings, &Filesystem::default(), now);
            assert_eq!(removed, expected, "{size} bytes, {runs} runs");
        }
    }
}
