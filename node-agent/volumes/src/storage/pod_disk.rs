//! A file system of one pod's own, which bounds what the pod can write to its node's disk.
//!
//! A measurement misses deleted files that are still open, and comes too late for a fast writer. The agent's own
//! records about the pod stay outside, so that a full disk cannot stop their updates.

use std::path::{Path, PathBuf};

use fairlead_files::is_mount_point;

use super::filesystem;
use super::image::{FILESYSTEM, Image};

/// The name of the mount point in the pod's data directory, and the stem of the image beside it.
const NAME: &str = "disk";
/// Space for the journal, and for what counts towards no limit.
const SPARE_BYTES: u64 = 64 << 20;
/// The loop device goes with the last mount. The blocks of deleted files return to the node.
const MOUNT_OPTIONS: &str = "loop,discard,noinit_itable,errors=remount-ro";

/// The disk of one pod, which may have none.
pub struct PodDisk {
    data_dir: PathBuf,
}

impl PodDisk {
    /// The disk of the pod with this data directory.
    pub fn of_pod(data_dir: &Path) -> Self {
        let data_dir = data_dir.to_owned();
        Self { data_dir }
    }

    /// The directory of the pod's writable layers, own volumes and mounted files: the disk's mount point if the
    /// pod has a disk, or else its data directory.
    pub fn files_dir(self) -> PathBuf {
        if self.file().is_some() {
            self.mount_point()
        } else {
            self.data_dir
        }
    }

    /// The file that holds the disk, if the pod has one. Its blocks are what the disk costs the node.
    pub fn file(&self) -> Option<PathBuf> {
        Some(self.image().path).filter(|path| path.exists())
    }

    /// False after a reboot.
    pub fn is_mounted(&self) -> bool {
        is_mount_point(&self.mount_point())
    }

    /// Mounts the disk, and first creates it if it is missing. It is larger than `limit_bytes`, so that a pod can
    /// pass its limit and be evicted for that. Call it before the sandbox starts, because a shim may not see later mounts.
    ///
    /// # Errors
    /// A tool is missing or fails.
    pub async fn mount(&self, limit_bytes: u64) -> Result<(), String> {
        let (image, target) = (self.image(), self.mount_point());
        let bytes = limit_bytes.saturating_add(limit_bytes / 4 + SPARE_BYTES);
        image.create_sparse(bytes).await?;
        let how = Some(MOUNT_OPTIONS);
        filesystem::mount(&image.path, &target, Some(FILESYSTEM), how, &[]).await
    }

    /// Destroys the content of the disk while its pod runs, and makes all further writes fail. A kill would not be
    /// enough, because the kernel goes on writing the pod's cached pages.
    ///
    /// # Errors
    /// The file cannot be truncated.
    pub async fn cut_off(&self) -> Result<(), String> {
        self.image().empty().await
    }

    /// Removes the disk with all its files, if there is one.
    ///
    /// # Errors
    /// It is still in use.
    pub async fn remove(&self) -> Result<(), String> {
        if self.file().is_none() {
            return Ok(());
        }
        filesystem::remove(&self.mount_point()).await?;
        self.image().delete().await
    }

    fn mount_point(&self) -> PathBuf {
        self.data_dir.join(NAME)
    }

    fn image(&self) -> Image {
        Image::named(self.data_dir.clone(), NAME)
    }
}
