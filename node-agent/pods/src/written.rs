//! The locations on the node's own disk that a pod can write to, apart from its logs.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use fairlead_files::{nonblocking, remove_tree_if_any};
use fairlead_volumes::{PodDisk, empty_dir_path, is_in_memory};
use k8s_openapi::api::core::v1::Pod;

/// The writable layers, and the files that are mounted into `/etc`.
const OF_CONTAINERS: [&str; 4] = ["containers", "hosts", "hostname", "resolv.conf"];
/// Has one file for each run.
const TERMINATION_MESSAGES: &str = "termination";
/// The part of a termination message that a pod's status shows.
pub(crate) const TERMINATION_MESSAGE_BYTES_MAX: u64 = 4096;

/// The `emptyDir` volumes that are not in memory.
pub(crate) fn empty_dirs(pod: &Pod, files_dir: &Path) -> Vec<PathBuf> {
    let volumes = fairlead_api::storage::volumes(pod);
    let on_disk = volumes.filter(|volume| volume.empty_dir.is_some() && !is_in_memory(volume));
    Vec::from_iter(on_disk.map(|volume| empty_dir_path(files_dir, &volume.name)))
}

/// All these locations, or the one file that holds them.
pub(crate) fn paths(pod: &Pod, data_dir: &Path) -> Vec<PathBuf> {
    if let Some(file) = PodDisk::of_pod(data_dir).file() {
        return vec![file];
    }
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

/// Copies what the pod's status shows of its termination messages from its mounted disk to its data directory.
pub(crate) fn keep_messages(data_dir: &Path) -> io::Result<()> {
    let on_disk = PodDisk::of_pod(data_dir).files_dir();
    if on_disk == data_dir {
        return Ok(());
    }
    let kept = data_dir.join(TERMINATION_MESSAGES);
    fs::create_dir_all(&kept)?;
    let messages = fs::read_dir(on_disk.join(TERMINATION_MESSAGES));
    for entry in messages.into_iter().flatten().flatten() {
        let mut shown = match nonblocking::open(entry.path()) {
            // A lease on one message must not cost the others.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            opened => opened?.take(TERMINATION_MESSAGE_BYTES_MAX),
        };
        let mut copy = nonblocking::create(kept.join(entry.file_name()))?;
        io::copy(&mut shown, &mut copy)?;
    }
    Ok(())
}

/// Opens a termination message, or else its [kept](keep_messages) copy.
pub(crate) fn open_message(path: &Path, data_dir: &Path) -> Option<File> {
    let kept = data_dir.join(TERMINATION_MESSAGES).join(path.file_name()?);
    nonblocking::open(path)
        .or_else(|_| nonblocking::open(kept))
        .ok()
}

fn disposable(pod: &Pod, data_dir: &Path) -> Vec<PathBuf> {
    let mut paths = empty_dirs(pod, data_dir);
    paths.extend(OF_CONTAINERS.map(|name| data_dir.join(name)));
    paths
}

/// Even an unchanged length frees the blocks that were reserved beyond it.
fn shorten(message: &Path) -> io::Result<()> {
    let file = nonblocking::options().write(true).open(message)?;
    file.set_len(file.metadata()?.len().min(TERMINATION_MESSAGE_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leased_message_is_passed_over() {
        let dir = tempfile::tempdir().unwrap();
        let messages = dir.path().join(TERMINATION_MESSAGES);
        fs::create_dir(&messages).unwrap();
        let paths = ["leased", "other"].map(|name| messages.join(name));
        for path in &paths {
            fs::write(path, [b'x'; 5000]).unwrap();
        }
        let _lease = testbed::hold_lease(&paths[0]).unwrap();
        assert!(open_message(&paths[0], dir.path()).is_none());
        assert!(open_message(&paths[1], dir.path()).is_some());
        free(&Pod::default(), dir.path());
        let lengths = paths.map(|path| path.metadata().unwrap().len());
        assert_eq!(lengths, [5000, TERMINATION_MESSAGE_BYTES_MAX]);
    }
}
