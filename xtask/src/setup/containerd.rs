//! Debian's containerd, runc and CNI plugins, unpacked for tests. Installing them would start a service.

use std::fs;

use anyhow::{Context, Result};
use testbed::{Containerd, Workspace};

use super::packages;
use crate::cargo::probe;

/// Its version.
pub(super) fn find(workspace: &Workspace) -> Option<String> {
    let printed = probe(Containerd::program(workspace), &["--version"])?;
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
