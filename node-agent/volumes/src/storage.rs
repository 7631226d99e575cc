//! Persistent and CSI volumes: mounting them for pods, and keeping the node's own.
//!
//! A [`Record`] is written before a volume is mounted, and removed after it is unmounted. So a later agent can undo
//! any mount without the pod's objects, and a pod's directory is never removed with a volume still in it.

mod csi;
mod drbd;
mod filesystem;
mod image;
mod iscsi;
mod location;
mod loop_holder;
mod operations;
mod ownership;
mod pod_disk;
mod pool;
mod record;
mod resolve;
mod tool;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fairlead_api::storage;
use fairlead_api::volume_backup::mover::is_mover;
use fairlead_podspec::LatestObjects;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{OwnedMutexGuard, watch};

use self::csi::Drivers;
pub use self::csi::{DeviceDriver, DriverInfo};
use self::image::{Image, Threshold};
pub use self::operations::StorageReport;
pub use self::pod_disk::PodDisk;
use self::pool::Pool;
pub use self::record::Record;
use self::record::{Backing, Records};
pub use self::resolve::is_managed;
use self::resolve::{ResolvedVolume, Source};
use crate::locks::{KeyedLocks, on_thread};

/// A volume's attributes, or the values of a Secret.
type StringMap = BTreeMap<String, String>;

/// How long an operation waits for another one on the same volume.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(30);

/// The volumes of one node.
pub struct Storage {
    /// The agent's data directory. To CSI drivers it is kubelet's root directory.
    root: PathBuf,
    node: String,
    records: Records,
    drivers: Drivers,
    pool: Pool,
    threshold: Threshold,
    /// One operation at a time for each volume.
    locks: KeyedLocks<Backing>,
    /// The handles of the local volumes that this agent has created, and has neither mounted nor seen bound.
    unused: Mutex<BTreeSet<String>>,
}

impl Storage {
    /// Reads what earlier agents have mounted. The node evicts pods if less than `eviction_percent` of the disk at `root` is free.
    pub fn open(root: &Path, node: &str, eviction_percent: u8) -> io::Result<Self> {
        Ok(Self {
            root: root.to_owned(),
            node: node.to_owned(),
            records: Records::open(root.join("mounts"))?,
            drivers: Drivers::open(root)?,
            pool: Pool::new(root, node),
            threshold: Threshold {
                device: root.metadata()?.dev(),
                percent: eviction_percent,
            },
            locks: KeyedLocks::default(),
            unused: Mutex::default(),
        })
    }

    /// The registered drivers of resource claims, the oldest first.
    pub fn device_drivers(&self) -> watch::Receiver<Vec<DeviceDriver>> {
        self.drivers.of_devices.subscribe()
    }

    /// A pod's mounted volumes, by their names in the pod.
    pub fn of_pod(&self, uid: &str) -> BTreeMap<String, Record> {
        let records = self.records.matching(|record| record.pod == uid);
        records
            .into_iter()
            .map(|record| (record.volume.clone(), record))
            .collect()
    }

    /// The free space of the data directory's disk that local volumes have discarded, and can take again. This blocks.
    pub fn discarded_bytes(&self) -> u64 {
        let dir = self.root.join(image::VOLUMES_DIR);
        if !dir
            .metadata()
            .is_ok_and(|found| found.dev() == self.threshold.device)
        {
            return 0;
        }
        image::discarded_bytes(&dir).unwrap_or_default()
    }

    /// The uids of the pods that have mounted volumes.
    pub fn holders(&self) -> Vec<String> {
        self.records
            .matching(|_| true)
            .into_iter()
            .map(|record| record.pod)
            .collect()
    }

