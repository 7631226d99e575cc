//! Plans the policy maps: a pure function of the desired state, the connected pods and the maps'
//! current content.
//!
//! The programs may read any map at any time, and no two maps change atomically. A plan therefore
//! has this order:
//!
//! 1. It adds new rules, and changes the identities.
//! 2. It writes the tiered subjects.
//! 3. It changes the address blocks, which only the other subjects read, and then writes those subjects.
//! 4. It removes stale rules.
//! 5. If any permission may have narrowed, it gives the subjects a new revision. The programs then
//!    check every known flow again.
//!
//! Between these steps, a tiered subject decides as in the old or in the new state. The others may also be
//! stricter than both.

mod blocks;
mod identities;
pub mod names;
mod room;
mod rules;
mod table;
mod tiered;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use fairlead_dataplane_common::tiers::{self, SUBJECT_TIERED};
use fairlead_dataplane_common::{
    Address, PolicyKey, SUBJECT_ISOLATED_EGRESS, SUBJECT_ISOLATED_INGRESS, SUBJECT_NODE,
    SUBJECT_NODE_PORTS, SubjectEntry, identity_of, identity_words, maps,
};
use imbl::ordmap::DiffItem;

use self::blocks::Classes;
use self::identities::{Identities, identity_at};
use self::room::{Owners, Room};
use crate::desired::{Desired, NODE_IDENTITY, NODE_PORTS_IDENTITY, Subject};
use crate::entries::PodEntries;
use crate::left_out::{LeftOut, trie_capacity};

/// A prefix of `policy_blocks`: its length in bits, and its address. The longest sort first,
/// because an exception must be written before the block that contains it.
pub type BlockPrefix = (Reverse<u32>, Address);
/// A prefix of `policies`.
pub type RulePrefix = (PolicyKey, u32);
/// A prefix of `policy_tiers`: its length in bits, and its key. The longest sort first.
pub type TierPrefix = (Reverse<u32>, tiers::Key);

/// A pod that is connected on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalPod {
    /// Its uid.
    pub uid: String,
    /// Its entries in the maps.
    pub entries: PodEntries,
    /// Its namespace and name, if the caller that connected it gave them. A named pod is cut off
    /// until the control plane sends its identity.
    pub name: Option<(String, String)>,
    /// Whether it is a static pod. The control plane may never learn of such a pod, so it is cut off
    /// only if it loses an identity that policies isolated.
    pub is_static: bool,
}

/// The content of the policy maps, and the inputs that it was built from.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Held {
    /// `identities`, by VPC and address.
    pub identities: BTreeMap<(u32, Address), u64>,
    /// `policy_blocks`.
    pub blocks: BTreeMap<BlockPrefix, u64>,
    /// `policies`, by subject.
    pub rules: BTreeMap<u64, BTreeMap<RulePrefix, u64>>,
    /// `policy_tiers`, by subject.
    pub tiers: BTreeMap<u64, BTreeMap<TierPrefix, tiers::Value>>,
    /// `subjects`.
    pub subjects: BTreeMap<u32, SubjectEntry>,
    /// The connected pods, by the ifindex of the host's end of their veth.
    pub pods: BTreeMap<u32, LocalPod>,
    /// The source of each subject's rules, if they are known to be completely written.
    pub whole: BTreeMap<u64, Source>,
}

/// The inputs that a subject's rules are compiled from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    subject: Arc<Subject>,
    classes: Arc<Classes>,
    seed: [u64; 2],
    /// The flags of the subject's entries.
    flags: u32,
}

impl Source {
    fn is_of(&self, subject: &Arc<Subject>) -> bool {
        Arc::ptr_eq(&self.subject, subject) || self.subject == *subject
    }

    fn is(&self, subject: &Arc<Subject>, classes: &Arc<Classes>) -> bool {
        self.is_of(subject) && (subject.blocks().next().is_none() || self.classes == *classes)
    }
}

