//! Debian's tools for NFS and iSCSI, and busybox, unpacked for virtual machines. Installing them would start services.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use testbed::Workspace;

use super::packages;

const LIBRARIES: &[&str] = &[
    "libisns0",
    "libkmod2",
    "libopeniscsiusr",
    "libtirpc3",
    "libwrap0",
];
/// busybox comes last, because it is what `find` looks for.
const PACKAGES: [&str; 4] = [
    "nfs-common",
    "nfs-kernel-server",
    "open-iscsi",
    "busybox-static",
];

/// Where the packages are unpacked.
pub(crate) fn root(workspace: &Workspace) -> PathBuf {
    workspace.tools().with_file_name("guest")
}

/// The versions of their libraries.
pub(super) fn find(workspace: &Workspace) -> Option<String> {
    packages::find(LIBRARIES).filter(|_| root(workspace).join("bin/busybox").is_file())
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    packages::install(LIBRARIES)?;
    let root = root(workspace);
    fs::create_dir_all(&root).with_context(|| format!("make {}", root.display()))?;
    PACKAGES
        .into_iter()
        .try_for_each(|package| packages::unpack(workspace, package, &root))
}
