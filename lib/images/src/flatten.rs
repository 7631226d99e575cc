//! An image's merged files as a plain directory, for image volumes.
//!
//! Files are hard links into the layers. The directory takes almost no space, needs no mount, and stays
//! intact if the image is removed. Nobody may write to its files.

use std::collections::HashMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};

use fairlead_files::remove_tree_if_any;

use crate::copy_sparse;

/// Makes `target` from `layers`, the lowest first. It appears only when it is complete.
pub(crate) fn flatten(layers: &[PathBuf], target: &Path) -> io::Result<()> {
    let partial = target.with_added_extension("partial");
    remove_tree_if_any(&partial)?;
    fs::create_dir_all(&partial)?;
    for layer in layers {
        let mut pending = vec![(layer.clone(), partial.clone())];
        let mut copies = HashMap::new();
        while let Some((from, to)) = pending.pop() {
            copy_attributes(&fs::metadata(&from)?, &to)?;
            for entry in fs::read_dir(&from)? {
                let name = entry?.file_name();
                let (from, to) = (from.join(&name), to.join(&name));
                if apply(&from, &to, &mut copies)? {
                    pending.push((from, to));
                }
            }
        }
    }
    fs::rename(partial, target)
}

/// Applies one entry of a layer in overlayfs' format, and returns whether it is a directory.
/// `copies` has the layer's copied files by inode, so that a file with many names is copied once.
fn apply(from: &Path, to: &Path, copies: &mut HashMap<u64, PathBuf>) -> io::Result<bool> {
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
        let copy = copies.get(&metadata.ino());
        if copy.is_none_or(|copy| fs::hard_link(copy, to).is_err()) {
            copy_sparse(from, to)?;
            copy_attributes(&metadata, to)?;
            copies.insert(metadata.ino(), to.to_owned());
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
