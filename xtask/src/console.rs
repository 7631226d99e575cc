//! `cargo xtask console`: builds `console/` into the pages that `fairlead-control` embeds. They are committed, so cargo
//! needs no Node.js.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use testbed::{Progress, Workspace};

use crate::{cargo, setup};

/// Builds the pages, and replaces those that have changed.
///
/// # Errors
/// They do not build.
pub(crate) fn build(workspace: &Workspace, progress: &Progress) -> Result<()> {
    install(workspace, progress)?;
    run(workspace, "npm run --silent build")?;
    run(workspace, "node ../xtask/src/console/pages.mjs write")?;
    progress.step("console: control/console/pages is up to date");
    Ok(())
}

/// Runs the linter, the type checker and the unit tests, and compares the committed pages with a new build.
///
/// # Errors
/// One of them fails, or the pages are stale.
pub(crate) fn check(workspace: &Workspace, progress: &Progress) -> Result<()> {
    install(workspace, progress)?;
    for script in ["lint", "check", "test", "build"] {
        run(workspace, &format!("npm run --silent {script}"))?;
    }
    run(workspace, "node ../xtask/src/console/pages.mjs check")
        .context("run `cargo xtask console`, and commit control/console/pages")
}

/// Provides Node.js and the packages of the lock file.
///
/// # Errors
/// The registry is out of reach.
pub(crate) fn install(workspace: &Workspace, progress: &Progress) -> Result<()> {
    setup::ensure_node(workspace, progress)?;
    let folder = workspace.root().join("console");
    let wanted =
        fs::read(folder.join("package-lock.json")).context("read console/package-lock.json")?;
    let installed = folder.join("node_modules/.installed-lock.json");
    if fs::read(&installed).is_ok_and(|lock| lock == wanted) {
        return Ok(());
    }
    progress.step("console: npm ci");
    run(workspace, "npm ci --ignore-scripts --no-audit --no-fund")?;
    fs::write(&installed, wanted).with_context(|| format!("write {}", installed.display()))
}

/// Runs a command of Node.js in `console/`; its words are separated by spaces.
fn run(workspace: &Workspace, line: &str) -> Result<()> {
    let (program, arguments) = line.split_once(' ').expect("it has arguments");
    let mut command = Command::new(workspace.tools().join(program));
    command
        .args(arguments.split(' '))
        .current_dir(workspace.root().join("console"))
        .env("PATH", workspace.search_path()?)
        // Keeps a test runner from watching.
        .env("CI", "true");
    cargo::run_to_end(&mut command, line)
}
