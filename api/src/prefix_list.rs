//! `net.fairlead.io/v1alpha1` PrefixList, typed.

use fairlead_types::floods::LIST_LABEL;
use k8s_openapi::{ClusterResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use serde::{Deserialize, Serialize};

use crate::kind::kind;
use crate::network::{GROUP, VERSION, is_default};
use crate::readiness::AcceptedStatus;

kind! {
    /// A list of source addresses. Services and Nodes name it in the annotations `net.fairlead.io/block-lists`,
    /// `allow-lists` and `exempt-lists`. All PrefixLists with the same value in the label `net.fairlead.io/prefix-list`
    /// form one list. The label's value is the list's name. An object without the label forms a list that has the
    /// object's name. [topic: docs/reference/network/flood-protection.md#lists]
    PrefixList, "prefixlists", PrefixListSpec, AcceptedStatus
}

/// The sources.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PrefixListSpec {
    /// At most 10,000 addresses or prefixes of both families, such as `192.0.2.0/24` or `2001:db8::1`.
    /// `netctl prefixes load` divides a longer list into several objects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub prefixes: Vec<String>,
}

impl PrefixList {
    /// The name of the list that it belongs to: the value of [`LIST_LABEL`], or else its own name.
    pub fn list(&self) -> &str {
        let labels = self.metadata.labels.as_ref();
        let label = labels.and_then(|labels| labels.get(LIST_LABEL));
        label
            .or(self.metadata.name.as_ref())
            .map_or("", String::as_str)
    }
}
