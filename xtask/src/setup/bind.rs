//! BIND, which takes the dynamic updates in the test of DNS-01.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result};
use testbed::Workspace;

use super::{packages, tools::version_of};

/// `dig`, and the libraries of `named`.
const PACKAGES: &[&str] = &["bind9-dnsutils", "bind9-libs"];

pub(super) fn find(workspace: &Workspace) -> Option<String> {
    packages::find(PACKAGES)?;
    version_of(root(workspace).join("usr/sbin/named"), &["-v"])
}

/// Only unpacks the server, because installing it would start a service.
///
/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    // This also upgrades the libraries, which must have exactly the server's version.
    packages::install(PACKAGES)?;
    let root = root(workspace);
    fs::create_dir_all(&root).with_context(|| format!("make {}", root.display()))?;
    packages::unpack(workspace, "bind9", &root)
}

fn root(workspace: &Workspace) -> PathBuf {
    workspace.tools().join("bind9")
}