/// One change of one map.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Sets the identity of a pod's address.
    SetIdentity {
        /// The pod's VPC and address.
        at: (u32, Address),
        /// The pod's identity.
        identity: u64,
    },
    /// Removes the identity of an address.
    RemoveIdentity {
        /// The pod's VPC and address.
        at: (u32, Address),
    },
    /// Assigns a prefix to an address class.
    SetBlock {
        /// The prefix.
        block: BlockPrefix,
        /// The class.
        class: u64,
    },
    /// Removes a prefix from `policy_blocks`.
    RemoveBlock {
        /// The prefix.
        block: BlockPrefix,
    },
    /// Adds a prefix to `policies`, or changes its rule.
    Allow {
        /// The traffic to allow.
        prefix: RulePrefix,
        /// The id of the rule that allows it.
        rule: u64,
    },
    /// Removes a prefix from `policies`.
    Forbid {
        /// The traffic that the prefix allowed.
        prefix: RulePrefix,
    },
    /// Adds a prefix to `policy_tiers`, or changes its value.
    SetMatch {
        /// The prefix.
        prefix: TierPrefix,
        /// The first rules that match it.
        value: tiers::Value,
    },
    /// Removes a prefix from `policy_tiers`.
    RemoveMatch {
        /// The prefix.
        prefix: TierPrefix,
    },
    /// Waits until the running programs have ended. One that has read an old entry of `subjects` or `identities`
    /// would otherwise miss a rule that denies.
    AwaitPrograms,
    /// Records that a subject's rules are complete. Writes no map.
    Settle {
        /// The subject.
        identity: u64,
        /// The inputs that the rules were compiled from.
        source: Source,
    },
    /// Makes a pod, or the node, a subject.
    SetSubject {
        /// The ifindex of the host's end of the pod's veth, [`SUBJECT_NODE`] or [`SUBJECT_NODE_PORTS`].
        whom: u32,
        /// The new entry.
        entry: SubjectEntry,
    },
    /// Removes an entry from `subjects`.
    RemoveSubject {
        /// The ifindex of the host's end of the pod's veth, [`SUBJECT_NODE`] or [`SUBJECT_NODE_PORTS`].
        whom: u32,
    },
    /// Rewrites a pod's entries to turn its policy checks on or off.
    WritePod {
        /// The pod.
        pod: PodEntries,
    },
}

/// The actions that bring the policy maps to a new state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The actions, in execution order.
    pub actions: Vec<Action>,
    /// The pods that can reach only this node, with the reason, by the ifindex of the host's end of
    /// their veth.
    pub cut_off: BTreeMap<u32, CutOff>,
    /// The objects in the plan's extent that did not fit the maps.
    pub left_out: LeftOut,
}

/// The reason why a pod is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CutOff {
    /// The control plane has not sent the pod's identity yet.
    #[error("it is not known yet what policies say of the pod")]
    Unknown,
    /// The pod's rules do not fit the map.
    #[error("the node has no room for what policies allow the pod")]
    Full,
}

/// The policy status of a local pod.
enum Standing {
    /// No policy applies to the pod.
    Free,
    /// The rules of this identity apply.
    Subject(u64),
    CutOff(CutOff),
}

/// The parts of the policy maps that may differ from the desired state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Any part may differ.
    Everything,
    /// Only the identities of these pairs of VPC and address may differ.
    Pods(BTreeSet<(u32, Address)>),
}

impl Extent {
    /// The extent of the change from `before` to `now`. `held` supplies the connected pods.
    pub fn of(before: &Desired, now: &Desired, held: &Held) -> Self {
        let is_same_else = before.subjects.ptr_eq(&now.subjects)
            && before.seed == now.seed
            && (before.peered, now.peered) == (0, 0);
        if !is_same_else {
            return Self::Everything;
        }
        let mut pods = BTreeSet::new();
        for difference in before.endpoints.diff(&now.endpoints) {
            let (name, sides) = match difference {
                DiffItem::Add(name, now) => (name, [Some(now), None]),
                DiffItem::Update { old, new } => (new.0, [Some(old.1), Some(new.1)]),
                DiffItem::Remove(name, before) => (name, [Some(before), None]),
            };
            let places = sides.into_iter().flatten().flat_map(|one| one.places());
            pods.extend(places.map(|(vpc, address)| (vpc.0, Address::from(address))));
            // A node knows its own pods' addresses before the control plane does.
            let own = held.pods.values();
            let own = own.filter(|pod| pod.name.as_ref() == Some(name));
            pods.extend(own.flat_map(|pod| pod.entries.places()));
        }
        Self::Pods(pods)
    }

