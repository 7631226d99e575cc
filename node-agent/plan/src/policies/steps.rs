//! Fits address blocks, rules and identities into their maps, and collects the changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use fairlead_dataplane_common::tiers::SUBJECT_TIERED;
use fairlead_dataplane_common::{Address, SUBJECT_ISOLATED_EGRESS, SUBJECT_ISOLATED_INGRESS, maps};

use super::blocks::{self, Classes};
use super::budget::{Budget, Owners};
use super::{Action, Held, RulePrefix, Source, rules};
use crate::desired::{Desired, Subject};
use crate::left_out::{LeftOut, trie_capacity};

/// The planned changes of `policies`, `policy_tiers` and `identities`.
#[derive(Default)]
pub(super) struct Steps {
    pub(super) owners: Owners,
    pub(super) comes: Vec<Action>,
    pub(super) goes: Vec<Action>,
    pub(super) settled: Vec<Action>,
    /// Whether any permission may have narrowed.
    pub(super) narrows: bool,
    /// Subjects whose rules or blocks do not fit their map.
    pub(super) full: BTreeSet<u64>,
    /// The flags of all other subjects.
    pub(super) flags: BTreeMap<u64, u32>,
    pub(super) left_out: LeftOut,
}

impl Steps {
    pub(super) fn cut_off(&mut self, what: &'static str, identity: u64, subject: &Subject) {
        self.full.insert(identity);
        for rule in &subject.rules {
            self.left_out.add(what, &rule.policy);
        }
    }

    /// Cuts off the subjects whose address blocks do not fit.
    pub(super) fn fit_blocks(&mut self, subjects: &[(u64, &Arc<Subject>)], held: &Held) {
        let subjects = subjects.iter();
        let subjects = subjects.map(|&(identity, one)| (blocks::prefixes_of(one), identity, one));
        let mut subjects = Vec::from_iter(subjects);
        subjects.sort_by_key(|(prefixes, ..)| prefixes.len());
        // Subjects share equal blocks, so a namespace is charged once for each.
        let mut charged = BTreeSet::new();
        self.owners.sort(&mut subjects, |(prefixes, identity, _)| {
            let owner = self.owners.of_subject(*identity);
            let new = prefixes.iter().filter(|one| charged.insert((owner, **one)));
            (*identity, new.count())
        });
        let mut budget = Budget::new(trie_capacity(maps::POLICY_BLOCKS_MAX), held.blocks.len());
        let mut shared = BTreeSet::new();
        for (prefixes, identity, subject) in subjects {
            let own = Vec::from_iter(prefixes.into_iter().filter(|one| !shared.contains(one)));
            let new = own.iter().filter(|one| !held.blocks.contains_key(one));
            if budget.take(own.len(), new.count()) {
                shared.extend(own);
            } else {
                self.cut_off("address blocks", identity, subject);
            }
        }
    }

    /// Removes the new addresses from `wanted` that do not fit.
    pub(super) fn fit_identities(
        &mut self,
        held: &Held,
        wanted: &mut BTreeMap<(u32, Address), u64>,
    ) {
        // A local pod without an identity would be cut off.
        const RESERVED_FOR_LOCAL_PODS: usize = 1_024;
        let local = held.pods.values().flat_map(|pod| pod.entries.locations());
        let local: BTreeSet<_> = local.collect();
        let mut count = held.identities.len() + held.tenant_ports.len();
        wanted.retain(|at, _| {
            if held.identities.contains_key(at) {
                return true;
            }
            let reserved = if local.contains(at) {
                0
            } else {
                RESERVED_FOR_LOCAL_PODS
            };
            let fits = count + reserved < maps::IDENTITIES_MAX as usize;
            if fits {
                count += 1;
            } else {
                let address = IpAddr::from(at.1).to_string();
                self.left_out.add("addresses of pods", &address);
            }
            fits
        });
    }

