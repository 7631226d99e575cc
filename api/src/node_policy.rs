//! `net.fairlead.io/v1alpha1` NodePolicy, typed.

use k8s_openapi::ClusterResourceScope;
use k8s_openapi::api::networking::v1::{NetworkPolicyEgressRule, NetworkPolicyIngressRule};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::{Deserialize, Serialize};

use crate::kind::kind;
use crate::network::{GROUP, VERSION, is_default};
use crate::readiness::AcceptedStatus;

kind! {
    /// Restricts the traffic to and from the nodes themselves. Nodes always reach the control plane, and each other's `InternalIP`.
    /// [topic: docs/reference/policies/network-policies.md#nodes-nodepolicy]
    NodePolicy, "nodepolicies", NodePolicySpec, AcceptedStatus
}

/// The nodes and their rules, in the form of a NetworkPolicy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodePolicySpec {
    /// The labels of the nodes that it applies to. An empty selector selects all.
    pub node_selector: LabelSelector,
    /// The directions in which only the listed traffic passes: `Ingress`, `Egress` or both. Defaults to `Ingress`, and
    /// to both if there are egress rules.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policy_types: Vec<String>,
    /// Whether the ingress rules also apply to clients outside the cluster that connect to the node ports of Services.
    /// A rule must then name the node port, not the port of a pod. Defaults to false, which leaves node ports open.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub covers_node_ports: bool,
    /// The sources that may reach the nodes, and the ports.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ingress: Vec<NetworkPolicyIngressRule>,
    /// The destinations that the nodes may reach, and the ports.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub egress: Vec<NetworkPolicyEgressRule>,
}