    /// The extent of connecting, naming or disconnecting pods of this node.
    pub fn of_pods(desired: &Desired, pods: &[PodEntries]) -> Self {
        if desired.peered == 0 {
            Self::Pods(pods.iter().flat_map(PodEntries::places).collect())
        } else {
            Self::Everything
        }
    }
}

/// The number of consecutive revisions that one call of [`plan`] uses. The caller passes the first.
pub const REVISIONS: u32 = 2;

/// Plans the actions that bring the maps from `held` to `desired`. The two may differ only within
/// `extent`. `revision` must be one that no subject has had.
///
/// If rules or address blocks do not fit, the largest subjects of the namespace with the most are cut off. If a pod's
/// address does not fit, no selector matches it.
pub fn plan(desired: &Desired, held: &Held, extent: &Extent, revision: u32) -> Plan {
    let mut steps = Steps::default();
    let mut everything;
    let mut blocks = Vec::new();
    let mut identities = Identities {
        held: &held.identities,
        changed: BTreeMap::new(),
    };
    match extent {
        Extent::Everything => {
            let subjects = desired
                .subjects
                .iter()
                .map(|(&identity, one)| (identity, one));
            let (tiered, plain): (Vec<_>, Vec<_>) = subjects.partition(|(_, one)| one.is_tiered());
            steps.owners = Owners::of(desired);
            steps.fit_blocks(&plain, held);
            let fitting = plain
                .iter()
                .filter(|(identity, _)| !steps.full.contains(identity));
            let classes = Arc::new(Classes::of(&desired.seed, fitting.map(|(_, one)| *one)));
            steps.rules(desired, held, &plain, &classes);
            everything = identities::identities(desired, held);
            steps.fit_identities(held, &mut everything);
            let capacity = trie_capacity(maps::POLICY_TIERS_MAX);
            steps.tables(desired, held, tiered, &everything, capacity);
            steps.identities(held, &held.identities, &everything);
            identities.held = &everything;
            let (set, removed) = steps.change(
                &held.blocks,
                &classes.prefixes(),
                |&block, &class| Action::SetBlock { block, class },
                |&block| Action::RemoveBlock { block },
            );
            blocks = [set, removed].concat();
        }
        Extent::Pods(pods) => {
            for (&identity, subject) in &desired.subjects {
                match held
                    .whole
                    .get(&identity)
                    .filter(|source| source.is_of(subject))
                {
                    Some(source) => drop(steps.flags.insert(identity, source.flags)),
                    None => drop(steps.full.insert(identity)),
                }
            }
            let now = pods.iter().map(|at| (*at, identity_at(desired, held, *at)));
            identities.changed = now.collect();
            let of = |sides: &dyn Fn(&(u32, Address)) -> Option<u64>| {
                let known = pods.iter().filter_map(|at| Some((*at, sides(at)?)));
                known.collect::<BTreeMap<_, _>>()
            };
            let before = of(&|at| held.identities.get(at).copied());
            let mut now = of(&|at| identities.changed[at]);
            steps.fit_identities(held, &mut now);
            steps.identities(held, &before, &now);
        }
    }
    let is_whole = |identity: &u64| !steps.full.contains(identity);
    let subject_entry = |identity: u64| SubjectEntry {
        identity: identity_words(identity),
        flags: steps.flags[&identity],
        ..SubjectEntry::default()
    };
    let mut plan = Plan::default();
    let mut subjects = BTreeMap::new();
    let (mut flagged, mut cleared) = (Vec::new(), Vec::new());
    for (whom, pod) in &held.pods {
        let entries = &pod.entries;
        let standing = match standing(desired, pod, &identities) {
            Standing::Subject(identity) if !is_whole(&identity) => Standing::CutOff(CutOff::Full),
            standing => standing,
        };
        match standing {
            Standing::Free => {}
            Standing::CutOff(why) => drop(plan.cut_off.insert(*whom, why)),
            Standing::Subject(identity) => {
                let entry = subject_entry(identity);
                subjects.insert(
                    *whom,
                    SubjectEntry {
                        vpc: entries.vpc,
                        namespace: entries.namespace.map_or(0, |number| number + 1),
                        ..entry
                    },
                );
            }
        }
        let is_subject = !matches!(standing, Standing::Free);
        if entries.is_subject != is_subject {
            let pod = PodEntries {
                is_subject,
                ..*entries
            };
            let writes = if is_subject {
                &mut flagged
            } else {
                &mut cleared
            };
            writes.push(Action::WritePod { pod });
        }
    }
    for (whom, identity) in [
        (SUBJECT_NODE, NODE_IDENTITY),
        (SUBJECT_NODE_PORTS, NODE_PORTS_IDENTITY),
    ] {
        if desired.subjects.contains_key(&identity) && is_whole(&identity) {
            subjects.insert(whom, subject_entry(identity));
        }
    }
    let Steps {
        comes,
        goes,
        settled,
        narrows,
        left_out,
        ..
    } = steps;
    plan.left_out = left_out;
    let with_revision = |entry: &SubjectEntry, revision| SubjectEntry { revision, ..*entry };
    let is_other = |whom: &u32, entry: &SubjectEntry| {
        let before = held.subjects.get(whom);
        before.is_none_or(|before| with_revision(before, 0) != *entry)
    };
    let set = |is_tiered: bool| {
        let others = subjects
            .iter()
            .filter(|(whom, entry)| is_other(whom, entry));
        let others = others.filter(|(_, entry)| (entry.flags & SUBJECT_TIERED != 0) == is_tiered);
        Vec::from_iter(others.map(|(&whom, entry)| {
            let entry = with_revision(entry, revision);
            Action::SetSubject { whom, entry }
        }))
    };
    plan.actions = comes;
    plan.actions.extend(set(true));
    plan.actions.extend(blocks);
    plan.actions.extend(set(false));
    plan.actions.extend(flagged);
    plan.actions.extend(cleared);
    let gone = held.subjects.keys();
    let gone = gone.filter(|whom| !subjects.contains_key(whom));
    plan.actions
        .extend(gone.map(|&whom| Action::RemoveSubject { whom }));
    if goes
        .iter()
        .any(|one| matches!(one, Action::RemoveMatch { .. }))
    {
        plan.actions.push(Action::AwaitPrograms);
    }
    plan.actions.extend(goes);
    if narrows {
        for (&whom, entry) in &subjects {
            let entry = with_revision(entry, revision + 1);
            plan.actions.push(Action::SetSubject { whom, entry });
        }
    }
    plan.actions.extend(settled);
    plan
}

