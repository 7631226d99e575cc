//! What the node remembers of a volume across restarts.

use std::fs;
use std::path::{Path, PathBuf};

use fairlead_files::{Survives, remove_file_if_any, write_atomically};
use serde::{Deserialize, Serialize};

use super::plan::Connection;
use crate::storage::blocking;

/// In the data directory. It has a file for each volume.
const FOLDER: &str = "copies";
const ENDING: &str = ".json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Memory {
    /// The record's.
    pub(super) uid: String,
    /// The highest that the node has seen. A lower one comes from a restored control plane.
    pub(super) epoch: u64,
    /// The last one that was given to the kernel.
    pub(super) connection: Option<Connection>,
}

impl Memory {
    /// The epoch is 0 if the file is missing, damaged, or about another record of that name.
    pub(super) fn load(root: &Path, name: &str, uid: &str) -> Self {
        let json = fs::read(path(root, name)).unwrap_or_default();
        let found: Self = serde_json::from_slice(&json).unwrap_or_default();
        Self {
            uid: uid.to_owned(),
            epoch: if found.uid == uid { found.epoch } else { 0 },
            connection: found.connection,
        }
    }

    pub(super) async fn save(&self, root: &Path, name: &str) -> Result<(), String> {
        let json = serde_json::to_vec(self).expect("names and numbers are JSON");
        let (folder, file) = (root.join(FOLDER), path(root, name));
        let saved = blocking(move || {
            fs::create_dir_all(folder)?;
            write_atomically(&file, &json, Survives::PowerLoss)
        });
        let failed = |why| format!("cannot write {}: {why}", path(root, name).display());
        saved.await.map_err(failed)
    }

    pub(super) fn forget(root: &Path, name: &str) -> Result<(), String> {
        let file = path(root, name);
        remove_file_if_any(&file)
            .map_err(|error| format!("cannot remove {}: {error}", file.display()))
    }

    /// The volumes that have one.
    pub(super) fn names(root: &Path) -> Vec<String> {
        let files = fs::read_dir(root.join(FOLDER)).into_iter().flatten();
        let name = |file: fs::DirEntry| {
            let name = file.file_name();
            name.to_str()?.strip_suffix(ENDING).map(str::to_owned)
        };
        files.flatten().filter_map(name).collect()
    }
}

fn path(root: &Path, name: &str) -> PathBuf {
    root.join(FOLDER).join(format!("{name}{ENDING}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn epoch_outlasts_a_restart_but_not_its_record() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let mut memory = Memory::load(root, "pvc-1", "first");
        memory.epoch = 7;
        memory.save(root, "pvc-1").await.unwrap();
        assert_eq!(Memory::load(root, "pvc-1", "first").epoch, 7);
        assert_eq!(Memory::load(root, "pvc-1", "second").epoch, 0);
        assert_eq!(Memory::names(root), ["pvc-1"]);
        Memory::forget(root, "pvc-1").unwrap();
        assert_eq!(Memory::load(root, "pvc-1", "first").epoch, 0);
    }
}
