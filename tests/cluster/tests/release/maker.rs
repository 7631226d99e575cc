//! Makes releases with a key that lasts as long as a test.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use testbed::Workspace;

use super::server::URL;

const PROGRAMS: &str =
    "fairlead fairlead-control fairlead-agent fairlead-proxy fairlead-follower netctl";

/// A folder with a keyring, stand-ins for the programs in `amd64` and `arm64`, and `release`.
pub(crate) struct Maker {
    xtask: PathBuf,
    /// gpg's agent ends when its folder goes.
    folder: TempDir,
}

impl Maker {
    /// `algorithm` is that of the key, such as `ed25519`.
    pub(crate) fn new(algorithm: &str) -> Result<Self> {
        let maker = Self {
            xtask: Workspace::locate()?.binary("xtask")?,
            folder: tempfile::tempdir().context("make a folder for releases")?,
        };
        // The stand-ins are small, and print their arguments. One byte of the header makes them pass for arm64's.
        maker.run(&format!(
            "mkdir -m700 keys amd64 arm64
             gpg --batch --passphrase '' --quick-generate-key test@example.com {algorithm} sign never
             for program in {PROGRAMS}; do
                 cp /bin/echo amd64/$program; cp /bin/echo arm64/$program
                 printf '\\267' | dd of=arm64/$program bs=1 seek=18 conv=notrunc
             done"
        ))?;
        Ok(maker)
    }

    /// Runs a script in the folder. Its function `release` is `cargo xtask release --built` with the key.
    pub(crate) fn run(&self, script: &str) -> Result<String> {
        let release = format!(
            r#"release() {{ "$0" release --built --key test@example.com --url {URL} "$@"; }}"#
        );
        let done = Command::new("sh")
            .args(["-ec", &format!("{release}\n{script}")])
            .arg(&self.xtask)
            .current_dir(self.folder.path())
            .env("GNUPGHOME", self.path("keys"))
            .output()
            .context("run sh")?;
        let [printed, said] =
            [&done.stdout, &done.stderr].map(|text| String::from_utf8_lossy(text));
        ensure!(done.status.success(), "{script}\n{printed}{said}");
        Ok(printed.trim().to_owned())
    }

    /// Adds versions of the stand-ins to `release`.
    pub(super) fn publish(&self, parts: &str, versions: &[&str]) -> Result<()> {
        versions.iter().try_for_each(|version| {
            let programs = "--programs amd64 --programs arm64";
            self.run(&format!(
                "release --output release {programs} --only {parts} --version {version}"
            ))
            .map(drop)
        })
    }

    pub(super) fn fingerprint(&self) -> Result<String> {
        self.run("gpg --with-colons --list-keys | grep ^fpr | cut -d: -f10")
    }

    pub(super) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Copies a folder into root's home on a machine.
    pub(crate) fn copy(&self, name: &str, machine: &cluster_tests::Machine) -> Result<()> {
        self.run(&format!("tar -cf copy.tar {name}"))?;
        machine.put(&self.path("copy.tar"), "/root")?;
        fs::remove_file(self.path("copy.tar"))?;
        machine.run("tar -xf copy.tar; rm copy.tar").map(drop)
    }
}
