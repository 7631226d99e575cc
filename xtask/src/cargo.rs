//! Running cargo and other tools, with what they print passed through.

use std::ffi::OsStr;
use std::process::Command;

use anyhow::{Context, Result, bail};
use testbed::Workspace;

/// A cargo command in the workspace's root; `arguments` are separated by spaces.
pub(crate) fn command(workspace: &Workspace, arguments: &str) -> Command {
    // The cargo that runs this program, so that its toolchain is the one that builds the rest.
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command
        .current_dir(workspace.root())
        .args(arguments.split_whitespace());
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_of_this_package(name)) {
        command.env_remove(name);
    }
    command
}

/// Like [`command`], but without `.cargo/lint-and-compile`. Cargo mixes that file's absolute path into the names of
/// symbols, and what is shipped must not depend on where the clone lies.
pub(crate) fn unwrapped(workspace: &Workspace, arguments: &str) -> Command {
    let mut command = command(workspace, arguments);
    command.env("RUSTC_WORKSPACE_WRAPPER", "");
    command
}

/// Whether `cargo run` has set a variable to say which package this program is of. Some build scripts depend on
/// these: with them, `cargo xtask` and cargo by itself would each build anew what the other has built.
fn is_of_this_package(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
}

/// Runs cargo in the workspace's root; `arguments` are separated by spaces.
///
/// # Errors
/// It failed; what it said is on standard error already.
pub(crate) fn run(workspace: &Workspace, arguments: &str) -> Result<()> {
    run_to_end(
        &mut command(workspace, arguments),
        &format!("cargo {arguments}"),
    )
}

/// Like [`run`], but [`unwrapped`]. It is for builds that are shipped or measured.
///
/// # Errors
/// It failed; what it said is on standard error already.
pub(crate) fn run_unwrapped(workspace: &Workspace, arguments: &str) -> Result<()> {
    run_to_end(
        &mut unwrapped(workspace, arguments),
        &format!("cargo {arguments}"),
    )
}

/// Runs any command with its output passed through.
///
/// # Errors
/// It cannot be run, or failed; the error names `what`.
pub(crate) fn run_to_end(command: &mut Command, what: &str) -> Result<()> {
    let status = command.status().with_context(|| format!("run {what}"))?;
    if !status.success() {
        bail!("{what}: {status}");
    }
    Ok(())
}

/// Runs any command, and returns what it prints.
///
/// # Errors
/// It cannot be run, or failed; the error names `what`, and has what the command said.
pub(crate) fn output(command: &mut Command, what: &str) -> Result<String> {
    let done = command.output().with_context(|| format!("run {what}"))?;
    if !done.status.success() {
        bail!("{what}: {}", String::from_utf8_lossy(&done.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

/// What a command prints, when it can be run and succeeds.
pub(crate) fn probe(program: impl AsRef<OsStr>, arguments: &[&str]) -> Option<String> {
    let done = Command::new(program).args(arguments).output().ok()?;
    done.status
        .success()
        .then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use testbed::Workspace;

    #[test]
    fn cargo_is_not_told_which_package_runs_it() {
        // `cargo test` sets the same variables as `cargo run`.
        assert!(std::env::var_os("CARGO_PKG_NAME").is_some());
        let workspace = Workspace::locate().expect("the work tree");
        let command = super::command(&workspace, "build");
        let removed: Vec<_> = command
            .get_envs()
            .filter(|(_, value)| value.is_none())
            .collect();
        for name in ["CARGO_PKG_NAME", "CARGO_MANIFEST_DIR"] {
            assert!(
                removed.iter().any(|(removed, _)| *removed == name),
                "{name}"
            );
        }
    }
}
