//! Builds and lints the shipped programs for arm64, with Debian's cross tools. They are not run.

use anyhow::Result;
use testbed::{Progress, Workspace};

use crate::dist::Architecture;
use crate::{cargo, setup};

const VARIABLES: [(&str, &str); 2] = [
    ("CARGO_INCREMENTAL", "0"),
    (
        "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUSTFLAGS",
        "-Dwarnings",
    ),
];

/// # Errors
/// A tool is missing, the build failed, or clippy has a warning.
pub(super) fn build(workspace: &Workspace, progress: &Progress) -> Result<()> {
    setup::ensure(workspace, progress)?;
    setup::ensure_arm64(workspace, progress)?;
    let mut build = Architecture::Arm64.build(workspace, &workspace.target().join("arm64"));
    cargo::run_to_end(build.envs(VARIABLES), "the build for arm64")
}
