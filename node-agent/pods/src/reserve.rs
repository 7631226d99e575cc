//! Keeps tenants out of the last part of the node's disk, which a member on the same machine needs for its log.
//!
//! Pods' disks are sparse, and evictions go one at a time, so many writers would outrun them. Within the reserve, every
//! pod of a tenant that goes on growing therefore loses its disk at once.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use fairlead_usage::{Filesystem, tree_size};
use fairlead_volumes::PodDisk;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::worker::Shared;

/// The reserve is half the threshold of evictions, and at most half of this many percent of the disk.
const THRESHOLD_PERCENT_MAX: u8 = 10;
/// The bytes that a pod may still add within the reserve, so that a pod which only keeps a journal survives its neighbour.
const GROWTH_BYTES_MAX: u64 = 4 << 20;
/// More than pods can write, 8 GiB/s. The next look comes before they could reach the reserve.
const BYTES_PER_MS: u64 = 8 << 20;
const LOOK_MS_MIN: u64 = 50;
const LOOK_MS_MAX: u64 = 1000;

/// The bytes that each pod held when the free space fell into the reserve, by uid. `None` while there is more.
#[derive(Default)]
struct Growth(Option<BTreeMap<String, u64>>);

impl Growth {
    /// The pods that have grown too much. `used` is `None` outside the reserve.
    fn look(&mut self, used: Option<BTreeMap<String, u64>>) -> Vec<String> {
        let Some(used) = used else {
            self.0 = None;
            return Vec::new();
        };
        let start = self.0.get_or_insert_with(|| used.clone());
        let mut grown = Vec::new();
        for (uid, bytes) in used {
            let before = start.get(&uid).copied().unwrap_or_default();
            if bytes.saturating_sub(before) > GROWTH_BYTES_MAX {
                start.insert(uid.clone(), bytes);
                grown.push(uid);
            }
        }
        grown
    }
}

/// Cuts off the disks of the pods that grow within the reserve, and sends their uids. It needs a task of its own, so
/// that no other work of the agent delays it.
pub(crate) async fn keep(shared: Arc<Shared>, victims: mpsc::UnboundedSender<String>) {
    let mut growth = Growth::default();
    loop {
        let own = Arc::clone(&shared);
        let look = move || {
            own.images.set_promised_bytes(own.storage.discarded_bytes());
            let space_bytes = own.space_bytes();
            (space_bytes, (space_bytes == 0).then(|| own.tenants_bytes()))
        };
        let (space_bytes, used) = if shared.tenants.is_empty() {
            shared.images.set_promised_bytes(0);
            (u64::MAX, None)
        } else {
            spawn_blocking(look).await.unwrap_or_default()
        };
        for uid in growth.look(used) {
            tracing::warn!(uid, "evicting a pod that writes into the disk's reserve");
            let disk = PodDisk::of_pod(&shared.config.pod_data_dir(&uid));
            tokio::spawn(async move {
                if let Err(error) = disk.cut_off().await {
                    tracing::warn!(error, "cannot cut off a pod's disk");
                }
            });
            // The receiver is gone only when the agent ends.
            let _ = victims.send(uid);
        }
        sleep(pause(space_bytes)).await;
    }
}

/// Returns the reason for ending a tenant's pull, once the free space is within the reserve.
pub(crate) async fn reached(shared: &Shared) -> String {
    loop {
        let space_bytes = shared.space_bytes();
        if space_bytes == 0 {
            return "a tenant pulls no image into the reserve of the node's disk: use another node, or make room on this one"
                .to_owned();
        }
        sleep(pause(space_bytes)).await;
    }
}

fn pause(space_bytes: u64) -> Duration {
    Duration::from_millis((space_bytes / BYTES_PER_MS).clamp(LOOK_MS_MIN, LOOK_MS_MAX))
}

impl Shared {
    /// The file system of the data directory. On a node with tenants, the space that volumes have discarded counts as
    /// used, because a tenant could fill it in another way and then take it back.
    pub(crate) fn data_disk(&self) -> Filesystem {
        let mut disk = Filesystem::at(&self.config.data_dir).unwrap_or_default();
        if !self.tenants.is_empty() {
            let discarded_bytes = self.storage.discarded_bytes();
            disk.available_bytes = disk.available_bytes.saturating_sub(discarded_bytes);
        }
        disk
    }

    /// The free space above the reserve. It is unlimited if there is no reserve.
    fn space_bytes(&self) -> u64 {
        let (disk, percent) = (self.data_disk(), self.config.settings.eviction.disk_percent);
        match disk.capacity_bytes / 200 * u64::from(percent.min(THRESHOLD_PERCENT_MAX)) {
            0 => u64::MAX,
            reserve_bytes => disk.available_bytes.saturating_sub(reserve_bytes),
        }
    }

    /// The space of the disk and the logs of each pod of a tenant, by uid. This blocks.
    fn tenants_bytes(&self) -> BTreeMap<String, u64> {
        let mut used = BTreeMap::new();
        for uid in self.tenants.uids() {
            let file = PodDisk::of_pod(&self.config.pod_data_dir(&uid)).file();
            used.insert(uid, file.map_or(0, |file| tree_size(&file).0));
        }
        let logs = fs::read_dir(&self.config.log_dir).into_iter().flatten();
        for entry in logs.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let uid = name.rsplit_once('_').map(|(_, uid)| uid);
            if let Some(bytes) = uid.and_then(|uid| used.get_mut(uid)) {
                *bytes += tree_size(&entry.path()).0;
            }
        }
        used
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_pods_that_grow_within_the_reserve_go_at_once() {
        let mut growth = Growth::default();
        for (used_mib, expected) in [
            (Some([900_u64, 10, 10]), ""),
            (Some([903, 13, 13]), ""),
            (Some([904, 15, 500]), "b c"),
            (Some([904, 15, 0]), ""),
            (None, ""),
            (Some([2000, 0, 0]), ""),
            (Some([2005, 0, 0]), "a"),
        ] {
            let uids = ["a", "b", "c"].map(str::to_owned);
            let used = used_mib
                .map(|all| BTreeMap::from_iter(uids.into_iter().zip(all.map(|mib| mib << 20))));
            assert_eq!(growth.look(used).join(" "), expected, "{used_mib:?}");
        }
    }
}
