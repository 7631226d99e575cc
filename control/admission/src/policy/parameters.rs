//! Finds the objects that a binding passes to its policy as `params`.

use fairlead_api::{policy, selector::LabelSelector};
use fairlead_registry::{Subject, key_prefix};
use fairlead_store::Entry;
use serde::Deserialize;
use serde_json::Value;

use crate::{attributes::Attributes, matching};

/// A binding's `paramRef`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Reference {
    name: String,
    namespace: String,
    /// It counts only if there is no name.
    #[serde(deserialize_with = "matching::selector")]
    selector: LabelSelector,
    parameter_not_found_action: String,
}

/// The parameters in the version of `param_kind`, read from the request's snapshot.
pub(super) async fn collect(
    param_kind: &Value,
    reference: &Reference,
    attributes: &Attributes<'_>,
) -> Result<Vec<Value>, String> {
    let Some(resource) = policy::parameter_resource(param_kind, attributes.catalog) else {
        let [group, version, kind] = policy::parameter_kind(param_kind);
        return Err(format!(
            "failed to find resource referenced by paramKind: '{group}/{version}, Kind={kind}'"
        ));
    };
    let namespace = match (resource.is_namespaced(), reference.namespace.as_str()) {
        (false, "") => None,
        (false, _) => return Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".to_owned()),
        (true, "") => Some(attributes.namespace().ok_or(
            "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources",
        )?),
        (true, namespace) => Some(namespace),
    };
    let snapshot = attributes.snapshot;
    let entries: Vec<&Entry> = match reference.name.as_str() {
        "" => snapshot
            .range(&key_prefix(resource, namespace), None)
            .filter(|entry| reference.selector.matches_index(&entry.index))
            .collect(),
        name => Vec::from_iter(
            snapshot.get(
                &Subject {
                    resource,
                    namespace,
                    name,
                }
                .key(),
            ),
        ),
    };
    if entries.is_empty() && reference.parameter_not_found_action == "Deny" {
        return Err(
            "no params found for policy binding with `Deny` parameterNotFoundAction".to_owned(),
        );
    }
    attributes
        .read(resource, &entries)
        .await
        .map_err(|status| status.message)
}
