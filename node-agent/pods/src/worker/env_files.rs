//! Reads the files that a container's `fileKeyRef`s name, while the pod may be changing them.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use fairlead_files::nonblocking;
use fairlead_podspec::{Budget, EnvFiles};
use fairlead_volumes::empty_dir_path;
use k8s_openapi::api::core::v1::Container;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::sched::{CloneFlags, setns, unshare};

use super::{Context, Desired};

const FILE_BYTES_MAX: usize = 1 << 20;
/// For all files of one container.
const FILES_BYTES_MAX: usize = 64 << 20;
const TENANTS_FILES_BYTES_MAX: usize = 2 << 20;
const READ_WAIT_MAX: Duration = Duration::from_secs(10);

/// Reads each file once. Those that do not exist are left out.
pub(super) async fn read(
    cx: &Context,
    desired: &Desired,
    container: &Container,
) -> Result<EnvFiles, String> {
    let bytes_max = if desired.is_of_tenant() {
        TENANTS_FILES_BYTES_MAX
    } else {
        FILES_BYTES_MAX
    };
    let what = "the files of the container's fileKeyRefs";
    let mut budget = Budget::new(what, bytes_max, "name fewer or smaller files");
    let mut files = EnvFiles::new();
    for variable in container.env.as_deref().unwrap_or_default() {
        let Some(selector) =
            (variable.value_from.as_ref()).and_then(|from| from.file_key_ref.as_ref())
        else {
            continue;
        };
        let key = (selector.volume_name.clone(), selector.path.clone());
        if files.contains_key(&key) {
            continue;
        }
        let (volume, path) = (empty_dir_path(&cx.files_dir(), &key.0), key.1.clone());
        let namespace = cx
            .runtime
            .mount_namespace(&cx.uid)
            .map_err(|error| error.to_string())?;
        let text = cx
            .shared
            .lookups
            .attempt(volume.clone(), READ_WAIT_MAX, move || {
                // A volume in memory is mounted only there. The thread ends with this call.
                if let Some(namespace) = namespace {
                    unshare(CloneFlags::CLONE_FS)?;
                    setns(namespace, CloneFlags::CLONE_NEWNS)?;
                }
                read_within(&volume, &path)
            });
        match text.await.flatten() {
            Ok(text) => {
                let charged = budget.charge(text.len());
                charged.map_err(|error| error.to_string())?;
                files.insert(key, text);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(format!("file {:?} in volume {:?}: {error}", key.1, key.0)),
        }
    }
    Ok(files)
}

/// Links resolve as if the volume were the root.
fn read_within(volume: &Path, path: &str) -> io::Result<String> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let found = File::from(openat2(File::open(volume)?, path, how)?);
    // Opening a pipe would block, and opening a device may have effects.
    if !found.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let file = nonblocking::open(format!("/proc/self/fd/{}", found.as_raw_fd()))?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    String::from_utf8(bytes).map_err(|_| io::Error::other("it is not UTF-8 text"))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_regular_files_of_the_volume_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        fs::create_dir(&volume).unwrap();
        fs::write(dir.path().join("env"), "outside").unwrap();
        fs::write(volume.join("env"), "inside").unwrap();
        symlink("../env", volume.join("relative")).unwrap();
        symlink(dir.path().join("env"), volume.join("absolute")).unwrap();
        nix::unistd::mkfifo(&volume.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let read = |path| read_within(&volume, path).map_err(|error| error.kind());
        assert_eq!(read("relative").unwrap(), "inside");
        assert_eq!(read("absolute"), Err(io::ErrorKind::NotFound));
        assert_eq!(read("pipe"), Err(io::ErrorKind::Other));
    }
}
