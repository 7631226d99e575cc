use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{Command, Outcome, ProposerId};

/// The most proposers whose results are kept. The one that has been silent longest is dropped first. A live proposer
/// is dropped only if this many stores are opened within one request's timeout.
const PROPOSERS_MAX: usize = 64;

/// The results of commands that their proposers may send again. Each command says which results its proposer has
/// received, so only the commands in flight are kept.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Proposers {
    records: OrdMap<ProposerId, ProposerRecord>,
    /// The number of commands recorded so far. It measures the proposers' age.
    recorded: u64,
}

/// One proposer's part.
#[derive(Clone, Debug, Default, PartialEq)]
struct ProposerRecord {
    last_recorded: u64,
    answered_below: u64,
    /// Every command copies a node of this tree, so its values must be cheap to clone.
    outcomes: OrdMap<u64, Arc<Outcome>>,
}

/// What is known of a command before it is applied.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Known {
    /// It was never seen.
    New,
    /// It was applied, with this outcome.
    Answered(Outcome),
    /// Its proposer has its response or gave up waiting for it.
    Forgotten,
}

/// The form of [`Proposers`] in a snapshot file.
#[derive(Serialize, Deserialize)]
pub(crate) struct ProposersImage {
    recorded: u64,
    records: Vec<RecordImage>,
}

#[derive(Serialize, Deserialize)]
struct RecordImage {
    proposer: ProposerId,
    last_recorded: u64,
    answered_below: u64,
    outcomes: Vec<(u64, Arc<Outcome>)>,
}

impl Proposers {
    pub(crate) fn look_up(&self, proposer: ProposerId, sequence: u64) -> Known {
        let Some(record) = self.records.get(&proposer) else {
            return Known::New;
        };
        match record.outcomes.get(&sequence) {
            Some(outcome) => Known::Answered(Outcome::clone(outcome)),
            None if sequence < record.answered_below => Known::Forgotten,
            None => Known::New,
        }
    }

    pub(super) fn record(&mut self, command: &Command, outcome: Outcome) {
        self.recorded += 1;
        let record = self.records.entry(command.proposer).or_default();
        record.last_recorded = self.recorded;
        record.answered_below = record.answered_below.max(command.answered_below);
        while let Some(&(oldest, _)) = record.outcomes.get_min()
            && oldest < record.answered_below
        {
            record.outcomes.remove(&oldest);
        }
        record.outcomes.insert(command.sequence, Arc::new(outcome));
        if self.records.len() > PROPOSERS_MAX {
            let silent = self.records.iter().min_by_key(|(_, r)| r.last_recorded);
            let silent = *silent.expect("there are more than the maximum").0;
            self.records.remove(&silent);
        }
    }

    pub(crate) fn image(&self) -> ProposersImage {
        let record = |(&proposer, record): (&ProposerId, &ProposerRecord)| RecordImage {
            proposer,
            last_recorded: record.last_recorded,
            answered_below: record.answered_below,
            outcomes: record
                .outcomes
                .iter()
                .map(|(&n, o)| (n, o.clone()))
                .collect(),
        };
        ProposersImage {
            recorded: self.recorded,
            records: self.records.iter().map(record).collect(),
        }
    }

    pub(crate) fn restore(image: ProposersImage) -> Self {
        let record = |image: RecordImage| {
            let record = ProposerRecord {
                last_recorded: image.last_recorded,
                answered_below: image.answered_below,
                outcomes: image.outcomes.into_iter().collect(),
            };
            (image.proposer, record)
        };
        Self {
            recorded: image.recorded,
            records: image.records.into_iter().map(record).collect(),
        }
    }

    #[cfg(test)]
    pub(crate) fn sizes(&self) -> (usize, usize) {
        let outcomes = self.records.values().map(|r| r.outcomes.len()).sum();
        (self.records.len(), outcomes)
    }
}
