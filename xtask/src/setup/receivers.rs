//! The receivers that the tests of log pipelines send to.

use std::fs;

use anyhow::{Context, Result};
use testbed::Workspace;
use testbed::receivers::{OpenSearch, Rsyslog};

use super::{conda::Package, packages, tools::version_of};

/// The libraries that rsyslog needs beyond those of a minimal Debian.
const LIBRARIES: &[&str] = &["libestr0", "libfastjson4", "liblognorm5", "libssl3"];

const OPENSEARCH: Package = Package {
    name: "opensearch",
    version: "3.5.0",
    build: "hd8ed1ab_0",
    sha256: "e53a821b1dde61e93effdc9db32baa3e9d567d8523c31ef9ec74740aef85f740",
};

pub(super) fn find_rsyslog(workspace: &Workspace) -> Option<String> {
    version_of(Rsyslog::program(workspace), &["-v"])
}

/// Only unpacks the packages, because installing them would start a service.
///
/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install_rsyslog(workspace: &Workspace) -> Result<()> {
    if packages::find(LIBRARIES).is_none() {
        packages::install(LIBRARIES)?;
    }
    let root = Rsyslog::root(workspace);
    fs::create_dir_all(&root).with_context(|| format!("make {}", root.display()))?;
    // The daemon comes last, because `find_rsyslog` looks for it.
    ["rsyslog-openssl", "rsyslog"]
        .into_iter()
        .try_for_each(|package| packages::unpack(workspace, package, &root))
}

pub(super) fn find_opensearch(workspace: &Workspace) -> Option<String> {
    let home = OpenSearch::prefix(workspace).join(OpenSearch::HOME);
    home.join("plugins")
        .exists()
        .then(|| OPENSEARCH.version.to_owned())
}

/// # Errors
/// micromamba is missing, conda-forge is out of reach, or its package has another checksum.
pub(super) fn install_opensearch(workspace: &Workspace) -> Result<()> {
    let prefix = OpenSearch::prefix(workspace);
    // Debian 12's Java is too old.
    OPENSEARCH.install(&prefix, &["openjdk=21"])?;
    // The package lacks this empty folder, without which OpenSearch does not start.
    let plugins = prefix.join(OpenSearch::HOME).join("plugins");
    fs::create_dir_all(&plugins).with_context(|| format!("make {}", plugins.display()))
}
