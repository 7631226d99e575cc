use std::sync::Arc;

use fairlead_api::{node_policy::NodePolicy, selector::LabelSelector};
use fairlead_objects::{Cache, Object, ObjectName};
use fairlead_proto::node::{IpBlock, PortRange, Protocol};
use k8s_openapi::{
    api::networking::v1::{
        NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer,
        NetworkPolicyPort,
    },
    apimachinery::pkg::{apis::meta::v1, util::intstr::IntOrString},
};

use super::group::Group;
use crate::protocol::protocol;

/// The direction of a connection, seen from the policy's subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Ingress = 0,
    Egress = 1,
}

/// The kind of subject that a policy selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Pods,
    Nodes,
}

/// A policy as the cache has it.
#[derive(Clone)]
pub(super) enum Written {
    Network(Arc<NetworkPolicy>),
    Node(Arc<NodePolicy>),
}

/// All policies, in the order of their names.
pub(super) fn all(cache: &Cache) -> impl Iterator<Item = Written> {
    let network = cache.network_policies.iter().cloned().map(Written::Network);
    network.chain(cache.node_policies.iter().cloned().map(Written::Node))
}

impl Written {
    pub(super) fn key(&self) -> (Source, ObjectName) {
        match self {
            Self::Network(policy) => (Source::Pods, policy.object_name()),
            Self::Node(policy) => (Source::Nodes, policy.object_name()),
        }
    }
}

/// A policy, read.
pub(super) struct Policy {
    written: Written,
    /// The policy's name, for users.
    pub(super) name: ObjectName,
    /// Selects pods of its namespace, or nodes.
    pub(super) subjects: Selector,
    /// By direction; `None` where everything passes.
    rules: [Option<Vec<Rule>>; 2],
}

/// An unreadable selector selects nothing. Admission refuses such selectors.
#[derive(Debug)]
pub(super) struct Selector(Option<LabelSelector>);

impl Selector {
    fn read(selector: &v1::LabelSelector) -> Self {
        Self(LabelSelector::from_object(selector).ok())
    }

    pub(super) fn selects(&self, labels: &super::group::Labels) -> bool {
        let selector = self.0.as_ref();
        selector.is_some_and(|selector| selector.matches(labels))
    }
}

/// Some peers and some ports.
#[derive(Debug)]
pub(super) struct Rule {
    /// If this and the blocks are empty, the rule matches any peer.
    pub(super) pods: Vec<Pods>,
    pub(super) blocks: Vec<IpBlock>,
    /// Whether the rule names no port, and so matches all.
    pub(super) has_all_ports: bool,
    pub(super) ports: Vec<PortRange>,
    /// Ports by name. The destination pod gives the number.
    pub(super) named_ports: Vec<(String, Protocol)>,
}

impl Rule {
    pub(super) fn is_for_anyone(&self) -> bool {
        self.pods.is_empty() && self.blocks.is_empty()
    }
}

/// Pods by their labels and their namespaces'.
#[derive(Debug)]
pub(super) struct Pods {
    /// `None` selects the policy's own namespace.
    namespaces: Option<Selector>,
    /// `None`: all.
    pods: Option<Selector>,
}

impl Pods {
    pub(super) fn select(&self, group: &Group, own_namespace: &str) -> bool {
        let is_there = match &self.namespaces {
            Some(namespaces) => namespaces.selects(&group.namespace_labels),
            None => group.namespace == own_namespace,
        };
        is_there
            && self
                .pods
                .as_ref()
                .is_none_or(|pods| pods.selects(&group.labels))
    }
}

