//! Mounting an image's layers with overlayfs.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use nix::mount::{MsFlags, mount};
use nix::unistd::{chdir, fchdir};

/// mount(2) reads one page of options, including their final zero byte.
const OPTIONS_BYTES_MAX: usize = 4095;

/// Mounts `layers`, the lowest first, on `target`. They are named relative to the working directory, which must be the
/// layer store. `more` holds the other options, such as `upperdir=…,workdir=…`. The process must have one thread.
///
/// # Errors
/// A layer is missing, or the kernel refuses the mount. It takes at most 500 layers.
pub fn mount_layers(layers: &[String], more: &str, target: &Path) -> io::Result<()> {
    let options = |names: &[String]| {
        let topmost_first = Vec::from_iter(names.iter().rev().map(String::as_str));
        format!("lowerdir={},{more}", topmost_first.join(":"))
    };
    let kind = Some("overlay");
    let mount_with = |options: &str| mount(kind, target, kind, MsFlags::empty(), Some(options));
    let by_name = options(layers);
    if by_name.len() <= OPTIONS_BYTES_MAX {
        return Ok(mount_with(&by_name)?);
    }
    // The names of about 115 layers fill the page. The numbers of their descriptors are shorter.
    let opened: Vec<_> = layers.iter().map(File::open).collect::<io::Result<_>>()?;
    let numbers = Vec::from_iter(opened.iter().map(|layer| layer.as_raw_fd().to_string()));
    let store = File::open(".")?;
    chdir("/proc/self/fd")?;
    let mounted = mount_with(&options(&numbers));
    fchdir(&store)?;
    Ok(mounted?)
}
