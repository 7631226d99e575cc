//! Debian's packages.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, bail, ensure};

use crate::cargo::{probe, run_to_end};

/// The versions of the packages, when all are installed.
pub(super) fn find(packages: &[&str]) -> Option<String> {
    let mut arguments = vec!["-W", "-f", "${Package} ${db:Status-Status} ${Version}\n"];
    arguments.extend(packages);
    let listed = probe("dpkg-query", &arguments)?;
    let mut versions = Vec::new();
    for line in listed.lines() {
        let mut fields = line.split(' ');
        let (Some(name), Some("installed"), Some(version)) =
            (fields.next(), fields.next(), fields.next())
        else {
            return None;
        };
        versions.push(format!("{name} {version}"));
    }
    Some(versions.join(", "))
}

/// Installs the packages.
///
/// # Errors
/// This machine has no apt, this user may not use it, or it fails.
pub(super) fn install(packages: &[&str]) -> Result<()> {
    let list = packages.join(" ");
    if probe("apt-get", &["--version"]).is_none() {
        bail!("this machine has no apt-get: install what Debian calls {list} another way");
    }
    ensure!(
        probe("id", &["-u"]).as_deref() == Some("0"),
        "run `apt-get install {list}` as root"
    );
    update()?;
    apt(&["install"], packages)
}

/// Asks for the lists of packages, once. By none, or by old ones, apt finds nothing, or installs versions
/// that are too old to be of use.
///
/// # Errors
/// Debian's packages are out of reach.
pub(super) fn update() -> Result<()> {
    static IS_UPDATED: AtomicBool = AtomicBool::new(false);
    if !IS_UPDATED.load(Ordering::Relaxed) {
        apt(&["update"], &[])?;
        IS_UPDATED.store(true, Ordering::Relaxed);
    }
    Ok(())
}

/// Downloads a package's archive to the current folder of `command`.
///
/// # Errors
/// There is no such package.
pub(super) fn download(package: &str, folder: &std::path::Path) -> Result<()> {
    update()?;
    let mut command = Command::new("apt-get");
    command
        .args(["-q", "download", package])
        .current_dir(folder);
    run_to_end(&mut command, &format!("apt-get download {package}"))
}

fn apt(verb: &[&str], packages: &[&str]) -> Result<()> {
    let mut command = Command::new("apt-get");
    command
        .env("DEBIAN_FRONTEND", "noninteractive")
        .args(["-q", "-y", "--no-install-recommends"])
        .args(verb)
        .args(packages);
    run_to_end(&mut command, &format!("apt-get {}", verb.join(" "))).context("install packages")
}

/// Unpacks a package into `root` without installing it.
///
/// # Errors
/// Debian's packages are out of reach.
pub(super) fn unpack(
    workspace: &testbed::Workspace,
    package: &str,
    root: &std::path::Path,
) -> Result<()> {
    let folder = super::fresh_folder(workspace, package)?;
    download(package, &folder)?;
    let mut dpkg = Command::new("dpkg");
    dpkg.arg("-x").arg(super::only_file(&folder)?).arg(root);
    crate::cargo::run_to_end(&mut dpkg, &format!("unpack {package}"))
}

/// Puts the program `name` of the package `name` among the tools, and installs only its `libraries`.
///
/// # Errors
/// Debian's packages are out of reach.
pub(super) fn unpack_daemon(
    workspace: &testbed::Workspace,
    name: &str,
    libraries: &[&str],
) -> Result<()> {
    if find(libraries).is_none() {
        install(libraries)?;
    }
    let folder = super::fresh_folder(workspace, "daemon")?;
    unpack(workspace, name, &folder)?;
    let program = workspace.tools().join(name);
    fs::create_dir_all(workspace.tools())
        .and_then(|()| fs::rename(folder.join("usr/sbin").join(name), &program))
        .and_then(|()| fs::remove_dir_all(&folder))
        .with_context(|| format!("place {}", program.display()))
}
