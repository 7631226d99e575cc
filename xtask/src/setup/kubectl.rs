//! Two unmodified kubectl in `target/tools/bin`. The machine's own is never replaced.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use testbed::Workspace;
use testbed::cluster::{KUBECTL, KUBECTL_OLD};

use super::conda::Program;
use super::{archive, packages};
use crate::cargo::probe;

/// The minor versions of Debian 12's kubectl, of Debian 13's, and of the one that the tests are written for.
const BOOKWORM: u32 = 20;
const TRIXIE: u32 = 32;
const TESTED: u32 = 34;

const CURRENT: Program = Program {
    name: KUBECTL,
    package: "kubernetes-client=1.34.3=h6950dcc_0",
    sha256: "2b517868691cbf8eb1d628969c6233f8d82ea30397e9ccac92d5cf680e8ea83a",
    version: |program| version(program, TESTED),
};

pub(super) fn find_current(workspace: &Workspace) -> Option<String> {
    version(&workspace.tools().join(KUBECTL), TRIXIE)
}

pub(super) fn find_old(workspace: &Workspace) -> Option<String> {
    version(&workspace.tools().join(KUBECTL_OLD), BOOKWORM)
}

/// Takes the PATH's kubectl, or else conda-forge's, or else Debian 13's.
///
/// # Errors
/// The packages are out of reach.
pub(super) fn install_current(workspace: &Workspace) -> Result<()> {
    if CURRENT.install(workspace)? {
        return Ok(());
    }
    let folder = super::fresh_folder(workspace, KUBECTL)?;
    archive::TRIXIE.unpack(&folder, "kubectl", "kubectl")?;
    install_as(workspace, &folder, KUBECTL)
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install_old(workspace: &Workspace) -> Result<()> {
    let folder = super::fresh_folder(workspace, KUBECTL_OLD)?;
    packages::unpack(workspace, "kubernetes-client", &folder.join("root"))
        .context("Debian 12 has kubectl 1.20; another release may not")?;
    install_as(workspace, &folder, KUBECTL_OLD)
}

/// The version of a kubectl, if it is at least 1.`minor_min`.
fn version(program: &Path, minor_min: u32) -> Option<String> {
    let printed = probe(program, &["version", "--client", "-o", "json"])?;
    let printed: serde_json::Value = serde_json::from_str(&printed).ok()?;
    let version = printed["clientVersion"]["gitVersion"].as_str()?;
    let minor: u32 = version.split('.').nth(1)?.parse().ok()?;
    (minor >= minor_min).then(|| format!("{version} ({})", program.display()))
}

/// Moves the kubectl that is unpacked in `folder/root` among the tools, and removes `folder`.
fn install_as(workspace: &Workspace, folder: &Path, name: &str) -> Result<()> {
    let to = workspace.tools().join(name);
    fs::rename(folder.join("root/usr/bin/kubectl"), &to)
        .and_then(|()| fs::remove_dir_all(folder))
        .with_context(|| format!("place {}", to.display()))
}
