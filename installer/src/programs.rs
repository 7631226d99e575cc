//! Runs `fairlead-control`, `fairlead-agent` and the machine's tools.

use std::{
    env,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use fairlead_files::TOOLS_PATH;

pub(crate) const CONTROL: &str = "fairlead-control";
pub(crate) const AGENT: &str = "fairlead-agent";

/// Looks beside this program first, so that all three are of one installation.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let beside = env::current_exe().map(|own| own.with_file_name(program));
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = env::split_paths(&path).chain(env::split_paths(TOOLS_PATH));
    let others = folders.map(|folder| folder.join(program));
    beside.into_iter().chain(others).find(|file| file.is_file())
}

/// Runs a program to its end, and returns its standard output. If it fails, the error is what it said.
pub(crate) fn run(program: &str, arguments: &[impl AsRef<str>]) -> Result<String> {
    let file = find(program).with_context(|| format!("{program} is not installed"))?;
    let mut command = Command::new(file);
    command.args(arguments.iter().map(AsRef::<str>::as_ref));
    finish(program, &mut command)
}

/// A command for one of Debian's tools, which asks nothing, speaks English, and is ended after `limit`.
pub(crate) fn unattended(program: &str, limit: Duration) -> Command {
    let mut command = Command::new("timeout");
    command
        .args(["--verbose", "--kill-after=10"])
        .args([&limit.as_secs().to_string(), program])
        .envs([("LC_ALL", "C"), ("DEBIAN_FRONTEND", "noninteractive")])
        .env("PATH", TOOLS_PATH);
    command
}

/// As [`run`], for a prepared command.
pub(crate) fn finish(program: &str, command: &mut Command) -> Result<String> {
    let done = command
        .env_remove("RUST_BACKTRACE")
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run {program}"))?;
    let said = String::from_utf8_lossy(&done.stderr);
    let said = said.trim().trim_start_matches("Error: ");
    let said = said.trim_start_matches("error: ");
    ensure!(done.status.success(), "{program}: {said}");
    Ok(String::from_utf8_lossy(&done.stdout).trim().to_owned())
}
