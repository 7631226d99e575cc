//! The version and the time that packages carry. Both come from the commit, so that two builds give the same bytes.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use testbed::Workspace;

use crate::cargo::{output, run_to_end};

/// What marks the packages of one build.
#[derive(Debug)]
pub(crate) struct Stamp {
    pub(crate) version: String,
    /// The time of all files, in seconds since 1970.
    pub(crate) epoch: u64,
}

impl Stamp {
    /// A later commit makes a later version, so that apt takes it for an upgrade. `SOURCE_DATE_EPOCH` overrides the time.
    ///
    /// # Errors
    /// That variable holds no number.
    pub(crate) fn read(workspace: &Workspace) -> Result<Self> {
        let mut git = Command::new("git");
        git.current_dir(workspace.root()).env("TZ", "UTC");
        git.args(["log", "-1", "--no-show-signature", "--format=%ct %cd.%H"]);
        let commit = output(git.arg("--date=format-local:%Y%m%d%H%M%S"), "git log").ok();
        let commit = commit.as_ref().and_then(|line| line.split_once(' '));
        let released = env!("CARGO_PKG_VERSION");
        // Git's own abbreviation would depend on the clone.
        let length = "YYYYmmddHHMMSS.".len() + 8;
        let (epoch, version) = commit.map_or_else(
            || ("1", released.to_owned()),
            |(epoch, name)| (epoch, format!("{released}+{name:.length$}")),
        );
        let epoch = std::env::var("SOURCE_DATE_EPOCH").unwrap_or_else(|_| epoch.to_owned());
        let epoch = epoch.parse().context("SOURCE_DATE_EPOCH is no number")?;
        Ok(Self { version, epoch })
    }

    /// A command for a packing tool, which takes neither the time nor a language from this machine.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("SOURCE_DATE_EPOCH", self.epoch.to_string());
        command.env("TZ", "UTC").env("LC_ALL", "C");
        command
    }

    /// Gives all files of `tree` this time, and modes that do not depend on a umask.
    ///
    /// # Errors
    /// They cannot be changed.
    pub(crate) fn apply(&self, tree: &Path) -> Result<()> {
        let mut chmod = Command::new("chmod");
        run_to_end(chmod.args(["-R", "a-s,u=rwX,go=rX"]).arg(tree), "chmod")?;
        let time = format!("--date=@{}", self.epoch);
        let mut find = Command::new("find");
        find.arg(tree).args(["-exec", "touch", &time, "{}", "+"]);
        run_to_end(&mut find, "touch")
    }
}

/// Accepts the versions that dpkg and RPM both take as they are.
///
/// # Errors
/// It is another.
pub(crate) fn parse_version(text: &str) -> Result<String> {
    let is_allowed = |one: char| one.is_ascii_alphanumeric() || ".+~".contains(one);
    let begins_well = text.starts_with(|one: char| one.is_ascii_digit());
    ensure!(
        begins_well && text.chars().all(is_allowed) && !text.contains(".."),
        "begin with a digit, and use only letters, digits and `.+~`, as in 0.4.0 or 0.4.0~rc1"
    );
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_must_suit_dpkg_and_rpm() {
        let own = Stamp::read(&Workspace::locate().unwrap()).unwrap().version;
        for good in ["0.4.0", "0.4.0~rc1", &own] {
            assert!(parse_version(good).is_ok(), "{good}");
        }
        for bad in ["", "v0.4.0", "0.4.0-1", "1:0.4", "0..4", "0/4", "0 4"] {
            assert!(parse_version(bad).is_err(), "{bad}");
        }
    }
}
