//! The member that leads, and what it takes of the machine.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use bench_api::Control;
use bench_cluster::node::Handle;

pub(crate) struct Leader {
    pub(crate) member: usize,
    process_id: u32,
}

impl Leader {
    /// The member with which all nodes have their latest session, if they agree.
    pub(crate) fn of(control: &Control, nodes: &[Handle]) -> Option<Self> {
        let latest = |node: &Handle| Some(node.record().sessions.last()?.1);
        let member = latest(nodes.first()?)?;
        let agree = nodes.iter().all(|node| latest(node) == Some(member));
        agree.then(|| Self {
            member,
            process_id: control.process_ids()[member],
        })
    }

    pub(crate) fn cpu_time(&self) -> Result<Duration> {
        bench_api::cpu_time(self.process_id)
    }

    pub(crate) fn resident_bytes(&self) -> Result<u64> {
        self.bytes("VmRSS:")
    }

    pub(crate) fn peak_resident_bytes(&self) -> Result<u64> {
        self.bytes("VmHWM:")
    }

    /// A line of proc_pid_status(5).
    fn bytes(&self, title: &str) -> Result<u64> {
        let path = format!("/proc/{}/status", self.process_id);
        let status = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
        let line = status.lines().find_map(|line| line.strip_prefix(title));
        let kib = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
        Ok(kib.with_context(|| format!("{path} has no {title}"))? * 1024)
    }
}
