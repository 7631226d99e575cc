//! What is mounted for which pod, on disk and in memory.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Mutex;

use fairlead_files::{Survives, remove_file_if_any, write_atomically};
use serde::{Deserialize, Serialize};

use super::iscsi::Target;
use super::{blocking, locked};

/// What holds a volume's data.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Backing {
    /// A local volume, by its handle.
    Image(String),
    /// A volume in the node's pool, by the name of its PoolVolume.
    Pool(String),
    /// A directory or a device of the node.
    Path(PathBuf),
    /// `SERVER:PATH`.
    Nfs(String),
    Iscsi {
        target: Target,
        lun: i32,
    },
    Csi {
        driver: String,
        handle: String,
        is_inline: bool,
    },
}

/// One volume of one pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The pod's uid.
    pub(super) pod: String,
    /// The volume's name in the pod.
    pub(super) volume: String,
    pub(super) backing: Backing,
    /// The directory or the device that containers get.
    pub path: PathBuf,
    /// Whether `path` is a device.
    pub is_block: bool,
    /// Whether containers cannot write to it.
    pub read_only: bool,
    /// Whether the pod is a backup's mover, which `ReadWriteOncePod` does not count.
    #[serde(default)]
    pub(super) is_of_mover: bool,
    /// Whether the pod has started without it. After a reboot, `path` may name another volume's device, so no
    /// container gets it.
    #[serde(default)]
    pub(crate) has_failed: bool,
}

/// The directory of the records. Agents up to version 0.2 have their mount points there too.
pub(super) struct Records {
    dir: PathBuf,
    /// By file.
    known: Mutex<BTreeMap<PathBuf, Record>>,
}

impl Records {
    pub(super) fn open(dir: PathBuf) -> io::Result<Self> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&dir)?;
        let mut known = BTreeMap::new();
        for entry in fs::read_dir(&dir)? {
            let path = entry?.path();
            if path
                .extension()
                .is_some_and(|extension| extension == "json")
            {
                let record = serde_json::from_slice(&fs::read(&path)?);
                let record = record
                    .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
                known.insert(path, record);
            }
        }
        Ok(Self {
            dir,
            known: Mutex::new(known),
        })
    }

    /// A path at which nothing is.
    pub(super) fn placeholder(&self, pod: &str, volume: &str) -> PathBuf {
        self.dir.join(format!("{pod}_{volume}"))
    }

    pub(super) fn matching(&self, is_wanted: impl Fn(&Record) -> bool) -> Vec<Record> {
        locked(&self.known)
            .values()
            .filter(|record| is_wanted(record))
            .cloned()
            .collect()
    }

    /// Returns when the record would survive a loss of power.
    pub(super) async fn put(&self, record: &Record) -> Result<(), String> {
        let path = self.file(record);
        let (file, json) = (
            path.clone(),
            serde_json::to_vec(record).map_err(|error| error.to_string())?,
        );
        let written = blocking(move || write_atomically(&file, &json, Survives::PowerLoss));
        written
            .await
            .map_err(|why| format!("cannot write {}: {why}", path.display()))?;
        locked(&self.known).insert(path, record.clone());
        Ok(())
    }

    pub(super) fn remove(&self, record: &Record) -> Result<(), String> {
        let path = self.file(record);
        remove_file_if_any(&path)
            .map_err(|error| format!("cannot remove {}: {error}", path.display()))?;
        locked(&self.known).remove(&path);
        Ok(())
    }

    fn file(&self, record: &Record) -> PathBuf {
        self.dir
            .join(format!("{}_{}.json", record.pod, record.volume))
    }
}
