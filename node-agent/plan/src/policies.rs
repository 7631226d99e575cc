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
mod budget;
mod extent;
mod held;
mod identities;
pub mod names;
mod rules;
mod steps;
mod table;
pub mod tenant_ports;
mod tiered;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_dataplane_common::tiers::{self, SUBJECT_TIERED};
use fairlead_dataplane_common::{
    Address, PolicyKey, SUBJECT_NODE, SUBJECT_NODE_PORTS, SubjectEntry, identity_words, maps,
};

use self::blocks::Classes;
use self::budget::Owners;
pub use self::extent::Extent;
pub use self::held::{Held, LocalPod, Source};
use self::identities::{Identities, identity_at};
use self::steps::{Steps, isolation};
use crate::desired::{Desired, NODE_IDENTITY, NODE_PORTS_IDENTITY};
use crate::entries::PodEntries;
use crate::left_out::{LeftOut, trie_capacity};

/// A prefix of `policy_blocks`: its length in bits, and its address. The longest sort first,
/// because an exception must be written before the block that contains it.
pub type BlockPrefix = (Reverse<u32>, Address);
/// A prefix of `policies`.
pub type RulePrefix = (PolicyKey, u32);
/// A prefix of `policy_tiers`: its length in bits, and its key. The longest sort first.
pub type TierPrefix = (Reverse<u32>, tiers::Key);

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

impl Action {
    /// The action's name, for the log.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::SetIdentity { .. } => "set identity",
            Self::RemoveIdentity { .. } => "remove identity",
            Self::SetBlock { .. } => "set block",
            Self::RemoveBlock { .. } => "remove block",
            Self::Allow { .. } => "allow",
            Self::Forbid { .. } => "forbid",
            Self::SetMatch { .. } => "set match",
            Self::RemoveMatch { .. } => "remove match",
            Self::AwaitPrograms => "await programs",
            Self::Settle { .. } => "settle",
            Self::SetSubject { .. } => "set subject",
            Self::RemoveSubject { .. } => "remove subject",
            Self::WritePod { .. } => "write pod",
        }
    }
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
    #[error("the node has no capacity for what policies allow the pod")]
    Full,
}

/// The policy status of a local pod.
enum PodStatus {
    /// No policy applies to the pod.
    Free,
    /// The rules of this identity apply.
    Subject(u64),
    CutOff(CutOff),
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
        let status = match pod_status(desired, pod, &identities) {
            PodStatus::Subject(identity) if !is_whole(&identity) => PodStatus::CutOff(CutOff::Full),
            status => status,
        };
        match status {
            PodStatus::Free => {}
            PodStatus::CutOff(why) => drop(plan.cut_off.insert(*whom, why)),
            PodStatus::Subject(identity) => {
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
        let is_subject = !matches!(status, PodStatus::Free);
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

fn pod_status(desired: &Desired, pod: &LocalPod, identities: &Identities<'_>) -> PodStatus {
    let mut locations = pod.entries.locations();
    let Some(identity) = locations.find_map(|at| identities.get(at)) else {
        // A restarted agent does not learn the name of a pod that was deleted by force.
        return if pod.entries.is_subject || pod.name.is_some() && !pod.is_static {
            PodStatus::CutOff(CutOff::Unknown)
        } else {
            PodStatus::Free
        };
    };
    let subject = desired.subjects.get(&identity);
    if subject.is_some_and(|subject| isolation(subject) != 0 || subject.is_tiered()) {
        PodStatus::Subject(identity)
    } else {
        PodStatus::Free
    }
}

#[cfg(test)]
mod tests;
