//! The rules for one watch.

use std::collections::BTreeSet;

use super::{Kind, Seen, Violation};
use crate::history::{Watch, seconds};

pub(super) fn check(watch: &Watch, seen: &Seen) -> Vec<Violation> {
    let mut found = Vec::new();
    let (mut last, mut keys) = (watch.listed.revision, watch.listed.keys.clone());
    for event in &watch.events {
        let change = event.change;
        let had = match change.is_deletion {
            true => keys.remove(&change.key),
            false => keys.insert(change.key, change.version),
        };
        let mut report = |kind: Kind, after: String| {
            let (at, member) = (seconds(event.at_us), event.member + 1);
            let text = format!("at {at:.4} s, control-{member} sent {change:?} after {after}");
            found.push(kind.of(Some(change.key), text));
        };
        if change.version.revision <= last {
            report(Kind::WatchOrder, format!("revision {last}"));
        } else if had.map(|had| had.write) != change.ends() {
            // This also finds a change that no client has seen.
            report(Kind::WatchGap, format!("{had:?}"));
        }
        last = last.max(change.version.revision);
    }
    let sent: BTreeSet<_> = watch.events.iter().map(|event| event.change).collect();
    let passed = watch.listed.revision + 1..=last;
    for change in seen.keys() {
        if passed.contains(&change.version.revision) && !sent.contains(change) {
            let text = format!("the watch of the revisions {passed:?} lacks {change:?}");
            found.push(Kind::WatchGap.of(Some(change.key), text));
        }
    }
    found
}
