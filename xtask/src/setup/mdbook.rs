//! The program that makes the manual's site.

use anyhow::{Result, ensure};
use testbed::Workspace;

use super::{conda::Program, tools::version_of};

const MDBOOK: Program = Program {
    name: "mdbook",
    package: "mdbook=0.5.2=hb17b654_0",
    sha256: "524ba84a7efd4b54e59e9fb46758b1ef92494e2ac4f8c8de5ba31188492363bf",
    // The site is part of a release, and another version would make other files of the same commit.
    version: |program| version_of(program, &["--version"]).filter(|text| text.ends_with("v0.5.2")),
};

pub(super) fn find(workspace: &Workspace) -> Option<String> {
    MDBOOK.find(workspace)
}

/// # Errors
/// micromamba is missing, or conda-forge is out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    ensure!(
        MDBOOK.install(workspace)?,
        "put micromamba on the PATH, or run `cargo install --locked mdbook@0.5.2`"
    );
    Ok(())
}
