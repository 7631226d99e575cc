//! Debian's buildah and git, for the tools' image of the example pipeline.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use testbed::Workspace;

use super::packages;
use crate::cargo::probe;

/// Git, and buildah's libraries.
const INSTALLED: &[&str] = &["git", "libdevmapper1.02.1", "libgpgme11", "libseccomp2"];

/// buildah and its settings. They are only unpacked, because they would change this machine's `/etc/containers`.
/// buildah comes last, because `find` looks for it.
const UNPACKED: [&str; 3] = [
    "golang-github-containers-common",
    "golang-github-containers-image",
    "buildah",
];

fn root(workspace: &Workspace) -> PathBuf {
    workspace.target().join("tools/buildah")
}

/// buildah's version.
pub(super) fn find(workspace: &Workspace) -> Option<String> {
    packages::find(INSTALLED)?;
    let printed = probe(root(workspace).join("usr/bin/buildah"), &["--version"])?;
    printed.split_whitespace().nth(2).map(str::to_owned)
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    packages::install(INSTALLED)?;
    let root = root(workspace);
    fs::create_dir_all(&root).with_context(|| format!("make {}", root.display()))?;
    UNPACKED
        .into_iter()
        .try_for_each(|package| packages::unpack(workspace, package, &root))
}
