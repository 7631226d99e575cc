//! Checks what each version of a definition declares: schema, subresources, columns and selectable fields.

use std::collections::BTreeSet;

use fairlead_api::json::{list, text};
use fairlead_api::status::FieldError;
use fairlead_api::structural::{self, Kind, Structural};
use fairlead_cel::Patterns;
use serde_json::Value;

use super::columns::{self, simple_path};
use crate::kinds::validation::broken_rules;

const SELECTABLE_FIELDS_MAX: usize = 8;
const WARNING_BYTES_MAX: usize = 256;

/// With `/status`, the root can only have keywords that say nothing about the relation of `status` to the rest.
const NOT_AT_ROOT_WITH_STATUS: [&str; 9] = [
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "enum",
    "default",
    "maxProperties",
    "minProperties",
    "x-kubernetes-map-type",
];
const ROOT_RULE: &str = "only [Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum \
    MaxLength MinLength Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties ExternalDocs \
    Example XPreserveUnknownFields XValidations] fields are allowed at the root of the schema if the status \
    subresource is enabled";

pub(super) fn validate(versions: &[Value]) -> Vec<FieldError> {
    let [schema_at, subresources_at, columns_at, selectable_at] = [
        ("schema", "validation"),
        ("subresources", "subresources"),
        ("additionalPrinterColumns", "additionalPrinterColumns"),
        ("selectableFields", "selectableFields"),
    ]
    .map(|(member, shared_name)| {
        // Upstream reports a member that is equal in all versions once, directly below `spec`.
        let is_shared = versions
            .iter()
            .all(|version| version[member] == versions[0][member]);
        move |index: usize| match is_shared {
            true => format!("spec.{shared_name}"),
            false => format!("spec.versions[{index}].{member}"),
        }
    });
    let (mut errors, patterns) = (Vec::new(), Patterns::default());
    for (index, version) in versions.iter().enumerate() {
        errors.extend(deprecation(
            version,
            &format!("spec.versions[{index}].deprecationWarning"),
        ));
        errors.extend(scale(
            &version["subresources"]["scale"],
            &subresources_at(index),
        ));
        errors.extend(columns::validate(version, &columns_at(index)));
        let Some(schema) = version["schema"].get("openAPIV3Schema") else {
            errors.push(FieldError::required(
                format!("spec.versions[{index}].schema.openAPIV3Schema"),
                "",
            ));
            continue;
        };
        let field = format!("{}.openAPIV3Schema", schema_at(index));
        if version["subresources"]["status"].is_object()
            && NOT_AT_ROOT_WITH_STATUS
                .iter()
                .any(|name| schema.get(name).is_some())
        {
            errors.push(FieldError::invalid(&field, schema.clone(), ROOT_RULE));
        }
        match structural::check(schema, &field, &patterns) {
            Ok(schema) => errors.extend(selectable_fields(version, &schema, &selectable_at(index))),
            Err(found) => errors.extend(found),
        }
    }
    let mut seen = BTreeSet::new();
    errors.retain(|error| seen.insert(error.to_string()));
    errors
}

fn deprecation(version: &Value, field: &str) -> Vec<FieldError> {
    let Some(warning) = version["deprecationWarning"].as_str() else {
        return Vec::new();
    };
    let rule = if version["deprecated"] != true {
        Some("can only be set for deprecated versions".to_owned())
    } else if warning.len() > WARNING_BYTES_MAX {
        Some(format!("must be <= {WARNING_BYTES_MAX} characters long"))
    } else if warning.is_empty() {
        Some("must not be an empty string".to_owned())
    } else {
        warning.find(char::is_control).map(|index| {
            format!("must only contain printable UTF-8 characters; non-printable character found at index {index}")
        })
    };
    broken_rules(field, warning, rule)
}

fn scale(scale: &Value, field: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (member, roots, location) in [
        ("specReplicasPath", &[".spec."][..], ".spec"),
        ("statusReplicasPath", &[".status."], ".status"),
        (
            "labelSelectorPath",
            &[".spec.", ".status."],
            "either .spec or .status",
        ),
    ] {
        let path = scale[member].as_str().unwrap_or_default();
        if scale.is_null() || (path.is_empty() && member == "labelSelectorPath") {
            continue;
        }
        let at = format!("{field}.scale.{member}");
        errors.extend(simple_path(path, at.clone()).or_else(|| {
            let rule = format!("should be a json path under {location}");
            let is_below = roots.iter().any(|root| path.starts_with(root));
            (!is_below).then(|| FieldError::invalid(at, path, &rule))
        }));
    }
    errors
}

fn selectable_fields(version: &Value, schema: &Structural, field: &str) -> Vec<FieldError> {
    let (mut errors, mut seen) = (Vec::new(), BTreeSet::new());
    for (index, selectable) in list(version, "/selectableFields").iter().enumerate() {
        let (path, at) = (
            text(selectable, "/jsonPath"),
            format!("{field}[{index}].jsonPath"),
        );
        if path.is_empty() {
            errors.push(FieldError::required(at, ""));
            continue;
        }
        let rule = match schema.field(path).map(|found| found.kind) {
            Err(why) => Some(format!("is an invalid path: {why}")),
            Ok(_) if path.starts_with(".metadata.") => Some("must not point to fields in metadata".to_owned()),
            Ok(Some(Kind::String | Kind::Boolean | Kind::Integer)) => None,
            Ok(_) => Some(
                "must point to a field of type string, boolean or integer. Enum string fields and strings with \
                 formats are allowed."
                    .to_owned(),
            ),
        };
        errors.extend(broken_rules(&at, path, rule));
        if !seen.insert(path) {
            errors.push(FieldError::duplicate(at, path));
        }
    }
    if seen.len() > SELECTABLE_FIELDS_MAX {
        errors.push(FieldError::too_many(
            field,
            seen.len(),
            SELECTABLE_FIELDS_MAX,
        ));
    }
    errors
}
