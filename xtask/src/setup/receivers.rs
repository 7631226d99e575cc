//! The receivers that the tests of log pipelines send to.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use testbed::Workspace;
use testbed::receivers::{OpenSearch, Rsyslog};

use super::{conda, packages, tools::version_of};
use crate::cargo::probe;

/// The libraries that rsyslog needs beyond those of a minimal Debian.
const LIBRARIES: &[&str] = &["libestr0", "libfastjson4", "liblognorm5", "libssl3"];

const OPENSEARCH_VERSION: &str = "3.5.0";
const OPENSEARCH_BUILD: &str = "hd8ed1ab_0";
/// The checksum of that package's archive.
const OPENSEARCH_SHA256: &str = "e53a821b1dde61e93effdc9db32baa3e9d567d8523c31ef9ec74740aef85f740";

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
        .then(|| OPENSEARCH_VERSION.to_owned())
}

/// # Errors
/// micromamba is missing, conda-forge is out of reach, or its package has another checksum.
pub(super) fn install_opensearch(workspace: &Workspace) -> Result<()> {
    ensure!(
        probe("micromamba", &["--version"]).is_some(),
        "put micromamba on the PATH"
    );
    let prefix = OpenSearch::prefix(workspace);
    if prefix.exists() {
        fs::remove_dir_all(&prefix).with_context(|| format!("remove {}", prefix.display()))?;
    }
    // Debian 12's Java is too old.
    let package = format!("opensearch={OPENSEARCH_VERSION}={OPENSEARCH_BUILD}");
    conda::create(&prefix, &[&package, "openjdk=21"])?;
    // micromamba has compared the archive with the checksum in this record.
    let record = format!("conda-meta/opensearch-{OPENSEARCH_VERSION}-{OPENSEARCH_BUILD}.json");
    let record: Value = serde_json::from_slice(&fs::read(prefix.join(record))?)?;
    let found = &record["sha256"];
    ensure!(
        found == OPENSEARCH_SHA256,
        "{package} has the SHA-256 {found} instead of {OPENSEARCH_SHA256}, so it was not run"
    );
    // The package lacks this empty folder, without which OpenSearch does not start.
    let plugins = prefix.join(OpenSearch::HOME).join("plugins");
    fs::create_dir_all(&plugins).with_context(|| format!("make {}", plugins.display()))
}
