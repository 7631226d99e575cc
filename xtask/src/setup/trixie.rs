//! Packages of Debian 13, unpacked without installing them. apt checks them against Debian's signed checksums.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::cargo::run_to_end;

const SOURCES: &str = "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main\n";

/// Unpacks `package` into `folder/root`, with those of its dependencies whose names start with `prefix`.
///
/// # Errors
/// Debian's packages are out of reach.
pub(super) fn unpack(folder: &Path, package: &str, prefix: &str) -> Result<()> {
    let archives = folder.join("archives");
    fs::create_dir_all(folder.join("lists/partial"))
        .and_then(|()| fs::create_dir_all(&archives))
        .and_then(|()| fs::write(folder.join("sources.list"), SOURCES))
        .and_then(|()| fs::write(folder.join("status"), ""))
        .with_context(|| format!("prepare {}", folder.display()))?;
    run_to_end(apt(folder).arg("update"), "apt-get update")?;
    let mut simulation = apt(folder);
    simulation.args(["--simulate", "--no-install-recommends", "install", package]);
    let plan = simulation
        .stderr(Stdio::inherit())
        .output()
        .context("run apt-get")?;
    ensure!(plan.status.success(), "apt-get cannot resolve {package}");
    let plan = String::from_utf8_lossy(&plan.stdout);
    let packages = plan
        .lines()
        .filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
    let mut download = apt(folder);
    download.current_dir(&archives).arg("download");
    run_to_end(
        download.args(packages.filter(|name| name.starts_with(prefix))),
        "apt-get download",
    )?;
    let entries =
        fs::read_dir(&archives).with_context(|| format!("list {}", archives.display()))?;
    for archive in entries.flatten() {
        let mut dpkg = Command::new("dpkg");
        dpkg.arg("-x").arg(archive.path()).arg(folder.join("root"));
        run_to_end(&mut dpkg, "dpkg -x")?;
    }
    Ok(())
}

/// An apt whose sources, lists and record of installed packages are in `folder`.
fn apt(folder: &Path) -> Command {
    let mut apt = Command::new("apt-get");
    apt.args(["--quiet", "-o", "Dir::Etc::SourceParts=-"]);
    for (option, name) in [
        ("Dir::Etc::SourceList", "sources.list"),
        ("Dir::State::Lists", "lists"),
        ("Dir::State::status", "status"),
        ("Dir::Cache", "."),
    ] {
        apt.arg("-o")
            .arg(format!("{option}={}", folder.join(name).display()));
    }
    apt
}
