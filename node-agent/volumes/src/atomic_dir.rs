//! A directory whose files all change at once, in the layout of kubelet's AtomicWriter.
//!
//! The files are in a directory that is named after the time of writing. The link `..data` points to it, and the names
//! that programs use are links through `..data`. One rename of that link publishes a new version.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::ops::Bound;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, chown, fchown, lchown, symlink};
use std::path::{Path, PathBuf};

use fairlead_files::{nonblocking, remove_tree_if_any};

use super::mode;

const DATA: &str = "..data";
/// Starts the names of `..data` and of the versions. No projected file may have such a name.
const RESERVED: &[u8] = b"..";

/// A file of a projected volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProjectedFile<'a> {
    pub(super) mode: u32,
    /// Its owner, if that is not root.
    pub(super) user: Option<u32>,
    /// Borrowed from its object, which a pod may list under many paths.
    pub(super) content: Cow<'a, [u8]>,
}

/// The desired files of a directory.
pub(super) struct Content<'a> {
    pub(super) files: BTreeMap<PathBuf, ProjectedFile<'a>>,
    /// The pod's `fsGroup`. It gets everything, and may read it.
    pub(super) group: Option<u32>,
    /// Where containers mount other volumes inside this one. The removal of an old version would detach a mount in it,
    /// so no link may lead to these paths.
    pub(super) mount_points: BTreeSet<PathBuf>,
}

impl Content<'_> {
    /// Publishes the files in `dir`, unless they are there. Completes a call that was interrupted.
    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
        self.make_dir(dir)?;
        let present = fs::read_link(dir.join(DATA)).ok();
        let version = match present.filter(|version| self.is_in(&dir.join(version))) {
            Some(version) => version,
            None => self.publish(dir)?,
        };
        self.add_links(dir)?;
        for entry in fs::read_dir(dir)? {
            let name = PathBuf::from(entry?.file_name());
            if !name.as_os_str().as_encoded_bytes().starts_with(RESERVED) {
                remove_stale_links(dir, &name)?;
            } else if name != version && name != Path::new(DATA) {
                remove_tree_if_any(&dir.join(name))?;
            }
        }
        Ok(())
    }

    /// Writes a new version, points `..data` to it, and returns its name.
    fn publish(&self, dir: &Path) -> io::Result<PathBuf> {
        let version = jiff::Timestamp::now().strftime("..%Y_%m_%d_%H_%M_%S.%N");
        let version = PathBuf::from(version.to_string());
        if let Err(error) = self.fill(dir, &version) {
            // Otherwise each further attempt would take more of the space that is lacking.
            let _first_error_counts = remove_tree_if_any(&dir.join(&version));
            return Err(error);
        }
        let swap = dir.join("..data_tmp");
        remove_tree_if_any(&swap)?;
        symlink(&version, &swap)?;
        lchown(&swap, None, self.group)?;
        fs::rename(&swap, dir.join(DATA))?;
        Ok(version)
    }

    fn fill(&self, dir: &Path, version: &Path) -> io::Result<()> {
        self.make_dir(&dir.join(version))?;
        for (path, file) in &self.files {
            let path = version.join(path);
            self.make_parents(dir, &path)?;
            let mut private = File::options();
            private.write(true).create_new(true).mode(0o600);
            let mut written = private.open(dir.join(path))?;
            written.write_all(&file.content)?;
            fchown(&written, file.user, self.group)?;
            written.set_permissions(mode(self.mode_of(file)))?;
        }
        Ok(())
    }

    /// Links each top-level name. A directory at or above a mount point is a real one, and its entries are linked
    /// instead. A file that is a mount point gets a hard link, and so keeps its first content.
    fn add_links(&self, dir: &Path) -> io::Result<()> {
        let names = self.files.keys().map(|path| {
            let parts = path.ancestors().filter(|part| part.parent().is_some());
            let free = parts.filter(|part| at_or_below(&self.mount_points, part).next().is_none());
            free.last().unwrap_or(path)
        });
        for name in BTreeSet::from_iter(names) {
            let link = dir.join(name);
            if link.symlink_metadata().is_ok() {
                continue;
            }
            self.make_parents(dir, name)?;
            if self.mount_points.contains(name) {
                fs::hard_link(dir.join(DATA).join(name), &link)?;
            } else {
                let up = PathBuf::from_iter(name.iter().skip(1).map(|_| ".."));
                symlink(up.join(DATA).join(name), &link)?;
                lchown(&link, None, self.group)?;
            }
        }
        Ok(())
    }

    /// Whether a version has exactly these files. A file that cannot be read at once counts as different.
    fn is_in(&self, version: &Path) -> bool {
        count_files(version).is_ok_and(|count| count == self.files.len())
            && self.files.iter().all(|(path, file)| {
                let path = version.join(path);
                let bits = path.metadata().map(|found| found.mode() & 0o7777);
                // 0.1.0 left the mode alone. A new version would empty a running pod's `subPath` mounts.
                bits.is_ok_and(|bits| bits == self.mode_of(file) || bits == file.mode)
                    && read(&path).is_ok_and(|content| content == *file.content)
            })
    }

    fn mode_of(&self, file: &ProjectedFile<'_>) -> u32 {
        file.mode | self.group.map_or(0, |_| 0o440)
    }

    fn make_parents(&self, dir: &Path, path: &Path) -> io::Result<()> {
        let mut parent = dir.to_owned();
        for name in path.parent().into_iter().flatten() {
            parent.push(name);
            self.make_dir(&parent)?;
        }
        Ok(())
    }

    fn make_dir(&self, path: &Path) -> io::Result<()> {
        if path.exists() {
            return Ok(());
        }
        fs::create_dir_all(path)?;
        chown(path, None, self.group)?;
        fs::set_permissions(path, mode(self.group.map_or(0o755, |_| 0o2755)))
    }
}

