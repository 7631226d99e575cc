//! Programs that Debian 12 lacks: the user's own if one is on the PATH, or else conda-forge's, pinned by checksum.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use testbed::Workspace;

use crate::cargo::{probe, run_to_end};

/// A program in `target/tools/bin`.
pub(super) struct Program {
    pub(super) name: &'static str,
    /// conda-forge's package for x86_64: `NAME=VERSION=BUILD`.
    pub(super) package: &'static str,
    /// The checksum of the program in that package.
    pub(super) sha256: &'static str,
    /// Returns the version of a copy of the program, if that version is new enough.
    pub(super) version: fn(&Path) -> Option<String>,
}

impl Program {
    fn path(&self, workspace: &Workspace) -> PathBuf {
        workspace.tools().join(self.name)
    }

    /// The version that is installed.
    pub(super) fn find(&self, workspace: &Workspace) -> Option<String> {
        (self.version)(&self.path(workspace))
    }

    /// Installs it. Returns false if the PATH has neither the program nor micromamba.
    ///
    /// # Errors
    /// conda-forge is out of reach, or its program has another checksum.
    pub(super) fn install(&self, workspace: &Workspace) -> Result<bool> {
        let to = self.path(workspace);
        // A link to a program that is gone or too old.
        let _ = fs::remove_file(&to);
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut own = std::env::split_paths(&path).map(|folder| folder.join(self.name));
        if let Some(own) = own.find(|program| (self.version)(program).is_some()) {
            symlink(std::path::absolute(&own)?, &to)
                .with_context(|| format!("link {}", own.display()))?;
            return Ok(true);
        }
        if probe("micromamba", &["--version"]).is_none() {
            return Ok(false);
        }
        let folder = super::fresh_folder(workspace, self.name)?;
        create(&folder.join("prefix"), &["--no-deps", self.package])?;
        let program = folder.join("prefix/bin").join(self.name);
        check_sum(&program, self.sha256)?;
        fs::copy(&program, &to)
            .and_then(|_| fs::remove_dir_all(&folder))
            .with_context(|| format!("copy {}", program.display()))?;
        Ok(true)
    }

    /// Installs a program that has no other source.
    ///
    /// # Errors
    /// As [`Self::install`], or the PATH has neither the program nor micromamba.
    pub(super) fn require(&self, workspace: &Workspace) -> Result<()> {
        let (name, package) = (self.name, self.package);
        ensure!(
            self.install(workspace)?,
            "put micromamba on the PATH, or {name} of {package}"
        );
        Ok(())
    }
}

/// A package that is more than one program, and gets a folder of its own with all that it needs.
pub(super) struct Package {
    pub(super) name: &'static str,
    pub(super) version: &'static str,
    pub(super) build: &'static str,
    /// The checksum of the package's archive.
    pub(super) sha256: &'static str,
}

impl Package {
    /// Replaces the folder `prefix` by one with this package and `others`.
    ///
    /// # Errors
    /// micromamba is missing, conda-forge is out of reach, or its package has another checksum.
    pub(super) fn install(&self, prefix: &Path, others: &[&str]) -> Result<()> {
        ensure!(
            probe("micromamba", &["--version"]).is_some(),
            "put micromamba on the PATH"
        );
        if prefix.exists() {
            fs::remove_dir_all(prefix).with_context(|| format!("remove {}", prefix.display()))?;
        }
        let package = [self.name, self.version, self.build].join("=");
        create(prefix, &[&[package.as_str()][..], others].concat())?;
        self.check(prefix)
    }

    /// # Errors
    /// `prefix` lacks the package, or has one with another checksum.
    pub(super) fn check(&self, prefix: &Path) -> Result<()> {
        let package = [self.name, self.version, self.build].join("-");
        // micromamba has compared the archive with the checksum in this record.
        let record = fs::read(prefix.join(format!("conda-meta/{package}.json")))?;
        let record: Value = serde_json::from_slice(&record)?;
        let (found, expected) = (&record["sha256"], self.sha256);
        ensure!(
            found == expected,
            "{package} has the SHA-256 {found} instead of {expected}, so it was not run"
        );
        Ok(())
    }
}

/// Installs conda-forge's packages in a new folder. `arguments` are the packages, and flags of `micromamba create`.
///
/// # Errors
/// conda-forge is out of reach.
pub(super) fn create(prefix: &Path, arguments: &[&str]) -> Result<()> {
    let mut create = Command::new("micromamba");
    create
        .args(["create", "--yes", "--quiet"])
        .args(arguments)
        .args(["--override-channels", "--channel", "conda-forge"])
        .arg("--prefix")
        .arg(prefix);
    let arguments = arguments.join(" ");
    run_to_end(&mut create, &format!("micromamba create {arguments}"))
}

fn check_sum(file: &Path, expected: &str) -> Result<()> {
    let printed = probe("sha256sum", &[&file.to_string_lossy()])
        .with_context(|| format!("read {}", file.display()))?;
    let found = printed.split(' ').next().unwrap_or_default();
    ensure!(
        found == expected,
        "{} has the SHA-256 {found} instead of {expected}, so it was not run: \
         put a copy that you trust on the PATH",
        file.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_with_another_checksum_is_refused() {
        // FIPS 180-2, appendix B.1.
        const ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "abc").unwrap();
        check_sum(file.path(), ABC).unwrap();
        fs::write(&file, "abd").unwrap();
        let error = check_sum(file.path(), ABC).unwrap_err().to_string();
        assert!(error.contains(&format!("instead of {ABC}")), "{error}");
    }
}
