//! Builds a container's tree of mounts in its new mount namespace, in the order in which runc does.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use libcontainer::oci_spec::runtime::{Linux, Mount, Spec};
use libcontainer::rootfs::utils::{is_bind, parse_mount};
use libcontainer::syscall::syscall::create_syscall;
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, umask};

use super::direct_mounts::Trees;
use super::root::{Root, path_of};
use crate::failure::Cannot;
use crate::{device_nodes, sys};

/// Mounts all that `spec` lists below `root`, and makes that the calling process's root. `mounted` runs while the
/// node's root is still there, and before anything is masked or made read-only.
///
/// Returns the master side of a new terminal if a volume at `/dev` has no terminals.
pub(super) fn enter(
    root: &Root,
    spec: &Spec,
    direct: &mut Trees,
    mounted: impl FnOnce() -> Result<(), String>,
) -> Result<Option<File>, String> {
    let linux = spec.linux().as_ref().ok_or("the spec has no linux")?;
    let (binds, systems): (Vec<_>, Vec<_>) =
        spec.mounts().iter().flatten().partition(|one| is_bind(one));
    umask(Mode::empty());
    for one in systems {
        let (kind, target) = (one.typ().as_deref(), one.destination());
        mount_system(root, one).cannot(format_args!(
            "mount {} at {}",
            kind.unwrap_or_default(),
            target.display()
        ))?;
    }
    // Before the volumes, whose links could lead into /dev.
    device_nodes::make(root, linux)?;
    let (dev, mut master) = (direct.take(Path::new("/dev")), None);
    if let Some(tree) = &dev {
        master = replace_dev(root, tree.as_fd()).cannot("mount the volume at /dev")?;
    }
    for one in binds {
        let (source, target) = (one.source().clone().unwrap_or_default(), one.destination());
        match bind(root, one, &source, direct) {
            // Every container has mounts there, and a read-only volume may lack their mount points.
            Err(error)
                if error.kind() == io::ErrorKind::ReadOnlyFilesystem
                    && dev.is_some()
                    && Path::new("/").join(target).starts_with("/dev") => {}
            bound => bound.cannot(format_args!(
                "mount {} at {}",
                source.display(),
                target.display()
            ))?,
        }
    }
    if let Some(cwd) = spec.process().as_ref().map(|process| process.cwd()) {
        let made = root.resolve(cwd).and_then(|path| root.make(&path, true));
        // An NFS server may hide the directory from root. The user will try to enter it.
        if !made
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
        {
            made.cannot(format_args!("make the working directory {}", cwd.display()))?;
        }
    }
    umask(Mode::from_bits_truncate(0o022));
    mounted()?;
    restrict(root, linux)?;
    if spec.root().as_ref().and_then(|root| root.readonly()) == Some(true) {
        make_read_only(root, Path::new("")).cannot("make the root read-only")?;
    }
    create_syscall()
        .pivot_rootfs(root.path())
        .cannot(format_args!("make {} the root", root.path().display()))?;
    Ok(master)
}

/// Mounts a file system of the kernel. Its path is not resolved, so an image cannot move `/proc`, `/sys` or `/dev`.
fn mount_system(root: &Root, one: &Mount) -> io::Result<()> {
    let path = one.destination();
    let path = path.strip_prefix("/").unwrap_or(path);
    let target = root.make(path, true).map_err(|error| {
        if error.raw_os_error() == Some(libc::ELOOP) {
            io::Error::other("the image has a link there, where it needs a directory")
        } else {
            error
        }
    })?;
    let options = parse_mount(one).map_err(|error| io::Error::other(error.to_string()))?;
    let flags = MsFlags::from_bits_retain(options.flags.bits());
    // The pod's containers share one sysfs. Only this mount of it may become read-only.
    mount(
        one.source().as_ref(),
        &path_of(&target),
        one.typ().as_deref(),
        flags - MsFlags::MS_RDONLY,
        Some(options.data.join(",").as_str()),
    )?;
    if flags.contains(MsFlags::MS_RDONLY) {
        make_read_only(root, path)?;
    }
    Ok(())
}

/// Puts a volume in the place of the container's own `/dev`, whose devices and links must not be made in the volume.
fn replace_dev(root: &Root, tree: BorrowedFd<'_>) -> io::Result<Option<File>> {
    let (dev, multiplexer) = (Path::new("dev"), Path::new("dev/pts/ptmx"));
    let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK;
    let found = root.find(multiplexer)?;
    let master = File::from(open(&path_of(&found), flags, Mode::empty())?);
    let own = root.find(dev)?;
    umount2(&path_of(&own), MntFlags::MNT_DETACH)?;
    sys::move_mount(tree, root.find(dev)?.as_fd(), 0)?;
    Ok(root.find(multiplexer).is_err().then_some(master))
}

