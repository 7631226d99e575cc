//! The parts that the kinds of `resource.k8s.io` share.
//!
//! Source: `k8s.io/kubernetes/pkg/apis/resource/validation`.

pub(super) mod requests;
pub(super) mod selector;
pub(super) mod unsupported;

use std::collections::BTreeSet;

use super::definition::untyped;
use super::located::Located;
use super::validation::broken_rules;
use super::volume::driver_name;
use fairlead_api::names;
use fairlead_api::resource::{Definition, Kind};
use fairlead_api::status::FieldError;

/// The most requests, constraints, selectors, configurations and results in one list.
pub(super) const ITEMS_MAX: usize = 32;
pub(super) const TAINT_EFFECTS: &[&str] = &["NoExecute", "NoSchedule", "None"];

const POOL_NAME_BYTES_MAX: usize = 253;
const IDENTIFIER_BYTES_MAX: usize = 32;
const JSON_BYTES_MAX: usize = 10 << 10;
const IDENTIFIER_RULE: &str = "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric characters or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for validation is '[A-Za-z_][A-Za-z0-9_]*')";

/// A kind of the group.
pub(super) fn kind(kind: &Kind) -> Definition {
    Definition {
        responds_to_delete_with_object: true,
        ..untyped(kind)
    }
}

/// Checks each item of a list, unless there are more than `max`.
pub(super) fn each<'a, E: IntoIterator<Item = FieldError>>(
    list: &Located<'a>,
    max: usize,
    check: impl FnMut(&Located<'a>) -> E,
) -> Vec<FieldError> {
    match list.items_at_most(max) {
        Some(error) => vec![error],
        None => list.items().iter().flat_map(check).collect(),
    }
}

/// Refuses the items that repeat an earlier one's member `key`, or an earlier text if `key` is empty.
pub(super) fn repeated(list: &Located<'_>, key: &str) -> Vec<FieldError> {
    let mut seen = BTreeSet::new();
    let identities = list.items().into_iter().map(|item| match key {
        "" => item,
        key => item.get(key).called(item.path),
    });
    identities
        .filter(|it| !seen.insert(it.text()))
        .map(|it| it.duplicate())
        .collect()
}

/// Subdomains, separated by slashes.
pub(super) fn pool_name(name: &Located<'_>) -> Vec<FieldError> {
    if name.is_empty() {
        return vec![name.required("")];
    }
    let mut errors = Vec::from_iter(name.bytes_at_most(POOL_NAME_BYTES_MAX));
    for part in name.text().split('/') {
        errors.extend(broken_rules(
            &name.path,
            part,
            names::dns_1123_subdomain(part),
        ));
    }
    errors
}

/// The name of an attribute or a capacity: an identifier, after an optional domain and a slash.
pub(super) fn attribute_name(name: &str, field: &str) -> Vec<FieldError> {
    let (mut errors, identifier) = match name.split_once('/') {
        None => (Vec::new(), name),
        Some(("", rest)) => (
            vec![FieldError::invalid(
                field,
                "",
                "the domain must not be empty",
            )],
            rest,
        ),
        Some((domain, rest)) => (
            driver_name(&Located::root(&domain.into()).called(field)),
            rest,
        ),
    };
    if identifier.len() > IDENTIFIER_BYTES_MAX {
        errors.push(FieldError::too_long(field, IDENTIFIER_BYTES_MAX));
    }
    let is_identifier = identifier.starts_with(|c: char| !c.is_ascii_digit())
        && identifier
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b == b'_');
    if name.ends_with('/') {
        errors.push(FieldError::invalid(field, "", "the name must not be empty"));
    } else if !is_identifier {
        errors.push(FieldError::invalid(field, identifier, IDENTIFIER_RULE));
    }
    errors
}

/// Checks the parameters for a driver in a `DeviceConfiguration`.
pub(super) fn configuration(configuration: &Located<'_>) -> Vec<FieldError> {
    let opaque = configuration.get("opaque");
    if !opaque.is_set() {
        return vec![opaque.required("")];
    }
    let mut errors = driver_name(&opaque.get("driver"));
    errors.extend(json_object(&opaque.get("parameters")));
    errors
}

/// Data that only a driver understands.
pub(super) fn json_object(data: &Located<'_>) -> Option<FieldError> {
    if !data.is_set() {
        Some(data.required(""))
    } else if data.value.to_string().len() > JSON_BYTES_MAX {
        Some(FieldError::too_long(&data.path, JSON_BYTES_MAX))
    } else {
        (!data.value.is_object()).then(|| {
            FieldError::invalid(&data.path, "<value omitted>", "must be a valid JSON object")
        })
    }
}
