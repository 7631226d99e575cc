//! The agent's record of what the policy maps hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_dataplane_common::tenant_ports::BLOCKS_VPC;
use fairlead_dataplane_common::{Address, SubjectEntry, identity_of, tiers};

use super::blocks::Classes;
use super::{Action, BlockPrefix, RulePrefix, TierPrefix};
use crate::desired::Subject;
use crate::entries::PodEntries;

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
    /// The entries of `identities` that are about [tenants' ports](super::tenant_ports).
    pub tenant_ports: BTreeMap<(u32, Address), u64>,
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
    pub(super) subject: Arc<Subject>,
    pub(super) classes: Arc<Classes>,
    pub(super) seed: [u64; 2],
    /// The flags of the subject's entries.
    pub(super) flags: u32,
}

impl Source {
    pub(super) fn is_of(&self, subject: &Arc<Subject>) -> bool {
        Arc::ptr_eq(&self.subject, subject) || self.subject == *subject
    }

    pub(super) fn is(&self, subject: &Arc<Subject>, classes: &Arc<Classes>) -> bool {
        self.is_of(subject) && (subject.blocks().next().is_none() || self.classes == *classes)
    }
}

impl Held {
    /// Records an executed action.
    pub fn record(&mut self, action: &Action) {
        match action {
            Action::SetIdentity { at, identity } => {
                self.identities_in(at.0).insert(*at, *identity);
            }
            Action::RemoveIdentity { at } => {
                self.identities_in(at.0).remove(at);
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

    /// The part of `identities` that holds the keys with this `vpc`.
    pub fn identities_in(&mut self, vpc: u32) -> &mut BTreeMap<(u32, Address), u64> {
        if vpc & BLOCKS_VPC == 0 {
            &mut self.identities
        } else {
            &mut self.tenant_ports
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
