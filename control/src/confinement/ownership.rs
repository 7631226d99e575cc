//! Gives the store and the certificates to the member's user.
//!
//! That happens at each start, so it also covers what an earlier release or one of root's commands has written since.
//! The member's filter refuses to make links, so each link here is an administrator's, as to a store on another disk.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use fairlead_privileges::is_reached_by_all;

use crate::config::Layout;

/// The files that the member opens by itself.
#[derive(Default)]
pub(super) struct Owned {
    /// Those in which it writes, with the targets of links.
    pub(super) folders: Vec<PathBuf>,
    /// Links to files. Their targets may serve other programs too, so they keep their owners.
    pub(super) linked_files: Vec<PathBuf>,
    files: Vec<PathBuf>,
}

impl Owned {
    /// Makes the store's folder if it is missing, because the user may not.
    pub(super) fn find(layout: &Layout) -> anyhow::Result<Self> {
        let (store, mut owned) = (layout.store(), Self::default());
        if !store.exists() {
            let made = fs::create_dir(&store).and_then(|()| File::open(layout.root())?.sync_all());
            made.with_context(|| format!("cannot make {}", store.display()))?;
        }
        // Only the store has folders of its own. Any others are none of the member's business.
        for (folder, depth) in [(store, 2), (layout.pki(), 1)] {
            let added = owned.add(&folder, depth);
            added.with_context(|| format!("cannot list {}", folder.display()))?;
        }
        Ok(owned)
    }

    fn add(&mut self, path: &Path, depth: u32) -> io::Result<()> {
        if path.is_dir() {
            if depth > 0 {
                self.folders.push(path.to_owned());
                for entry in fs::read_dir(path)? {
                    self.add(&entry?.path(), depth - 1)?;
                }
            }
        } else if path.is_symlink() {
            self.linked_files.push(path.to_owned());
        } else {
            self.files.push(path.to_owned());
        }
        Ok(())
    }

    /// The data directory keeps its owner. The user's group may enter it.
    pub(super) fn hand_over(&self, layout: &Layout, user: u32) -> anyhow::Result<()> {
        for link in self.folders.iter().filter(|folder| folder.is_symlink()) {
            let target = link.canonicalize()?;
            let why = "is closed: let all users enter the folders above it";
            ensure!(is_reached_by_all(&target), "{} {why}", target.display());
        }
        let top = layout.root();
        let failed = |path: &Path| format!("cannot change the owner of {}", path.display());
        let mode = (fs::metadata(top)?.mode() & !0o070) | 0o010;
        chown(top, None, Some(user))
            .and_then(|()| fs::set_permissions(top, Permissions::from_mode(mode)))
            .with_context(|| failed(top))?;
        for path in self.folders.iter().chain(&self.files) {
            match chown(path, Some(user), Some(user)) {
                // The member runs already, and this start will fail for that reason.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                changed => changed.with_context(|| failed(path))?,
            }
        }
        Ok(())
    }
}
