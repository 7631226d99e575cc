//! The places of the node's own disk that a pod can write to, apart from its logs.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use fairlead_files::remove_tree_if_any;
use fairlead_volumes::is_in_memory;
use k8s_openapi::api::core::v1::Pod;

/// The writable layers, and the files that are mounted into `/etc`.
const OF_CONTAINERS: [&str; 4] = ["containers", "hosts", "hostname", "resolv.conf"];
/// Has one file for each run.
const TERMINATION_MESSAGES: &str = "termination";
/// The part of a termination message that a pod's status shows.
pub(crate) const TERMINATION_MESSAGE_BYTES_MAX: u64 = 4096;

/// The `emptyDir` volumes that are not in memory.
pub(crate) fn empty_dirs(pod: &Pod, data_dir: &Path) -> Vec<PathBuf> {
    let volumes = fairlead_api::storage::volumes(pod);
    let on_disk = volumes.filter(|volume| volume.empty_dir.is_some() && !is_in_memory(volume));
    Vec::from_iter(on_disk.map(|volume| data_dir.join("volumes").join(&volume.name)))
}

/// All these places.
pub(crate) fn paths(pod: &Pod, data_dir: &Path) -> Vec<PathBuf> {
    let mut paths = disposable(pod, data_dir);
    paths.push(data_dir.join(TERMINATION_MESSAGES));
    paths
}

/// Frees the space of a pod that will not run again, and keeps only what its status shows. This blocks.
/// Whatever cannot be removed now goes with the pod.
pub(crate) fn free(pod: &Pod, data_dir: &Path) {
    let report = |path: &Path, result: io::Result<()>| {
        if let Err(error) = result {
            tracing::warn!(path = %path.display(), %error, "cannot free a pod's disk space");
        }
    };
    for path in disposable(pod, data_dir) {
        report(&path, remove_tree_if_any(&path));
    }
    let messages = fs::read_dir(data_dir.join(TERMINATION_MESSAGES));
    for path in messages
        .into_iter()
        .flatten()
        .flatten()
        .map(|one| one.path())
    {
        report(&path, shorten(&path));
    }
}

fn disposable(pod: &Pod, data_dir: &Path) -> Vec<PathBuf> {
    let mut paths = empty_dirs(pod, data_dir);
    paths.extend(OF_CONTAINERS.map(|name| data_dir.join(name)));
    paths
}

/// Even an unchanged length frees the blocks that were reserved beyond it.
fn shorten(message: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(message)?;
    file.set_len(file.metadata()?.len().min(TERMINATION_MESSAGE_BYTES_MAX))
}
