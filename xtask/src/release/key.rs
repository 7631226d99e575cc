//! The key that signs a release. It stays in gpg's keyring.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::cargo::output;

/// The public key in the release's folder, as gpgv and apt read it.
const PUBLISHED: &str = "key.gpg";

/// A secret key of the user's.
pub(super) struct Key {
    /// Of the primary key.
    pub(super) fingerprint: String,
}

impl Key {
    /// # Errors
    /// `name` does not name exactly one key, or that key cannot sign.
    pub(super) fn find(name: &str) -> Result<Self> {
        let mut list = gpg(&["--with-colons", "--list-secret-keys", "--", name]);
        let listed = output(&mut list, "gpg").with_context(|| {
            format!("--key {name} is not in gpg's keyring: see `gpg --list-secret-keys`")
        })?;
        let [fingerprint] = fingerprints(&listed)[..] else {
            bail!("--key {name} names several keys: pass a fingerprint");
        };
        let key = Self {
            fingerprint: fingerprint.to_owned(),
        };
        // An expired key or a missing card should not be found out after the build.
        output(&mut key.signer(&["--detach-sign"]), "gpg")
            .with_context(|| format!("--key {name} cannot sign"))?;
        Ok(key)
    }

    /// # Errors
    /// The folder was signed by another key. Its machines would refuse all that this one signs.
    pub(super) fn check_is_that_of(&self, folder: &Path) -> Result<()> {
        let file = folder.join(PUBLISHED);
        if !file.exists() {
            return Ok(());
        }
        let listed = output(gpg(&["--with-colons", "--show-keys"]).arg(&file), "gpg")?;
        let published = fingerprints(&listed).join(", ");
        ensure!(
            published == self.fingerprint,
            "machines trust the key {published} for this folder: pass that as --key, or remove {} to change the key",
            file.display()
        );
        Ok(())
    }

    /// The public key as text.
    pub(super) fn armored(&self) -> Result<String> {
        output(self.exporter().arg("--armor").arg(&self.fingerprint), "gpg")
    }

    /// Puts the public key into the release's folder.
    pub(super) fn export(&self, folder: &Path) -> Result<()> {
        let mut export = self.exporter();
        export.arg("--output").arg(folder.join(PUBLISHED));
        output(export.arg(&self.fingerprint), "gpg --export").map(drop)
    }

    /// Writes the signature of `file` to `file.asc`.
    pub(super) fn sign(&self, file: &Path) -> Result<()> {
        output(self.signer(&["--detach-sign"]).arg(file), "gpg").map(drop)
    }

    /// Writes the text of `file` and its signature to `signed`.
    pub(super) fn sign_inline(&self, file: &Path, signed: &Path) -> Result<()> {
        let mut sign = self.signer(&["--clearsign", "--output"]);
        output(sign.args([signed, file]), "gpg").map(drop)
    }

    fn exporter(&self) -> Command {
        let mut export = gpg(&["--export", "--export-options", "export-minimal"]);
        export.args(["--no-comments", "--no-emit-version"]);
        export
    }

    fn signer(&self, arguments: &[&str]) -> Command {
        let mut sign = gpg(&["--armor", "--digest-algo", "SHA512", "--local-user"]);
        sign.arg(&self.fingerprint).args(arguments);
        sign
    }
}

fn gpg(arguments: &[&str]) -> Command {
    let mut gpg = Command::new("gpg");
    gpg.args(["--batch", "--yes"]).args(arguments);
    gpg
}

/// The fingerprints of the primary keys in a listing of `gpg --with-colons`.
fn fingerprints(listed: &str) -> Vec<&str> {
    let pairs = listed.lines().zip(listed.lines().skip(1));
    pairs
        .filter(|(key, _)| key.starts_with("sec:") || key.starts_with("pub:"))
        .filter_map(|(_, next)| next.strip_prefix("fpr:"))
        .map(|fields| fields.trim_matches(':'))
        .collect()
}
