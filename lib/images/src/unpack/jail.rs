//! Confines the process that reads a layer to the layer's own folder.

use std::fs;
use std::io;
use std::os::unix::fs::chroot;
use std::path::{Path, PathBuf};

use fairlead_privileges::{Calls, Capability, Identity, give_up, users};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

/// A layer has files of any owner and mode, set-group-id programs, device files, and programs with capabilities.
const CAPABILITIES: [Capability; 6] = [
    Capability::CAP_CHOWN,
    Capability::CAP_DAC_OVERRIDE,
    Capability::CAP_FOWNER,
    Capability::CAP_FSETID,
    Capability::CAP_MKNOD,
    Capability::CAP_SETFCAP,
];
/// The only part of `/proc` in the jail. Some calls take no descriptor, and get its path there.
const DESCRIPTORS: &str = "proc/self/fd";

/// Makes `folder` the root of this process, and gives up all that unpacking does not need. Returns the new path of
/// `target`, which lies in `folder`. The process must have one thread, and private mounts.
pub(super) fn enter(folder: &Path, target: &Path) -> io::Result<PathBuf> {
    let none = None::<&str>;
    let bind = |from: &Path, to: &Path| {
        let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
        mount(Some(from), to, none, flags, none)
    };
    unshare(CloneFlags::CLONE_NEWNS)?;
    for mount_point in [folder, target] {
        bind(mount_point, mount_point)?;
        // The process makes device files, and must not be able to open one.
        let inert = MsFlags::MS_NODEV | MsFlags::MS_NOEXEC | MsFlags::MS_NOSUID;
        let flags = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | inert;
        mount(none, mount_point, none, flags, none)?;
    }
    let (root, descriptors) = (Path::new("/"), folder.join(DESCRIPTORS));
    fs::create_dir_all(&descriptors)?;
    bind(&root.join(DESCRIPTORS), &descriptors)?;
    chroot(folder)?;
    std::env::set_current_dir(root)?;
    let identity = Identity::WithRootsFiles(users::UNPACKER);
    give_up(identity, &CAPABILITIES, &[Calls::Owners])?;
    Ok(root.join(target.strip_prefix(folder).map_err(io::Error::other)?))
}
