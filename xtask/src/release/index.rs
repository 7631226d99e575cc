//! The signed lists of all that a release's folder holds, earlier versions included.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use clap::ValueEnum;

use super::{Key, POOL, RPMS, VERSIONS, make, write};
use crate::cargo::output;
use crate::dist::{Architecture, files_below};

/// With `NotAutomatic`, `apt upgrade` leaves the packages alone. A cluster's machines are upgraded in an order.
const FIELDS: [&str; 7] = [
    "Origin=Fairlead",
    "Label=Fairlead",
    "Suite=stable",
    "Codename=stable",
    "Components=main",
    "Architectures=amd64 arm64",
    "NotAutomatic=yes",
];

/// Writes `apt/dists`, if there are Debian packages.
pub(super) fn apt(folder: &Path, key: &Key) -> Result<()> {
    if !folder.join(POOL).exists() {
        return Ok(());
    }
    let archive = || {
        let mut archive = Command::new("apt-ftparchive");
        archive.current_dir(folder.join("apt"));
        archive.args(["--no-md5", "--no-sha1", "--no-sha512"]);
        archive
    };
    let suite = folder.join("apt/dists/stable");
    for architecture in Architecture::value_variants() {
        let name = architecture.name();
        let mut list = archive();
        list.args(["--arch", name, "packages", "pool"]);
        let listed = output(&mut list, "apt-ftparchive packages")?;
        let to = make(&suite.join(format!("main/binary-{name}")))?;
        let end = if listed.is_empty() { "" } else { "\n" };
        write(&to.join("Packages"), listed + end)?;
    }
    let mut describe = archive();
    // By default, it would also list the last run's `Release`.
    for field in FIELDS
        .into_iter()
        .chain(["Default-Patterns=false", "Patterns::=Packages"])
    {
        describe.args(["-o", &format!("APT::FTPArchive::Release::{field}")]);
    }
    describe.args(["release", "dists/stable"]);
    let release = suite.join("Release");
    write(&release, output(&mut describe, "apt-ftparchive")? + "\n")?;
    key.sign_inline(&release, &suite.join("InRelease"))
}

/// Writes `rpm/repodata`, if there are RPM packages. It has their checksums, so they need no signatures of their own.
pub(super) fn rpm(folder: &Path, key: &Key) -> Result<()> {
    if !folder.join(RPMS).exists() {
        return Ok(());
    }
    let mut create = Command::new("createrepo_c");
    create.arg("--no-database").arg(folder.join("rpm"));
    output(&mut create, "createrepo_c")?;
    key.sign(&folder.join("rpm/repodata/repomd.xml"))
}

/// Writes `SHA256SUMS`. The install script also learns from it which versions there are.
pub(super) fn checksums(folder: &Path, key: &Key) -> Result<()> {
    let mut sum = Command::new("sha256sum");
    sum.current_dir(folder).arg("install.sh");
    for part in [POOL, RPMS, VERSIONS].map(Path::new) {
        if folder.join(part).exists() {
            let files = files_below(&folder.join(part))?;
            sum.args(files.iter().map(|file| part.join(file)));
        }
    }
    let file = folder.join("SHA256SUMS");
    write(&file, output(&mut sum, "sha256sum")? + "\n")?;
    key.sign(&file)
}
