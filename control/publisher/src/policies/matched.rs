use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fairlead_proto::node::{PolicyRule, PortRange};

use super::{
    group::Group,
    policy::{Direction, Policy, Rule},
};

const DIRECTIONS: [Direction; 2] = [Direction::Ingress, Direction::Egress];

/// A policy and the groups that it selects. A change copies it, so other holders keep the old value.
#[derive(Clone)]
pub(super) struct Matched {
    pub(super) policy: Arc<Policy>,
    /// The identities of its subjects. Empty for a policy about nodes.
    pub(super) subjects: BTreeSet<u64>,
    /// By direction and rule.
    peers: [Vec<BTreeSet<u64>>; 2],
}

/// The role of an identity in a [`Matched`].
enum Place {
    Subjects,
    Peers(Direction, usize),
}

impl Matched {
    pub(super) fn new<'a>(policy: Policy, groups: impl Iterator<Item = (u64, &'a Group)>) -> Self {
        let peers =
            DIRECTIONS.map(|direction| vec![BTreeSet::new(); policy.rules(direction).len()]);
        let mut matched = Self {
            policy: Arc::new(policy),
            subjects: BTreeSet::new(),
            peers,
        };
        for (identity, group) in groups {
            for place in matched.places_of(group) {
                matched.set_at(&place).insert(identity);
            }
        }
        matched
    }

    /// Applies the added and removed groups. If none concerns the policy, `matched` stays the same `Arc`.
    pub(super) fn update(matched: &mut Arc<Self>, came: &[(u64, &Group)], went: &[u64]) {
        for (identity, group) in came {
            for place in matched.places_of(group) {
                Arc::make_mut(matched).set_at(&place).insert(*identity);
            }
        }
        for identity in went {
            if matched.knows(*identity) {
                let matched = Arc::make_mut(matched);
                matched.subjects.remove(identity);
                for set in matched.peers.iter_mut().flatten() {
                    set.remove(identity);
                }
            }
        }
    }

    fn knows(&self, identity: u64) -> bool {
        let mut sets = self.peers.iter().flatten().chain([&self.subjects]);
        sets.any(|set| set.contains(&identity))
    }

    fn places_of(&self, group: &Group) -> Vec<Place> {
        let policy = &self.policy;
        let mut places = Vec::new();
        let is_subject = !policy.is_for_nodes()
            && !group.is_proxy
            && group.namespace == policy.name.namespace
            && (policy.subjects.selects(&group.labels)
                || group.is_allowed_by(&policy.name) == Some(true));
        if is_subject {
            places.push(Place::Subjects);
        }
        for direction in DIRECTIONS {
            for (index, rule) in policy.rules(direction).iter().enumerate() {
                let mut pods = rule.pods.iter();
                let is_peer = pods.any(|pods| pods.select(group, &policy.name.namespace));
                // If a rule allows any peer at a named port, the groups that have that port must be known.
                let is_anyone = direction == Direction::Egress
                    && !rule.named_ports.is_empty()
                    && rule.is_for_anyone();
                if is_peer || is_anyone {
                    places.push(Place::Peers(direction, index));
                }
            }
        }
        places
    }

    fn set_at(&mut self, place: &Place) -> &mut BTreeSet<u64> {
        match place {
            Place::Subjects => &mut self.subjects,
            Place::Peers(direction, index) => &mut self.peers[*direction as usize][*index],
        }
    }

    fn rules(&self, direction: Direction) -> impl Iterator<Item = (&Rule, &BTreeSet<u64>)> {
        let peers = &self.peers[direction as usize];
        self.policy.rules(direction).iter().zip(peers)
    }

    /// The ingress rules for `subject`. Named ports are the subject's, and a node has none.
    pub(super) fn ingress(&self, subject: Option<&Group>) -> Vec<PolicyRule> {
        let rules = self.rules(Direction::Ingress).filter_map(|(rule, peers)| {
            let named = rule.named_ports.iter().filter_map(|(name, protocol)| {
                let number = subject?.port(name, *protocol)?;
                Some(single_port((*protocol).into(), number))
            });
            let ports: Vec<PortRange> = rule.ports.iter().copied().chain(named).collect();
            self.message(rule, peers, ports)
        });
        self.named(Direction::Ingress, rules.collect())
    }

    /// The egress rules. Named ports are those of the destination pods.
    pub(super) fn egress(&self, groups: &BTreeMap<u64, Arc<Group>>) -> Vec<PolicyRule> {
        let mut messages = Vec::new();
        for (rule, peers) in self.rules(Direction::Egress) {
            messages.extend(self.message(rule, peers, rule.ports.clone()));
            let mut by_number: BTreeMap<(i32, u16), Vec<u64>> = BTreeMap::new();
            for (name, protocol) in &rule.named_ports {
                for identity in peers {
                    let group = groups.get(identity);
                    if let Some(number) = group.and_then(|group| group.port(name, *protocol)) {
                        let at = by_number.entry(((*protocol).into(), number)).or_default();
                        at.push(*identity);
                    }
                }
            }
            for ((protocol, number), identities) in by_number {
                messages.push(PolicyRule {
                    policy: self.policy.name.to_string(),
                    identities,
                    ports: vec![single_port(protocol, number)],
                    ..PolicyRule::default()
                });
            }
        }
        self.named(Direction::Egress, messages)
    }

    /// Returns `rules`. If the policy isolates but allows nothing, returns one empty rule that names it.
    fn named(&self, direction: Direction, rules: Vec<PolicyRule>) -> Vec<PolicyRule> {
        if !rules.is_empty() || !self.policy.isolates(direction) {
            return rules;
        }
        vec![PolicyRule {
            policy: self.policy.name.to_string(),
            ..PolicyRule::default()
        }]
    }

    /// The rule with these ports; `None` if it allows nothing.
    fn message(
        &self,
        rule: &Rule,
        peers: &BTreeSet<u64>,
        ports: Vec<PortRange>,
    ) -> Option<PolicyRule> {
        let anyone = rule.is_for_anyone();
        let has_peers = anyone || !peers.is_empty() || !rule.blocks.is_empty();
        let has_ports = rule.has_all_ports || !ports.is_empty();
        (has_peers && has_ports).then(|| PolicyRule {
            policy: self.policy.name.to_string(),
            anyone,
            identities: if anyone {
                Vec::new()
            } else {
                peers.iter().copied().collect()
            },
            blocks: rule.blocks.clone(),
            ports,
        })
    }
}

fn single_port(protocol: i32, number: u16) -> PortRange {
    PortRange {
        protocol,
        first: number.into(),
        last: number.into(),
    }
}
