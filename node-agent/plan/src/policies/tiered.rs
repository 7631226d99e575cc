//! Plans the changes of `policy_tiers`.
//!
//! The order of rules spans all entries of a table, so a changed table is written beside the old one, under another
//! version. Only the entries of identities change in place: a decision reads just one of them, and they change with
//! every new kind of pod.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fairlead_dataplane_common::tiers::{
    Kind, SUBJECT_AUDITED, SUBJECT_TIERED, VERSION_SHIFT, Value,
};
use fairlead_dataplane_common::{Address, identity_of, identity_words};

use super::budget::Budget;
use super::table::{self, Effort, Inputs, Table};
use super::{Action, Held, Source, Steps, TierPrefix};
use crate::desired::{Desired, Subject};

type Entries = BTreeMap<TierPrefix, Value>;

const NONE: &Entries = &BTreeMap::new();

impl Steps {
    /// Plans the tables of `subjects`, and removes all others. `identities` is the next content of that map.
    pub(super) fn tables(
        &mut self,
        desired: &Desired,
        held: &Held,
        mut subjects: Vec<(u64, &Arc<Subject>)>,
        identities: &BTreeMap<(u32, Address), u64>,
        capacity: usize,
    ) {
        let mut budget = Budget::new(capacity, held.tiers.values().map(BTreeMap::len).sum());
        subjects.sort_by_cached_key(|(_, subject)| {
            let audited = subject.audited.as_deref().map(table::weight);
            (table::weight(subject), audited)
        });
        self.owners.sort(&mut subjects, |(identity, subject)| {
            (*identity, table::weight(subject))
        });
        let mut spare = spare_for_audit(desired, held, &subjects, capacity);
        // By namespace, and apart for attempts with audited rules, which must cut off no pod.
        let mut efforts = BTreeMap::<(Option<String>, bool), Effort>::new();
        for &(identity, subject) in &subjects {
            let before = held.tiers.get(&identity).unwrap_or(NONE);
            let whole = written(desired, held, identity, subject)
                .filter(|source| subject.audited.is_none() || source.flags & SUBJECT_AUDITED != 0);
            if let Some(source) = whole
                && let Some(rest) = spare.checked_sub(table::audited_count(source.flags, before))
                && budget.take(before.len(), 0)
            {
                spare = rest;
                self.flags.insert(identity, source.flags);
                continue;
            }
            let owner = self.owners.of_subject(identity).map(str::to_owned);
            let mut fit = |audited: Option<&Subject>| {
                let inputs = Inputs {
                    identity,
                    enforced: subject,
                    audited,
                    seed: &desired.seed,
                };
                let effort = efforts.entry((owner.clone(), audited.is_some()));
                let table = Table::of(inputs, budget.left(), effort.or_default())?;
                let rest = spare.checked_sub(table::audited_count(table.flags, &table.entries))?;
                let table = versioned(table, identity, held)?;
                let new = table.entries.keys().filter(|one| !before.contains_key(one));
                budget.take(table.entries.len(), new.count()).then(|| {
                    spare = rest;
                    table
                })
            };
            let mut table = fit(subject.audited.as_deref());
            // A policy in audit mode must cut off no pod.
            if let (None, Some(audited)) = (&table, &subject.audited) {
                table = fit(None);
                let enforced = BTreeSet::from_iter(subject.rules.iter().map(|rule| &rule.policy));
                for rule in audited
                    .rules
                    .iter()
                    .filter(|rule| !enforced.contains(&rule.policy))
                {
                    self.left_out.add("rules in audit mode", &rule.policy);
                }
            }
            let Some(table) = table else {
                self.cut_off("policy rules", identity, subject);
                self.change_table(before, NONE);
                continue;
            };
            self.narrows |= self.change_table(before, &table.entries);
            self.flags.insert(identity, table.flags);
            let source = Source {
                subject: Arc::clone(subject),
                classes: Arc::default(),
                seed: desired.seed,
                flags: table.flags,
            };
            self.settled.push(Action::Settle { identity, source });
        }
        let wanted = BTreeSet::from_iter(subjects.iter().map(|(identity, _)| identity));
        for (_, before) in held.tiers.iter().filter(|(one, _)| !wanted.contains(one)) {
            self.change_table(before, NONE);
        }
        self.bridge(held, identities, &mut budget);
    }

    /// Sets the longest prefixes first and removes the shortest first, so a lookup finds the old or the new value.
    /// Returns whether anything changes.
    fn change_table(&mut self, before: &Entries, wanted: &Entries) -> bool {
        let count = self.comes.len() + self.goes.len();
        let new = wanted
            .iter()
            .filter(|(prefix, value)| before.get(prefix) != Some(value));
        self.comes
            .extend(new.map(|(&prefix, &value)| Action::SetMatch { prefix, value }));
        let gone = before.keys().rev().filter(|one| !wanted.contains_key(one));
        self.goes
            .extend(gone.map(|&prefix| Action::RemoveMatch { prefix }));
        self.comes.len() + self.goes.len() > count
    }

