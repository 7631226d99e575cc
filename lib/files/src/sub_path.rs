//! Opens and mounts a part of a volume while pods may be changing that volume.
//!
//! A pod can replace any name in its volume by a link at any moment. So no path into a volume is used twice: the
//! `subPath` is opened beneath the volume's root, and the descriptor is mounted at a path that no pod can change.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::{Mode, mkdirat};

use super::remove_file_if_any;

/// How many parts a path may have, with those of the links that it passes. A pod chooses these links.
const PARTS_MAX: usize = 256;

/// Creates `target`, and mounts on it what `sub_path` names below `root`. Missing directories are created with the
/// owner and the mode of `root`.
///
/// # Errors
/// The path or one of its links leaves `root`, they are too long, or a part was replaced by a link during the call.
pub fn bind_sub_path(root: &Path, sub_path: &str, target: &Path) -> io::Result<()> {
    let source = open_sub_path(root, sub_path)?;
    if source.metadata()?.is_dir() {
        fs::create_dir(target)?;
    } else {
        File::create_new(target)?;
    }
    let held = format!("/proc/self/fd/{}", source.as_raw_fd());
    let (none, flags) = (None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC);
    Ok(mount(Some(held.as_str()), target, none, flags, none)?)
}

/// Undoes [`bind_sub_path`], in whichever mount namespace that ran. It never removes anything in the volume.
///
/// # Errors
/// `target` cannot be unmounted or removed. It need not exist.
pub fn unbind(target: &Path) -> io::Result<()> {
    // Otherwise the unmount would propagate to the originals of the mounts below `target`.
    let (none, flags) = (None::<&str>, MsFlags::MS_PRIVATE | MsFlags::MS_REC);
    let _not_mounted_here = mount(none, target, none, flags, none);
    match umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(Errno::EINVAL) => {}
        Err(Errno::ENOENT) => return Ok(()),
        Err(error) => return Err(error.into()),
    }
    // The removal of a mount point detaches its mounts in all other namespaces.
    match fs::remove_dir(target) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => remove_file_if_any(target),
        other => other,
    }
}

/// Opens what `path` names below `root`, with `O_PATH`. It follows links only if they end below `root`.
///
/// # Errors
/// `NotFound` also for any path that leads elsewhere, so that the error tells nothing about files outside.
pub fn open_beneath(root: &Path, path: &str) -> io::Result<File> {
    let root = root.canonicalize()?;
    let dir = File::from(open(
        &root,
        OFlag::O_PATH | OFlag::O_CLOEXEC,
        Mode::empty(),
    )?);
    let (mut found, mut parts_left) = (root.clone(), PARTS_MAX);
    for name in Path::new(path)
        .components()
        .filter(|one| *one != Component::RootDir)
    {
        let next = follow(&root, found, Path::new(name.as_os_str()), &mut parts_left).ok();
        found = next
            .filter(|next| next.starts_with(&root))
            .ok_or(Errno::ENOENT)?;
    }
    let inside = found.strip_prefix(&root).map_err(io::Error::other)?;
    open_without_links(&dir, &Path::new(".").join(inside), OFlag::O_PATH)
}

fn open_sub_path(root: &Path, sub_path: &str) -> io::Result<File> {
    let leaves = || io::Error::other(format!("path {sub_path:?} would leave the volume"));
    let components = || Path::new(sub_path).components();
    if !components().all(|one| matches!(one, Component::Normal(_) | Component::CurDir)) {
        return Err(leaves());
    }
    let root = root.canonicalize()?;
    let volume = File::from(open(
        &root,
        OFlag::O_PATH | OFlag::O_CLOEXEC,
        Mode::empty(),
    )?);
    let model = volume.metadata()?;
    let (mut path, mut held) = (root.clone(), volume.try_clone()?);
    let mut parts_left = PARTS_MAX;
    for name in components() {
        let name = Path::new(name.as_os_str());
        match mkdirat(&held, name, Mode::S_IRWXU) {
            Ok(()) => {
                let made = open_without_links(&held, name, OFlag::O_DIRECTORY)?;
                fchown(&made, Some(model.uid()), Some(model.gid()))?;
                made.set_permissions(model.permissions())?;
            }
            Err(Errno::EEXIST) => {}
            Err(error) => return Err(error.into()),
        }
        // As with kubelet, a link may be absolute if it leads into the volume. This path is only a proposal: the
        // kernel opens it beneath the volume, and refuses it if it has a link by now.
        path = follow(&root, path, name, &mut parts_left)?;
        let inside = path.strip_prefix(&root).map_err(|_| leaves())?;
        held = open_without_links(&volume, &Path::new(".").join(inside), OFlag::O_PATH)?;
    }
    Ok(held)
}

