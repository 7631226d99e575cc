//! The context of a policy: the other objects of the input, and the flags that describe the new cluster.

use clap::Args;
use ipnetwork::IpNetwork;
use serde_json::{Value, json};

use super::{
    fields::Fields,
    objects::{find, of_kind, text},
    selector::NAME_LABEL,
};

#[derive(Args, Default)]
pub(super) struct Cluster {
    /// The namespace of policies that name none. Defaults to `default`, with a warning.
    #[arg(long, short, value_name = "NAME")]
    pub(super) namespace: Option<String>,
    /// The new cluster's ranges for pods. In Cilium, a rule with addresses never matches a pod, so the importer
    /// excludes these ranges from such rules.
    #[arg(
        long,
        value_name = "CIDR",
        value_delimiter = ',',
        requires = "node_cidr"
    )]
    pub(super) cluster_cidr: Vec<IpNetwork>,
    /// The addresses of the new cluster's nodes, or ranges that hold nothing else. In Cilium, a rule with addresses
    /// never matches a node, so the importer excludes these addresses from such rules.
    #[arg(
        long,
        value_name = "CIDR",
        value_delimiter = ',',
        requires = "cluster_cidr"
    )]
    pub(super) node_cidr: Vec<IpNetwork>,
}

#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub(super) all: &'a [Value],
    pub(super) cluster: &'a Cluster,
}

impl<'a> Input<'a> {
    /// The namespace of an object whose kind has one.
    pub(super) fn namespace_of(self, object: &'a Value) -> &'a str {
        let given = object["metadata"]["namespace"].as_str();
        given
            .or(self.cluster.namespace.as_deref())
            .unwrap_or("default")
    }

    /// The same, with a warning if it is a guess.
    pub(super) fn namespace_of_policy(self, object: &Value, fields: &mut Fields) -> String {
        if object["metadata"]["namespace"].is_null() && self.cluster.namespace.is_none() {
            let text = "is missing, and has become default: choose another by --namespace";
            fields.warn("metadata.namespace", text);
        }
        self.namespace_of(object).to_owned()
    }

    pub(super) fn namespaces(self) -> impl Iterator<Item = &'a str> {
        of_kind(self.all, "Namespace").map(|it| text(&it["metadata"]["name"]))
    }

    /// A namespace's labels, as far as the input has them.
    pub(super) fn labels_of_namespace(self, name: &str) -> Value {
        let object = find(self.all, "Namespace", name);
        let given = object.and_then(|it| it["metadata"]["labels"].as_object());
        let mut labels = given.cloned().unwrap_or_default();
        labels.insert(NAME_LABEL.to_owned(), json!(name));
        labels.into()
    }
}
