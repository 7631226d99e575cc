//! Runs the node's tools for devices and file systems.

use std::ffi::OsStr;
use std::process::{Output, Stdio};

use fairlead_files::TOOLS_PATH;
use tokio::process::Command;

/// A tool is never killed: it may be in the middle of changing a file system.
pub(super) async fn output(
    program: &str,
    options: &[&str],
    operands: &[&OsStr],
) -> Result<Output, String> {
    let mut command = Command::new(program);
    command
        .args(options)
        .args(operands)
        .env_clear()
        .env("PATH", TOOLS_PATH)
        .stdin(Stdio::null());
    command
        .output()
        .await
        .map_err(|error| format!("cannot run {program}: {error}; install it on the node"))
}

/// Returns what a tool has printed, if it succeeds.
pub(super) async fn run(
    program: &str,
    options: &[&str],
    operands: &[&OsStr],
) -> Result<String, String> {
    let output = output(program, options, operands).await?;
    if !output.status.success() {
        return Err(failure(program, &output));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

pub(super) fn failure(program: &str, output: &Output) -> String {
    let said = String::from_utf8_lossy(&output.stderr);
    let said = Vec::from_iter(said.split_whitespace()).join(" ");
    format!("{program} failed ({}): {said}", output.status)
}

/// Checks that the node has a program that `mount` would only miss with a confusing message.
pub(super) fn require(program: &str, package: &str) -> Result<(), String> {
    if TOOLS_PATH
        .split(':')
        .any(|dir| std::path::Path::new(dir).join(program).exists())
    {
        return Ok(());
    }
    Err(format!(
        "{program} is missing: install the package {package} on the node"
    ))
}
