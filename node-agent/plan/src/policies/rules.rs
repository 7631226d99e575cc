use std::collections::{BTreeMap, BTreeSet};

use fairlead_dataplane_common::{
    POLICY_EGRESS, POLICY_PEER_ANY, POLICY_PEER_CLASS, POLICY_PEER_IDENTITY, PolicyKey,
    identity_words,
};

use super::RulePrefix;
use super::blocks::Classes;
use crate::desired::{Peers, PortRange, Rule, Subject};

/// Compiles a subject's rules into trie prefixes, each with its rule's id. If two rules produce the
/// same prefix, the first wins. Gives up beyond `count_max` prefixes, because one policy can name billions.
pub(super) fn prefixes(
    identity: u64,
    subject: &Subject,
    classes: &Classes,
    count_max: usize,
) -> Option<BTreeMap<RulePrefix, u64>> {
    let mut prefixes = BTreeMap::new();
    for rule in &subject.rules {
        let ports = BTreeSet::from_iter(ports(rule));
        for (kind, peer) in BTreeSet::from_iter(peers(rule, classes)) {
            for &(protocol, port, bits) in &ports {
                let key = PolicyKey {
                    subject: identity_words(identity),
                    peer: identity_words(peer),
                    flags: kind | if rule.is_egress { POLICY_EGRESS } else { 0 },
                    protocol,
                    port_be: port.to_be(),
                };
                prefixes.entry((key, bits)).or_insert(rule.id);
            }
            if prefixes.len() > count_max {
                return None;
            }
        }
    }
    Some(prefixes)
}

/// A measure of how many [`prefixes`] a subject has, which takes no time to compute.
pub(super) fn weight(subject: &Subject, classes: &Classes) -> usize {
    let of_rule = |rule: &Rule| {
        let peers = match &rule.peers {
            Peers::Anyone => 1,
            Peers::Some {
                identities, blocks, ..
            } => {
                let of_blocks = blocks.iter().map(|block| classes.in_block(block).len());
                identities.len() + of_blocks.sum::<usize>()
            }
        };
        peers * ports(rule).len()
    };
    subject.rules.iter().map(of_rule).sum()
}

fn peers(rule: &Rule, classes: &Classes) -> Vec<(u8, u64)> {
    match &rule.peers {
        Peers::Anyone => vec![(POLICY_PEER_ANY, 0)],
        Peers::Some {
            identities, blocks, ..
        } => {
            let identities = identities
                .iter()
                .map(|identity| (POLICY_PEER_IDENTITY, *identity));
            let blocks = blocks.iter().flat_map(|block| classes.in_block(block));
            identities
                .chain(blocks.map(|class| (POLICY_PEER_CLASS, *class)))
                .collect()
        }
    }
}

/// A rule's port prefixes: protocol, port, and prefix length over the whole key.
pub(super) fn ports(rule: &Rule) -> Vec<(u8, u16, u32)> {
    if rule.ports.is_empty() {
        return vec![(0, 0, PolicyKey::PEER_BITS)];
    }
    let mut prefixes = Vec::new();
    for PortRange { protocol, ports } in &rule.ports {
        match ports {
            None => prefixes.push((*protocol, 0, PolicyKey::PROTOCOL_BITS)),
            Some((first, last)) => prefixes.extend(
                port_prefixes(*first, *last)
                    .map(|(port, bits)| (*protocol, port, PolicyKey::PROTOCOL_BITS + bits)),
            ),
        }
    }
    prefixes
}

/// Splits a port range into the fewest prefixes, each as its first port and length in bits.
fn port_prefixes(first: u16, last: u16) -> impl Iterator<Item = (u16, u32)> {
    let (mut next, end) = (u32::from(first), u32::from(last) + 1);
    std::iter::from_fn(move || {
        if next >= end {
            return None;
        }
        // Take the largest block that is aligned at `next` and fits the rest of the range.
        let aligned = next.trailing_zeros().min(16);
        let fitting = (end - next).ilog2();
        let free = aligned.min(fitting);
        let port = next as u16;
        next += 1 << free;
        Some((port, 16 - free))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_range_of_ports_is_covered_exactly() {
        for (first, last) in [
            (80, 80),
            (1, 65_535),
            (80, 90),
            (1024, 2047),
            (65_535, 65_535),
            (30_000, 32_767),
        ] {
            let prefixes: Vec<_> = port_prefixes(first, last).collect();
            assert!(prefixes.len() <= 30);
            let covered = prefixes.iter().flat_map(|(port, bits)| {
                let ports = 1_u32 << (16 - bits);
                u32::from(*port)..u32::from(*port) + ports
            });
            assert!(
                covered.eq(u32::from(first)..=u32::from(last)),
                "{first}-{last}"
            );
        }
    }
}