    /// Mounts the volumes of a pod whose containers do not run.
    ///
    /// # Errors
    /// The message of the event `FailedMount`.
    pub async fn mount(&self, pod: &Pod, objects: &LatestObjects) -> Result<(), String> {
        let volumes: Vec<_> = storage::volumes(pod)
            .filter(|volume| is_managed(volume))
            .collect();
        if objects.get().is_ok_and(|now| now.tenant_of(pod).is_some()) {
            crate::tenants::check_mounted(volumes.len())?;
        }
        for volume in volumes {
            let fail = |why| {
                format!(
                    "MountVolume.SetUp failed for volume {:?} : {why}",
                    volume.name
                )
            };
            let resolved = match objects.get() {
                Ok(latest) => resolve::volume(pod, volume, &latest, &self.node),
                Err(error) => Err(error.to_string()),
            };
            let mounted = match resolved {
                Ok(wanted) => self.mount_one(pod, &volume.name, wanted).await,
                Err(why) => Err(why),
            };
            // An unused volume is mounted only in case an ephemeral container wants it.
            if storage::is_used(pod, volume) {
                mounted.map_err(fail)?;
            } else if mounted.is_err() {
                self.mark_failed(pod, &volume.name).await.map_err(fail)?;
            }
        }
        Ok(())
    }

    /// Keeps containers from what an earlier attempt has recorded. The record stays, because the release needs it.
    async fn mark_failed(&self, pod: &Pod, name: &str) -> Result<(), String> {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let earlier = self.of_pod(uid).remove(name);
        let Some(mut record) = earlier.filter(|record| !record.has_failed) else {
            return Ok(());
        };
        record.has_failed = true;
        self.records.put(&record).await
    }

    async fn mount_one(&self, pod: &Pod, name: &str, wanted: ResolvedVolume) -> Result<(), String> {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let backing = wanted.source.backing();
        let _guard = self.lock(&backing).await?;
        // A claim can be deleted by force and made anew. Only the record leads to the former volume's mount or device,
        // and a device's path must not become a mount point.
        if let Some(earlier) = self.of_pod(uid).remove(name)
            && (earlier.backing != backing || earlier.is_block != wanted.is_block)
        {
            return Err(
                "the claim has another volume than at the pod's first mount: recreate the pod"
                    .to_owned(),
            );
        }
        let users = self
            .records
            .matching(|other| other.backing == backing && other.pod != uid);
        if wanted.is_exclusive && !is_mover(pod) && users.iter().any(|other| !other.is_of_mover) {
            return Err(
                "volume uses the ReadWriteOncePod access mode and is already in use by another pod"
                    .to_owned(),
            );
        }
        let path = self.mount_point(uid, name, &wanted)?;
        let mut record = Record {
            pod: uid.to_owned(),
            volume: name.to_owned(),
            backing,
            path,
            is_block: wanted.is_block,
            read_only: wanted.read_only,
            is_of_mover: is_mover(pod),
            has_failed: false,
        };
        let mut group = wanted.group;
        match &wanted.source {
            Source::Image {
                handle,
                grow_to_bytes,
            } => {
                let image = Image::at(&self.root, handle)?;
                image.require()?;
                locked(&self.unused).remove(handle);
                // The kernel may refuse to grow a file system that is mounted.
                if let Some(bytes) = grow_to_bytes
                    && let Err(error) = image.grow(*bytes, wanted.is_block, self.threshold).await
                {
                    tracing::warn!(handle, error, "cannot grow a volume before it is mounted");
                }
                self.records.put(&record).await?;
                if wanted.is_block {
                    record.path = image.attach().await?;
                    self.records.put(&record).await?;
                } else {
                    filesystem::mount(
                        &image.path,
                        &record.path,
                        Some(image::FILESYSTEM),
                        Some("loop"),
                        &wanted.options,
                    )
                    .await?;
                }
            }
            Source::Pool { assignment, .. } => {
                let device = self.pool.device(assignment).await?;
                if wanted.is_block {
                    record.path.clone_from(&device);
                }
                self.records.put(&record).await?;
                self.pool.wake();
                if !wanted.is_block {
                    let kind = Some(image::FILESYSTEM);
                    filesystem::mount(&device, &record.path, kind, None, &wanted.options).await?;
                }
            }
            Source::Path { path, .. } if wanted.is_block => {
                record.path.clone_from(path);
                self.records.put(&record).await?;
                self.hold(&record).await?;
            }
            Source::Path {
                path,
                host,
                filesystem,
            } => {
                self.records.put(&record).await?;
                filesystem::mount_path(
                    name,
                    path,
                    host.clone(),
                    filesystem.as_deref(),
                    &record.path,
                    &wanted.options,
                )
                .await?;
            }
            Source::Nfs(export) => {
                tool::require("mount.nfs", "nfs-common")?;
                self.records.put(&record).await?;
                let how = wanted.read_only.then_some("ro");
                filesystem::mount(
                    Path::new(export),
                    &record.path,
                    Some("nfs"),
                    how,
                    &wanted.options,
                )
                .await?;
            }
            Source::Iscsi(disk) => {
                self.records.put(&record).await?;
                let device = disk.attach().await?;
                if wanted.is_block {
                    record.path = device;
                    self.records.put(&record).await?;
                } else {
                    let (kind, mut options) = (disk.filesystem.as_deref(), wanted.options.clone());
                    options.extend(wanted.read_only.then(|| "ro".to_owned()));
                    filesystem::mount_path(name, &device, None, kind, &record.path, &options)
                        .await?;
                }
            }
            Source::Csi(volume) => {
                let driver = self.drivers.get(&volume.driver)?;
                if wanted.is_block {
                    record.path = csi::device_target(&self.root, &record);
                }
                self.records.put(&record).await?;
                driver
                    .publish(&self.root, &wanted, volume, &record.path)
                    .await?;
                self.hold(&record).await?;
                group = group.filter(|_| !driver.sets_group());
            }
        }
        let Some(group) = group.filter(|_| !wanted.is_block && !wanted.read_only) else {
            return Ok(());
        };
        let given = blocking(move || ownership::apply(&record.path, group)).await;
        given.map_err(|why| format!("cannot apply fsGroup: {why}"))
    }

