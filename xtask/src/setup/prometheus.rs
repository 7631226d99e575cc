//! Debian's Prometheus and Alertmanager, unpacked for tests. Installing them would start services.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use testbed::Workspace;

use super::packages;
use crate::cargo::probe;

/// The packages' files, with `prometheus`, `promtool`, `prometheus-alertmanager` and `amtool` in `usr/bin`.
fn root(workspace: &Workspace) -> PathBuf {
    workspace.target().join("tools/prometheus")
}

/// Prometheus' version.
pub(super) fn find(workspace: &Workspace) -> Option<String> {
    let printed = probe(root(workspace).join("usr/bin/promtool"), &["--version"])?;
    printed.split_whitespace().nth(2).map(str::to_owned)
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    let root = root(workspace);
    fs::create_dir_all(&root).with_context(|| format!("make {}", root.display()))?;
    // Prometheus comes last, because `find` looks for it.
    ["prometheus-alertmanager", "prometheus"]
        .into_iter()
        .try_for_each(|package| packages::unpack(workspace, package, &root))
}
