//! Remembers which runs a `RestartAllContainers` has ended, also across a restart of the agent.

use std::fs;

use fairlead_files::{Survives, write_atomically};
use fairlead_shim::protocol::ContainerState;

use super::Context;
use crate::pod::Attempts;

const FILE: &str = "superseded.json";

/// For each container, its latest run at the time of the last `RestartAllContainers`.
pub(super) struct Superseded(pub(super) Attempts);

impl Superseded {
    pub(super) fn load(cx: &Context) -> Self {
        let json = fs::read(cx.data_dir().join(FILE)).unwrap_or_default();
        Self(serde_json::from_slice(&json).unwrap_or_default())
    }

    /// Supersedes all these runs.
    pub(super) fn record(&mut self, cx: &Context, runs: &[ContainerState]) {
        for ContainerState { record, .. } in runs {
            let attempt = self.0.entry(record.name.clone()).or_default();
            *attempt = record.attempt.max(*attempt);
        }
        let json = serde_json::to_vec(&self.0).expect("names and numbers are JSON");
        if let Err(error) =
            write_atomically(&cx.data_dir().join(FILE), &json, Survives::ProcessCrash)
        {
            tracing::warn!(pod = cx.name, %error, "cannot record the restart of all containers");
        }
    }
}
