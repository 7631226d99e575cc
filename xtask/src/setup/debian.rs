//! A bare Debian in a folder: what packages find on somebody's machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use testbed::Workspace;

use crate::cargo::run_to_end;

/// The release that packages are for.
const RELEASE: &str = "bookworm";

fn folder(workspace: &Workspace) -> PathBuf {
    workspace.tools().with_file_name("debian")
}

/// Its version.
pub(super) fn find(workspace: &Workspace) -> Option<String> {
    let version = fs::read_to_string(folder(workspace).join("etc/debian_version")).ok()?;
    Some(format!("Debian {}", version.trim()))
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    let made = super::fresh_folder(workspace, "debian")?;
    bootstrap("systemd", &made)?;
    let place = folder(workspace);
    // Only what is whole is there.
    fs::rename(&made, &place).with_context(|| format!("place {}", place.display()))
}

/// Lays out a minimal Debian with further `packages`, which commas separate.
///
/// # Errors
/// Debian's packages are out of reach.
pub(super) fn bootstrap(packages: &str, tree: &Path) -> Result<()> {
    let mut debootstrap = Command::new("debootstrap");
    debootstrap
        .args([
            "--variant=minbase",
            &format!("--include={packages}"),
            RELEASE,
        ])
        .arg(tree)
        .stdout(Stdio::null());
    run_to_end(&mut debootstrap, "debootstrap")
}
