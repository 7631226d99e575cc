//! Python's packages, pinned by checksum.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use testbed::Workspace;

use super::packages;
use crate::cargo::{probe, run_to_end};

/// Replaces the folder `destination` by one with the packages of `requirements`, which is a path in the work tree.
///
/// # Errors
/// The Python package index is out of reach, or a file has another checksum.
pub(super) fn install(
    workspace: &Workspace,
    python: &str,
    requirements: &str,
    flags: &[&str],
    destination: &Path,
) -> Result<()> {
    if probe(python, &["-m", "pip", "--version"]).is_none() {
        packages::install(&["python3-pip"])?;
    }
    let folder = super::fresh_folder(workspace, "python")?;
    let mut pip = Command::new(python);
    // With this, bytecode names its source by a hash, and so stays valid in an image, whose files have no times.
    pip.env("SOURCE_DATE_EPOCH", "0")
        .args(["-m", "pip", "--quiet", "install"])
        .args(flags)
        .args(["--require-hashes", "--only-binary=:all:", "--requirement"])
        .arg(workspace.root().join(requirements))
        .arg("--target")
        .arg(&folder);
    run_to_end(
        &mut pip,
        &format!("pip install --requirement {requirements}"),
    )?;
    let _ = fs::remove_dir_all(destination);
    fs::rename(&folder, destination).with_context(|| format!("place {}", destination.display()))
}
