//! The provisioner and the parameters for a class of persistent volumes.
//!
//! Source: `ValidateStorageClass` in `k8s.io/kubernetes/pkg/apis/storage/validation`.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::kinds::storage_class::is_default;
use fairlead_api::names;
use fairlead_api::resource::{Column, Definition, Resource};
use fairlead_api::status::FieldError;
use fairlead_api::storage::{local, pool};
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::Value;

use super::columns::{AGE, column, list, text};
use super::defaults::set;
use super::definition::{Builtin, builtin};
use super::validation::{broken_rules, immutable_fields, label_map, metadata, one_of};

/// The kind StorageClass.
pub static STORAGE_CLASS: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        short_names: vec!["sc".into()],
        default: Box::new(default),
        columns: COLUMNS.to_vec(),
        validate: Box::new(validate),
        responds_to_delete_with_object: true,
        ..builtin::<StorageClass>()
    })
});

const PARAMETERS_MAX: usize = 512;
const PARAMETERS_BYTES_MAX: usize = 256 << 10;

const COLUMNS: &[Column] = &[
    column("Name", |class, _| {
        let mark = if is_default(class) { " (default)" } else { "" };
        format!("{}{mark}", text(class, "/metadata/name")).into()
    }),
    column("Provisioner", |class, _| text(class, "/provisioner").into()),
    column("ReclaimPolicy", |class, _| {
        text(class, "/reclaimPolicy").into()
    }),
    column("VolumeBindingMode", |class, _| {
        text(class, "/volumeBindingMode").into()
    }),
    column("AllowVolumeExpansion", |class, _| {
        (class["allowVolumeExpansion"] == true).into()
    }),
    AGE,
];

fn default(class: &mut Value) {
    set(class, "reclaimPolicy", "Delete");
    set(class, "volumeBindingMode", "Immediate");
    // The field is immutable, and an empty map must compare equal to none.
    if let Some(members) = class.as_object_mut() {
        members.retain(|key, value| {
            key != "parameters" || value.as_object().is_some_and(|map| !map.is_empty())
        });
    }
}

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    errors.extend(provisioner(new, "provisioner"));
    errors.extend(parameters(new));
    errors.extend(one_of(
        new,
        "/reclaimPolicy",
        "reclaimPolicy",
        &["Delete", "Retain"],
    ));
    errors.extend(one_of(
        new,
        "/volumeBindingMode",
        "volumeBindingMode",
        &["Immediate", "WaitForFirstConsumer"],
    ));
    errors.extend(topologies(new));
    if local::is_own(text(new, "/provisioner")) && old.is_none() {
        if new["volumeBindingMode"] != "WaitForFirstConsumer" {
            let why =
                "a local volume is made on the node of its first pod: use WaitForFirstConsumer";
            errors.push(FieldError::forbidden("volumeBindingMode", why));
        }
        if new["provisioner"] == pool::DRIVER {
            let given = label_map(new, "/parameters");
            if let Err((key, rule)) = pool::Parameters::parse(&given) {
                let field = format!("parameters[{key}]");
                errors.push(FieldError::invalid(field, given[key].as_str(), rule));
            }
        } else if !new["parameters"].is_null() {
            errors.push(FieldError::forbidden(
                "parameters",
                "this provisioner takes no parameters",
            ));
        }
    }
    let fixed = [
        "parameters",
        "provisioner",
        "reclaimPolicy",
        "volumeBindingMode",
    ];
    errors.extend(immutable_fields(new, old, &fixed));
    errors
}

/// Checks the member `key`, which names a provisioner.
pub(super) fn provisioner(class: &Value, key: &str) -> Vec<FieldError> {
    match class[key].as_str().unwrap_or_default() {
        "" => vec![FieldError::required(key, "")],
        name => broken_rules(key, name, names::qualified_name(&name.to_lowercase())),
    }
}

