//! `reinvocationPolicy`: which mutators run again after others have changed the object.

use serde::Deserialize;

/// Whether a mutator wants a second call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum ReinvocationPolicy {
    #[default]
    Never,
    IfNeeded,
}

/// Follows the mutators of one request. There are at most two rounds.
#[derive(Debug, Default)]
pub(crate) struct Reinvocation {
    is_second_round: bool,
    /// How often the object has changed.
    changes: usize,
    /// The mutators that want a second call, each with the count of changes after its first.
    called: Vec<(String, usize)>,
}

impl Reinvocation {
    /// Whether the mutator with this unique name runs in the current round.
    pub(crate) fn is_due(&self, mutator: &str) -> bool {
        !self.is_second_round
            || (self.called.iter()).any(|(name, seen)| name == mutator && *seen < self.changes)
    }

    /// Records a mutator's call, and whether it changed the object.
    pub(crate) fn record(&mut self, mutator: &str, policy: ReinvocationPolicy, changed: bool) {
        self.changes += usize::from(changed);
        if policy == ReinvocationPolicy::IfNeeded && !self.is_second_round {
            self.called.push((mutator.to_owned(), self.changes));
        }
    }

    /// Records a change by the built-in plugins.
    pub(crate) fn record_change(&mut self) {
        self.changes += 1;
    }

    /// How often the object has changed so far.
    pub(crate) fn changes(&self) -> usize {
        self.changes
    }

    /// Begins the second round if the first changed the object. Returns whether it did.
    pub(crate) fn next_round(&mut self) -> bool {
        let is_needed = !self.is_second_round && self.changes > 0;
        self.is_second_round = true;
        is_needed
    }

    /// 0 or 1.
    pub(crate) fn round(&self) -> u8 {
        self.is_second_round.into()
    }
}

#[cfg(test)]
mod tests {
    use super::{ReinvocationPolicy::*, *};

    #[test]
    fn only_a_later_change_brings_a_mutator_back() {
        let mut state = Reinvocation::default();
        state.record("early", IfNeeded, false);
        state.record("never", Never, false);
        state.record("changer", IfNeeded, true);
        state.record("late", IfNeeded, false);
        assert!(state.next_round());
        let due = |state: &Reinvocation| {
            ["early", "never", "changer", "late"].map(|name| state.is_due(name))
        };
        assert_eq!(due(&state), [true, false, false, false]);
        state.record("early", IfNeeded, true);
        assert_eq!(due(&state), [true, false, true, true]);
        assert!(!state.next_round());
    }

    #[test]
    fn unchanged_object_needs_no_second_round() {
        let mut state = Reinvocation::default();
        state.record("only", IfNeeded, false);
        assert!(!state.next_round());
    }
}