    /// Where the pod's volume `name` is mounted, in a directory that exists. A block volume's path is a placeholder
    /// until its device is known.
    fn mount_point(
        &self,
        uid: &str,
        name: &str,
        wanted: &ResolvedVolume,
    ) -> Result<PathBuf, String> {
        if wanted.is_block {
            return Ok(self.records.placeholder(uid, name));
        }
        let mounted = self.of_pod(uid);
        let path = match mounted.get(name) {
            // An earlier agent may have chosen another path, and only the record leads to that mount.
            Some(record) => record.path.clone(),
            None => {
                let taken = Vec::from_iter(mounted.values().map(|record| record.path.as_path()));
                let pod_dir = self.root.join("pods").join(uid);
                wanted.location.mount_point(&pod_dir, name, &taken)
            }
        };
        let made = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        made.map_err(|error| format!("cannot make {}: {error}", path.display()))?;
        Ok(path)
    }

    /// Gives the device of a block volume a [holder](loop_holder), if it is a loop device or a CSI driver's.
    async fn hold(&self, record: &Record) -> Result<(), String> {
        let device = match &record.backing {
            _ if !record.is_block => None,
            // The record's path may be from before a reboot.
            Backing::Image(handle) => Image::at(&self.root, handle)?.device().await?,
            Backing::Pool(_) => None,
            _ => loop_holder::loop_device(&record.path).await?,
        };
        match device {
            Some(device) => loop_holder::hold(&device).await,
            None if record.is_block && matches!(record.backing, Backing::Csi { .. }) => {
                let alias = loop_holder::alias(&record.pod, &record.volume);
                loop_holder::hold_by_alias(&record.path, &alias).await
            }
            None => Ok(()),
        }
    }