fn bind(root: &Root, one: &Mount, source: &Path, direct: &mut Trees) -> io::Result<()> {
    let options = one.options().as_deref().unwrap_or_default();
    let tree = match direct.take(one.destination()) {
        Some(tree) => tree,
        None => {
            let tree = sys::clone_mounts(source)?;
            let propagation = if options.iter().any(|option| option == "rslave") {
                MsFlags::MS_SLAVE
            } else {
                MsFlags::MS_PRIVATE
            };
            sys::set_propagation(tree.as_fd(), propagation)?;
            tree
        }
    };
    apply_options(tree.as_fd(), options)?;
    let (tree, path) = (File::from(tree), root.resolve(one.destination())?);
    if path.as_os_str().is_empty() {
        return Err(io::Error::other("that is the container's root"));
    }
    let mut resolved = one.clone();
    resolved.set_destination(Path::new("/").join(&path));
    libcontainer::rootfs::Mount::new()
        .check_proc_mount(
            root.path(),
            &root.path().join(&path),
            &resolved,
            Some(tree.as_fd()),
        )
        .map_err(|error| io::Error::other(error.to_string()))?;
    let is_dir = tree.metadata()?.is_dir();
    let target = root.make(&path, is_dir).map_err(|error| {
        if error.kind() == io::ErrorKind::ReadOnlyFilesystem {
            let why = "the mount point is missing from a read-only volume; create it there";
            io::Error::new(error.kind(), why)
        } else {
            error
        }
    })?;
    match (is_dir, target.metadata()?.is_dir()) {
        (true, false) => Err(io::Error::other(
            "the source is a directory, and the container has a file there; to mount one file of a volume, \
             set subPath to its exact name",
        )),
        (false, true) => Err(io::Error::other(
            "the source is a file, and the container has a directory there",
        )),
        _ if direct.has_shared => attach_unshared(root, tree.as_fd(), &path, &target),
        (true, true) | (false, false) => sys::attach_mounts(tree.as_fd(), &path_of(&target)),
    }
}

/// Attaches `tree` at `target`, which is the open `path`, for this container alone.
///
/// Inside a `Bidirectional` mount, it would also appear on the node, outlive the pod, and double with each restart. So
/// the mount around it leaves its peers for the moment, and a copy of it keeps their group.
pub(super) fn attach_unshared(
    root: &Root,
    tree: BorrowedFd<'_>,
    path: &Path,
    target: &File,
) -> io::Result<()> {
    for above in path.ancestors() {
        let around = root.find(above)?;
        let peer = sys::clone_mount(around.as_fd())?;
        match sys::make_private(around.as_fd()) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => continue,
            made => made?,
        }
        sys::move_mount(tree, target.as_fd(), 0)?;
        return match sys::move_mount(peer.as_fd(), around.as_fd(), libc::MOVE_MOUNT_SET_GROUP) {
            // It was private before.
            Ok(()) | Err(Errno::EINVAL) => Ok(()),
            Err(error) => Err(error.into()),
        };
    }
    Err(io::Error::other("the container's root is not a mount"))
}

/// Restricts a tree by the options of a bind mount.
pub(super) fn apply_options(tree: BorrowedFd<'_>, options: &[String]) -> io::Result<()> {
    let has = |name: &str| options.iter().any(|option| option == name);
    let attributes = [
        ("ro", libc::MOUNT_ATTR_RDONLY),
        ("nosuid", libc::MOUNT_ATTR_NOSUID),
        ("nodev", libc::MOUNT_ATTR_NODEV),
        ("noexec", libc::MOUNT_ATTR_NOEXEC),
        ("nosymfollow", libc::MOUNT_ATTR_NOSYMFOLLOW),
    ];
    let attributes = attributes.iter().filter(|(name, _)| has(name));
    sys::restrict_mount(tree, attributes.map(|(_, bit)| bit).sum(), false)?;
    if has("rro") {
        sys::restrict_mount(tree, libc::MOUNT_ATTR_RDONLY, true)?;
    }
    Ok(())
}

/// Covers the parts of `/proc` and `/sys` that the container may not write, or not even read.
fn restrict(root: &Root, linux: &Linux) -> Result<(), String> {
    let if_present = |path: &str, cover: fn(&File) -> io::Result<()>| {
        let found = root.resolve(Path::new(path));
        match found.and_then(|path| root.find(&path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            found => cover(&found?),
        }
    };
    for path in linux.readonly_paths().iter().flatten() {
        if_present(path, |target| cover_read_only(&path_of(target), target))
            .cannot(format_args!("make {path} read-only"))?;
    }
    for path in linux.masked_paths().iter().flatten() {
        if_present(path, mask).cannot(format_args!("mask {path}"))?;
    }
    Ok(())
}

fn mask(target: &File) -> io::Result<()> {
    if !target.metadata()?.is_dir() {
        // The node's, because the pod decides what the container has at that path.
        return cover_read_only(Path::new("/dev/null"), target);
    }
    let (kind, flags) = (Some("tmpfs"), MsFlags::MS_RDONLY);
    Ok(mount(kind, &path_of(target), kind, flags, None::<&str>)?)
}

fn cover_read_only(source: &Path, target: &File) -> io::Result<()> {
    let tree = sys::clone_mounts(source)?;
    sys::restrict_mount(tree.as_fd(), libc::MOUNT_ATTR_RDONLY, false)?;
    sys::attach_mounts(tree.as_fd(), &path_of(target))
}

fn make_read_only(root: &Root, mount_point: &Path) -> io::Result<()> {
    let found = root.find(mount_point)?;
    sys::restrict_mount(found.as_fd(), libc::MOUNT_ATTR_RDONLY, false)
}

/// Moves a step into a mount namespace of its own. It may then mount volumes in the container's directory: whoever
/// removes that directory cannot reach into them.
pub(crate) fn leave_namespace() -> Result<(), String> {
    let (none, follow) = (None::<&str>, MsFlags::MS_SLAVE | MsFlags::MS_REC);
    unshare(CloneFlags::CLONE_NEWNS)
        .and_then(|()| mount(none, "/", none, follow, none))
        .map_err(|error| format!("cannot make a mount namespace: {error}"))
}