/// Appends `rest` to a path without links, and replaces the links in it. `Path::canonicalize` has no such bound, and
/// takes seconds for long links in a deep tree.
fn follow(
    root: &Path,
    mut path: PathBuf,
    rest: &Path,
    parts_left: &mut usize,
) -> io::Result<PathBuf> {
    for part in rest.components() {
        if *parts_left == 0 {
            return Err(io::Error::other(format!(
                "the path and its links have more than {PARTS_MAX} parts: use fewer links"
            )));
        }
        *parts_left -= 1;
        if part == Component::ParentDir {
            path.pop();
        } else if part != Component::CurDir {
            path.push(part);
            match fs::read_link(&path) {
                Ok(target) => {
                    path.pop();
                    path = follow(root, path, &target, parts_left)?;
                }
                // It is no link.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
                // The pod must not learn which files the node has.
                Err(_) if !path.starts_with(root) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(path)
}

/// Opens `path` in `dir`. It fails if the path leaves `dir`, or has a link.
pub fn open_without_links(dir: &File, path: &Path, flags: OFlag) -> io::Result<File> {
    let how = OpenHow::new()
        .flags(flags | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
    Ok(openat2(dir, path, how)?.into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// A volume with the directory `real`, and an empty directory beside the volume.
    fn volume_and_outside(dir: &Path) -> (PathBuf, PathBuf) {
        let (volume, outside) = (dir.join("v"), dir.join("outside"));
        fs::create_dir_all(volume.join("real")).unwrap();
        fs::set_permissions(&volume, fs::Permissions::from_mode(0o2770)).unwrap();
        fs::create_dir(&outside).unwrap();
        (volume, outside)
    }

    fn path_of(file: &File) -> PathBuf {
        fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).unwrap()
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode()
    }

    #[test]
    fn sub_path_through_a_symlink_stays_in_the_volume_or_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, outside) = volume_and_outside(dir.path());
        symlink(&outside, volume.join("escape")).unwrap();
        symlink(outside.join("missing"), volume.join("dangling")).unwrap();
        symlink("real", volume.join("alias")).unwrap();
        symlink(volume.join("real"), volume.join("absolute")).unwrap();
        for sub_path in ["alias/new", "absolute/new", "./real/new/"] {
            let found = open_sub_path(&volume, sub_path).unwrap();
            assert_eq!(path_of(&found), volume.join("real/new"));
        }
        assert_eq!(mode(&volume.join("real/new")), mode(&volume));
        for sub_path in [
            "escape",
            "escape/new",
            "dangling",
            "../outside",
            outside.to_str().unwrap(),
        ] {
            let error = open_sub_path(&volume, sub_path).unwrap_err().to_string();
            assert!(
                error.contains("would leave the volume"),
                "{sub_path}: {error}"
            );
        }
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    }

    #[test]
    fn links_with_too_many_parts_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, _) = volume_and_outside(dir.path());
        symlink("real/../".repeat(100), volume.join("long")).unwrap();
        open_sub_path(&volume, "long/real").unwrap();
        let error = open_sub_path(&volume, "long/long/real").unwrap_err();
        assert!(error.to_string().contains("256 parts"), "{error}");
        assert!(open_beneath(&volume, "long/long/real").is_err());
    }

    #[test]
    fn what_lies_outside_counts_as_missing() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, outside) = volume_and_outside(dir.path());
        symlink(&outside, volume.join("escape")).unwrap();
        symlink(volume.join("real"), volume.join("absolute")).unwrap();
        for path in ["real", "/absolute/", "real/../real"] {
            assert_eq!(
                path_of(&open_beneath(&volume, path).unwrap()),
                volume.join("real")
            );
        }
        for path in [
            "none",
            "escape",
            "escape/../v/real",
            "../outside",
            outside.to_str().unwrap(),
        ] {
            let error = open_beneath(&volume, path).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::NotFound, "{path}");
        }
    }

    #[test]
    fn link_that_is_swapped_in_changes_nothing_outside() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, outside) = volume_and_outside(dir.path());
        let (before, name, is_over) = (mode(&outside), volume.join("part"), AtomicBool::new(false));
        let opened: Vec<_> = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    let _ = fs::remove_dir_all(&name);
                    let _ = symlink(&outside, &name);
                    let _ = fs::remove_file(&name);
                }
            });
            let opened = (0..5000).filter_map(|_| open_sub_path(&volume, "part/below").ok());
            let opened = opened.map(|file| path_of(&file)).collect();
            is_over.store(true, Ordering::Relaxed);
            opened
        });
        assert!(opened.iter().all(|path| path.starts_with(&volume)));
        assert_eq!(mode(&outside), before);
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    }
}