    /// Unmounts a pod's volumes. With `by_force`, CSI drivers are not asked.
    ///
    /// # Errors
    /// A volume is still mounted. The pod's directory must stay then.
    pub async fn release(&self, uid: &str, by_force: bool) -> Result<(), String> {
        for (name, record) in self.of_pod(uid) {
            let released = self.release_one(&record, by_force).await;
            released.map_err(|why| {
                format!("UnmountVolume.TearDown failed for volume {name:?} : {why}")
            })?;
        }
        Ok(())
    }

    async fn release_one(&self, record: &Record, by_force: bool) -> Result<(), String> {
        let _guard = self.lock(&record.backing).await?;
        let is_last = self
            .records
            .matching(|other| other.backing == record.backing)
            .len()
            <= 1;
        if record.is_block {
            loop_holder::release_alias(&loop_holder::alias(&record.pod, &record.volume)).await?;
        }
        if record.is_block && is_last {
            release_foreign_device(record).await?;
        }
        match &record.backing {
            Backing::Image(handle) if record.is_block && is_last => {
                Image::at(&self.root, handle)?.detach().await?
            }
            Backing::Image(_) | Backing::Pool(_) | Backing::Path(_) if record.is_block => {}
            Backing::Image(_) | Backing::Pool(_) | Backing::Path(_) | Backing::Nfs(_) => {
                filesystem::remove(&record.path).await?
            }
            Backing::Iscsi { target, .. } => {
                if !record.is_block {
                    filesystem::remove(&record.path).await?;
                }
                // One session serves all disks of a target.
                let users = self.records.matching(
                    |other| matches!(&other.backing, Backing::Iscsi { target: same, .. } if same.name == target.name),
                );
                if users.len() <= 1 {
                    target.log_out().await?;
                }
            }
            Backing::Csi {
                driver,
                handle,
                is_inline,
            } => {
                let staging =
                    (is_last && !is_inline).then(|| csi::staging(&self.root, driver, handle));
                if !by_force {
                    self.drivers
                        .get(driver)?
                        .unpublish(handle, &record.path, staging.as_deref())
                        .await?;
                }
                filesystem::remove(&record.path).await?;
                if let Some(staging) = staging {
                    filesystem::remove(&staging).await?;
                    // Drivers may keep files of their own beside it.
                    let _ = staging.parent().map(std::fs::remove_dir);
                }
            }
        }
        self.records.remove(record)?;
        if matches!(record.backing, Backing::Pool(_)) {
            self.pool.wake();
        }
        Ok(())
    }

    async fn lock(&self, backing: &Backing) -> Result<OwnedMutexGuard<()>, String> {
        let backing = match backing.clone() {
            // A logout must not overtake the login for another disk of the target.
            Backing::Iscsi { target, .. } => Backing::Iscsi {
                target: target.by_name(),
                lun: 0,
            },
            other => other,
        };
        let taken = tokio::time::timeout(LOCK_WAIT_MAX, self.locks.take(backing)).await;
        taken.map_err(|_| "another operation on the volume has not ended yet".to_owned())
    }
}

/// Detaches the holder of a loop device that an administrator or a CSI driver has attached.
async fn release_foreign_device(record: &Record) -> Result<(), String> {
    if matches!(record.backing, Backing::Image(_) | Backing::Pool(_)) {
        return Ok(());
    }
    let Some(device) = loop_holder::loop_device(&record.path).await? else {
        return Ok(());
    };
    // If the pod has detached it, the volume's next pod would get whichever file has the number then.
    if matches!(record.backing, Backing::Path(_))
        && loop_holder::is_detach_deferred(&device).await?
    {
        return Ok(());
    }
    loop_holder::release(&device).await
}

