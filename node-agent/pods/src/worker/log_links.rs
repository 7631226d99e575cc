//! Keeps a link to the log of each of a pod's runs.

use fairlead_shim::protocol::{ContainerState, Phase};

use super::Context;
use crate::logs::{self, links};

/// The links that the worker has set; `None` until it has looked for those of an earlier agent.
#[derive(Default)]
pub(super) struct LogLinks(Option<links::Links>);

impl LogLinks {
    /// Links the logs of these runs, and of no others. A failure does not hold up the pod.
    pub(super) fn set(&mut self, cx: &Context, runs: &[ContainerState]) {
        let logs = cx.log_dir();
        let begun = runs.iter().filter(|run| run.phase != Phase::Creating);
        let mut records = Vec::from_iter(begun.map(|run| &run.record));
        // If two runs have one name, the later one gets it.
        records.sort_by_key(|record| record.attempt);
        let wanted = links::Links::from_iter(records.into_iter().map(|record| {
            let name = links::name(&cx.name, &cx.namespace, record);
            (name, logs::path(&logs, &record.name, record.attempt))
        }));
        if self.0.as_ref() == Some(&wanted) {
            return;
        }
        let dir = cx.shared.config.log_links_dir();
        if let Err(error) = links::set(&dir, &logs, &wanted) {
            let dir = dir.display();
            tracing::warn!(pod = cx.name, %dir, %error, "cannot link the pod's logs; see pods.log_links_dir");
        }
        self.0 = Some(wanted);
    }
}