/// The planned changes of `policies`, `policy_tiers` and `identities`.
#[derive(Default)]
struct Steps {
    owners: Owners,
    comes: Vec<Action>,
    goes: Vec<Action>,
    settled: Vec<Action>,
    /// Whether any permission may have narrowed.
    narrows: bool,
    /// Subjects whose rules or blocks do not fit their map.
    full: BTreeSet<u64>,
    /// The flags of all other subjects.
    flags: BTreeMap<u64, u32>,
    left_out: LeftOut,
}

impl Steps {
    fn cut_off(&mut self, what: &'static str, identity: u64, subject: &Subject) {
        self.full.insert(identity);
        for rule in &subject.rules {
            self.left_out.add(what, &rule.policy);
        }
    }

    /// Cuts off the subjects whose address blocks do not fit.
    fn fit_blocks(&mut self, subjects: &[(u64, &Arc<Subject>)], held: &Held) {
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
        let mut room = Room::new(trie_capacity(maps::POLICY_BLOCKS_MAX), held.blocks.len());
        let mut shared = BTreeSet::new();
        for (prefixes, identity, subject) in subjects {
            let own = Vec::from_iter(prefixes.into_iter().filter(|one| !shared.contains(one)));
            let new = own.iter().filter(|one| !held.blocks.contains_key(one));
            if room.take(own.len(), new.count()) {
                shared.extend(own);
            } else {
                self.cut_off("address blocks", identity, subject);
            }
        }
    }

