//! The device nodes of a container, and the links in its `/dev`.

use std::io;
use std::path::Path;

use libcontainer::oci_spec::runtime::{Linux, LinuxDevice};
use libcontainer::rootfs::utils::{default_devices, to_sflag};
use nix::errno::Errno;
use nix::fcntl::AtFlags;
use nix::sys::stat::{Mode, SFlag, mknodat};
use nix::unistd::{Gid, Uid, fchownat, symlinkat};

use super::root::Root;
use crate::failure::Cannot;

/// Names in `/dev`, and their targets.
const LINKS: [(&str, &str); 6] = [
    ("ptmx", "pts/ptmx"),
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("core", "/proc/kcore"),
];

/// Makes the spec's devices, then the usual ones and the links where their names are still free.
pub(super) fn make(root: &Root, linux: &Linux) -> Result<(), String> {
    let usual = default_devices();
    for device in linux.devices().iter().flatten().chain(&usual) {
        make_node(root, device)
            .cannot(format_args!("make the device {}", device.path().display()))?;
    }
    let dev = root.find(Path::new("dev")).cannot("open /dev")?;
    for (name, target) in LINKS {
        if name == "core" && !Path::new(target).exists() {
            continue;
        }
        match symlinkat(target, &dev, name) {
            Err(Errno::EEXIST) => {}
            made => made.cannot(format_args!("make the link /dev/{name}"))?,
        }
    }
    Ok(())
}

fn make_node(root: &Root, device: &LinuxDevice) -> io::Result<()> {
    let path = root.resolve(device.path())?;
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::EISDIR)?;
    let parent = root.make(parent, true)?;
    let kind = SFlag::from_bits_truncate(to_sflag(device.typ()).bits());
    let mode = Mode::from_bits_truncate(device.file_mode().unwrap_or(0o666));
    let number = libc::makedev(device.major() as u32, device.minor() as u32);
    match mknodat(&parent, name, kind, mode, number) {
        Err(Errno::EEXIST) => return Ok(()),
        made => made?,
    }
    let (uid, gid) = (device.uid().map(Uid::from), device.gid().map(Gid::from));
    let flags = AtFlags::AT_SYMLINK_NOFOLLOW;
    Ok(fchownat(&parent, name, uid, gid, flags)?)
}
