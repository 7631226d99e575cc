//! Tells the nodes the phase of encryption, and each other's public keys.

use bytes::Bytes;
use fairlead_api::{
    encryption::{EncryptionStatus, Phase, keys_of},
    network::DEFAULT_VPC,
};
use fairlead_objects::{Cache, ObjectName};
use fairlead_proto_node::{Encryption, NodeKey};
use k8s_openapi::api::core::v1::Node;

/// The nodes' work in the current phase; `None` if encryption is off.
pub(crate) fn current(cache: &Cache) -> Option<Encryption> {
    let vpc = cache.vpcs.get(&ObjectName::cluster(DEFAULT_VPC))?;
    of_status(vpc.status.encryption.as_ref()?)
}

fn of_status(status: &EncryptionStatus) -> Option<Encryption> {
    let newest = status.key_generation;
    let previous = newest.checked_sub(1).filter(|_| status.rotating);
    let (sending, refuses_plain) = match status.phase {
        Phase::Plain => return None,
        Phase::MakingKeys | Phase::AddingPeers | Phase::Greeting => (previous, status.rotating),
        Phase::Switching => (Some(newest), status.rotating),
        Phase::Enforcing | Phase::Encrypted => (Some(newest), true),
        Phase::AcceptingPlain => (Some(newest), false),
        Phase::SendingPlain => (None, false),
    };
    Some(Encryption {
        step: status.step,
        generations: previous.into_iter().chain([newest]).collect(),
        sending: sending.unwrap_or(0),
        greets: status.phase == Phase::Greeting,
        refuses_plain,
    })
}

/// The keys of a node that `encryption` uses.
pub(crate) fn keys(node: &Node, encryption: Option<&Encryption>) -> Vec<NodeKey> {
    let Some(encryption) = encryption else {
        return Vec::new();
    };
    let used = keys_of(node).filter(|(generation, _)| encryption.generations.contains(generation));
    let keys = used.map(|(generation, key)| NodeKey {
        generation,
        public_key: Bytes::copy_from_slice(&key),
    });
    keys.collect()
}

#[cfg(test)]
mod tests {
    use super::{Phase::*, *};

    #[test]
    fn each_phase_accepts_what_its_neighbours_send() {
        let on = [
            Plain,
            MakingKeys,
            AddingPeers,
            Greeting,
            Switching,
            Enforcing,
            Encrypted,
        ];
        let mut life = Vec::from(on.map(|phase| (phase, 1, false)));
        life.extend(on[1..5].iter().map(|phase| (*phase, 2, true)));
        let rest = [Enforcing, Encrypted, AcceptingPlain, SendingPlain, Plain];
        life.extend(rest.map(|phase| (phase, 2, false)));
        let told = life.iter().map(|&(phase, key_generation, rotating)| {
            let status = EncryptionStatus {
                phase,
                key_generation,
                rotating,
                ..EncryptionStatus::default()
            };
            of_status(&status).unwrap_or_default()
        });
        let told = Vec::from_iter(told);
        let accepts = |receiver: &Encryption, sender: &Encryption| match sender.sending {
            0 => !receiver.refuses_plain,
            generation => receiver.generations.contains(&generation),
        };
        for pair in told.windows(2) {
            let (one, next) = (&pair[0], &pair[1]);
            assert!(accepts(one, next) && accepts(next, one), "{pair:?}");
        }
        let in_force = &told[5..13];
        assert!(
            in_force
                .iter()
                .all(|one| one.refuses_plain && one.sending != 0)
        );
    }
}
