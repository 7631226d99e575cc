//! The file that holds a local volume or a pod's disk. All space of a volume is reserved, so a full disk cannot damage it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use fairlead_api::names;
use fairlead_files::remove_file_if_any;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::fstatvfs;

use super::{blocking, filesystem, locked, loop_holder, tool};

pub(super) const FILESYSTEM: &str = "ext4";
/// Holds the local volumes, in the agent's data directory.
pub(super) const VOLUMES_DIR: &str = "volumes";
/// The least that has space for a journal.
const BYTES_MIN: u64 = 16 << 20;
/// The space that volumes leave free for the logs and writable layers on the same disk.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// The space that they leave above the threshold of evictions, in percent of the disk.
const HEADROOM_PERCENT: u64 = 5;
/// How often a device is shrunk while writes still make its file grow again.
const EMPTYING_TRIES: u32 = 20;
/// The layout of a large file system, because a small one may grow. A discard would undo the reservation.
const MKFS: [&str; 11] = [
    "-q",
    "-F",
    "-m0",
    "-b",
    "4096",
    "-i",
    "16384",
    "-I",
    "256",
    "-E",
    "nodiscard,lazy_itable_init=0",
];
/// Writes next to nothing, and never grows. With an inode for each block, small files run out of space first.
const MKFS_SPARSE: [&str; 10] = [
    "-q",
    "-F",
    "-m0",
    "-b4096",
    "-i4096",
    "-I256",
    "-Jsize=8",
    "-O^resize_inode,sparse_super2",
    "-E",
    "lazy_itable_init=1,lazy_journal_init=1,num_backup_sb=0",
];

/// The free space below which the node evicts pods. No eviction frees a volume, so volumes must stay clear of it.
#[derive(Clone, Copy)]
pub(super) struct Threshold {
    /// The file system that the node watches. Volumes may be on another.
    pub(super) device: u64,
    /// 0 if the node evicts no pods for space.
    pub(super) percent: u8,
}

pub(super) struct Image {
    pub(super) path: PathBuf,
    dir: PathBuf,
}

impl Image {
    pub(super) fn at(root: &Path, handle: &str) -> Result<Self, String> {
        if handle.is_empty() || names::dns_1123_subdomain(handle).is_some() {
            return Err(format!(
                "volumeHandle {handle:?} is not the name of a local volume"
            ));
        }
        Ok(Self::named(root.join(VOLUMES_DIR), handle))
    }

    pub(super) fn named(dir: PathBuf, name: &str) -> Self {
        Self {
            path: dir.join(format!("{name}.img")),
            dir,
        }
    }

    /// A volume that has lost its data must not come back empty.
    pub(super) fn require(&self) -> Result<(), String> {
        let found = fs::metadata(&self.path).map(drop);
        found.map_err(|error| {
            format!(
                "the volume's data are missing: {}: {error}",
                self.path.display()
            )
        })
    }

    /// Creates the image unless it exists.
    pub(super) async fn create(
        &self,
        bytes: i64,
        is_block: bool,
        threshold: Threshold,
    ) -> Result<(), String> {
        let mkfs = (!is_block).then_some(MKFS.as_slice());
        self.make(mkfs, move |file, dir| reserve(file, dir, bytes, threshold))
            .await
    }

    /// The same, but the image takes space only as it is written. It is no larger than the disk that holds it.
    pub(super) async fn create_sparse(&self, bytes: u64) -> Result<(), String> {
        let set_size = move |file: &File, _: &Path| {
            let disk = fstatvfs(file)?;
            file.set_len(bytes.min(disk.blocks() * disk.fragment_size()))
        };
        self.make(Some(MKFS_SPARSE.as_slice()), set_size).await
    }