/// Those of `paths` that start with `top`. Paths are ordered by their parts, so these are neighbours.
pub(super) fn at_or_below<'a>(
    paths: &'a BTreeSet<PathBuf>,
    top: &'a Path,
) -> impl Iterator<Item = &'a PathBuf> {
    let later = paths.range::<Path, _>((Bound::Included(top), Bound::Unbounded));
    later.take_while(move |path| path.starts_with(top))
}

/// Removes the links at or below `name` that lead to nothing. Anything else is a mount point, or a `subPath`.
fn remove_stale_links(dir: &Path, name: &Path) -> io::Result<()> {
    let path = dir.join(name);
    let kind = path.symlink_metadata()?.file_type();
    if kind.is_dir() {
        for entry in fs::read_dir(&path)? {
            remove_stale_links(dir, &name.join(entry?.file_name()))?;
        }
    } else if kind.is_symlink() && !path.exists() {
        fs::remove_file(&path)?;
    }
    Ok(())
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    nonblocking::open(path)?.read_to_end(&mut content)?;
    Ok(content)
}

fn count_files(dir: &Path) -> io::Result<usize> {
    let mut count = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        count += if entry.file_type()?.is_dir() {
            count_files(&entry.path())?
        } else {
            1
        };
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(files: &[(&str, &str)], mount_points: &[&str]) -> Content<'static> {
        let files = files.iter().map(|(path, text)| {
            let file = ProjectedFile {
                mode: 0o400,
                user: None,
                content: text.as_bytes().to_vec().into(),
            };
            (PathBuf::from(path), file)
        });
        Content {
            files: files.collect(),
            group: Some(nix::unistd::getegid().as_raw()),
            mount_points: mount_points.iter().map(PathBuf::from).collect(),
        }
    }

    #[test]
    fn group_may_read_every_file() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("v");
        content(&[("sub/a", "1")], &[]).write(&volume).unwrap();
        let bits = |path| volume.join(path).metadata().unwrap().mode() & 0o7777;
        assert_eq!(["", "sub", "sub/a"].map(bits), [0o2755, 0o2755, 0o440]);
    }

    /// Release 0.1.0 wrote a file as if the pod had no `fsGroup`.
    #[test]
    fn version_with_the_old_modes_stays() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = content(&[("a", "1")], &[]);
        let group = files.group.take();
        files.write(dir.path()).unwrap();
        let version = || fs::read_link(dir.path().join(DATA)).unwrap();
        let before = version();
        files.group = group;
        files.write(dir.path()).unwrap();
        assert_eq!(version(), before);
    }

    #[test]
    fn leased_file_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, content) = (dir.path(), content(&[("a", "1")], &[]));
        content.write(dir).unwrap();
        let lease = testbed::hold_lease(&dir.join("a")).unwrap();
        content.write(dir).unwrap();
        let inode = dir.join("a").metadata().unwrap().ino();
        assert_ne!(inode, lease.metadata().unwrap().ino());
        assert_eq!(fs::read_to_string(dir.join("a")).unwrap(), "1");
    }

    #[test]
    fn mount_points_survive_a_new_version() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, points) = (dir.path(), ["tls", "conf/tls", "over"]);
        let first = [("conf/a", "1"), ("conf/gone", "1"), ("over", "1")];
        content(&first, &points).write(dir).unwrap();
        fs::create_dir(dir.join("tls")).unwrap();
        fs::create_dir(dir.join("conf/tls")).unwrap();
        let second = [("conf/a", "2"), ("over", "2")];
        content(&second, &points).write(dir).unwrap();
        assert!(
            points
                .iter()
                .all(|point| dir.join(point).exists() && !dir.join(point).is_symlink())
        );
        assert_eq!(fs::read_to_string(dir.join("conf/a")).unwrap(), "2");
        assert!(!dir.join("conf/gone").is_symlink());
    }

    #[test]
    fn interrupted_write_is_completed() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, content) = (dir.path(), content(&[("a", "1")], &[]));
        content.write(dir).unwrap();
        fs::remove_file(dir.join("a")).unwrap();
        fs::create_dir(dir.join("..2020_01_01_00_00_00.1")).unwrap();
        content.write(dir).unwrap();
        assert!(dir.join("a").exists());
        assert_eq!(fs::read_dir(dir).unwrap().count(), 3);
    }
}
