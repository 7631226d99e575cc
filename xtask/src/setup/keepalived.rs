//! Debian's keepalived, the partner in the tests of failover. Installing it would start a service.

use std::fs;

use anyhow::{Context, Result};
use testbed::Workspace;

use super::packages;
use crate::cargo::probe;

/// The libraries that it needs beyond those of a minimal Debian.
const LIBRARIES: &[&str] = &[
    "libglib2.0-0",
    "libnftnl11",
    "libnl-genl-3-200",
    "libsnmp40",
];

/// The folder among the tools for its samples, which a test imports.
const SAMPLES: &str = "keepalived-samples";

pub(super) fn find(workspace: &Workspace) -> Option<String> {
    if !workspace.tools().join(SAMPLES).is_dir() {
        return None;
    }
    // It prints its version as an error, so only the exit status counts.
    probe(workspace.tools().join("keepalived"), &["--version"]).map(|_| "Debian's".to_owned())
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    packages::unpack_daemon(workspace, "keepalived", LIBRARIES)?;
    let samples = workspace.tools().join(SAMPLES);
    if samples.is_dir() {
        return Ok(());
    }
    let folder = super::fresh_folder(workspace, SAMPLES)?;
    packages::unpack(workspace, "keepalived", &folder)?;
    fs::rename(folder.join("usr/share/doc/keepalived/samples"), &samples)
        .and_then(|()| fs::remove_dir_all(&folder))
        .with_context(|| format!("place {}", samples.display()))
}
