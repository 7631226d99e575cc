//! A scope for names.

mod tenancy;

use fairlead_api::kinds::namespace::FINALIZER;
use fairlead_api::names;
use fairlead_api::network::{SUBNET_LABEL, VPC_LABEL};
use fairlead_api::resource::{Admission, Column, Definition, Resource, Subresource};
use fairlead_api::state::Record;
use fairlead_api::status::{FieldError, Status};
use k8s_openapi::api::core::v1::Namespace;
use serde_json::{Value, json};

use super::columns::{AGE, NAME, column, list, text};
use super::defaults::{object, set};
use super::definition::{Builtin, builtin, field};
use super::located::Located;
use super::network::world::{self, World};
use super::status_rules;
use super::validation::{FINALIZER_RULE, immutable, is_qualified_finalizer, metadata};

/// The kind Namespace.
pub static NAMESPACE: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        short_names: vec!["ns".into()],
        subresources: vec![Subresource::Finalize, Subresource::Status],
        selectable_fields: vec![field("status.phase", "/status/phase")],
        columns: COLUMNS.to_vec(),
        default: Box::new(default),
        validate: Box::new(validate),
        inherit: Box::new(inherit),
        prepare: Box::new(prepare),
        checks_take_long: names_network,
        admit: Box::new(admit),
        begin_deletion: Box::new(|_, namespace| {
            namespace["status"]["phase"] = "Terminating".into();
            Ok(Vec::new())
        }),
        responds_to_delete_with_object: true,
        ..builtin::<Namespace>()
    })
});

const COLUMNS: &[Column] = &[
    NAME,
    column("Status", |namespace, _| {
        text(namespace, "/status/phase").into()
    }),
    AGE,
];

/// The phase, and the label by which selectors find a namespace by its name.
fn default(namespace: &mut Value) {
    if let Some(status) = object(namespace, "status") {
        set(status, "phase", "Active");
    }
    let name = namespace.pointer("/metadata/name").cloned();
    if let Some(Value::String(name)) = name
        && let Some(metadata) = object(namespace, "metadata")
        && let Some(labels) = object(metadata, "labels")
    {
        labels["kubernetes.io/metadata.name"] = name.into();
    }
}

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_label);
    // Its pods have addresses of that network.
    let fixed = [VPC_LABEL, SUBNET_LABEL].map(|label| {
        let pointer = format!("/metadata/labels/{}", label.replace('/', "~1"));
        immutable(new, old?, &pointer, &format!("metadata.labels[{label}]"))
    });
    errors.extend(fixed.into_iter().flatten());
    errors.extend(check_reachable(new));
    errors.extend(tenancy::validate(new, old));
    let finalizers = Located::root(new).get("spec.finalizers");
    for name in finalizers.items() {
        // Only the errors of `/finalize` have an index.
        let name = if old.is_some() {
            name
        } else {
            name.called(&finalizers.path)
        };
        errors.extend(name.follows(names::qualified_name));
        if !is_qualified_finalizer(name.text()) {
            errors.push(name.invalid(FINALIZER_RULE));
        }
    }
    if let Some(status) = status_rules::changed(new, old) {
        let (expected, deletion) = match fairlead_api::metadata::is_terminating(new) {
            true => ("Terminating", "not empty"),
            false => ("Active", "empty"),
        };
        let phase = status.get("phase").called("status.Phase");
        if phase.text() != expected {
            errors.push(phase.invalid(&format!(
                "may only be '{expected}' if `deletionTimestamp` is {deletion}"
            )));
        }
    }
    errors
}

fn check_reachable(namespace: &Value) -> Option<FieldError> {
    use fairlead_api::reachable::{ANNOTATION, broken_rule};
    let value = namespace["metadata"]["annotations"][ANNOTATION].as_str()?;
    let field = format!("metadata.annotations[{ANNOTATION}]");
    Some(FieldError::invalid(field, value, &broken_rule(value)?))
}

fn prepare(namespace: &mut Value) {
    let mut finalizers = list(namespace, "/spec/finalizers").to_vec();
    if !finalizers.iter().any(|name| name == FINALIZER) {
        finalizers.push(FINALIZER.into());
    }
    namespace["spec"]["finalizers"] = finalizers.into();
}

/// Only `/finalize` changes `spec.finalizers`.
fn inherit(old: &Value, new: &mut Value) {
    let kept = old.pointer("/spec/finalizers").cloned();
    new["spec"]["finalizers"] = kept.unwrap_or_else(|| json!([]));
}

/// Checks the network that a new namespace joins. Its labels for that are immutable.
fn admit(write: &Admission<'_>, new: &mut Value) -> Result<Vec<Record>, Status> {
    if write.old.is_some() || !names_network(new) {
        return Ok(Vec::new());
    }
    world::admit(write, &new["metadata"], World::check_namespace)
}

fn names_network(namespace: &Value) -> bool {
    let labels = &namespace["metadata"]["labels"];
    !(labels[VPC_LABEL].is_null() && labels[SUBNET_LABEL].is_null())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_stays_in_its_network() {
        let labelled = |labels: Value| json!({"metadata": {"name": "shop", "labels": labels}});
        let nothing = labelled(json!({"team": "a"}));
        let shop = labelled(json!({VPC_LABEL: "shop"}));
        let subnet = labelled(json!({VPC_LABEL: "shop", SUBNET_LABEL: "web"}));
        for (new, old, expected) in [
            (&shop, None, vec![]),
            (&shop, Some(&shop), vec![]),
            (&shop, Some(&nothing), vec![VPC_LABEL]),
            (&nothing, Some(&subnet), vec![VPC_LABEL, SUBNET_LABEL]),
        ] {
            let errors = validate(new, old).into_iter().map(|error| error.field);
            let expected = expected.into_iter();
            assert!(errors.eq(expected.map(|label| format!("metadata.labels[{label}]"))));
        }
    }
}
