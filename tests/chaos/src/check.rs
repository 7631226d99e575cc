//! Judges a history.
//!
//! Revisions state the order of all writes, so most rules compare a response with what clients knew before its request.
//! They name the kind of a violation. [`linearizable`] ignores revisions, and searches for an order by itself.

mod linearizable;
mod register;
#[cfg(test)]
mod tests;
mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use self::register::Register;
use crate::history::{Call, Change, Epoch, Key, Operation, Outcome};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// The store has forgotten a write that a client had seen.
    Lost,
    /// A write took effect twice, or although it was refused.
    Doubled,
    /// A read lacks a write that a client had seen before the read began.
    Stale,
    /// A watch skipped a change.
    WatchGap,
    /// A watch repeated a change, or went back.
    WatchOrder,
    /// No order of a key's operations explains their responses.
    NotLinearizable,
    /// Two responses disagree about one revision, or one shows a write that nobody sent.
    Divergent,
}

impl Kind {
    /// Each kind with its name in the summary.
    pub(crate) const NAMED: [(Self, &str); 7] = [
        (Self::Lost, "lost"),
        (Self::Doubled, "dup"),
        (Self::Stale, "stale_reads"),
        (Self::WatchGap, "watch_gaps"),
        (Self::WatchOrder, "watch_reorder"),
        (Self::NotLinearizable, "lin_violations"),
        (Self::Divergent, "divergent"),
    ];

    fn of(self, key: Option<Key>, text: String) -> Violation {
        let kind = self;
        Violation { kind, key, text }
    }

    /// The violation by a read that lacks a write.
    fn behind(read: &Operation) -> Self {
        match read.call {
            Call::LastList | Call::Backup => Self::Lost,
            _ => Self::Stale,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Violation {
    pub(crate) kind: Kind,
    pub(crate) key: Option<Key>,
    text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key.map_or("all keys".to_owned(), |k| k.to_string());
        write!(f, "{:?}, {key}: {}", self.kind, self.text)
    }
}

/// Every change that a client has seen, by revision, with the time at which the first one saw it.
type Seen = BTreeMap<Change, u64>;

/// The epoch must have no request under way.
pub(crate) fn check(epoch: &Epoch) -> Vec<Violation> {
    let seen = seen(epoch);
    let mut found = check_revisions(epoch, &seen);
    let called = epoch.operations.iter().filter_map(|op| op.call.key());
    let keys: BTreeSet<_> = called.chain(seen.keys().map(|seen| seen.key)).collect();
    for key in keys {
        let register = Register::of(key, epoch, &seen);
        found.extend(register.check());
        found.extend(linearizable::check(&register));
    }
    for watch in &epoch.watches {
        found.extend(watches::check(watch, &seen));
    }
    found
}

fn seen(epoch: &Epoch) -> Seen {
    let mut seen = Seen::new();
    let mut note = |change, at_us: u64| {
        let first = seen.entry(change).or_insert(at_us);
        *first = at_us.min(*first);
    };
    for (key, version) in &epoch.initial.keys {
        note(Change::stored(*key, *version), 0);
    }
    for operation in &epoch.operations {
        match (&operation.answer, operation.call.key()) {
            (Outcome::Object(version), Some(key)) => {
                note(Change::stored(key, *version), operation.ended_us);
            }
            (Outcome::Listed(state), _) => {
                for (key, version) in &state.keys {
                    note(Change::stored(*key, *version), operation.ended_us);
                }
            }
            _ => {}
        }
    }
    for event in epoch.watches.iter().flat_map(|watch| &watch.events) {
        note(event.change, event.at_us);
    }
    seen
}

/// The rules across keys: a revision has one change, and revisions follow real time.
fn check_revisions(epoch: &Epoch, seen: &Seen) -> Vec<Violation> {
    let mut found = Vec::new();
    for (one, next) in seen.keys().zip(seen.keys().skip(1)) {
        if one.version.revision == next.version.revision {
            let text = format!("one revision has both {one:?} and {next:?}");
            found.push(Kind::Divergent.of(Some(one.key), text));
        }
    }
    let mut newest = Vec::from_iter(seen.iter().map(|(c, at_us)| (*at_us, c.version.revision)));
    newest.sort_unstable();
    let mut highest = epoch.initial.revision;
    for (_, revision) in &mut newest {
        highest = highest.max(*revision);
        *revision = highest;
    }
    for operation in &epoch.operations {
        let before = &newest[..newest.partition_point(|(at_us, _)| *at_us < operation.began_us)];
        let known = before.last().map_or(epoch.initial.revision, |last| last.1);
        let kind = match &operation.answer {
            Outcome::Listed(state) if state.revision < known => Kind::behind(operation),
            Outcome::Object(new) if operation.call.write().is_some() && new.revision <= known => {
                Kind::Lost
            }
            _ => continue,
        };
        let text = format!("revision {known} was known before {operation}");
        found.push(kind.of(operation.call.key(), text));
    }
    found
}
