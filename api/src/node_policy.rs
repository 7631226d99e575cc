//! `net.fairlead.io/v1alpha1` NodePolicy, typed.

use k8s_openapi::api::networking::v1::{NetworkPolicyEgressRule, NetworkPolicyIngressRule};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::{ClusterResourceScope, Metadata, Resource};
use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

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

impl Resource for NodePolicy {
    const API_VERSION: &'static str = "net.fairlead.io/v1alpha1";
    const GROUP: &'static str = "net.fairlead.io";
    const KIND: &'static str = "NodePolicy";
    const VERSION: &'static str = "v1alpha1";
    const URL_PATH_SEGMENT: &'static str = "nodepolicies";
    type Scope = ClusterResourceScope;
}

impl Metadata for NodePolicy {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl Serialize for NodePolicy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_struct(Self::KIND, 4)?;
        object.serialize_field("apiVersion", Self::API_VERSION)?;
        object.serialize_field("kind", Self::KIND)?;
        object.serialize_field("metadata", &self.metadata)?;
        object.serialize_field("spec", &self.spec)?;
        object.end()
    }
}
