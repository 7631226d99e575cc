//! Debian's docker-registry, unpacked for tests. Installing the package would start a service.

use std::fs;

use anyhow::{Context, Result};
use testbed::{Registry, Workspace};

use super::packages;
use crate::cargo::probe;

const PACKAGE: &str = "docker-registry";

/// Its version.
pub(super) fn find(workspace: &Workspace) -> Option<String> {
    let printed = probe(Registry::program(workspace), &["--version"])?;
    printed.split_whitespace().last().map(str::to_owned)
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    let folder = super::fresh_folder(workspace, "registry")?;
    packages::unpack(workspace, PACKAGE, &folder)?;
    let program = Registry::program(workspace);
    fs::create_dir_all(workspace.tools())
        .and_then(|()| fs::rename(folder.join("usr/bin").join(PACKAGE), &program))
        .and_then(|()| fs::remove_dir_all(&folder))
        .with_context(|| format!("place {}", program.display()))
}
