//! Gives the files of a volume to a pod's `fsGroup`.

use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

const FILE_BITS: u32 = 0o660;
const DIRECTORY_BITS: u32 = 0o2770;
/// A pod chooses the depth of the tree. Below this one, the walk keeps no descriptor, and returns by `..`.
const HELD_LEVELS: usize = 32;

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
    let mut levels = vec![Level::enter(root, group.id)?];
    while let Some(mut level) = levels.pop() {
        let directory = level.directory.take();
        let directory = directory.expect("the deepest level is open");
        if let Some(name) = level.pending.pop() {
            let child = open_if_any(&held(&directory).join(name))?;
            // A writer may have replaced it meanwhile.
            let child = child.filter(|child| child.metadata().is_ok_and(|found| found.is_dir()));
            let is_held = child.is_none() || levels.len() < HELD_LEVELS;
            level.directory = is_held.then_some(directory);
            levels.push(level);
            levels.extend(child.map(|it| Level::enter(it, group.id)).transpose()?);
            continue;
        }
        // A directory comes after its content, so the root is right only if the walk was complete.
        change(&directory, group.id, DIRECTORY_BITS)?;
        if let Some(parent) = levels.last_mut().filter(|it| it.directory.is_none()) {
            let above = open(&held(&directory).join(".."))?;
            if identity(&above)? != parent.identity {
                return Err(io::Error::other("a directory was moved during the walk"));
            }
            parent.directory = Some(above);
        }
    }
    Ok(())
}

/// A directory on the way from the root to the present one.
struct Level {
    /// `None` while the walk is below it, unless it is one of the [`HELD_LEVELS`].
    directory: Option<File>,
    identity: (u64, u64),
    /// The subdirectories that the walk has not entered.
    pending: Vec<OsString>,
}

impl Level {
    /// Changes all entries but the subdirectories.
    fn enter(directory: File, group: u32) -> io::Result<Self> {
        let mut pending = Vec::new();
        for entry in fs::read_dir(held(&directory))? {
            let entry = entry?;
            let Some(file) = open_if_any(&entry.path())? else {
                continue;
            };
            let kind = file.metadata()?.file_type();
            if kind.is_dir() {
                pending.push(entry.file_name());
            } else if !kind.is_symlink() {
                change(&file, group, FILE_BITS)?;
            }
        }
        Ok(Self {
            identity: identity(&directory)?,
            directory: Some(directory),
            pending,
        })
    }
}

fn identity(file: &File) -> io::Result<(u64, u64)> {
    file.metadata().map(|found| (found.dev(), found.ino()))
}

fn open_if_any(path: &Path) -> io::Result<Option<File>> {
    match open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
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

    #[test]
    fn walk_returns_from_below_the_held_levels() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("d/".repeat(3 * HELD_LEVELS));
        let files = ["a/b/file", "c/file"].map(|name| deep.join(name));
        for file in &files {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        let (id, trusts_root) = (nix::unistd::getegid().as_raw(), false);
        apply(dir.path(), Group { id, trusts_root }).unwrap();
        let paths = files.iter().flat_map(|file| file.ancestors());
        for path in paths.filter(|path| path.starts_with(dir.path())) {
            assert_eq!(path.metadata().unwrap().mode() & 0o660, 0o660, "{path:?}");
        }
    }
}
