//! Garbage collection: files that nothing refers to, and pulled images if the disk is too full.

use std::collections::BTreeSet;
use std::fs::{self, DirEntry};
use std::io;
use std::os::unix::fs::DirEntryExt;
use std::path::Path;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fairlead_files::remove_tree_if_any;
use jiff::{SignedDuration, Timestamp};

use super::Images;
use super::space::Supply;
use crate::unpack::{EMPTY_LAYER, UNFINISHED};
use crate::{Error, blocking, cannot};

/// The time between two collections.
pub const COLLECT_INTERVAL: Duration = Duration::from_secs(60);
/// How long a blob without an image stays: a partial download, or what the node's registry fetched for others.
const RECENT: Duration = Duration::from_secs(24 * 3600);
/// How the name of a layer begins while it is removed.
const DOOMED: &str = ".removed";

/// Which blobs without an image a sweep leaves alone.
pub(super) enum Spare {
    Nothing,
    RecentExcept(Vec<String>),
}

/// The warning about a disk that collection cannot free. It is logged once, until the disk has had space again.
#[derive(Debug, Default)]
pub struct FullDisk(AtomicBool);

impl FullDisk {
    /// Call this when no image is left to collect.
    ///
    /// # Errors
    /// The directory is missing.
    pub fn report(&self, dir: &Path, high_percent: u8) -> Result<(), Error> {
        if is_fuller_than(dir, high_percent)? && !self.0.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the disk of {} is more than {high_percent} % full, and no image can be collected: \
                 free some space, or raise images.gc_high_percent in agent.toml",
                dir.display()
            );
        }
        Ok(())
    }

    /// Call this when the disk has space.
    pub fn clear(&self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Images {
    pub(super) async fn watch_disk(&self) {
        loop {
            tokio::time::sleep(COLLECT_INTERVAL).await;
            if let Err(error) = self.collect().await {
                tracing::warn!(%error, "cannot collect images");
            }
        }
    }

    /// Collects garbage once. Imported images and those of existing containers always stay.
    ///
    /// # Errors
    /// The node's containers cannot be listed, or files cannot be removed.
    pub async fn collect(&self) -> Result<(), Error> {
        let settings = &self.access.settings;
        let in_use = self.layers_in_use().await?;
        self.state().index.touch(&in_use, Timestamp::now());
        self.sweep(Spare::RecentExcept(Vec::new())).await?;
        let promised_bytes = self.promised_bytes.load(Ordering::Relaxed);
        if !is_fuller_with(promised_bytes, &self.dir, settings.gc_high_percent)? {
            self.full_disk.clear();
            return Ok(());
        }
        self.sweep(Spare::Nothing).await?;
        let unused_min = SignedDuration::from_secs(settings.gc_unused_seconds.into());
        while is_fuller_with(promised_bytes, &self.dir, settings.gc_low_percent)? {
            let victim = self.change(|index| {
                let name = index.victim(&in_use, unused_min, Timestamp::now())?;
                index.remove_pulled(&name).map(|_| name)
            });
            let Some(image) = victim else {
                self.full_disk.report(&self.dir, settings.gc_high_percent)?;
                break;
            };
            tracing::info!(image, "collected an image");
            self.sweep(Spare::Nothing).await?;
        }
        Ok(())
    }

    /// Removes the layers and blobs that no name, lease or container refers to.
    pub(super) async fn sweep(&self, spare: Spare) -> Result<(), Error> {
        self.give_up_unused(spare).await?;
        // A layer can have millions of files, so pulls and imports do not wait for this.
        let _removing = self.removing.lock().await;
        let layers = self.layers_dir();
        blocking(move || remove_doomed(&layers).map_err(cannot("clean", &layers))).await
    }

    async fn give_up_unused(&self, spare: Spare) -> Result<(), Error> {
        let _importing = self.importing.lock().await;
        let _sweeping = self.sweeping.lock().await;
        let mut kept = BTreeSet::from([EMPTY_LAYER.to_owned()]);
        {
            let state = self.state();
            let leased: Vec<_> = state.leases.iter().filter_map(Weak::upgrade).collect();
            for image in state.index.all().chain(leased.iter().map(|image| &**image)) {
                kept.extend(image.layers.iter().chain(&image.blobs).cloned());
            }
        }
        // After the leases: a container is recorded before its lease ends, so one of the two is seen.
        kept.extend(self.layers_in_use().await?);
        let (layers, blobs) = (self.layers_dir(), self.blobs.dir.clone());
        blocking(move || {
            doom_layers(&layers, &kept).map_err(cannot("clean", &layers))?;
            sweep_blobs(&blobs, &kept, &spare).map_err(cannot("clean", &blobs))
        })
        .await
    }
}

/// Whether more than `percent` of the space or of the inodes at `dir` is used. As for kubelet, the blocks that are
/// reserved for root count as used.
///
/// # Errors
/// The directory is missing.
pub fn is_fuller_than(dir: &Path, percent: u8) -> Result<bool, Error> {
    is_fuller_with(0, dir, percent)
}

fn is_fuller_with(promised_bytes: u64, dir: &Path, percent: u8) -> Result<bool, Error> {
    let supplies = Supply::at(dir, promised_bytes).map_err(cannot("measure", dir))?;
    Ok(supplies.iter().any(|one| one.is_fuller_than(percent)))
}

/// Renames the layers that are not kept, because half a layer must never be found under its name.
fn doom_layers(dir: &Path, kept: &BTreeSet<String>) -> io::Result<()> {
    for (name, entry) in entries(dir)? {
        let step = name.strip_prefix(UNFINISHED);
        let is_at_work = step.is_some_and(|pid| Path::new("/proc").join(pid).exists());
        if kept.contains(&name) || is_at_work || name.starts_with(DOOMED) {
            continue;
        }
        match fs::rename(entry.path(), dir.join(format!("{DOOMED}-{}", entry.ino()))) {
            // A step has finished since the listing.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed?,
        }
    }
    Ok(())
}

fn remove_doomed(dir: &Path) -> io::Result<()> {
    let all = entries(dir)?;
    let mut doomed = all.iter().filter(|(name, _)| name.starts_with(DOOMED));
    doomed.try_for_each(|(_, entry)| remove_tree_if_any(&entry.path()))
}

fn sweep_blobs(dir: &Path, kept: &BTreeSet<String>, spare: &Spare) -> io::Result<()> {
    for (name, entry) in entries(dir)? {
        // A partial file and a note have an extension.
        let digest = name.split('.').next().unwrap_or_default().to_owned();
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        let is_recent = modified.is_ok_and(|time| time.elapsed().unwrap_or_default() < RECENT);
        let is_spared = match spare {
            Spare::Nothing => false,
            Spare::RecentExcept(doomed) => is_recent && !doomed.contains(&digest),
        };
        if !is_spared && !kept.contains(&digest) {
            remove_tree_if_any(&entry.path())?;
        }
    }
    Ok(())
}

fn entries(dir: &Path) -> io::Result<Vec<(String, DirEntry)>> {
    let named = |entry: DirEntry| (entry.file_name().to_string_lossy().into_owned(), entry);
    fs::read_dir(dir)?.map(|entry| entry.map(named)).collect()
}
