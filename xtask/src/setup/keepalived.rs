//! Debian's keepalived, the partner in the tests of failover. Installing it would start a service.

use anyhow::Result;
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

pub(super) fn find(workspace: &Workspace) -> Option<String> {
    // It prints its version as an error, so only the exit status counts.
    probe(workspace.tools().join("keepalived"), &["--version"]).map(|_| "Debian's".to_owned())
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    packages::unpack_daemon(workspace, "keepalived", LIBRARIES)
}
