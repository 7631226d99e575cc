use std::cmp::Reverse;

use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::{
    Address, EndpointKey, PortTurn, RuleKey, identity_of, identity_words, maps as names,
};
use fairlead_plan::policies::{Action, Held};

use super::Tables;
use super::access::{absent_is_fine, insert, remove};
use super::error::Error;
use crate::kernel::sys;

impl Tables {
    /// Reads the policy maps. The result's list of local pods is left empty.
    pub(super) fn observe_policies(&self) -> Result<Held, Error> {
        let mut held = Held::default();
        for identity in self.identities.iter() {
            let (key, words) = identity.map_err(Error::of("read", names::IDENTITIES))?;
            held.identities_in(key.vpc)
                .insert((key.vpc, key.address), identity_of(words));
        }
        for block in self.policy_blocks.iter() {
            let (key, words) = block.map_err(Error::of("read", names::POLICY_BLOCKS))?;
            held.blocks
                .insert((Reverse(key.prefix_len()), key.data()), identity_of(words));
        }
        for rule in self.policies.iter() {
            let (key, words) = rule.map_err(Error::of("read", names::POLICIES))?;
            let of_subject = held.rules.entry(identity_of(key.data().subject));
            of_subject
                .or_default()
                .insert((key.data(), key.prefix_len()), identity_of(words));
        }
        for entry in self.policy_tiers.iter() {
            let (key, value) = entry.map_err(Error::of("read", names::POLICY_TIERS))?;
            let of_subject = held.tiers.entry(identity_of(key.data().subject));
            let prefix = (Reverse(key.prefix_len()), key.data());
            of_subject.or_default().insert(prefix, value);
        }
        for subject in self.subjects.iter() {
            let (whom, entry) = subject.map_err(Error::of("read", names::SUBJECTS))?;
            held.subjects.insert(whom, entry);
        }
        Ok(held)
    }

    pub(super) fn execute_policy(&mut self, action: &Action) -> Result<(), Error> {
        match action {
            Action::SetIdentity { at, identity } => {
                let (vpc, address) = *at;
                let (key, words) = (EndpointKey { address, vpc }, identity_words(*identity));
                insert(&mut self.identities, names::IDENTITIES, key, words)
            }
            Action::RemoveIdentity { at } => {
                let (vpc, address) = *at;
                let key = EndpointKey { address, vpc };
                remove(&mut self.identities, names::IDENTITIES, &key)
            }
            Action::SetBlock { block, class } => {
                let (Reverse(bits), address) = *block;
                let key = Key::new(bits, address);
                let written = self.policy_blocks.insert(&key, &identity_words(*class), 0);
                written.map_err(Error::of("write", names::POLICY_BLOCKS))
            }
            Action::RemoveBlock { block } => {
                let (Reverse(bits), address) = *block;
                let removed = self.policy_blocks.remove(&Key::new(bits, address));
                absent_is_fine(removed, names::POLICY_BLOCKS)
            }
            Action::Allow { prefix, rule } => {
                let (key, bits) = *prefix;
                let key = Key::new(bits, key);
                let written = self.policies.insert(&key, &identity_words(*rule), 0);
                written.map_err(Error::of("write", names::POLICIES))
            }
            Action::Forbid { prefix } => {
                let (key, bits) = *prefix;
                let removed = self.policies.remove(&Key::new(bits, key));
                absent_is_fine(removed, names::POLICIES)
            }
            Action::SetMatch { prefix, value } => {
                let (Reverse(bits), key) = *prefix;
                let written = self.policy_tiers.insert(&Key::new(bits, key), value, 0);
                written.map_err(Error::of("write", names::POLICY_TIERS))
            }
            Action::RemoveMatch { prefix } => {
                let (Reverse(bits), key) = *prefix;
                let removed = self.policy_tiers.remove(&Key::new(bits, key));
                absent_is_fine(removed, names::POLICY_TIERS)
            }
            Action::AwaitPrograms => {
                sys::wait_for_programs();
                Ok(())
            }
            Action::Settle { .. } => Ok(()),
            Action::SetSubject { whom, entry } => {
                insert(&mut self.subjects, names::SUBJECTS, *whom, *entry)
            }
            Action::RemoveSubject { whom } => remove(&mut self.subjects, names::SUBJECTS, whom),
            Action::WritePod { pod } => self.set_pod(pod),
        }
    }

    /// Tells the programs whether [tenants' blocks](fairlead_dataplane_common::tenant_ports) are in use.
    pub fn use_port_blocks(&mut self, has_blocks: bool) -> Result<(), Error> {
        let held = self.port_turns.get(&PortTurn::OF_FURTHER, 0);
        let held = held.map_err(Error::of("read", names::PORT_TURNS))?;
        if held.exhausted_jiffies == u32::from(has_blocks) {
            return Ok(());
        }
        let element = PortTurn {
            // Replies to a block's ports are looked up only with this.
            next: 1,
            exhausted_jiffies: has_blocks.into(),
        };
        let written = self.port_turns.set(PortTurn::OF_FURTHER, &element, 0);
        written.map_err(Error::of("write", names::PORT_TURNS))
    }

    /// The ids of the name patterns that an address was resolved for, and that last beyond `ticks`.
    pub(crate) fn patterns_at(&self, vpc: u32, address: Address, ticks: u32) -> Vec<u64> {
        // The entry exists only after a response of the DNS.
        let patterns = self.policy_names.get(&EndpointKey { address, vpc }, 0);
        let slots = patterns.unwrap_or_default().slots.into_iter();
        let live = slots.filter(|slot| slot.until > ticks);
        live.map(|slot| identity_of(slot.pattern)).collect()
    }

    /// The number of connections that a rule has decided for the identity `subject`. `rule` is a
    /// rule's id, or a placeholder that means no rule matched.
    pub(crate) fn connections_by(&self, subject: u64, rule: u64) -> u64 {
        let key = RuleKey {
            subject: identity_words(subject),
            rule: identity_words(rule),
        };
        // The entry exists only after the first connection.
        self.policy_counts.get(&key, 0).unwrap_or(0)
    }
}
