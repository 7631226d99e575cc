//! `cargo xtask skew`: builds an earlier release beside this one, and runs `skew-check` of `tests/cluster` on both.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;
use testbed::{Progress, Workspace};

use crate::{build, cargo, setup};

const LAST_RELEASE: &str = "8ec000bd8936";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The commit or tag of the earlier release.
    #[arg(default_value = LAST_RELEASE)]
    commit: String,
}

/// # Errors
/// A release does not build, or the check failed.
pub(crate) fn run(options: &Options, workspace: &Workspace, progress: &Progress) -> Result<()> {
    let commit = &options.commit;
    setup::ensure(workspace, progress)?;
    build::everything(workspace, progress)?;

    progress.step(format!("build: release {commit}"));
    let tree = workspace.release(commit);
    if !tree.exists() {
        unpack(workspace, commit, &tree)?;
    }
    for step in [
        "xtask build-ebpf",
        "build --workspace --bin fairlead-control --bin fairlead-agent --bin netctl --bin traffic",
    ] {
        let mut build = cargo::command(workspace, step);
        build.current_dir(&tree).env_remove("CARGO_TARGET_DIR");
        build.env("CARGO_INCREMENTAL", "0");
        cargo::run_to_end(&mut build, &format!("cargo {step} of {commit}"))?;
    }

    let mut check = Command::new(workspace.binary("skew-check")?);
    cargo::run_to_end(check.arg(commit), "the upgrade")
}

/// Writes the sources of `commit` to `tree`, which appears only when it is whole.
fn unpack(workspace: &Workspace, commit: &str, tree: &Path) -> Result<()> {
    let partial = tempfile::tempdir_in(workspace.target()).context("make a folder")?;
    let archive = partial.path().join("sources.tar");
    let mut git = Command::new("git");
    git.current_dir(workspace.root());
    git.args(["archive", commit, "--output"]).arg(&archive);
    cargo::run_to_end(&mut git, "git archive").with_context(|| {
        format!("this clone lacks {commit}: try `git fetch --unshallow --tags`")
    })?;
    let mut tar = Command::new("tar");
    tar.current_dir(partial.path()).arg("-xf").arg(&archive);
    cargo::run_to_end(&mut tar, "tar")?;

    // Its setup then finds the tools that ours has installed.
    fs::create_dir(partial.path().join("target"))?;
    symlink(
        workspace.target().join("tools"),
        partial.path().join("target/tools"),
    )?;
    fs::create_dir_all(tree)?;
    fs::rename(partial.keep(), tree).with_context(|| format!("write {}", tree.display()))
}
