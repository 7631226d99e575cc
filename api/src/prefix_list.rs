//! `net.fairlead.io/v1alpha1` PrefixList, typed.

use fairlead_types::floods::LIST_LABEL;
use k8s_openapi::{ClusterResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use serde::{Deserialize, Serialize};

use crate::kind::kind;
use crate::network::{GROUP, VERSION};

/// Sources that Services and Nodes block, allow or exempt: a whole list, or a part of one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PrefixList {
    /// Its name, labels and annotations.
    pub metadata: ObjectMeta,
    /// The sources.
    pub spec: PrefixListSpec,
}

kind! { @resource PrefixList, "prefixlists", ClusterResourceScope, "net.fairlead.io/v1alpha1", VERSION }

/// The content of a [`PrefixList`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PrefixListSpec {
    /// Addresses and prefixes of both families.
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