impl Policy {
    pub(super) fn read(written: Written) -> Self {
        let (_, name) = written.key();
        let nobody = Selector(None);
        let (subjects, rules) = match &written {
            Written::Network(policy) => match &policy.spec {
                Some(spec) => {
                    let types = spec.policy_types.as_deref().unwrap_or_default();
                    let ingress = spec.ingress.as_deref().unwrap_or_default();
                    let egress = spec.egress.as_deref().unwrap_or_default();
                    // One that is absent selects all, as an empty one does.
                    let selector = spec.pod_selector.clone().unwrap_or_default();
                    let rules = rules(types, ingress, egress);
                    (Selector::read(&selector), rules)
                }
                None => (nobody, [None, None]),
            },
            Written::Node(policy) => {
                let spec = &policy.spec;
                let rules = rules(&spec.policy_types, &spec.ingress, &spec.egress);
                (Selector::read(&spec.node_selector), rules)
            }
        };
        Self {
            written,
            name,
            subjects,
            rules,
        }
    }

    /// Whether it was read from this very object.
    pub(super) fn is_of(&self, written: &Written) -> bool {
        match (&self.written, written) {
            (Written::Network(one), Written::Network(other)) => Arc::ptr_eq(one, other),
            (Written::Node(one), Written::Node(other)) => Arc::ptr_eq(one, other),
            (Written::Network(_), Written::Node(_)) | (Written::Node(_), Written::Network(_)) => {
                false
            }
        }
    }

    /// Whether it is about nodes.
    pub(super) fn is_for_nodes(&self) -> bool {
        matches!(self.written, Written::Node(_))
    }

    /// Whether the policy isolates its subjects in that direction.
    pub(super) fn isolates(&self, direction: Direction) -> bool {
        self.rules[direction as usize].is_some()
    }

    pub(super) fn rules(&self, direction: Direction) -> &[Rule] {
        let rules = &self.rules[direction as usize];
        rules.as_deref().unwrap_or_default()
    }
}

fn rules(
    types: &[String],
    ingress: &[NetworkPolicyIngressRule],
    egress: &[NetworkPolicyEgressRule],
) -> [Option<Vec<Rule>>; 2] {
    let isolates = |direction: &str| types.iter().any(|one| one == direction);
    // The same default as in admission.
    let isolates_ingress = types.is_empty() || isolates("Ingress");
    let isolates_egress = isolates("Egress") || types.is_empty() && !egress.is_empty();
    let ingress = ingress
        .iter()
        .map(|one| rule(one.from.as_deref(), one.ports.as_deref()));
    let egress = egress
        .iter()
        .map(|one| rule(one.to.as_deref(), one.ports.as_deref()));
    [
        isolates_ingress.then(|| ingress.collect()),
        isolates_egress.then(|| egress.collect()),
    ]
}

fn rule(peers: Option<&[NetworkPolicyPeer]>, ports: Option<&[NetworkPolicyPort]>) -> Rule {
    let ports = ports.unwrap_or_default();
    let mut rule = Rule {
        pods: Vec::new(),
        blocks: Vec::new(),
        has_all_ports: ports.is_empty(),
        ports: Vec::new(),
        named_ports: Vec::new(),
    };
    for peer in peers.unwrap_or_default() {
        match &peer.ip_block {
            Some(block) => rule.blocks.push(IpBlock {
                cidr: block.cidr.clone(),
                except: block.except.clone().unwrap_or_default(),
            }),
            None => rule.pods.push(Pods {
                namespaces: peer.namespace_selector.as_ref().map(Selector::read),
                pods: peer.pod_selector.as_ref().map(Selector::read),
            }),
        }
    }
    for port in ports {
        let Some(protocol) = protocol(port.protocol.as_deref()) else {
            continue;
        };
        let numbered = |first: i32, last: i32| {
            let number = |number: i32| u32::try_from(number).unwrap_or_default();
            PortRange {
                protocol: protocol.into(),
                first: number(first),
                last: number(last),
            }
        };
        match &port.port {
            Some(IntOrString::Int(first)) => {
                let last = port.end_port.unwrap_or(*first);
                rule.ports.push(numbered(*first, last));
            }
            Some(IntOrString::String(name)) => rule.named_ports.push((name.clone(), protocol)),
            None => rule.ports.push(numbered(0, 0)),
        }
    }
    rule
}
