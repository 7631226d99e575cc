//! What a member or an agent can learn of its machine and of the runner, without being root.

use std::{
    fs::{self, Permissions},
    io::{self, ErrorKind, Write},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
};

use fairlead_files::{AtomicFile, Survives};
use serde::{Deserialize, Serialize};

/// The runner's folder. Only root writes it, and all may read the reports in it.
pub const RUNNER_DIR: &str = "/var/lib/fairlead-upgrade";

const REPORTS_FILE: &str = "reports.json";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const REBOOT_REQUIRED: &str = "/var/run/reboot-required";
const RUNNER_ENABLED: &str = "/etc/systemd/system/multi-user.target.wants/fairlead-upgrade.path";

/// How far the runner is with an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The order's.
    pub id: String,
    /// Every state but `Running` is final.
    pub state: State,
    /// For people: what the runner does, or why it has failed. It may have several lines.
    #[serde(default)]
    pub message: String,
}

/// The state of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// The runner works on it.
    Running,
    /// The packages are downloaded, the new programs are healthy, or the machine has booted again.
    Done,
    /// The new programs did not become healthy, and the former ones run again.
    WentBack,
    /// The message says why, and what is installed. A state of a later release reads as this one.
    #[serde(other)]
    Failed,
}

/// What decides whether a machine can be upgraded, and needs a reboot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// Changes at each boot. It is empty if it cannot be read.
    pub boot_id: String,
    /// A package has asked for a reboot.
    pub needs_reboot: bool,
    /// The runner is installed and enabled, so an order will be obeyed.
    pub has_runner: bool,
}

/// A machine's files.
#[derive(Clone, Debug)]
pub struct Machine {
    root: PathBuf,
}

impl Machine {
    /// The machine that this process runs on.
    pub fn this() -> Self {
        Self::under("/")
    }

    /// A machine whose files are in `root`.
    pub fn under(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// Reads the facts as they are now.
    pub fn facts(&self) -> Facts {
        let boot_id = fs::read_to_string(self.path(BOOT_ID)).unwrap_or_default();
        Facts {
            boot_id: boot_id.trim().to_owned(),
            needs_reboot: self.path(REBOOT_REQUIRED).exists(),
            has_runner: self.path(RUNNER_ENABLED).exists(),
        }
    }

    /// The report on an order, once the runner has seen that order.
    pub fn report(&self, id: &str) -> io::Result<Option<Report>> {
        Ok(self.reports()?.into_iter().find(|report| report.id == id))
    }

    /// The reports on the latest orders, oldest first.
    pub fn reports(&self) -> io::Result<Vec<Report>> {
        match fs::read(self.path(RUNNER_DIR).join(REPORTS_FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            read => Ok(serde_json::from_slice(&read?)?),
        }
    }

    /// Replaces all reports. Only the runner does that.
    pub fn write_reports(&self, reports: &[Report]) -> io::Result<()> {
        let folder = self.path(RUNNER_DIR);
        fs::create_dir_all(&folder)?;
        let bytes = serde_json::to_vec_pretty(reports)?;
        AtomicFile::new(&folder.join(REPORTS_FILE), Survives::PowerLoss).write_with(|file| {
            file.set_permissions(Permissions::from_mode(0o644))?;
            file.write_all(&bytes)
        })
    }

    fn path(&self, absolute: &str) -> PathBuf {
        self.root.join(absolute.trim_start_matches('/'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_of_a_later_release_is_found_by_its_order() {
        let root = tempfile::tempdir().unwrap();
        let machine = Machine::under(root.path());
        assert_eq!(machine.report("b").unwrap(), None);
        let text = r#"[{"id":"a","state":"Done"},{"id":"b","state":"Later","later":1}]"#;
        let reports: Vec<Report> = serde_json::from_str(text).unwrap();
        machine.write_reports(&reports).unwrap();
        assert_eq!(machine.report("b").unwrap().unwrap().state, State::Failed);
    }

    #[test]
    fn facts_follow_the_files() {
        let root = tempfile::tempdir().unwrap();
        let machine = Machine::under(root.path());
        assert_eq!(machine.facts(), Facts::default());
        for file in [BOOT_ID, REBOOT_REQUIRED, RUNNER_ENABLED].map(|it| machine.path(it)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "7\n").unwrap();
        }
        let facts = machine.facts();
        assert!(facts.boot_id == "7" && facts.needs_reboot && facts.has_runner);
    }
}
