//! The units of `deploy/systemd`.

use std::{path::Path, thread, time::Duration};

use anyhow::Result;

use crate::programs;

#[derive(Clone, Copy)]
pub(crate) struct Unit(pub(crate) &'static str);

pub(crate) const MEMBER: Unit = Unit("fairlead-control.service");
pub(crate) const MEMBER_SOCKET: Unit = Unit("fairlead-control.socket");
pub(crate) const AGENT: Unit = Unit("fairlead-agent.service");
pub(crate) const REGISTRY: Unit = Unit("fairlead-registry.service");
pub(crate) const STANDALONE: Unit = Unit("fairlead-standalone.service");
pub(crate) const RUNNER: Unit = Unit("fairlead-upgrade.service");
pub(crate) const ORDERS: Unit = Unit("fairlead-upgrade.path");

/// The test of sd_booted(3).
pub(crate) fn is_running() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

impl Unit {
    pub(crate) fn is_installed(self) -> bool {
        self.property("LoadState").is_some_and(|it| it == "loaded")
    }

    /// Whether its program runs, even if it is still starting.
    pub(crate) fn is_active(self) -> bool {
        self.pid().is_some()
    }

    /// Whether systemd will not start it again by itself.
    pub(crate) fn has_ended(self) -> bool {
        self.property("ActiveState")
            .is_some_and(|state| state == "failed" || state == "inactive")
    }

    pub(crate) fn restarts(self) -> u32 {
        let count = self.property("NRestarts");
        count.and_then(|count| count.parse().ok()).unwrap_or(0)
    }

    /// Its main process, while it has one.
    pub(crate) fn pid(self) -> Option<u32> {
        let pid = self.property("MainPID")?.parse().ok();
        pid.filter(|pid| *pid != 0)
    }

    /// Starts it now, and leaves open whether it starts at a boot.
    pub(crate) fn start_once(self) -> Result<()> {
        self.start_by(&["start", self.0])
    }

    /// Starts it now and at each boot. A unit that runs is not restarted.
    pub(crate) fn start(self) -> Result<()> {
        self.start_by(&["enable", "--now", self.0])
    }

    /// Returns when the program runs. Callers wait for its health themselves, with a limit and a report of progress,
    /// so systemd must not wait for a program's notification here.
    fn start_by(self, arguments: &[&str]) -> Result<()> {
        self.forget_failures();
        if self.property("Type").as_deref() != Some("notify") {
            return programs::run("systemctl", arguments).map(drop);
        }
        programs::run("systemctl", &[&["--no-block"], arguments].concat())?;
        while self.pid().is_none() && self.property("Job").is_some_and(|job| !job.is_empty()) {
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Undoes [`Self::start`]. The unit need not exist, and neither need systemd.
    pub(crate) fn stop(self) -> Result<()> {
        if self.is_installed() {
            programs::run("systemctl", &["disable", "--now", self.0])?;
            self.forget_failures();
        }
        Ok(())
    }

    /// The last lines of its log, indented.
    pub(crate) fn log(self) -> String {
        let arguments = ["--unit", self.0, "--lines=15", "--output=cat", "--quiet"];
        let log = programs::run("journalctl", &arguments).unwrap_or_else(|it| format!("{it:#}"));
        format!("    {}", log.replace('\n', "\n    "))
    }

    /// systemd lists a unit as failed even after it is disabled. It refuses this command for a unit that it has not
    /// loaded, which has no failures either.
    fn forget_failures(self) {
        let _not_loaded = programs::run("systemctl", &["reset-failed", self.0]);
    }

    fn property(self, name: &str) -> Option<String> {
        let show = || programs::run("systemctl", &["show", "--value", "-p", name, self.0]).ok();
        is_running().then(show).flatten()
    }
}
