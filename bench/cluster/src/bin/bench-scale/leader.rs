//! The member that leads, and what it takes of the machine.

use std::time::Duration;

use anyhow::Result;
use bench_api::Control;
use bench_cluster::node::Handle;

use crate::memory;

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
        memory::resident_bytes(self.process_id)
    }

    pub(crate) fn peak_resident_bytes(&self) -> Result<u64> {
        memory::peak_resident_bytes(self.process_id)
    }
}
