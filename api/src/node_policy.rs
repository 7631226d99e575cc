//! `net.fairlead.io/v1alpha1` NodePolicy, typed.

use k8s_openapi::ClusterResourceScope;
use k8s_openapi::api::networking::v1::{NetworkPolicyEgressRule, NetworkPolicyIngressRule};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::{Deserialize, Serialize};

use crate::kind::kind;
use crate::network::{GROUP, VERSION};

/// What nodes themselves accept and send, beside what the cluster needs to work.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct NodePolicy {
    /// Its name, labels and annotations.
    pub metadata: ObjectMeta,
    /// What is asked for.
    #[serde(default)]
    pub spec: NodePolicySpec,
}

/// What is asked of a [`NodePolicy`]: as of a NetworkPolicy, for nodes in place of pods.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodePolicySpec {
    /// Which nodes; an empty one selects all.
    pub node_selector: LabelSelector,
    /// `Ingress`, `Egress`: in which directions only what is listed passes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policy_types: Vec<String>,
    /// Whether `ingress` also decides who may use the nodes' node ports from outside the cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub covers_node_ports: bool,
    /// Who may reach the nodes, and where.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ingress: Vec<NetworkPolicyIngressRule>,
    /// Whom the nodes may reach, and where.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub egress: Vec<NetworkPolicyEgressRule>,
}

kind! { @serialize NodePolicy }
kind! {
    @resource NodePolicy, "nodepolicies", ClusterResourceScope, "net.fairlead.io/v1alpha1", VERSION
}
