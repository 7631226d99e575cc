//! The nodes' reports about their pipelines. Only the leader's memory has them, and nodes repeat them in each session.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use fairlead_proto_node::{LogPipelineStatus, LogReport};
use tokio::sync::Notify;

use super::Claims;

#[derive(Default)]
pub(crate) struct LogReports {
    state: Mutex<State>,
    /// Woken when the claims have changed.
    pub(crate) claimed: Notify,
}

#[derive(Default)]
pub(super) struct State {
    /// By node, and by the pipeline's uid.
    pub(super) nodes: HashMap<String, HashMap<String, LogPipelineStatus>>,
    /// The lines that no status has yet, by uid.
    pub(super) unwritten: HashMap<String, Lines>,
    claims: Claims,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lines {
    pub(super) sent: u64,
    pub(super) missed: u64,
}

impl LogReports {
    /// Replaces a node's last report.
    pub(crate) fn take(&self, node: &str, report: LogReport) {
        let mut state = self.state();
        let (mut claims, mut statuses) = (BTreeMap::new(), HashMap::new());
        for mut status in report.pipelines {
            let lines = state.unwritten.entry(status.uid.clone()).or_default();
            lines.sent = lines.sent.saturating_add(status.sent_lines);
            lines.missed = lines.missed.saturating_add(status.missed_lines);
            claims.extend(status.claim.take().map(|claim| (status.uid.clone(), claim)));
            statuses.insert(status.uid.clone(), status);
        }
        if statuses.is_empty() {
            state.nodes.remove(node);
        } else {
            state.nodes.insert(node.to_owned(), statuses);
        }
        let claims = (!claims.is_empty()).then(|| Arc::new(claims));
        if state.claims.get(node) != claims.as_ref() {
            match claims {
                Some(claims) => state.claims.insert(node.to_owned(), claims),
                None => state.claims.remove(node),
            };
            self.claimed.notify_one();
        }
    }

    pub(crate) fn claims(&self) -> Claims {
        self.state().claims.clone()
    }

    pub(crate) fn clear(&self) {
        *self.state() = State::default();
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
