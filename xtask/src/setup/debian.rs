//! A bare Debian in a folder: what packages find on somebody's machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use testbed::Workspace;

use crate::cargo::run_to_end;

/// A minimal Debian among the tools.
pub(super) struct Root {
    folder: &'static str,
    release: &'static str,
    /// What it gets beyond the minimum, separated by commas.
    packages: &'static str,
}

/// Debian 12, the oldest release that packages are for.
pub(super) const BOOKWORM: Root = Root {
    folder: "debian",
    release: "bookworm",
    packages: "systemd,ca-certificates",
};

/// Debian 13.
pub(super) const TRIXIE: Root = Root {
    folder: "debian-13",
    release: "trixie",
    packages: "systemd,ca-certificates",
};

/// It stands in for a system of Red Hat's family.
pub(super) const WITH_DNF: Root = Root {
    folder: "debian-dnf",
    release: "bookworm",
    packages: "systemd,ca-certificates,curl,dnf,rpm",
};

impl Root {
    fn folder(&self, workspace: &Workspace) -> PathBuf {
        workspace.tools().with_file_name(self.folder)
    }

    /// Its version, if it has all its packages.
    pub(super) fn find(&self, workspace: &Workspace) -> Option<String> {
        let destination = self.folder(workspace);
        let version = fs::read_to_string(destination.join("etc/debian_version")).ok()?;
        let has = |name| {
            destination
                .join(format!("var/lib/dpkg/info/{name}.list"))
                .exists()
        };
        let is_whole = self.packages.split(',').all(has);
        is_whole.then(|| format!("Debian {}", version.trim()))
    }

    /// # Errors
    /// Debian's packages are out of reach.
    pub(super) fn install(&self, workspace: &Workspace) -> Result<()> {
        let made = super::fresh_folder(workspace, self.folder)?;
        bootstrap(self.release, self.packages, &made)?;
        let destination = self.folder(workspace);
        if destination.exists() {
            fs::remove_dir_all(&destination)
                .with_context(|| format!("remove {}", destination.display()))?;
        }
        // Only what is whole is there.
        fs::rename(&made, &destination).with_context(|| format!("place {}", destination.display()))
    }
}

/// Lays out a minimal Debian with further `packages`, which commas separate.
///
/// # Errors
/// Debian's packages are out of reach.
pub(super) fn bootstrap(release: &str, packages: &str, tree: &Path) -> Result<()> {
    let mut debootstrap = Command::new("debootstrap");
    debootstrap
        .args([
            "--variant=minbase",
            &format!("--include={packages}"),
            release,
        ])
        .arg(tree)
        .stdout(Stdio::null());
    run_to_end(&mut debootstrap, "debootstrap")
}