/// Runs what may hang with a volume on a thread of its own.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    on_thread(work)
        .await
        .flatten()
        .map_err(|error| error.to_string())
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use fairlead_podspec::{Objects, PodContext};
    use k8s_openapi::api::core::v1::Container;
    use serde_json::json;

    use super::*;
    use crate::{Tokens, Volumes};

    /// A pod whose unused block volume `v` has the image `first`, and a device below `root`.
    async fn with_block_volume(root: &Path) -> (Storage, Pod) {
        let storage = Storage::open(root, "here", 0).unwrap();
        let record = Record {
            pod: "p".to_owned(),
            volume: "v".to_owned(),
            backing: Backing::Image("first".to_owned()),
            path: root.join("loop7"),
            is_block: true,
            read_only: false,
            is_of_mover: false,
            has_failed: false,
        };
        storage.records.put(&record).await.unwrap();
        let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "a"}});
        let spec = json!({"containers": [], "volumes": [volume]});
        let pod = json!({"metadata": {"uid": "p"}, "spec": spec});
        (storage, serde_json::from_value(pod).unwrap())
    }

    #[tokio::test]
    async fn device_of_a_failed_mount_goes_to_no_container() {
        let dir = tempfile::tempdir().unwrap();
        let (storage, pod) = with_block_volume(dir.path()).await;
        let objects = LatestObjects::new(Objects::default().into());
        let debug = json!({"name": "debug", "volumeDevices": [{"name": "v", "devicePath": "/v"}]});
        let debug: Container = serde_json::from_value(debug).unwrap();
        let gets_device = |storage: &Storage| {
            let volumes = Volumes {
                pod: &pod,
                objects: &objects,
                is_of_tenant: true,
                tokens: Tokens::default(),
                pod_context: &PodContext::default(),
                dir: dir.path().into(),
                secret_dir: dir.path().into(),
                mounted: storage.of_pod("p"),
            };
            volumes.devices(&debug).is_ok()
        };
        assert!(gets_device(&storage));
        // The claim is gone.
        storage.mount(&pod, &objects).await.unwrap();
        let restarted = Storage::open(dir.path(), "here", 0).unwrap();
        assert!(!gets_device(&storage) && !gets_device(&restarted));
        assert_eq!(restarted.holders(), ["p"]);
    }

    #[tokio::test]
    async fn pod_keeps_the_first_volume_of_its_claim() {
        let dir = tempfile::tempdir().unwrap();
        let (storage, pod) = with_block_volume(dir.path()).await;
        let before = storage.of_pod("p");
        for (handle, mode, expected) in [
            ("second", "Block", "recreate the pod"),
            ("second", "Filesystem", "recreate the pod"),
            ("first", "Filesystem", "recreate the pod"),
            ("first", "Block", "data are missing"),
        ] {
            let source =
                json!({"driver": fairlead_api::storage::local::DRIVER, "volumeHandle": handle});
            let volume = json!({"metadata": {}, "spec": {"csi": source, "volumeMode": mode}});
            let wanted = resolve::persistent(&serde_json::from_value(volume).unwrap(), None);
            let mounted = storage.mount_one(&pod, "v", wanted.unwrap()).await;
            let refusal = mounted.unwrap_err();
            assert!(refusal.contains(expected), "{handle} {mode}: {refusal}");
            assert_eq!(storage.of_pod("p"), before);
        }
    }

    #[tokio::test]
    async fn tenants_pod_cannot_name_a_claim_without_bound() {
        let dir = tempfile::tempdir().unwrap();
        let storage = Storage::open(dir.path(), "here", 0).unwrap();
        let objects = Objects::default().with_tenants(["shop".to_owned()]);
        let objects = LatestObjects::new(objects.into());
        for (namespace, count, expected) in
            [("shop", 32, true), ("shop", 33, false), ("own", 33, true)]
        {
            let volume = |index: u32| json!({"name": format!("v{index}"), "persistentVolumeClaim": {"claimName": "a"}});
            let spec = json!({"containers": [], "volumes": Vec::from_iter((0..count).map(volume))});
            let pod = json!({"metadata": {"namespace": namespace}, "spec": spec});
            let pod: Pod = serde_json::from_value(pod).unwrap();
            let mounted = storage.mount(&pod, &objects).await;
            assert_eq!(
                mounted.is_ok(),
                expected,
                "{namespace} {count}: {mounted:?}"
            );
        }
    }
}
