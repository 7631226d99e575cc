//! Tells the control plane the state of the node's pipelines.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use fairlead_proto::octets;
use fairlead_proto_follower::NO_LOG_OUTPUT;
use fairlead_proto_node::{LogClaim, LogPipelineStatus, LogReport, PodLabels};
use fairlead_types::shares::sort_in_turns;
use jiff::Timestamp;
use tokio::time::Instant;

use super::{
    State,
    connectors::Connector,
    record::{Record, Sources},
};

/// New figures alone are reported only this often.
const FIGURES_PERIOD: Duration = Duration::from_secs(5);
/// For the labels in all claims. A report above 4 MiB would end each session of the node.
const CLAIMED_BYTES_MAX: usize = 1 << 20;
/// An error may quote a receiver's certificate.
const ERROR_CHARS_MAX: usize = 512;

#[derive(Default)]
pub(super) struct Reporter {
    /// The last report without its lines, and its time.
    last: Option<(Vec<LogPipelineStatus>, Instant)>,
    /// The agent's own errors by uid, each with its start in Unix milliseconds.
    problems: BTreeMap<String, (String, i64)>,
}

impl Reporter {
    pub(super) fn set_problems(&mut self, problems: BTreeMap<String, String>) {
        let mut before = std::mem::take(&mut self.problems);
        for (uid, text) in problems {
            let same = before.remove(&uid).filter(|(known, _)| *known == text);
            self.problems.insert(
                uid,
                same.unwrap_or_else(|| (text, Timestamp::now().as_millisecond())),
            );
        }
    }

    /// The next report, if one is due.
    pub(super) fn next(
        &mut self,
        state: &mut State,
        connectors: &BTreeMap<String, Result<Connector, String>>,
        now: Instant,
    ) -> Option<LogReport> {
        // A listed pipeline without sources is reported too, so that the control plane drops an old claim.
        let listed = state.listed.iter().flat_map(|listed| listed.keys());
        let uids = BTreeSet::from_iter(
            listed
                .chain(state.record.pipelines.keys())
                .chain(state.record.unreported.keys()),
        );
        let mut pipelines = Vec::from_iter(
            uids.into_iter()
                .map(|uid| self.status(uid, state, connectors)),
        );
        fit_claims(&mut pipelines, &state.record);
        let is_due = match &self.last {
            None => !pipelines.is_empty(),
            Some((last, time)) => {
                let is_alike = |(one, other): (&LogPipelineStatus, &LogPipelineStatus)| {
                    (&one.uid, &one.claim, one.failing) == (&other.uid, &other.claim, other.failing)
                };
                let is_urgent =
                    last.len() != pipelines.len() || !last.iter().zip(&pipelines).all(is_alike);
                is_urgent
                    || (now - *time >= FIGURES_PERIOD
                        && (*last != pipelines || !state.record.unreported.is_empty()))
            }
        };
        if !is_due {
            return None;
        }
        self.last = Some((pipelines.clone(), now));
        for status in &mut pipelines {
            (status.sent_lines, status.missed_lines) = state
                .record
                .unreported
                .remove(&status.uid)
                .unwrap_or_default();
            let drops = state.record.unreported_drops.remove(&status.uid);
            status.dropped_lines = drops.unwrap_or_default();
        }
        Some(LogReport { pipelines })
    }

    fn status(
        &self,
        uid: &str,
        state: &State,
        connectors: &BTreeMap<String, Result<Connector, String>>,
    ) -> LogPipelineStatus {
        let connector = connectors
            .get(uid)
            .and_then(|connector| connector.as_ref().ok());
        let mut status = LogPipelineStatus {
            uid: uid.to_owned(),
            claim: state
                .record
                .pipelines
                .get(uid)
                .map(|sources| claim(sources, connector)),
            ..LogPipelineStatus::default()
        };
        if let Some(own) = state.statuses.get(uid) {
            (status.lag_bytes, status.lag_ms) = (own.lag_bytes, own.lag_ms);
            // A pipeline that waits for the response to its claim has no output, which is no error.
            // The log shipper keeps that text after the output has come, and `problems` has any real cause.
            if own.last_error != NO_LOG_OUTPUT
                && state.listed.as_ref().is_some_and(|listed| {
                    listed.contains_key(uid) && !state.restrained.contains(uid)
                })
            {
                (status.failing, status.last_error_unix_ms) = (own.failing, own.last_error_unix_ms);
                status.last_error = own.last_error.chars().take(ERROR_CHARS_MAX).collect();
            }
        }
        if let Some((text, since)) = self.problems.get(uid) {
            (status.failing, status.last_error_unix_ms) = (true, *since);
            status.last_error.clone_from(text);
        }
        status
    }
}

fn claim(sources: &Sources, connector: Option<&Connector>) -> LogClaim {
    let labels = BTreeSet::from_iter(sources.restricted_labels());
    LogClaim {
        addresses: connector
            .iter()
            .flat_map(|connector| &connector.addresses)
            .copied()
            .map(octets)
            .collect(),
        pods: labels
            .into_iter()
            .map(|labels| PodLabels {
                labels: labels.clone().into_iter().collect(),
            })
            .collect(),
    }
}

/// The namespace with the most labels gives way. A deleted pod that is left out never escapes its policies, because
/// [`Record::unguarded`] then stops its pipeline.
fn fit_claims(pipelines: &mut [LogPipelineStatus], record: &Record) {
    fn size(pod: &PodLabels) -> usize {
        let labels = pod.labels.iter();
        labels.fold(8, |sum, (key, value)| sum + key.len() + value.len() + 16)
    }
    let mut all: Vec<(&str, usize, PodLabels)> = Vec::new();
    for (index, status) in pipelines.iter_mut().enumerate() {
        if let Some(sources) = record.pipelines.get(&status.uid)
            && let Some(claim) = &mut status.claim
        {
            let pods = std::mem::take(&mut claim.pods).into_iter();
            all.extend(pods.map(|pod| (sources.namespace.as_str(), index, pod)));
        }
    }
    sort_in_turns(&mut all, |(namespace, _, pod)| (*namespace, size(pod)));
    let mut bytes = 0;
    for (_, index, pod) in all {
        bytes += size(&pod);
        if bytes > CLAIMED_BYTES_MAX {
            break;
        }
        if let Some(claim) = &mut pipelines[index].claim {
            claim.pods.push(pod);
        }
    }
}

/// Adds the lines of a report that was never sent to the one that replaces it.
pub(crate) fn add_unsent(report: &mut LogReport, earlier: LogReport) {
    for LogPipelineStatus {
        uid,
        sent_lines,
        missed_lines,
        dropped_lines,
        ..
    } in earlier.pipelines
    {
        match report.pipelines.iter_mut().find(|status| status.uid == uid) {
            Some(status) => {
                status.sent_lines += sent_lines;
                status.missed_lines += missed_lines;
                status.dropped_lines += dropped_lines;
            }
            None if sent_lines == 0 && missed_lines == 0 && dropped_lines == 0 => {}
            None => report.pipelines.push(LogPipelineStatus {
                uid,
                sent_lines,
                missed_lines,
                dropped_lines,
                ..LogPipelineStatus::default()
            }),
        }
    }
}