pub(super) fn parameters(class: &Value) -> Option<FieldError> {
    const FIELD: &str = "parameters";
    let given = class[FIELD].as_object()?;
    if given.len() > PARAMETERS_MAX {
        return Some(FieldError::too_long(FIELD, PARAMETERS_MAX));
    }
    if given.contains_key("") {
        return Some(FieldError::invalid(FIELD, "", "field can not be empty."));
    }
    let bytes: usize = given
        .iter()
        .map(|(key, value)| key.len() + value.as_str().map_or(0, str::len))
        .sum();
    (bytes > PARAMETERS_BYTES_MAX).then(|| FieldError::too_long(FIELD, PARAMETERS_BYTES_MAX))
}

/// No term, no key of a term and no value of a key may appear twice.
fn topologies(class: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut terms = BTreeSet::new();
    for (index, term) in list(class, "/allowedTopologies").iter().enumerate() {
        let at = format!("allowedTopologies[{index}].matchLabelExpressions");
        let mut keys = BTreeMap::new();
        for (index, expression) in list(term, "/matchLabelExpressions").iter().enumerate() {
            let values = distinct_values(expression, &format!("{at}[{index}].values"), &mut errors);
            let (key, field) = (text(expression, "/key"), format!("{at}[{index}].key"));
            errors.extend(broken_rules(&field, key, names::qualified_name(key)));
            if keys.insert(key, values).is_some() {
                errors.push(FieldError::duplicate(field, key));
            }
        }
        if !terms.insert(keys) {
            errors.push(FieldError::duplicate(at, ""));
        }
    }
    errors
}

fn distinct_values<'a>(
    expression: &'a Value,
    at: &str,
    errors: &mut Vec<FieldError>,
) -> BTreeSet<&'a str> {
    let mut values = BTreeSet::new();
    for (index, value) in list(expression, "/values").iter().enumerate() {
        if !values.insert(value.as_str().unwrap_or_default()) {
            errors.push(FieldError::duplicate(
                format!("{at}[{index}]"),
                value.clone(),
            ));
        }
    }
    if values.is_empty() {
        errors.push(FieldError::required(at, ""));
    }
    values
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::fixture::Sample;

    fn sample() -> Sample<'static> {
        let fields = json!({
            "metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
            "provisioner": "example.com/disk",
        });
        Sample::new(&STORAGE_CLASS, fields)
    }

    #[test]
    fn valid_object_has_its_cells() {
        assert_eq!(
            sample().cells(),
            json!([
                "x (default)",
                "example.com/disk",
                "Delete",
                "Immediate",
                false
            ])
        );
    }

    #[test]
    fn invalid_fields_are_refused() {
        for (patch, expected) in [
            (json!({"provisioner": null}), "provisioner: Required value"),
            (
                json!({"reclaimPolicy": "Recycle"}),
                "reclaimPolicy: Unsupported value",
            ),
            (
                json!({"provisioner": local::DRIVER}),
                "use WaitForFirstConsumer",
            ),
            (
                json!({"provisioner": pool::DRIVER, "volumeBindingMode": "WaitForFirstConsumer", "parameters": {"replicas": "3"}}),
                r#"parameters[replicas]: Invalid value: "3": must be 1 or 2"#,
            ),
            (json!({"parameters": {"": "a"}}), "field can not be empty."),
            (
                json!({"allowedTopologies": [{"matchLabelExpressions": [{"key": "a"}]}]}),
                "matchLabelExpressions[0].values: Required value",
            ),
            (
                json!({"allowedTopologies": [{}, {}]}),
                "allowedTopologies[1].matchLabelExpressions: Duplicate value",
            ),
        ] {
            sample().refuses(patch, expected);
        }
    }

    #[test]
    fn update_cannot_change_immutable_fields() {
        let patch = json!({"provisioner": "b", "reclaimPolicy": "Retain", "parameters": {}});
        assert_eq!(
            sample().refused_changes(patch),
            ["provisioner", "reclaimPolicy"]
        );
    }
}
