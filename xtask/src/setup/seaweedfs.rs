//! The S3 server that the long suite uploads backups to.

use anyhow::Result;
use testbed::Workspace;

use super::conda::Program;
use crate::cargo::probe;

const WEED: Program = Program {
    name: "weed",
    package: "seaweedfs=4.18=hfc2019e_0",
    sha256: "a2493e2560472d9ff5db5b1f46f6ce1ebbd3ac6fd9341a4e541b5da903ca4817",
    version: |program| Some(probe(program, &["version"])?.lines().next()?.to_owned()),
};

pub(super) fn find(workspace: &Workspace) -> Option<String> {
    WEED.find(workspace)
}

/// # Errors
/// micromamba is missing, or conda-forge is out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    WEED.require(workspace)
}