    /// The image gets its name when it is complete.
    async fn make(
        &self,
        mkfs: Option<&[&str]>,
        set_size: impl Fn(&File, &Path) -> io::Result<()> + Copy + Send + Sync + 'static,
    ) -> Result<(), String> {
        if self
            .path
            .try_exists()
            .map_err(|error| self.failed("find", error))?
        {
            return Ok(());
        }
        let temporary = self.temporary();
        let made = async {
            let (dir, path) = (self.dir.clone(), temporary.clone());
            let sized = blocking(move || {
                fs::DirBuilder::new()
                    .recursive(true)
                    .mode(0o700)
                    .create(&dir)?;
                // The tool of an agent that was killed may still write to the old file.
                remove_file_if_any(&path)?;
                set_size(&File::create(path)?, &dir)
            });
            sized.await?;
            if let Some(options) = mkfs {
                tool::run("mkfs.ext4", options, &[temporary.as_os_str()]).await?;
            }
            let (dir, from, to) = (self.dir.clone(), temporary.clone(), self.path.clone());
            blocking(move || {
                // `mkfs` may have zeroed blocks by punching holes.
                set_size(&File::options().write(true).open(&from)?, &dir)?;
                fs::rename(from, to)?;
                File::open(dir)?.sync_all()
            })
            .await
        };
        made.await.map_err(|why| {
            // The failure that is reported matters more.
            let _ = fs::remove_file(&temporary);
            self.failed("create", why)
        })
    }

    /// Grows the image and its file system, mounted or not. It never shrinks them.
    pub(super) async fn grow(
        &self,
        bytes: i64,
        is_block: bool,
        threshold: Threshold,
    ) -> Result<(), String> {
        self.require()?;
        let (dir, path) = (self.dir.clone(), self.path.clone());
        let reserved = blocking(move || {
            let file = File::options().write(true).open(path)?;
            reserve(&file, &dir, bytes, threshold)
        })
        .await;
        reserved.map_err(|why| self.failed("grow", why))?;
        let device = self.device().await?;
        if let Some(device) = &device {
            tool::run("losetup", &["--set-capacity"], &[device.as_os_str()]).await?;
        }
        if is_block {
            return Ok(());
        }
        match device {
            Some(device) => filesystem::grow_mounted(&device).await,
            None => filesystem::grow_unmounted(&self.path).await,
        }
    }

    pub(super) async fn delete(&self) -> Result<(), String> {
        // A descriptor that a pod has passed to another pod keeps the device, and would keep the file's blocks.
        if matches!(self.device().await, Ok(Some(_))) {
            self.empty().await?;
        }
        let paths = [self.temporary(), self.path.clone()];
        let removed =
            blocking(move || paths.iter().try_for_each(|path| remove_file_if_any(path))).await;
        removed.map_err(|why| self.failed("delete", why))
    }

    /// Frees all blocks, even while the image is in use. Its device then takes no more writes.
    pub(super) async fn empty(&self) -> Result<(), String> {
        self.truncate().await?;
        let Ok(Some(device)) = self.device().await else {
            return Ok(());
        };
        for _ in 0..EMPTYING_TRIES {
            // It fails if the device has just gone by itself.
            let _gone = tool::run("losetup", &["--set-capacity"], &[device.as_os_str()]).await;
            // The device has got the file's length, which a write may have raised again.
            if self.path.metadata().map_or(0, |found| found.len()) == 0 {
                break;
            }
            self.truncate().await?;
        }
        Ok(())
    }