    /// Lets the tables that are about to be replaced treat a relabelled pod as before. They do not know its new
    /// identity, so they would match it with no selector until their pods switch.
    fn bridge(
        &mut self,
        held: &Held,
        identities: &BTreeMap<(u32, Address), u64>,
        budget: &mut Budget,
    ) {
        let used = held
            .subjects
            .values()
            .filter(|entry| entry.flags & SUBJECT_TIERED != 0);
        let used = used.map(|entry| (identity_of(entry.identity), entry.flags));
        let replaced =
            BTreeSet::from_iter(used.filter(|(one, flags)| self.flags.get(one) != Some(flags)));
        if replaced.is_empty() {
            return;
        }
        let known = BTreeSet::from_iter(held.identities.values());
        let changes = held.identities.iter().filter_map(|(at, former)| {
            let next = identities.get(at).filter(|next| !known.contains(next))?;
            Some((*next, *former))
        });
        let mut successors = BTreeMap::<u64, Vec<u64>>::new();
        for (next, former) in BTreeMap::from_iter(changes) {
            successors.entry(former).or_default().push(next);
        }
        for (identity, flags) in replaced {
            let entries = held.tiers.get(&identity).unwrap_or(NONE);
            let of_pods = entries.iter().filter(|((_, key), _)| {
                key.is(Kind::Identity) && key.version() == version_of(flags)
            });
            let peer = |(_, key): &TierPrefix| identity_of([key.data[0], key.data[1]]);
            let named = BTreeSet::from_iter(of_pods.clone().map(|(prefix, _)| peer(prefix)));
            let mut copies = Entries::new();
            for (prefix, value) in of_pods {
                let next = successors.get(&peer(prefix)).into_iter().flatten();
                for next in next.filter(|next| !named.contains(next)) {
                    let (length, mut key) = *prefix;
                    [key.data[0], key.data[1]] = identity_words(*next);
                    copies.insert((length, key), *value);
                }
            }
            if budget.take(0, copies.len()) {
                self.change_table(NONE, &copies);
                self.change_table(&copies, NONE);
            }
        }
    }
}

/// The source of the subject's table, if the map has all of its enforced rules.
fn written<'a>(
    desired: &Desired,
    held: &'a Held,
    identity: u64,
    subject: &Arc<Subject>,
) -> Option<&'a Source> {
    let source = held.whole.get(&identity)?;
    (source.is_of(subject) && source.seed == desired.seed).then_some(source)
}

/// The number of entries that all audited views may have. They get the part of half the map that the enforced views
/// leave, because a change of enforced rules needs the other half.
fn spare_for_audit(
    desired: &Desired,
    held: &Held,
    subjects: &[(u64, &Arc<Subject>)],
    capacity: usize,
) -> usize {
    if subjects.iter().all(|(_, one)| one.audited.is_none()) {
        return 0;
    }
    let mut effort = Effort::default();
    let take = |spare: usize, &(identity, subject): &(u64, &Arc<Subject>)| {
        let count = match written(desired, held, identity, subject) {
            Some(source) => {
                let entries = held.tiers.get(&identity).unwrap_or(NONE);
                entries.len() - table::audited_count(source.flags, entries)
            }
            None => {
                let inputs = Inputs {
                    identity,
                    enforced: subject,
                    audited: None,
                    seed: &desired.seed,
                };
                Table::of(inputs, spare, &mut effort)?.entries.len()
            }
        };
        spare.checked_sub(count)
    };
    subjects.iter().try_fold(capacity / 2, take).unwrap_or(0)
}

/// Gives `table` the version that the subject's pods use if it can change in place, and otherwise a free one.
fn versioned(table: Table, identity: u64, held: &Held) -> Option<Table> {
    let before = held.tiers.get(&identity).unwrap_or(NONE);
    let entries = held.subjects.values();
    let entries = entries.filter(|entry| identity_of(entry.identity) == identity);
    let used = entries.map(|entry| entry.flags);
    let used = BTreeSet::from_iter(used.filter(|flags| flags & SUBJECT_TIERED != 0));
    let written = BTreeSet::from_iter(before.keys().map(|(_, key)| key.version()));
    if used.is_empty() {
        return Some(table.with_version(written.first().copied().unwrap_or(0)));
    }
    let is_same_else = |flags: &&u32| {
        let version = *flags & u32::MAX << VERSION_SHIFT;
        let is_fixed = |((_, key), _): &(&TierPrefix, &Value)| !key.is(Kind::Identity);
        let old = before.iter().filter(is_fixed);
        let old = old.filter(|((_, key), _)| key.version() == version_of(**flags));
        let new = table
            .entries
            .iter()
            .filter(is_fixed)
            .map(|(&(length, mut key), value)| {
                key.scope |= version;
                ((length, key), value)
            });
        **flags == table.flags | version && old.map(|(prefix, value)| (*prefix, value)).eq(new)
    };
    let version = match used.iter().find(is_same_else) {
        Some(flags) => version_of(*flags),
        None => (0..=u8::MAX).find(|version| {
            !written.contains(version) && used.iter().all(|flags| version_of(*flags) != *version)
        })?,
    };
    Some(table.with_version(version))
}

const fn version_of(flags: u32) -> u8 {
    (flags >> VERSION_SHIFT) as u8
}
