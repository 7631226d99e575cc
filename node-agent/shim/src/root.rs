//! Paths in a container's root before the container has it.
//!
//! An image chooses the links in that tree, and running containers can change its volumes at any moment. So a path
//! is first resolved to one without links, and then opened by calls that follow none.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::stat::{Mode, SFlag, mkdirat, mknodat};
use nix::unistd::fchownat;

/// A directory in which paths are resolved as if it were `/`.
pub struct Root {
    path: PathBuf,
    dir: File,
    /// The user and group of what is created, if they are not the caller's.
    owner: Option<u32>,
}

impl Root {
    /// Opens the directory in the caller's mount namespace.
    pub fn open(path: &Path, owner: Option<u32>) -> io::Result<Self> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        Ok(Self {
            dir: open(path, flags, Mode::empty())?.into(),
            path: path.to_owned(),
            owner,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The relative path without links that `path` leads to. It need not exist.
    pub(crate) fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        safe_path::scoped_resolve(&self.path, path)
    }

    /// Opens a resolved path with `O_PATH`.
    pub(crate) fn find(&self, resolved: &Path) -> io::Result<File> {
        Ok(open_without_links(
            &self.dir,
            &Path::new(".").join(resolved),
        )?)
    }

    /// Opens a relative path without links, after creating what is missing of it. Its last part becomes a
    /// directory if `is_dir`, and an empty file otherwise.
    pub fn make(&self, resolved: &Path, is_dir: bool) -> io::Result<File> {
        let (mut held, mut names) = (self.dir.try_clone()?, resolved.iter().peekable());
        while let Some(name) = names.next().map(Path::new) {
            held = match open_without_links(&held, name) {
                Err(Errno::ENOENT) => {
                    self.create(&held, name, is_dir || names.peek().is_some())?;
                    open_without_links(&held, name)?
                }
                found => found?,
            };
        }
        Ok(held)
    }

    fn create(&self, parent: &File, name: &Path, is_dir: bool) -> nix::Result<()> {
        let mode = Mode::from_bits_truncate;
        let created = if is_dir {
            mkdirat(parent, name, mode(0o755))
        } else {
            mknodat(parent, name, SFlag::S_IFREG, mode(0o644), 0)
        };
        match (created, self.owner) {
            (Ok(()), Some(id)) => {
                let flags = AtFlags::AT_SYMLINK_NOFOLLOW;
                fchownat(parent, name, Some(id.into()), Some(id.into()), flags)
            }
            // Another container of the pod was faster.
            (Err(Errno::EEXIST), _) => Ok(()),
            (created, _) => created,
        }
    }
}

/// The path by which calls without a form for descriptors reach `file`.
pub(crate) fn path_of(file: impl AsFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_fd().as_raw_fd()).into()
}

fn open_without_links(dir: &File, path: &Path) -> nix::Result<File> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_BENEATH);
    openat2(dir, path, how).map(File::from)
}
