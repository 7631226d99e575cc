//! Debian's FRR and BIRD, unpacked for tests. Installing them would start services.

use std::fs;

use anyhow::{Context, Result};
use testbed::{Router, Workspace};

use super::packages;

/// The libraries that they need beyond those of a minimal Debian.
const LIBRARIES: &[&str] = &[
    "libc-ares2",
    "libjson-c5",
    "libreadline8",
    "libssh-gcrypt-4",
    "libyang2",
];

pub(super) fn find(workspace: &Workspace) -> Option<String> {
    packages::find(LIBRARIES)?;
    let is_unpacked = Router::root(workspace).join("usr/sbin/bird").exists();
    is_unpacked.then(|| "Debian's".to_owned())
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    if packages::find(LIBRARIES).is_none() {
        packages::install(LIBRARIES)?;
    }
    let root = Router::root(workspace);
    fs::create_dir_all(&root).with_context(|| format!("make {}", root.display()))?;
    // BIRD comes last, because `find` looks for it.
    ["frr", "bird2"]
        .into_iter()
        .try_for_each(|package| packages::unpack(workspace, package, &root))
}
