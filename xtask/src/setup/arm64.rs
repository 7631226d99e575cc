//! Debian's kernels and tools for arm64, unpacked for virtual machines. This machine's dpkg learns nothing of them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use testbed::Workspace;

use super::archive::ARM64;
use super::kernels::{self, ARM64_SERIES};
use crate::cargo::run_to_end;

const TOOLS: &str = "busybox-static coreutils dash iproute2 libgcc-s1 mount nftables";

/// For each of [`ARM64_SERIES`], the package that depends on its newest kernel.
const KERNELS: [&str; 2] = ["linux-image-arm64", "linux-image-6.12-arm64-16k"];

/// Puts all programs into `/usr/bin`, as the other machines have them, and drops what no check reads.
const ARRANGE: &str = "find bin sbin usr/sbin -maxdepth 1 -type f -exec mv -t usr/bin {} +
    rm -r bin sbin usr/sbin usr/share usr/lib/*/gconv
    ln -s usr/bin bin; ln -s dash usr/bin/sh";

/// The files of a machine.
pub(crate) fn root(workspace: &Workspace) -> PathBuf {
    workspace.tools().with_file_name("arm64")
}

/// The kernels' packages, when all is there.
pub(super) fn find(workspace: &Workspace) -> Option<String> {
    kernels::find_all(workspace, &ARM64_SERIES).filter(|_| root(workspace).is_dir())
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    for (series, newest) in ARM64_SERIES.into_iter().zip(KERNELS) {
        let folder = super::fresh_folder(workspace, "arm64")?;
        ARM64.unpack(&folder, newest, "linux-image-6.")?;
        let unpacked = folder.join("root");
        let modules = super::only_file(&unpacked.join("lib/modules"))?;
        let release = modules.file_name().unwrap_or_default().to_string_lossy();
        kernels::take(
            workspace,
            series,
            &format!("linux-image-{release}"),
            &unpacked,
        )?;
    }
    let destination = root(workspace);
    if destination.is_dir() {
        return Ok(());
    }
    let folder = super::fresh_folder(workspace, "arm64")?;
    ARM64.unpack(&folder, TOOLS, "")?;
    let mut arrange = Command::new("sh");
    arrange.current_dir(folder.join("root"));
    run_to_end(arrange.args(["-ec", ARRANGE]), "arrange the tools")?;
    fs::rename(folder.join("root"), &destination)
        .and_then(|()| fs::remove_dir_all(&folder))
        .with_context(|| format!("place {}", destination.display()))
}
