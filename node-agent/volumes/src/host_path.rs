//! Checks on a path of the node that a pod mounts.

use std::fs;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use k8s_openapi::api::core::v1::HostPathVolumeSource;

use super::VolumeError;

/// Checks the type of a `hostPath`, and makes a missing one if its type allows that. One without a type becomes a
/// directory, as with containerd.
pub(crate) fn check_host_path(
    volume: &str,
    host: &HostPathVolumeSource,
) -> Result<(), VolumeError> {
    let path = Path::new(&host.path);
    let kind = fs::metadata(path).map(|metadata| metadata.file_type());
    let is = |test: fn(&fs::FileType) -> bool| kind.as_ref().is_ok_and(test);
    let is_missing = kind
        .as_ref()
        .is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    let cannot_make = |error: io::Error| VolumeError::Unusable {
        volume: volume.to_owned(),
        why: format!("cannot make {}: {error}", host.path),
    };
    let expected = match host.type_.as_deref().unwrap_or_default() {
        "" | "DirectoryOrCreate" if is_missing => {
            return fs::create_dir_all(path).map_err(cannot_make);
        }
        "" => return Ok(()),
        "FileOrCreate" if is_missing => {
            // Another process may have made the file since the look, so it must not be truncated.
            let made = fs::File::options().append(true).create(true).open(path);
            return made.map(drop).map_err(cannot_make);
        }
        "DirectoryOrCreate" | "Directory" if is(fs::FileType::is_dir) => return Ok(()),
        "FileOrCreate" | "File" if is(fs::FileType::is_file) => return Ok(()),
        "Socket" if is(fs::FileType::is_socket) => return Ok(()),
        "CharDevice" if is(fs::FileType::is_char_device) => return Ok(()),
        "BlockDevice" if is(fs::FileType::is_block_device) => return Ok(()),
        "DirectoryOrCreate" | "Directory" => "directory",
        "FileOrCreate" | "File" => "file",
        "Socket" => "socket",
        "CharDevice" => "character device",
        "BlockDevice" => "block device",
        _ => "known hostPath type",
    };
    Err(VolumeError::HostPath {
        volume: volume.to_owned(),
        path: host.path.clone(),
        expected,
    })
}

/// Whether mounts below `path` propagate to its other views.
pub(super) fn is_on_shared_mount(path: &Path) -> bool {
    let (Ok(path), Ok(table)) = (
        fs::canonicalize(path),
        fs::read_to_string("/proc/self/mountinfo"),
    ) else {
        return false;
    };
    let mounts = table.lines().filter_map(|line| {
        let point = line.split(' ').nth(4)?.replace("\\040", " ");
        let is_shared = line.split(" - ").next()?.contains(" shared:");
        path.starts_with(&point).then_some((point.len(), is_shared))
    });
    mounts
        .max_by_key(|(length, _)| *length)
        .is_some_and(|(_, is_shared)| is_shared)
}
