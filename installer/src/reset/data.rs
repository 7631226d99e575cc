//! Deletes a data directory, in which an operator may have mounted disks.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use fairlead_files::remove_tree_if_any;

/// A disk at one of these names holds only this machine's data, and is emptied. Any other disk is left alone: one at
/// `backups` may be shared with other members.
const OWN_DISKS: [&str; 3] = ["store", "volumes", "images"];

pub(super) struct Directory {
    /// Without links.
    path: PathBuf,
    /// Its usual name is a link, which would dangle without the directory.
    is_linked: bool,
    mount_points: Vec<PathBuf>,
}

impl Directory {
    /// It need not exist.
    pub(super) fn open(path: &str) -> Result<Self> {
        let mounts = fs::read("/proc/self/mounts").context("cannot read the mounts")?;
        let mounts = String::from_utf8_lossy(&mounts);
        let points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        Ok(Self {
            path: fs::canonicalize(path).unwrap_or_else(|_| path.into()),
            is_linked: Path::new(path).is_symlink(),
            mount_points: points.map(|point| unescape(point).into()).collect(),
        })
    }

    /// Whether [`Self::clear`] would delete nothing.
    pub(super) fn is_empty(&self) -> bool {
        self.doomed(&self.path).is_empty()
    }

    /// The names and sizes of the files in a subdirectory, if they would be deleted.
    pub(super) fn files_in(&self, name: &str) -> Vec<(String, u64)> {
        let folder = self.path.join(name);
        if folder.is_symlink() || self.is_foreign(&folder) {
            return Vec::new();
        }
        let files = entries(&folder).into_iter().filter_map(|file| {
            let name = file.file_name()?.to_string_lossy().into_owned();
            Some((name, file.symlink_metadata().ok()?.len()))
        });
        files.collect()
    }

    /// Names the real path, and the disks that keep their files, as the end of a sentence.
    pub(super) fn extent(&self) -> String {
        let mut kept = entries(&self.path);
        kept.retain(|entry| self.is_foreign(entry));
        let kept = kept
            .iter()
            .map(|disk| format!(", but not the disk at {}", disk.display()));
        format!("{}{}", self.path.display(), String::from_iter(kept))
    }

    /// Disks stay mounted.
    pub(super) fn clear(&self) -> Result<()> {
        let failed = |path: &Path| format!("cannot delete {}", path.display());
        for entry in self.doomed(&self.path) {
            remove_tree_if_any(&entry).with_context(|| failed(&entry))?;
        }
        if self.is_linked {
            return Ok(());
        }
        match fs::remove_dir(&self.path) {
            Err(error) if !is_kept_or_gone(&error) => Err(error).context(failed(&self.path)),
            _ => Ok(()),
        }
    }

    /// The trees to delete below `folder`. None of them is a mount point.
    fn doomed(&self, folder: &Path) -> Vec<PathBuf> {
        let mut doomed = Vec::new();
        for entry in entries(folder) {
            if !self.mount_points.contains(&entry) {
                doomed.push(entry);
            } else if !self.is_foreign(&entry) {
                doomed.extend(self.doomed(&entry));
            }
        }
        doomed
    }

    fn is_foreign(&self, entry: &Path) -> bool {
        let is_own = OWN_DISKS.iter().any(|name| self.path.join(name) == entry);
        !is_own && self.mount_points.iter().any(|point| point == entry)
    }
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut entries = Vec::from_iter(entries.map(|entry| entry.path()));
    entries.retain(|entry| !entry.ends_with("lost+found"));
    entries.sort();
    entries
}

fn is_kept_or_gone(error: &io::Error) -> bool {
    use io::ErrorKind::{DirectoryNotEmpty, NotFound, ResourceBusy};
    matches!(error.kind(), DirectoryNotEmpty | NotFound | ResourceBusy)
}

/// Undoes the escapes of fstab(5).
fn unescape(path: &str) -> String {
    let escapes = [
        ("\\040", " "),
        ("\\011", "\t"),
        ("\\012", "\n"),
        ("\\134", "\\"),
    ];
    (escapes.iter()).fold(path.to_owned(), |path, (from, to)| path.replace(from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linked_directory_is_named_and_emptied_and_stays() {
        let root = tempfile::tempdir().unwrap();
        let (link, real) = (root.path().join("agent"), root.path().join("disk"));
        fs::create_dir_all(real.join("images")).unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        let directory = Directory::open(link.to_str().unwrap()).unwrap();
        assert!(directory.extent().ends_with("/disk"));
        directory.clear().unwrap();
        assert!(link.is_dir() && directory.is_empty());
    }
}