    async fn truncate(&self) -> Result<(), String> {
        let path = self.path.clone();
        let truncated = blocking(move || match File::options().write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            opened => opened?.set_len(0),
        })
        .await;
        truncated.map_err(|why| self.failed("truncate", why))
    }

    /// Returns the image's loop device, with a [holder](loop_holder). Two devices for one image would each have their
    /// own cache.
    pub(super) async fn attach(&self) -> Result<PathBuf, String> {
        let device = if let Some(device) = self.device().await? {
            device
        } else {
            let options = ["--find", "--show", "--nooverlap"];
            tool::run("losetup", &options, &[self.path.as_os_str()])
                .await?
                .into()
        };
        // While it is open, a deferred detach cannot complete, so the response below stays true.
        let _open = File::open(&device).map_err(|error| self.failed("attach", error))?;
        if self.device().await?.as_ref() != Some(&device) {
            return Err(self.failed("attach", "its loop device was just being detached"));
        }
        loop_holder::hold(&device).await?;
        Ok(device)
    }

    pub(super) async fn detach(&self) -> Result<(), String> {
        let Some(device) = self.device().await? else {
            return Ok(());
        };
        // While it is open, its number cannot pass to another volume, whose holder must stay.
        let _open = File::open(&device).map_err(|error| self.failed("detach", error))?;
        if self.device().await?.as_ref() != Some(&device) {
            return Ok(());
        }
        tool::run("losetup", &["--detach"], &[device.as_os_str()]).await?;
        loop_holder::release(&device).await
    }

    pub(super) async fn device(&self) -> Result<Option<PathBuf>, String> {
        let options = ["--list", "--noheadings", "--output", "NAME", "--associated"];
        let listed = tool::run("losetup", &options, &[self.path.as_os_str()]).await?;
        Ok(listed.lines().next().map(PathBuf::from))
    }

    fn temporary(&self) -> PathBuf {
        self.path.with_extension("new")
    }

    fn failed(&self, what: &str, why: impl std::fmt::Display) -> String {
        format!("cannot {what} {}: {why}", self.path.display())
    }
}

/// The space that the volumes in `dir` have given back by discards. They may write to it again at any time.
pub(super) fn discarded_bytes(dir: &Path) -> io::Result<u64> {
    let mut sum = 0_u64;
    for entry in fs::read_dir(dir)? {
        // A volume may just have been deleted.
        if let Ok(found) = entry?.metadata() {
            sum = sum.saturating_add(found.len().saturating_sub(found.blocks() * 512));
        }
    }
    Ok(sum)
}

/// `dir` holds all volumes.
fn reserve(file: &File, dir: &Path, bytes: i64, threshold: Threshold) -> io::Result<()> {
    // Two volumes must not count on the same free space.
    static TURN: Mutex<()> = Mutex::new(());
    let turn = locked(&TURN);
    let bytes = bytes
        .unsigned_abs()
        .max(BYTES_MIN)
        .next_multiple_of(1 << 20);
    let (found, disk) = (file.metadata()?, fstatvfs(file)?);
    let (present, mut kept_bytes) = (found.len(), FREE_BYTES_MIN);
    let bytes = bytes.max(present);
    if threshold.percent > 0 && found.dev() == threshold.device {
        let percent = u64::from(threshold.percent) + HEADROOM_PERCENT;
        kept_bytes = kept_bytes.max(disk.blocks() * disk.fragment_size() / 100 * percent);
    }
    kept_bytes = kept_bytes.saturating_add(discarded_bytes(dir)?);
    let free_bytes = (disk.blocks_available() * disk.fragment_size()).saturating_sub(kept_bytes);
    if bytes - present > free_bytes {
        let (needed, kept) = ((bytes - present) >> 20, kept_bytes >> 20);
        return Err(io::Error::other(format!(
            "{needed} MiB are needed, but the disk has not that much to spare, because {kept} MiB must stay free"
        )));
    }
    let length = i64::try_from(bytes).map_err(io::Error::other)?;
    // The size changes only if all of the space is there.
    fallocate(file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, length)?;
    drop(turn);
    file.set_len(bytes)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_that_a_volume_has_discarded_goes_to_no_other_volume() {
        let dir = tempfile::tempdir().unwrap();
        let discarded = File::create(dir.path().join("old.img")).unwrap();
        let disk = fstatvfs(&discarded).unwrap();
        let all_bytes = disk.blocks() * disk.fragment_size();
        discarded.set_len(all_bytes).unwrap();
        let file = File::create(dir.path().join("next.new")).unwrap();
        let threshold = Threshold {
            device: 0,
            percent: 0,
        };
        let refusal = reserve(&file, dir.path(), 1, threshold).unwrap_err();
        assert!(refusal.to_string().contains("must stay free"), "{refusal}");
    }
}
