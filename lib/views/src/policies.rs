//! The effect of network policies on pods and nodes.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::named_enum::named_enum;

/// Takes the place of the namespace in a node's name: `node/NAME`. Alone, it selects any node.
pub const NODE: &str = "node";

/// The name of the policy in [`Rule::policy`].
pub fn policy_of(rule: &str) -> &str {
    rule.split_once('[').map_or(rule, |(policy, _)| policy)
}

/// A pod, or a node that a policy selects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Subject {
    /// `namespace/name` or `node/name`. The address or uid stands in for an unknown name.
    pub pod: String,
    /// The VNI of the pod's VPC.
    pub vpc: u32,
    /// The pod's addresses; empty for a node.
    pub addresses: Vec<IpAddr>,
    /// The policy identity as 16 hexadecimal digits.
    pub identity: Option<String>,
    /// Whether the pod still waits for its rules, and can talk only to its node.
    pub is_cut_off: bool,
    /// Whether incoming connections need a rule that allows them.
    pub isolates_ingress: bool,
    /// Whether outgoing connections need a rule that allows them.
    pub isolates_egress: bool,
    /// The interfaces of a node whose traffic its policies do not see.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uncovered_interfaces: Vec<String>,
    /// The sorted names of the policies that apply.
    pub policies: Vec<String>,
    /// Denied incoming connections, if a policy applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub denied_ingress: Option<u64>,
    /// Denied outgoing connections, if a policy applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub denied_egress: Option<u64>,
    /// The rules, if a policy applies and the query names this subject.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rules: Option<Vec<Rule>>,
    /// The directions in which cluster rules apply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cluster_rules: Vec<Direction>,
    /// The effect that the policies in audit mode would have, if any selects the subject.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<Audit>,
}

/// A subject as it would be if the policies in audit mode were enforced too.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Audit {
    /// The sorted names of the policies in audit mode.
    pub policies: Vec<String>,
    /// Whether incoming connections would need a rule that allows them.
    pub isolates_ingress: bool,
    /// Whether outgoing connections would need a rule that allows them.
    pub isolates_egress: bool,
    /// The incoming connections that passed and would be denied.
    pub denied_ingress: u64,
    /// The outgoing connections that passed and would be denied.
    pub denied_egress: u64,
    /// All rules that would apply, if the query names this subject. They count the connections that passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rules: Option<Vec<Rule>>,
}

/// A rule that applies. Those of one direction are listed in their order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rule {
    /// The direction of the connections.
    pub direction: Direction,
    /// The policy that contains the rule. A cluster rule's own name follows in brackets.
    pub policy: String,
    /// The pods, address blocks and names that match, as text for people.
    pub peers: Vec<String>,
    /// The ports that match, such as `TCP 80-89`.
    pub ports: Vec<String>,
    /// The connections that the rule has decided on or passed.
    pub connections: u64,
    /// The tier of a cluster rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier: Option<Tier>,
    /// The action of a cluster rule. All other rules accept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
}

named_enum! {
    /// The tiers of rules, in the order in which they apply.
    pub enum Tier {
        /// Cluster rules that no namespace can override.
        Admin = "Admin",
        /// NetworkPolicies and NodePolicies.
        Namespace = "Namespace",
        /// Cluster rules for the directions that no other policy isolates.
        Baseline = "Baseline",
    }
}

named_enum! {
    /// The effect of a [`Rule`] on the connections that it matches first.
    pub enum Action {
        /// They are allowed.
        Accept = "Accept",
        /// They are denied.
        Deny = "Deny",
        /// They skip the rest of the rule's tier.
        Pass = "Pass",
    }
}

named_enum! {
    /// The direction of a connection, seen from the subject.
    pub enum Direction {
        /// The peer opens the connection.
        Ingress = "ingress",
        /// The subject opens the connection.
        Egress = "egress",
    }
}

/// An address that a name in an egress rule stands for. A name without addresses has one entry that holds only `pattern`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LearnedName {
    /// The name as rules spell it, such as `*.example.com`.
    pub pattern: String,
    /// The name that a client last asked for. A DNS server that has restarted knows only the address.
    pub name: Option<String>,
    /// The address.
    pub address: Option<IpAddr>,
    /// The VNI of the VPC whose pods may use the address.
    pub vpc: Option<u32>,
    /// The time for which new connections may still use the address.
    pub expires_in_seconds: Option<u64>,
    /// The clients that got the address, as the node sees them.
    pub clients: Vec<IpAddr>,
}