    pub(super) fn rules(
        &mut self,
        desired: &Desired,
        held: &Held,
        plain: &[(u64, &Arc<Subject>)],
        classes: &Arc<Classes>,
    ) {
        const NONE: &BTreeMap<RulePrefix, u64> = &BTreeMap::new();
        let capacity = trie_capacity(maps::POLICIES_MAX);
        let mut subjects = Vec::from_iter(plain.iter().map(|&(identity, subject)| {
            let whole = held.whole.get(&identity);
            let is_written = whole.is_some_and(|source| source.is(subject, classes));
            (identity, subject, is_written)
        }));
        subjects.sort_by_cached_key(|(_, subject, _)| rules::weight(subject, classes));
        self.owners.sort(&mut subjects, |(identity, subject, _)| {
            (*identity, rules::weight(subject, classes))
        });
        let mut budget = Budget::new(capacity, held.rules.values().map(BTreeMap::len).sum());
        for (identity, subject, is_written) in subjects {
            let before = held.rules.get(&identity).unwrap_or(NONE);
            let mut wanted = BTreeMap::new();
            if !self.full.contains(&identity) {
                self.flags.insert(identity, isolation(subject));
                if is_written && budget.take(before.len(), 0) {
                    continue;
                }
                let fits = |all: &BTreeMap<RulePrefix, u64>| {
                    let new = all.keys().filter(|prefix| !before.contains_key(prefix));
                    budget.take(all.len(), new.count())
                };
                match rules::prefixes(identity, subject, classes, capacity).filter(fits) {
                    Some(all) => wanted = all,
                    None => self.cut_off("policy rules", identity, subject),
                }
            }
            let (set, removed) = self.change(
                before,
                &wanted,
                |&prefix, &rule| Action::Allow { prefix, rule },
                |&prefix| Action::Forbid { prefix },
            );
            self.comes.extend(set);
            self.goes.extend(removed);
            if !self.full.contains(&identity) {
                let source = Source {
                    subject: Arc::clone(subject),
                    classes: Arc::clone(classes),
                    seed: desired.seed,
                    flags: isolation(subject),
                };
                self.settled.push(Action::Settle { identity, source });
            }
        }
        let plain = BTreeSet::from_iter(plain.iter().map(|(identity, _)| identity));
        for (identity, before) in &held.rules {
            if !plain.contains(identity) {
                let prefixes = before.keys();
                let gone = prefixes.map(|&prefix| Action::Forbid { prefix });
                self.goes.extend(gone);
                // No new revision is needed: these pods have a new entry in `subjects`, or none.
            }
        }
    }

    pub(super) fn identities(
        &mut self,
        held: &Held,
        before: &BTreeMap<(u32, Address), u64>,
        now: &BTreeMap<(u32, Address), u64>,
    ) {
        let (set, removed) = self.change(
            before,
            now,
            |&at, &identity| Action::SetIdentity { at, identity },
            |&at| Action::RemoveIdentity { at },
        );
        // A rule may deny the new identity of an address.
        let mut subjects = held.subjects.values();
        self.narrows |= !set.is_empty() && subjects.any(|entry| entry.flags & SUBJECT_TIERED != 0);
        self.comes.extend(set.into_iter().chain(removed));
    }

    /// The actions that set entries, and those that remove entries in the reverse order of their keys.
    pub(super) fn change<K: Ord, V: PartialEq>(
        &mut self,
        held: &BTreeMap<K, V>,
        wanted: &BTreeMap<K, V>,
        set: impl Fn(&K, &V) -> Action,
        remove: impl Fn(&K) -> Action,
    ) -> (Vec<Action>, Vec<Action>) {
        let mut comes = Vec::new();
        for (key, value) in wanted {
            match held.get(key) {
                Some(before) if before == value => continue,
                Some(_) => self.narrows = true,
                None => {}
            }
            comes.push(set(key, value));
        }
        let gone = held.keys().rev();
        let goes = Vec::from_iter(gone.filter(|key| !wanted.contains_key(key)).map(remove));
        self.narrows |= !goes.is_empty();
        (comes, goes)
    }
}

pub(super) fn isolation(subject: &Subject) -> u32 {
    let mut flags = 0;
    if subject.isolates_ingress {
        flags |= SUBJECT_ISOLATED_INGRESS;
    }
    if subject.isolates_egress {
        flags |= SUBJECT_ISOLATED_EGRESS;
    }
    flags
}