    /// Removes the new addresses from `wanted` that do not fit.
    fn fit_identities(&mut self, held: &Held, wanted: &mut BTreeMap<(u32, Address), u64>) {
        // A local pod without an identity would be cut off.
        const RESERVED_FOR_LOCAL_PODS: usize = 1_024;
        let local = held.pods.values().flat_map(|pod| pod.entries.places());
        let local: BTreeSet<_> = local.collect();
        let mut count = held.identities.len();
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

    fn rules(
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
        let mut room = Room::new(capacity, held.rules.values().map(BTreeMap::len).sum());
        for (identity, subject, is_written) in subjects {
            let before = held.rules.get(&identity).unwrap_or(NONE);
            let mut wanted = BTreeMap::new();
            if !self.full.contains(&identity) {
                self.flags.insert(identity, isolation(subject));
                if is_written && room.take(before.len(), 0) {
                    continue;
                }
                let fits = |all: &BTreeMap<RulePrefix, u64>| {
                    let new = all.keys().filter(|prefix| !before.contains_key(prefix));
                    room.take(all.len(), new.count())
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

    fn identities(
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
    fn change<K: Ord, V: PartialEq>(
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

fn standing(desired: &Desired, pod: &LocalPod, identities: &Identities<'_>) -> Standing {
    let mut places = pod.entries.places();
    let Some(identity) = places.find_map(|at| identities.get(at)) else {
        // A restarted agent does not learn the name of a pod that was deleted by force.
        return if pod.entries.is_subject || pod.name.is_some() && !pod.is_static {
            Standing::CutOff(CutOff::Unknown)
        } else {
            Standing::Free
        };
    };
    let subject = desired.subjects.get(&identity);
    if subject.is_some_and(|subject| isolation(subject) != 0 || subject.is_tiered()) {
        Standing::Subject(identity)
    } else {
        Standing::Free
    }
}

fn isolation(subject: &Subject) -> u32 {
    let mut flags = 0;
    if subject.isolates_ingress {
        flags |= SUBJECT_ISOLATED_INGRESS;
    }
    if subject.isolates_egress {
        flags |= SUBJECT_ISOLATED_EGRESS;
    }
    flags
}

impl Held {
    /// Records an executed action.
    pub fn record(&mut self, action: &Action) {
        match action {
            Action::SetIdentity { at, identity } => {
                self.identities.insert(*at, *identity);
            }
            Action::RemoveIdentity { at } => {
                self.identities.remove(at);
            }
            Action::SetBlock { block, class } => {
                self.blocks.insert(*block, *class);
            }
            Action::RemoveBlock { block } => {
                self.blocks.remove(block);
            }
            Action::Allow { prefix, rule } => {
                let rules = self.rules_of(prefix);
                rules.insert(*prefix, *rule);
            }
            Action::Forbid { prefix } => {
                let rules = self.rules_of(prefix);
                rules.remove(prefix);
                if rules.is_empty() {
                    self.rules.remove(&subject_of(prefix));
                }
            }
            Action::SetMatch { prefix, value } => {
                let identity = identity_of(prefix.1.subject);
                self.whole.remove(&identity);
                self.tiers
                    .entry(identity)
                    .or_default()
                    .insert(*prefix, *value);
            }
            Action::RemoveMatch { prefix } => {
                let identity = identity_of(prefix.1.subject);
                self.whole.remove(&identity);
                let entries = self.tiers.entry(identity).or_default();
                entries.remove(prefix);
                if entries.is_empty() {
                    self.tiers.remove(&identity);
                }
            }
            Action::AwaitPrograms => {}
            Action::Settle { identity, source } => {
                self.whole.insert(*identity, source.clone());
            }
            Action::SetSubject { whom, entry } => {
                self.subjects.insert(*whom, *entry);
            }
            Action::RemoveSubject { whom } => {
                self.subjects.remove(whom);
            }
            Action::WritePod { pod } => {
                if let Some(known) = self.pods.get_mut(&pod.interface) {
                    known.entries = *pod;
                }
            }
        }
    }

    /// Returns the rules of a prefix's subject for modification, and marks them as incomplete.
    fn rules_of(&mut self, prefix: &RulePrefix) -> &mut BTreeMap<RulePrefix, u64> {
        let identity = subject_of(prefix);
        self.whole.remove(&identity);
        self.rules.entry(identity).or_default()
    }
}

fn subject_of((key, _): &RulePrefix) -> u64 {
    identity_of(key.subject)
}

#[cfg(test)]
mod tests;
