use std::fmt;

use fairlead_types::Revision;
use serde::{Deserialize, Serialize};

use crate::{Committed, Expect, Key, Transaction};

/// Identifies one run of one member's store. It is random, so a restarted member never continues its previous
/// sequence numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct ProposerId(pub(crate) u64);

/// What the log carries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Command {
    /// Who proposes.
    pub(crate) proposer: ProposerId,
    /// Which of its proposals this is; a retry keeps the number.
    pub(crate) sequence: u64,
    /// The proposer has the responses to all its proposals below this one and will not send them
    /// again: their results may be forgotten.
    pub(crate) answered_below: u64,
    /// What to do.
    pub(crate) transaction: Transaction,
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            proposer,
            sequence,
            transaction,
            ..
        } = self;
        let (checks, ops) = (transaction.checks.len(), transaction.ops.len());
        write!(f, "{:x}/{sequence}: {checks} checks, {ops} ops", proposer.0)
    }
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// All of it was done.
    Applied(Committed),
    /// Nothing was done.
    Refused(Refusal),
    /// The command came again after its proposer had released it. Nothing was done.
    Forgotten,
    /// The log entry was internal to the consensus, not a command.
    NoCommand,
}

/// The condition that did not hold.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Refusal {
    /// Of which key.
    pub(crate) key: Key,
    /// What was asked.
    pub(crate) expected: Expect,
    /// What was found.
    pub(crate) actual: Option<Revision>,
}
