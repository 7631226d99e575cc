use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io,
    path::{Path, PathBuf},
};

use fairlead_files::{Survives, write_atomically};
use serde::{Deserialize, Serialize};

use crate::{Config, MemberId, OpenError};

/// A member's directory, locked against other processes for as long as this lives.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    _lock: File,
}

const IDENTITY_FILE: &str = "identity.json";

/// Whose data it is.
#[derive(Debug, Serialize, Deserialize)]
struct Identity {
    cluster_id: String,
    member: MemberId,
}

impl DataDir {
    /// Opens the directory of a member, or makes one.
    pub(crate) fn open(config: &Config) -> Result<Self, OpenError> {
        Self::open_if(config, |found| found == config.member)
    }

    /// As [`open`](Self::open), for the data of any member of the cluster.
    pub(crate) fn open_of_any_member(config: &Config) -> Result<Self, OpenError> {
        Self::open_if(config, |_| true)
    }

    fn open_if(config: &Config, is_own: impl Fn(MemberId) -> bool) -> Result<Self, OpenError> {
        let path = config.data_dir.clone();
        make(&path).map_err(failed(&path))?;
        let lock = lock(&path.join("lock"))?;
        let identity = Identity {
            cluster_id: config.cluster_id.clone(),
            member: config.member,
        };
        identity.settle(&path, is_own)?;
        let opened = Self { path, _lock: lock };
        for dir in [opened.log(), opened.snapshots()] {
            make(&dir).map_err(failed(&dir))?;
        }
        Ok(opened)
    }

    /// Gives the data to another member.
    pub(crate) fn assign(&self, cluster_id: &str, member: MemberId) -> Result<(), OpenError> {
        let cluster_id = cluster_id.to_owned();
        Identity { cluster_id, member }.write(&self.path)
    }

    /// Where the log is.
    pub(crate) fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    /// Where the snapshots are.
    pub(crate) fn snapshots(&self) -> PathBuf {
        self.path.join("snapshots")
    }
}

impl Identity {
    /// Writes the identity into a new directory. In an existing directory, checks that it matches.
    fn settle(self, dir: &Path, is_own: impl Fn(MemberId) -> bool) -> Result<(), OpenError> {
        let path = dir.join(IDENTITY_FILE);
        match fs::read(&path) {
            Ok(bytes) => {
                let read = serde_json::from_slice(&bytes).map_err(io::Error::from);
                let found: Self = read.map_err(failed(&path))?;
                if found.cluster_id == self.cluster_id && is_own(found.member) {
                    return Ok(());
                }
                let Self { cluster_id, member } = found;
                Err(OpenError::Foreign {
                    path,
                    member,
                    cluster_id,
                })
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => self.write(dir),
            Err(source) => Err(OpenError::Io { path, source }),
        }
    }

    fn write(&self, dir: &Path) -> Result<(), OpenError> {
        let path = dir.join(IDENTITY_FILE);
        let bytes = serde_json::to_vec(self).expect("a string and a number have a JSON form");
        write_atomically(&path, &bytes, Survives::PowerLoss).map_err(failed(&path))
    }
}

pub(crate) fn lock(path: &Path) -> Result<File, OpenError> {
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path)
        .map_err(failed(path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(OpenError::Locked {
            path: path.to_owned(),
        }),
        Err(TryLockError::Error(e)) => Err(failed(path)(e)),
    }
}

/// Creates a missing directory and syncs its name. Otherwise a crash could lose the directory and the synced files
/// in it.
fn make(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let above = match dir.parent() {
        Some(above) if !above.as_os_str().is_empty() => above,
        _ => Path::new("."),
    };
    make(above)?;
    match fs::create_dir(dir) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
        _ => {}
    }
    File::open(above)?.sync_all()
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> OpenError + use<> {
    let path = path.to_owned();
    move |source| OpenError::Io { path, source }
}
