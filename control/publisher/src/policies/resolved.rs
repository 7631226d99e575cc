use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use fairlead_api::traffic_policy::{self, Action, Direction, Policy, Ports, Rule};
use fairlead_objects::Table;
use fairlead_proto_node::{IpBlock, PolicyRule, PortRange, Protocol, RuleAction};
use k8s_openapi::api::core::v1::Node;

use super::{OUTSIDER, group::Group, icmp, labels::Labels};

/// A policy and the peers that its rules select. A change copies it, so other holders keep the old value.
#[derive(Clone)]
pub(super) struct Resolved {
    pub(super) policy: Arc<Policy>,
    /// By direction and rule.
    peers: [Vec<Peers>; 2],
}

#[derive(Clone, Default)]
struct Peers {
    identities: BTreeSet<u64>,
    /// The addresses of the selected nodes.
    nodes: BTreeSet<IpAddr>,
}

impl Resolved {
    /// The policy without any peers yet.
    pub(super) fn new(policy: Policy) -> Self {
        let empty = |direction| vec![Peers::default(); policy.rules(direction).len()];
        Self {
            peers: Direction::BOTH.map(empty),
            policy: Arc::new(policy),
        }
    }

    /// Applies the added and removed groups. If none is a peer, `resolved` stays the same `Arc`.
    pub(super) fn update_groups(resolved: &mut Arc<Self>, came: &[(u64, &Group)], went: &[u64]) {
        let policy = Arc::clone(&resolved.policy);
        for (direction, index, rule) in all_rules(&policy) {
            // If a rule allows any peer at a named port, the groups that have that port must be known.
            let wants_all = direction == Direction::Egress
                && rule.is_for_anyone
                && !rule.named_ports.is_empty();
            for (identity, group) in came {
                if wants_all || rule.pods.iter().any(|pods| group.is_among(pods)) {
                    let peers = &mut Arc::make_mut(resolved).peers[direction as usize][index];
                    peers.identities.insert(*identity);
                }
            }
            for identity in went {
                let known = &resolved.peers[direction as usize][index].identities;
                if known.contains(identity) {
                    let peers = &mut Arc::make_mut(resolved).peers[direction as usize][index];
                    peers.identities.remove(identity);
                }
            }
        }
    }

    /// Selects the nodes anew. Returns whether a rule's addresses changed.
    pub(super) fn update_nodes(resolved: &mut Arc<Self>, nodes: &Table<Node>) -> bool {
        let (policy, unlabelled) = (Arc::clone(&resolved.policy), Labels::new());
        let mut has_changed = false;
        for (direction, index, rule) in all_rules(&policy).filter(|one| !one.2.nodes.is_empty()) {
            let selected = nodes.iter().filter(|node| {
                let labels = node.metadata.labels.as_ref().unwrap_or(&unlabelled);
                rule.nodes.iter().any(|nodes| nodes.selects(labels))
            });
            let addresses = BTreeSet::from_iter(selected.flat_map(|node| addresses_of(node)));
            if resolved.peers[direction as usize][index].nodes != addresses {
                Arc::make_mut(resolved).peers[direction as usize][index].nodes = addresses;
                has_changed = true;
            }
        }
        has_changed
    }

    /// Whether its ingress rules depend on the subject's named ports.
    pub(super) fn names_own_ports(&self) -> bool {
        let mut rules = self.policy.rules(Direction::Ingress).iter();
        rules.any(|rule| !rule.named_ports.is_empty())
    }

    /// An estimate of the memory that its rules take for one subject. It builds none of them.
    pub(super) fn bytes(&self) -> usize {
        const RULE_BYTES: usize = 320;
        const TEXT_BYTES: usize = 96;
        const NUMBER_BYTES: usize = 8;
        /// A named port becomes one rule for each number that a peer gives it.
        const NUMBERS_OF_NAME: usize = 64;
        let mut bytes = 0;
        for direction in Direction::BOTH {
            for (rule, peers) in self.rules(direction) {
                let excepted: usize = rule.blocks.iter().map(|block| block.except.len()).sum();
                let texts = rule.blocks.len() + excepted + rule.names.len() + peers.nodes.len();
                let (identities, named) = (peers.identities.len(), rule.named_ports.len());
                let numbers = identities + rule.ports.len() + rule.icmp.len() + named;
                bytes += RULE_BYTES + texts * TEXT_BYTES + numbers * NUMBER_BYTES;
                if direction == Direction::Egress {
                    let rules = identities.min(NUMBERS_OF_NAME);
                    bytes += named * (identities * NUMBER_BYTES + rules * RULE_BYTES);
                }
            }
        }
        bytes
    }

    fn rules(&self, direction: Direction) -> impl Iterator<Item = (&Rule, &Peers)> {
        let peers = &self.peers[direction as usize];
        self.policy.rules(direction).iter().zip(peers)
    }

