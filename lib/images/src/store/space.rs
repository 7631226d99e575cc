//! Ends a pull before it fills the disk so far that the node evicts pods.

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Images;
use crate::{Error, Progress};

const LOOK_PERIOD: Duration = Duration::from_millis(100);
/// A pull may always use this much, so that a nearly full node can still get a small image.
const GRANTED_BYTES: u64 = 256 << 20;
const GRANTED_INODES: u64 = 20_000;

/// How long a small download outlasts a lack of space. A large pull that has caused the lack is removed meanwhile.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A file system's bytes, or its inodes.
#[derive(Clone, Copy)]
pub(super) struct Supply {
    total: u64,
    free: u64,
    /// The part of `free` that counts as used.
    promised: u64,
}

impl Supply {
    fn of(images: &Images) -> Option<[Self; 2]> {
        Self::at(&images.dir, images.promised_bytes.load(Ordering::Relaxed)).ok()
    }

    /// The bytes and the inodes. A file system without a limit says that it has 0 in all.
    pub(super) fn at(dir: &Path, promised_bytes: u64) -> io::Result<[Self; 2]> {
        let disk = rustix::fs::statvfs(dir)?;
        let bytes = Self {
            total: disk.f_blocks.saturating_mul(disk.f_frsize),
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
            promised: promised_bytes,
        };
        let inodes = Self {
            total: disk.f_files,
            free: disk.f_ffree,
            promised: 0,
        };
        Ok([bytes, inodes])
    }

    pub(super) fn is_fuller_than(self, percent: u8) -> bool {
        let free = self.free.saturating_sub(self.promised);
        let used = self.total.saturating_sub(free);
        u128::from(used) * 100 > u128::from(self.total) * u128::from(percent)
    }

    /// Whether more than `granted` has gone since `before`, and the rest is within 1 % of the eviction's threshold.
    fn runs_out(self, before: Self, granted: u64, threshold_percent: u8) -> bool {
        before.free.saturating_sub(self.free) > granted && self.is_short(threshold_percent)
    }

    fn is_short(self, threshold_percent: u8) -> bool {
        let free = self.free.saturating_sub(self.promised);
        threshold_percent > 0 && free < self.total / 100 * (u64::from(threshold_percent) + 1)
    }
}

impl Images {
    /// Sets the free space that the node counts as used when it evicts pods. Pulls and collections then count it too.
    pub fn set_promised_bytes(&self, bytes: u64) {
        self.promised_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Call it before a tenant's pull. Every pull may use a little of a nearly full disk, so many would fill it.
    ///
    /// # Errors
    /// The free space or the free inodes are within 1 % of the eviction's threshold, or below it.
    pub fn require_space_for_tenant(&self) -> Result<(), Error> {
        let Some([bytes, inodes]) = Supply::of(self) else {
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
pub(super) async fn runs_out(images: &Images, progress: &Progress) -> Error {
    let settings = &images.access.settings;
    let kinds = [
        ("space", GRANTED_BYTES, settings.eviction_disk_percent),
        ("inodes", GRANTED_INODES, settings.eviction_inodes_percent),
    ];
    let (start, mut had_space) = (Supply::of(images), Instant::now());
    loop {
        tokio::time::sleep(LOOK_PERIOD).await;
        let lack = start.zip(Supply::of(images)).and_then(|(start, now)| {
            let mut all = kinds.into_iter().enumerate();
            all.find(|&(index, (_, granted, percent))| {
                now[index].runs_out(start[index], granted, percent)
            })
        });
        let Some((_, (what, _, percent))) = lack else {
            had_space = Instant::now();
            continue;
        };
        let (downloaded, _) = progress.bytes();
        if downloaded > GRANTED_BYTES || had_space.elapsed() > TIMEOUT {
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
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use super::*;
    use crate::Settings;

    #[tokio::test]
    async fn promised_space_stops_a_tenants_pull_and_starts_a_collection() {
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings {
            eviction_disk_percent: 1,
            ..Settings::default()
        };
        let unused = Arc::new(|| Ok(BTreeSet::new()));
        let images = Images::open(dir.path(), settings, Vec::new(), unused).unwrap();
        let partial = images.blobs.dir.join("partial");
        std::fs::write(&partial, "").unwrap();
        images.set_promised_bytes(u64::MAX);
        let refusal = images.require_space_for_tenant().unwrap_err();
        assert!(refusal.to_string().contains("disk's space"), "{refusal}");
        images.collect().await.unwrap();
        assert!(!partial.exists());
    }

    #[test]
    fn large_pull_ends_just_before_the_eviction() {
        let supply = |free| Supply {
            total: 1000,
            free,
            promised: 0,
        };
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
