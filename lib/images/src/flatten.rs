//! An image's merged files as a plain directory, for image volumes.
//!
//! Files are hard links into the layers. The directory takes almost no space, needs no mount, and stays
//! intact if the image is removed. Nobody may write to its files.
//!
//! An image can have millions of long paths, so the walk keeps its notes beside the target, and none in memory.
//! For a tenant, that is the pod's own disk.

use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};

use fairlead_files::remove_tree_if_any;

use crate::copy_sparse;

/// Makes `target` from `layers`, the lowest first. It appears only when it is complete.
/// `is_cancelled` is asked before each file.
pub(crate) fn flatten(
    layers: &[PathBuf],
    target: &Path,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<()> {
    let partial = target.with_added_extension("partial");
    remove_tree_if_any(&partial)?;
    fs::create_dir_all(&partial)?;
    let notes = target.with_added_extension("notes");
    remove_tree_if_any(&notes)?;
    for layer in layers {
        fs::create_dir(&notes)?;
        apply_layer(layer, &partial, &notes, is_cancelled)?;
        remove_tree_if_any(&notes)?;
    }
    fs::rename(partial, target)
}

fn apply_layer(
    layer: &Path,
    target: &Path,
    notes: &Path,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<()> {
    // The directories that are still to be walked, each followed by a zero byte. The layer's root has an empty path.
    let queue = notes.join("directories");
    let mut pending = File::create_new(&queue)?;
    pending.write_all(b"\0")?;
    for directory in BufReader::new(File::open(&queue)?).split(0) {
        let directory = PathBuf::from(OsString::from_vec(directory?));
        let from = layer.join(&directory);
        copy_attributes(&fs::metadata(&from)?, &target.join(&directory))?;
        for entry in fs::read_dir(&from)? {
            if is_cancelled() {
                return Err(io::Error::other("the copy was cancelled"));
            }
            let path = directory.join(entry?.file_name());
            if apply(&layer.join(&path), &target.join(&path), notes)? {
                pending.write_all(&[path.as_os_str().as_bytes(), b"\0"].concat())?;
            }
        }
    }
    Ok(())
}

/// Applies one entry of a layer in overlayfs' format, and returns whether it is a directory.
/// `notes` has links to the layer's copied files, named by inode, so that a file with many names is copied once.
fn apply(from: &Path, to: &Path, notes: &Path) -> io::Result<bool> {
    let metadata = fs::symlink_metadata(from)?;
    let kind = metadata.file_type();
    let onto_directory = fs::symlink_metadata(to).is_ok_and(|old| old.is_dir());
    if kind.is_dir() && onto_directory && !is_opaque(from) {
        return Ok(true);
    }
    remove_tree_if_any(to)?;
    if kind.is_dir() {
        fs::create_dir(to)?;
    } else if kind.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
    } else if kind.is_file() && fs::hard_link(from, to).is_err() {
        // The pods' directory is on another file system, or the file has too many links.
        let copy = notes.join(metadata.ino().to_string());
        if fs::hard_link(&copy, to).is_err() {
            copy_sparse(from, to)?;
            copy_attributes(&metadata, to)?;
            if metadata.nlink() > 1 {
                remove_tree_if_any(&copy)?;
                fs::hard_link(to, copy)?;
            }
        }
    }
    // A whiteout is a character device, and adds nothing. Real devices and pipes are left out as well.
    Ok(kind.is_dir())
}

fn is_opaque(directory: &Path) -> bool {
    let mut value = [0u8; 1];
    let length = rustix::fs::lgetxattr(directory, "trusted.overlay.opaque", &mut value[..]);
    length.is_ok() && value == *b"y"
}

fn copy_attributes(metadata: &Metadata, to: &Path) -> io::Result<()> {
    lchown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    fs::set_permissions(to, metadata.permissions())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peak_kib() -> u64 {
        let status = fs::read_to_string("/proc/self/status").unwrap();
        let (_, rest) = status.split_once("VmHWM:").unwrap();
        rest.split_whitespace().next().unwrap().parse().unwrap()
    }

    #[test]
    fn cancelled_copy_stops_at_once_and_can_be_repeated() {
        let (layer, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for index in 0..10 {
            fs::write(layer.path().join(index.to_string()), "").unwrap();
        }
        let (layers, target) = ([layer.path().to_owned()], disk.path().join("volume"));
        let count = |name: &str| fs::read_dir(disk.path().join(name)).unwrap().count();
        flatten(&layers, &target, &|| count("volume.partial") == 3).unwrap_err();
        assert_eq!((count("volume.partial"), target.exists()), (3, false));
        flatten(&layers, &target, &|| false).unwrap();
        assert_eq!(count("volume"), 10);
    }

    #[test]
    fn copy_of_many_long_paths_takes_no_memory_and_keeps_links() {
        let layer = tempfile::tempdir().unwrap();
        let disk = tempfile::tempdir_in("/dev/shm").unwrap();
        let long = PathBuf::from_iter(vec!["d".repeat(250); 14]);
        for index in 0..3000 {
            let directory = layer.path().join(&long).join(index.to_string());
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("one"), "").unwrap();
            fs::hard_link(directory.join("one"), directory.join("two")).unwrap();
        }
        let (target, before) = (disk.path().join("volume"), peak_kib());
        flatten(&[layer.path().to_owned()], &target, &|| false).unwrap();
        // The files' paths alone have 10 MiB.
        assert!(peak_kib() < before + (4 << 10));
        for index in 0..3000 {
            let directory = target.join(&long).join(index.to_string());
            let inode = |name| fs::metadata(directory.join(name)).unwrap().ino();
            assert_eq!(inode("one"), inode("two"));
        }
        assert_eq!(fs::read_dir(disk.path()).unwrap().count(), 1);
    }
}
