//! Debian's containerd, runc and CNI plugins, unpacked for tests. Installing them would start a service.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use testbed::{Containerd, Workspace};

use super::{archive::TRIXIE, packages};
use crate::cargo::probe;

/// Its version.
pub(super) fn find(workspace: &Workspace) -> Option<String> {
    version(&Containerd::root(workspace))
}

/// The version of Debian 13's containerd.
pub(super) fn find_newer(workspace: &Workspace) -> Option<String> {
    version(&Containerd::newer_root(workspace)).filter(|version| version.starts_with("1.7."))
}

fn version(root: &Path) -> Option<String> {
    let printed = probe(root.join("usr/bin/containerd"), &["--version"])?;
    printed.split_whitespace().nth(2).map(str::to_owned)
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    packages::install(&["libseccomp2"])?;
    let root = Containerd::root(workspace);
    fs::create_dir_all(&root).with_context(|| format!("make {}", root.display()))?;
    // The daemon comes last, because it is what `find` looks for.
    ["containernetworking-plugins", "runc", "containerd"]
        .into_iter()
        .try_for_each(|package| packages::unpack(workspace, package, &root))
}

/// Unpacks Debian 13's containerd. Neither Debian nor conda-forge has version 2.
///
/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install_newer(workspace: &Workspace) -> Result<()> {
    let folder = super::fresh_folder(workspace, "containerd-1.7")?;
    TRIXIE.unpack(&folder, "containerd", "containerd")?;
    let destination = Containerd::newer_root(workspace);
    fs::rename(folder.join("root"), &destination)
        .and_then(|()| fs::remove_dir_all(&folder))
        .with_context(|| format!("place {}", destination.display()))
}
