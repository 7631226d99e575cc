//! Tells systemd about the slices and scopes that a CRI runtime has asked it for.

use std::io;
use std::path::Path;
use std::process::Command;

use fairlead_files::{TOOLS_PATH, remove_tree_if_any};

use crate::limits::{CPU_PERIOD_US, Limit, weight};

/// Where `systemctl set-property --runtime` keeps its settings.
const SETTINGS_DIR: &str = "/run/systemd/system.control";

/// Makes a limit a property of `unit`. Otherwise systemd would undo the limit at its next reload.
pub(crate) fn keep(unit: &str, limit: Limit) -> io::Result<()> {
    let properties = properties(limit);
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

/// As in systemd.resource-control(5). An empty value lifts a limit.
fn properties(limit: Limit) -> Vec<String> {
    match limit {
        Limit::Memory { bytes } => {
            let bytes = bytes.map_or("infinity".to_owned(), |bytes| bytes.to_string());
            vec![format!("MemoryMax={bytes}")]
        }
        Limit::Cpu { shares, quota_us } => {
            let permille = quota_us.map(|quota_us| quota_us / (CPU_PERIOD_US / 1000));
            let quota = permille.map(|it| format!("{}.{}%", it / 10, it % 10));
            vec![
                format!("CPUWeight={}", weight(shares)),
                format!("CPUQuota={}", quota.unwrap_or_default()),
            ]
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_become_properties() {
        let cpu = |shares, quota_us| Limit::Cpu { shares, quota_us };
        for (limit, expected) in [
            (Limit::Memory { bytes: None }, "MemoryMax=infinity"),
            (Limit::Memory { bytes: Some(4096) }, "MemoryMax=4096"),
            (cpu(2, None), "CPUWeight=1 CPUQuota="),
            (cpu(1024, Some(125_500)), "CPUWeight=100 CPUQuota=125.5%"),
        ] {
            assert_eq!(properties(limit).join(" "), expected);
        }
    }
}
