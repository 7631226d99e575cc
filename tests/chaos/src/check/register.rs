//! The rules for one key.

use std::collections::BTreeMap;

use super::{Kind, Seen, Violation};
use crate::history::{Call, Change, Epoch, Key, Operation, Outcome, Version, seconds};

/// The part of an epoch that concerns one key.
pub(super) struct Register<'a> {
    pub(super) key: Key,
    pub(super) initial: Option<Version>,
    /// The operations that name the key.
    pub(super) own: Vec<&'a Operation>,
    pub(super) lists: Vec<&'a Operation>,
    /// By revision, with the time at which a client first saw each.
    changes: Vec<(Change, u64)>,
    /// The deletions that were not refused, with the revision that each names.
    deletions: Vec<(u64, &'a Operation)>,
}

impl<'a> Register<'a> {
    pub(super) fn of(key: Key, epoch: &'a Epoch, seen: &Seen) -> Self {
        let calls = |key| (epoch.operations.iter()).filter(move |op| op.call.key() == key);
        let changes = seen.iter().filter(|(change, _)| change.key == key);
        let deletions = calls(Some(key)).filter_map(|operation| match operation.call {
            Call::Delete { old, .. } if !operation.is_refused() => Some((old.revision, operation)),
            _ => None,
        });
        Self {
            key,
            initial: epoch.initial.keys.get(&key).copied(),
            own: calls(Some(key)).collect(),
            lists: calls(None).collect(),
            changes: changes.map(|(change, at_us)| (*change, *at_us)).collect(),
            deletions: deletions.collect(),
        }
    }

    /// Whether any response proves that this write took effect.
    pub(super) fn shows(&self, write: u64) -> bool {
        let names = |version: Version| version.write == write || version.replaced == Some(write);
        self.changes.iter().any(|(change, _)| names(change.version))
    }

    pub(super) fn check(&self) -> Vec<Violation> {
        let mut found = self.check_changes();
        for operation in self.own.iter().chain(&self.lists) {
            let mut report = |kind, why: String| found.push((kind, format!("{operation}: {why}")));
            if operation.is_refused() && operation.call.write().is_some_and(|w| self.shows(w)) {
                report(Kind::Doubled, "it took effect all the same".to_owned());
            }
            let Some(read) = operation.read(self.key) else {
                continue;
            };
            if let Some(missed) = self.missed_by(operation, read) {
                let why = format!("it shows {read:?}, after {missed}");
                report(Kind::behind(operation), why);
            }
            if let Outcome::Listed(state) = &operation.answer
                && !self.may_be_at(state.revision, read)
            {
                let why = format!("the key was not {read:?} at that revision");
                report(Kind::Divergent, why);
            }
        }
        let found = found.into_iter();
        Vec::from_iter(found.map(|(kind, text)| kind.of(Some(self.key), text)))
    }

    /// Each write is stored once, and its content ends once.
    fn check_changes(&self) -> Vec<(Kind, String)> {
        let (mut found, mut stored, mut ended) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
        for (change, _) in &self.changes {
            let version = change.version;
            if let Some(other) = change.ends().and_then(|old| ended.insert(old, change)) {
                let text = format!("{other:?} and {change:?} follow the same write");
                found.push((Kind::Lost, text));
            }
            if change.is_deletion {
                continue;
            }
            let is_again = stored.insert(version.write, version).is_some();
            if is_again || version.replaced == Some(version.write) {
                let text = format!("{version:?} repeats its write");
                found.push((Kind::Doubled, text));
            }
            let is_sent = (self.own.iter()).any(|op| op.call.write() == Some(version.write));
            if !is_sent && self.initial != Some(version) {
                let text = format!("nobody wrote {version:?} in this epoch");
                found.push((Kind::Divergent, text));
            }
        }
        found
    }

    /// Describes a change that was known before a read began, and is newer than its result.
    fn missed_by(&self, operation: &Operation, read: Option<Version>) -> Option<String> {
        let mut changes = self.changes.iter();
        let (newest, at_us) = changes.rfind(|(_, at_us)| *at_us < operation.began_us)?;
        let is_missed = match read {
            Some(read) => read.revision < newest.version.revision,
            None if newest.is_deletion => false,
            None => !(self.deletions_since(newest.version))
                .any(|deletion| deletion.began_us <= operation.ended_us),
        };
        if is_missed {
            return Some(format!("{newest:?} at {:.4} s", seconds(*at_us)));
        }
        let mut deletions = self.deletions_since(read?);
        let done = deletions.find(|d| d.is_acknowledged_write() && d.ended_us < operation.began_us);
        done.map(ToString::to_string)
    }

    /// Whether the known changes allow this content at `revision`.
    fn may_be_at(&self, revision: u64, content: Option<Version>) -> bool {
        let count = (self.changes).partition_point(|(c, _)| c.version.revision <= revision);
        let (before, after) = self.changes.split_at(count);
        let last = before.last().filter(|(last, _)| !last.is_deletion);
        match (last.map(|(last, _)| last.version), content) {
            // A deletion's response has no revision, and no watch may have seen it.
            (Some(last), None) => {
                self.deletions_since(last).next().is_some()
                    && after.iter().all(|(c, _)| c.ends() != Some(last.write))
            }
            (last, content) => last == content,
        }
    }

    /// The requests that may have deleted this version or a later one.
    fn deletions_since(&self, version: Version) -> impl Iterator<Item = &'a Operation> {
        let deletions = self.deletions.iter();
        deletions.filter_map(move |(old, by)| (*old >= version.revision).then_some(*by))
    }
}
