//! Chooses our kinds for each rule, and names what none of them can say.
//!
//! A NetworkPolicy gets the rules that allow, if their policy isolates known namespaces. The admin tier gets all rules
//! that deny or pass, and those that allow before a deny or beyond a NetworkPolicy's reach. The baseline tier isolates
//! the pods of unknown namespaces. So a connection meets the rules in their old order.

use fairlead_api::traffic_policy::{Action, Direction};
use serde_json::Value;

use super::{
    Peer, Policy, Rule,
    cluster::{self, AdminTier},
    isolating::{Drafts, Home},
    loss_of,
};
use crate::commands::import::{
    imported::{Imported, Loss},
    input::Input,
    selector::Selector,
};

const POD_NOTE: &str =
    "no NetworkPolicy keeps a pod from its own node, and no policy keeps it from the cluster's DNS";
const NODE_NOTE: &str =
    "a node with a NodePolicy still talks to its pods, to other nodes and to the API server";
const MACHINE_NOTE: &str = "a rule that admits nodes or the API server goes by their addresses, so it also admits \
    the clients that they forward by nat or masquerade";

/// Adds the objects for `policies`, which are in their order.
pub(in crate::commands::import) fn convert(
    policies: &[Policy],
    input: Input<'_>,
    imported: &mut Imported,
) {
    let mut admin = AdminTier::default();
    for (index, policy) in policies.iter().enumerate() {
        let mut placing = Placing {
            policy,
            input,
            imported,
            drafts: Drafts::default(),
        };
        let mut ordered = Vec::new();
        let later = policies[index + 1..].iter().filter(|it| !it.is_for_nodes);
        let later = later.flat_map(|it| &it.rules);
        let unplaced = placing.isolate();
        for (position, rule) in policy.rules.iter().enumerate() {
            let mut later = policy.rules[position + 1..].iter().chain(later.clone());
            let precedes_deny = later.any(|it| it.action == Action::Deny && it.may_meet(rule));
            ordered.extend(placing.place(rule, precedes_deny));
        }
        let objects = [
            placing.drafts.objects(policy),
            admin.objects(policy, &ordered),
            cluster::baseline(policy, &unplaced),
        ];
        for object in objects.concat() {
            imported.add_numbered(&policy.origin, object);
        }
    }
}

/// One policy on its way into our kinds.
struct Placing<'a> {
    policy: &'a Policy,
    input: Input<'a>,
    imported: &'a mut Imported,
    drafts: Drafts,
}

