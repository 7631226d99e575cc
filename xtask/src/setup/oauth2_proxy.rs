//! The authentication server of the long tests of sign-in.

use anyhow::Result;
use testbed::Workspace;

use super::{conda::Program, tools::version_of};

const OAUTH2_PROXY: Program = Program {
    name: "oauth2-proxy",
    package: "oauth2-proxy=7.15.1=ha8f183a_0",
    sha256: "ceeb1cdaa024980ea2c785cab995c0cb2e1cf6b64f4ae3c69c95e3de7b960817",
    version: |program| version_of(program, &["--version"]),
};

pub(super) fn find(workspace: &Workspace) -> Option<String> {
    OAUTH2_PROXY.find(workspace)
}

/// # Errors
/// micromamba is missing, or conda-forge is out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    OAUTH2_PROXY.require(workspace)
}