    /// The ingress rules for `subject`. Named ports are the subject's, and a node has none.
    pub(super) fn ingress(&self, subject: Option<&Group>) -> Vec<PolicyRule> {
        let rules = self.rules(Direction::Ingress).filter_map(|(rule, peers)| {
            let named = rule.named_ports.iter().filter_map(|(name, protocol)| {
                let number = subject?.port(name, wire_protocol(*protocol))?;
                Some(single_port(*protocol, number))
            });
            self.message(rule, peers, numbered_ports(rule).chain(named).collect())
        });
        self.named(Direction::Ingress, rules.collect())
    }

    /// The egress rules. Named ports are those of the destination pods.
    pub(super) fn egress(&self, groups: &BTreeMap<u64, Arc<Group>>) -> Vec<PolicyRule> {
        let mut messages = Vec::new();
        for (rule, peers) in self.rules(Direction::Egress) {
            messages.extend(self.message(rule, peers, numbered_ports(rule).collect()));
            let mut by_number: BTreeMap<_, Vec<u64>> = BTreeMap::new();
            for (name, protocol) in &rule.named_ports {
                let port = |group: &Arc<Group>| group.port(name, wire_protocol(*protocol));
                for identity in &peers.identities {
                    if let Some(number) = groups.get(identity).and_then(port) {
                        let at = by_number.entry((*protocol, number)).or_default();
                        at.push(*identity);
                    }
                }
            }
            for ((protocol, number), identities) in by_number {
                messages.push(PolicyRule {
                    identities,
                    ports: vec![single_port(protocol, number)],
                    ..self.without_peers(rule)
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
        vec![self.without_peers(&Rule::default())]
    }

    /// The rule with these ports; `None` if it matches nothing.
    fn message(&self, rule: &Rule, peers: &Peers, ports: Vec<PortRange>) -> Option<PolicyRule> {
        let blocks = rule.blocks.iter().map(|block| IpBlock {
            cidr: block.cidr.clone(),
            except: block.except.clone(),
        });
        let blocks = Vec::from_iter(blocks.chain(peers.nodes.iter().copied().map(single_address)));
        let outsider = rule.is_for_outsiders.then_some(OUTSIDER);
        let identities = match rule.is_for_anyone {
            true => Vec::new(),
            false => Vec::from_iter(outsider.into_iter().chain(peers.identities.iter().copied())),
        };
        let has_peers = !(identities.is_empty() && blocks.is_empty() && rule.names.is_empty());
        let has_ports = rule.has_all_ports || !ports.is_empty();
        ((rule.is_for_anyone || has_peers) && has_ports).then(|| PolicyRule {
            anyone: rule.is_for_anyone,
            identities,
            blocks,
            names: rule.names.clone(),
            ports,
            ..self.without_peers(rule)
        })
    }

    fn without_peers(&self, rule: &Rule) -> PolicyRule {
        let action = match rule.action {
            Action::Accept => RuleAction::Accept,
            Action::Deny => RuleAction::Deny,
            Action::Pass => RuleAction::Pass,
        };
        PolicyRule {
            policy: self.policy.label(rule),
            action: action.into(),
            ..PolicyRule::default()
        }
    }
}

fn all_rules(policy: &Policy) -> impl Iterator<Item = (Direction, usize, &Rule)> {
    Direction::BOTH.into_iter().flat_map(move |direction| {
        let rules = policy.rules(direction).iter().enumerate();
        rules.map(move |(index, rule)| (direction, index, rule))
    })
}

/// The addresses in a node's status, without its host names.
pub(super) fn addresses_of(node: &Node) -> impl Iterator<Item = IpAddr> {
    let status = node.status.iter();
    let addresses = status.flat_map(|status| status.addresses.iter().flatten());
    addresses.filter_map(|address| address.address.parse().ok())
}

pub(super) fn single_address(address: IpAddr) -> IpBlock {
    IpBlock {
        cidr: format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 }),
        except: Vec::new(),
    }
}

fn numbered_ports(rule: &Rule) -> impl Iterator<Item = PortRange> {
    let messages = rule.icmp.iter().copied().map(icmp::range);
    rule.ports.iter().copied().map(port_range).chain(messages)
}

fn single_port(protocol: traffic_policy::Protocol, number: u16) -> PortRange {
    port_range(Ports {
        protocol,
        range: Some((number, number)),
    })
}

fn port_range(ports: Ports) -> PortRange {
    let (first, last) = ports.range.unwrap_or_default();
    PortRange {
        protocol: wire_protocol(ports.protocol).into(),
        first: first.into(),
        last: last.into(),
    }
}

fn wire_protocol(protocol: traffic_policy::Protocol) -> Protocol {
    match protocol {
        traffic_policy::Protocol::Tcp => Protocol::Tcp,
        traffic_policy::Protocol::Udp => Protocol::Udp,
        traffic_policy::Protocol::Sctp => Protocol::Sctp,
    }
}
