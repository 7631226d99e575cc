//! Gives the files of a volume to a pod's `fsGroup`.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

const FILE_BITS: u32 = 0o660;
const DIRECTORY_BITS: u32 = 0o2770;

/// A pod's `fsGroup` and `fsGroupChangePolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) id: u32,
    /// Whether a root directory that is right stands for all that is below it.
    pub(super) trusts_root: bool,
}

/// Another pod may be writing to the volume. So each file is held open, and no link is followed.
pub(super) fn apply(root: &Path, group: Group) -> io::Result<()> {
    let root = open(root)?;
    let found = root.metadata()?;
    if group.trusts_root
        && found.gid() == group.id
        && found.mode() & DIRECTORY_BITS == DIRECTORY_BITS
    {
        return Ok(());
    }
    let mut directories = vec![(fs::read_dir(held(&root))?, root)];
    while let Some((entries, directory)) = directories.last_mut() {
        // A directory comes after its content, so the root is right only if the walk was complete.
        let Some(entry) = entries.next() else {
            change(directory, group.id, DIRECTORY_BITS)?;
            directories.pop();
            continue;
        };
        let file = match open(&entry?.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            other => other?,
        };
        let kind = file.metadata()?.file_type();
        if kind.is_dir() {
            directories.push((fs::read_dir(held(&file))?, file));
        } else if !kind.is_symlink() {
            change(&file, group.id, FILE_BITS)?;
        }
    }
    Ok(())
}

fn open(path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .custom_flags(libc::O_PATH | libc::O_NOFOLLOW)
        .open(path)
}

fn held(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn change(file: &File, group: u32, bits: u32) -> io::Result<()> {
    let found = file.metadata()?;
    if found.gid() == group && found.mode() & bits == bits {
        return Ok(());
    }
    chown(held(file), None, Some(group))?;
    fs::set_permissions(
        held(file),
        Permissions::from_mode(file.metadata()?.mode() | bits),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_decides_whether_a_right_root_ends_the_walk() {
        let dir = tempfile::tempdir().unwrap();
        let (root, outside) = (dir.path().join("v"), dir.path().join("outside"));
        let file = root.join("sub/file");
        fs::create_dir_all(root.join("sub")).unwrap();
        std::os::unix::fs::symlink(&outside, root.join("link")).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o7777;
        let id = nix::unistd::getegid().as_raw();
        for (trusts_root, expected) in [(true, 0o660), (true, 0o600), (false, 0o660)] {
            for path in [&file, &outside] {
                fs::write(path, "").unwrap();
                fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
            }
            apply(&root, Group { id, trusts_root }).unwrap();
            assert_eq!((mode(&file), mode(&outside)), (expected, 0o600));
        }
    }
}
