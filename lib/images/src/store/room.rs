//! Ends a pull before it fills the disk so far that the node evicts pods.

use std::path::Path;
use std::time::{Duration, Instant};

use super::Images;
use crate::{Error, Progress, Settings};

const LOOK_PERIOD: Duration = Duration::from_millis(100);
/// A pull may always use this much, so that a nearly full node can still get a small image.
const GRANTED_BYTES: u64 = 256 << 20;
const GRANTED_INODES: u64 = 20_000;

/// How long a small download outlasts a lack of room. A large pull that has caused the lack is removed meanwhile.
const PATIENCE: Duration = Duration::from_secs(3);

/// A file system's bytes, or its inodes.
#[derive(Clone, Copy)]
struct Supply {
    total: u64,
    free: u64,
}

impl Supply {
    fn at(dir: &Path) -> Option<[Self; 2]> {
        let disk = rustix::fs::statvfs(dir).ok()?;
        let bytes = Self {
            total: disk.f_blocks.saturating_mul(disk.f_frsize),
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
        };
        let inodes = Self {
            total: disk.f_files,
            free: disk.f_ffree,
        };
        Some([bytes, inodes])
    }

    /// Whether more than `granted` has gone since `before`, and the rest is within 1 % of the eviction's threshold.
    fn runs_out(self, before: Self, granted: u64, threshold_percent: u8) -> bool {
        before.free.saturating_sub(self.free) > granted && self.is_short(threshold_percent)
    }

    fn is_short(self, threshold_percent: u8) -> bool {
        threshold_percent > 0 && self.free < self.total / 100 * (u64::from(threshold_percent) + 1)
    }
}

impl Images {
    /// Call it before a tenant's pull. Every pull may use a little of a nearly full disk, so many would fill it.
    ///
    /// # Errors
    /// The free space or the free inodes are within 1 % of the eviction's threshold, or below it.
    pub fn require_room_for_tenant(&self) -> Result<(), Error> {
        let Some([bytes, inodes]) = Supply::at(&self.dir) else {
            return Ok(());
        };
        let settings = &self.access.settings;
        for (what, supply, percent) in [
            ("space", bytes, settings.eviction_disk_percent),
            ("inodes", inodes, settings.eviction_inodes_percent),
        ] {
            if supply.is_short(percent) {
                return Err(Error::Other(format!(
                    "a tenant pulls no image while less than {} % of the disk's {what} is free: \
                     use another node, or make room on this one",
                    u16::from(percent) + 1
                )));
            }
        }
        Ok(())
    }
}

/// Returns when a pull that starts now must end. It watches the file system and not the pull, because downloads, sparse
/// files and links to lower layers all take more space than their tar says.
pub(super) async fn runs_out(dir: &Path, settings: &Settings, progress: &Progress) -> Error {
    let kinds = [
        ("space", GRANTED_BYTES, settings.eviction_disk_percent),
        ("inodes", GRANTED_INODES, settings.eviction_inodes_percent),
    ];
    let (start, mut had_room) = (Supply::at(dir), Instant::now());
    loop {
        tokio::time::sleep(LOOK_PERIOD).await;
        let lack = start.zip(Supply::at(dir)).and_then(|(start, now)| {
            let mut all = kinds.into_iter().enumerate();
            all.find(|&(index, (_, granted, percent))| {
                now[index].runs_out(start[index], granted, percent)
            })
        });
        let Some((_, (what, _, percent))) = lack else {
            had_room = Instant::now();
            continue;
        };
        let (downloaded, _) = progress.bytes();
        if downloaded > GRANTED_BYTES || had_room.elapsed() > PATIENCE {
            return Error::Other(format!(
                "the image would leave less than {} % of the disk's {what} free, and the node would soon evict pods: \
                 use a smaller image, or make room on the node",
                u16::from(percent) + 1
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_pull_ends_just_before_the_eviction() {
        let supply = |free| Supply { total: 1000, free };
        for (before, now, threshold_percent, expected) in [
            (900, 110, 10, false),
            (900, 109, 10, true),
            (900, 0, 0, false),
            (50, 30, 10, false),
            (50, 29, 10, true),
        ] {
            let runs_out = supply(now).runs_out(supply(before), 20, threshold_percent);
            assert_eq!(runs_out, expected, "from {before} to {now}");
        }
    }
}
