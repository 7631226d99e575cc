//! Debian's tools for NFS, iSCSI, LVM and DRBD, restic and busybox, unpacked for virtual machines. Installing them would
//! start services.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use testbed::Workspace;

use super::packages;

const LIBRARIES: &[&str] = &[
    "dmsetup",
    "libaio1",
    "libdevmapper-event1.02.1",
    "libedit2",
    "libexpat1",
    "libisns0",
    "libkmod2",
    "libopeniscsiusr",
    "libtirpc3",
    "libwrap0",
];
/// restic comes last, because it is what `find` looks for.
const PACKAGES: [&str; 8] = [
    "nfs-common",
    "nfs-kernel-server",
    "open-iscsi",
    "busybox-static",
    "lvm2",
    "thin-provisioning-tools",
    "drbd-utils",
    "restic",
];

/// Where the packages are unpacked.
pub(crate) fn root(workspace: &Workspace) -> PathBuf {
    workspace.tools().with_file_name("guest")
}

/// The versions of their libraries.
pub(super) fn find(workspace: &Workspace) -> Option<String> {
    packages::find(LIBRARIES).filter(|_| root(workspace).join("usr/bin/restic").is_file())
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