impl Placing<'_> {
    /// Isolates the subjects by NetworkPolicies or NodePolicies. Returns the directions in which those miss some.
    fn isolate(&mut self) -> Vec<Direction> {
        let policy = self.policy;
        let mut unplaced = Vec::new();
        for &direction in &policy.isolates {
            let (homes, are_all) = self.homes(&policy.subjects, direction);
            for home in &homes {
                self.drafts.isolate(home, direction);
            }
            if policy.is_for_nodes {
                self.imported.note(Loss::Changed, NODE_NOTE.to_owned());
            } else if direction == Direction::Egress {
                self.imported.note(Loss::Changed, POD_NOTE.to_owned());
            } else if !are_all {
                self.warn_of_outside_clients(homes.is_empty());
            }
            unplaced.extend((!are_all).then_some(direction));
        }
        unplaced
    }

    fn warn_of_outside_clients(&mut self, has_no_namespace: bool) {
        let Policy {
            rules, subjects, ..
        } = self.policy;
        let allows_all =
            |it: &Rule| it.action == Action::Accept && it.decides_all(subjects, Direction::Ingress);
        let (loss, text) = match has_no_namespace {
            _ if rules.iter().any(allows_all) => return,
            true => (
                Loss::Opened,
                "only a NetworkPolicy keeps out clients other than pods: add the Namespaces to the input",
            ),
            false => (
                Loss::Changed,
                "in a namespace that the input lacks, only pods are kept out",
            ),
        };
        self.note(loss, "spec.ingress", text);
    }

    /// Puts what it can of a rule into the drafts. Returns the rule with the peers that the admin tier must have.
    fn place(&mut self, rule: &Rule, precedes_deny: bool) -> Option<Rule> {
        let may_list =
            rule.action == Action::Accept && self.policy.isolates.contains(&rule.direction);
        let (homes, are_all) = match may_list {
            true => self.homes(&rule.subjects, rule.direction),
            false => (Vec::new(), false),
        };
        let (mut listed, mut ordered) = (Vec::new(), Vec::new());
        for peer in &rule.peers {
            if rule.action == Action::Accept && self.is_always_allowed(peer, rule.direction) {
                continue;
            }
            let is_machine = matches!(peer, Peer::Nodes(_)) || peer.is_api_server();
            if is_machine && (rule.action, rule.direction) == (Action::Accept, Direction::Ingress) {
                self.imported.note(Loss::Changed, MACHINE_NOTE.to_owned());
            }
            let is_listed = !homes.is_empty() && self.can_list(peer, rule);
            if is_listed {
                listed.push(peer.clone());
            }
            if self.policy.is_for_nodes {
                if !is_listed {
                    let why = "a NodePolicy has only rules that allow, and no names";
                    self.note(loss_of(rule.action), &rule.field, why);
                }
            } else if !(is_listed && are_all) || precedes_deny {
                ordered.push(peer.clone());
                match cluster::lack(peer, rule) {
                    Some(why) if !is_listed => self.note(loss_of(rule.action), &rule.field, why),
                    Some(_) if precedes_deny && *peer != Peer::Anyone => {
                        let why =
                            "a later rule that denies pods or nodes now decides before this one";
                        self.note(Loss::Changed, &rule.field, why);
                    }
                    _ => {}
                }
            }
        }
        for home in &homes {
            self.drafts.allow(home, rule, &listed);
        }
        (!ordered.is_empty()).then(|| Rule {
            peers: ordered,
            ..rule.clone()
        })
    }

    /// Whether Fairlead allows the peer without a rule.
    fn is_always_allowed(&self, peer: &Peer, direction: Direction) -> bool {
        match peer {
            Peer::Nodes(_) => self.policy.is_for_nodes,
            Peer::Backends(_) => self.policy.is_for_nodes && peer.is_api_server(),
            Peer::OwnNode => self.policy.is_for_nodes || direction == Direction::Ingress,
            Peer::ClusterDns => true,
            Peer::Anyone | Peer::Pods(_) | Peer::Block(_) | Peer::Name(_) => false,
        }
    }

    /// Whether a NetworkPolicy or a NodePolicy can allow the peer.
    fn can_list(&self, peer: &Peer, rule: &Rule) -> bool {
        match peer {
            // A NetworkPolicy never keeps a pod from its node.
            Peer::Anyone | Peer::Pods(_) | Peer::Block(_) | Peer::OwnNode => true,
            Peer::Name(_) => {
                rule.direction == Direction::Egress
                    && !self.policy.is_for_nodes
                    && !rule.has_named_port()
                    && !rule.has_icmp()
            }
            Peer::Backends(_) if !peer.is_api_server() => true,
            Peer::Nodes(_) | Peer::Backends(_) => {
                rule.direction == Direction::Ingress || !rule.has_named_port()
            }
            Peer::ClusterDns => false,
        }
    }

    /// The NetworkPolicies or NodePolicies that `subjects` need, and whether those select all of them.
    fn homes(&self, subjects: &[Selector], direction: Direction) -> (Vec<Home>, bool) {
        let (mut homes, mut are_all) = (Vec::new(), true);
        for subject in subjects {
            let home = |namespace: Option<&str>| Home {
                namespace: namespace.map(str::to_owned),
                selector: subject.own(),
            };
            if self.policy.is_for_nodes {
                homes.push(home(None));
            } else if let Some(names) = subject.namespace_names() {
                homes.extend(names.iter().map(|it| home(Some(it))));
            } else {
                are_all = false;
                // Cluster rules can say all about egress, but nothing about clients other than pods.
                let known = self.input.namespaces().filter(|name| {
                    let labels = self.input.labels_of_namespace(name);
                    direction == Direction::Ingress
                        && subject.namespaces().matches(&Value::Null, &labels)
                });
                homes.extend(known.map(|it| home(Some(it))));
            }
        }
        (homes, are_all)
    }

    fn note(&mut self, loss: Loss, field: &str, why: &str) {
        self.imported
            .note_of(&self.policy.origin, loss, &format!("{field}: {why}"));
    }
}
