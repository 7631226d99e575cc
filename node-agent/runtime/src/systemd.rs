//! Tells systemd about the slices and scopes that a CRI runtime has asked it for.

use std::io;
use std::path::Path;
use std::process::Command;

use fairlead_files::{TOOLS_PATH, remove_tree_if_any};

/// Where `systemctl set-property --runtime` keeps its settings.
const SETTINGS_DIR: &str = "/run/systemd/system.control";

/// Sets limits as properties of `unit`. Otherwise systemd would undo them at its next reload.
pub(crate) fn keep(unit: &str, properties: &[String]) -> io::Result<()> {
    let command = ["set-property", "--runtime", "--", unit].into_iter();
    systemctl(&Vec::from_iter(
        command.chain(properties.iter().map(String::as_str)),
    ))
}

/// Removes a slice whose containers have ended, with its properties.
pub(crate) fn remove(slice: &str) -> io::Result<()> {
    // It may never have been started. The caller notices if its groups stay.
    let _ = systemctl(&["stop", "--", slice]);
    remove_tree_if_any(&Path::new(SETTINGS_DIR).join(format!("{slice}.d")))
}

fn systemctl(arguments: &[&str]) -> io::Result<()> {
    let mut command = Command::new("systemctl");
    let why = match command.args(arguments).env("PATH", TOOLS_PATH).output() {
        Ok(done) if done.status.success() => return Ok(()),
        Ok(done) => String::from_utf8_lossy(&done.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    let arguments = arguments.join(" ");
    Err(io::Error::other(format!("systemctl {arguments}: {why}")))
}
