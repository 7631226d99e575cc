//! The checks that run no test: formatting, the dependencies' licences, and clippy.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use testbed::Workspace;

use crate::cargo;

/// The eBPF programs are a workspace of their own.
const EBPF: &str = "--manifest-path dataplane-ebpf/Cargo.toml";
const FUZZ: &str = "--manifest-path tests/fuzz/Cargo.toml";

/// # Errors
/// A file is not formatted.
pub(super) fn format(workspace: &Workspace) -> Result<()> {
    for sources in ["--all", EBPF, FUZZ] {
        cargo::run(workspace, &format!("fmt {sources} --check"))
            .with_context(|| format!("run `cargo fmt {sources}`"))?;
    }
    Ok(())
}

/// Applies `deny.toml` to both workspaces that are shipped.
///
/// # Errors
/// A dependency is banned, or has a licence or a source that is not allowed.
pub(super) fn dependencies(workspace: &Workspace) -> Result<()> {
    for manifest in ["", EBPF] {
        let arguments = format!("{manifest} --log-level error check licenses bans sources");
        let mut deny = Command::new(workspace.tools().join("cargo-deny"));
        deny.current_dir(workspace.root());
        cargo::run_to_end(deny.args(arguments.split_whitespace()), "cargo deny")
            .context("choose another dependency, or allow this one in deny.toml")?;
    }
    Ok(())
}

/// Lints everything. It prints nothing, and takes only CPU time that no other process wants.
///
/// # Errors
/// Clippy has a warning; the error contains it.
pub(super) fn clippy(workspace: &Workspace) -> Result<()> {
    when_idle(cargo::command(
        workspace,
        "clippy --workspace --all-targets",
    ))?;
    // Clippy's compiler has no `core` for BPF, so it checks the programs as if they were for this machine.
    let mut ebpf = cargo::command(workspace, &format!("clippy {EBPF} --release --target-dir"));
    ebpf.arg(workspace.target().join("bpf-lint"));
    ebpf.env("RUSTC_BOOTSTRAP", "1");
    when_idle(ebpf)
}

fn when_idle(clippy: Command) -> Result<()> {
    let mut idle = Command::new("chrt");
    idle.args(["--idle", "0"]).arg(clippy.get_program());
    idle.args(clippy.get_args());
    idle.args(["--quiet", "--", "-D", "warnings"]);
    idle.current_dir(clippy.get_current_dir().expect("cargo runs in the root"));
    for (name, value) in clippy.get_envs() {
        match value {
            Some(value) => idle.env(name, value),
            None => idle.env_remove(name),
        };
    }
    let done = idle
        .output()
        .context("run chrt, of the package util-linux")?;
    let warnings = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "clippy:\n{warnings}");
    Ok(())
}
