//! What the kinds of networks share: checks of ranges and addresses, and cells.

pub(super) mod in_use;
pub(super) mod world;

use std::net::IpAddr;

use fairlead_api::network::{READY, overlap};
use fairlead_api::resource::Column;
use fairlead_api::status::FieldError;
use ipnetwork::IpNetwork;
use serde_json::Value;

use super::columns::{column, joined, list, or_none, text};
use super::located::Located;
use super::part::Part;
use super::validation::{cidr, immutable_fields, ip};

/// Whether the object does what it is for, as its condition says; `Terminating` once it is deleted.
pub(super) const READY_COLUMN: Column = column("Ready", |object, _| {
    if !text(object, "/metadata/deletionTimestamp").is_empty() {
        return "Terminating".into();
    }
    let conditions = list(object, "/status/conditions").iter();
    let mut ready = conditions.filter(|condition| condition["type"] == READY);
    match ready.next() {
        Some(condition) => text(condition, "/status").into(),
        None => "Unknown".into(),
    }
});

/// `a,b`: the texts at a pointer, or `<none>`.
pub(super) fn texts(object: &Value, pointer: &str) -> Value {
    or_none(joined(object, pointer))
}

/// Reads a range; host bits must not be set.
pub(super) fn range(given: &str, field: &str) -> Result<IpNetwork, FieldError> {
    if let Some(error) = cidr(given, field) {
        return Err(error);
    }
    let range: IpNetwork = given.parse().map_err(|_| {
        let rule = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";
        FieldError::invalid(field, given, rule)
    })?;
    if range.ip() == range.network() {
        return Ok(range);
    }
    let rule = format!(
        "host bits are set; did you mean {}/{}?",
        range.network(),
        range.prefix()
    );
    Err(FieldError::invalid(field, given, &rule))
}

/// Reads a list of ranges, each with its path.
pub(super) fn ranges(
    list: &Part<'_, Vec<String>>,
    errors: &mut Vec<FieldError>,
) -> Vec<(String, IpNetwork)> {
    let mut found = Vec::new();
    for item in list.items() {
        match range(item.text(), &item.path) {
            Ok(range) => found.push((item.location.path, range)),
            Err(error) => errors.push(error),
        }
    }
    found
}

/// Reads a list of addresses, each given once.
pub(super) fn addresses(list: &Part<'_, Vec<String>>, errors: &mut Vec<FieldError>) -> Vec<IpAddr> {
    let mut found = Vec::new();
    for item in list.items() {
        match item.text().parse() {
            Ok(address) if found.contains(&address) => errors.push(item.duplicate()),
            Ok(address) => found.push(address),
            Err(_) => errors.extend(ip(item.text(), &item.path)),
        }
    }
    found
}

/// The ranges whose addresses no pod and no Service can have, each with its purpose.
pub(super) fn special_ranges() -> impl Iterator<Item = (IpNetwork, &'static str)> {
    const SPECIAL: [(&str, &str); 7] = [
        ("0.0.0.0/8", "addresses that stand for this machine"),
        ("127.0.0.0/8", "loopback addresses"),
        ("169.254.0.0/16", "link-local addresses"),
        ("224.0.0.0/3", "multicast and reserved addresses"),
        ("::/96", "the loopback address"),
        ("fe80::/10", "link-local addresses"),
        ("ff00::/8", "multicast addresses"),
    ];
    SPECIAL
        .into_iter()
        .map(|(range, what)| (range.parse().expect("written as a range above"), what))
}

/// Refuses ranges for pods that have no space for one, or contain addresses that never are a pod's.
pub(super) fn for_pods(ranges: &[(String, IpNetwork)]) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (field, range) in ranges {
        let prefix_max = if range.is_ipv4() { 30 } else { 126 };
        if range.prefix() > prefix_max {
            let rule = format!("has no room for pods: the prefix may have {prefix_max} bits");
            errors.push(FieldError::invalid(field, range.to_string(), &rule));
        }
        let special = special_ranges().find(|(special, _)| overlap(*special, *range));
        if let Some((special, what)) = special {
            let rule = format!("must not contain {what} ({special})");
            errors.push(FieldError::invalid(field, range.to_string(), &rule));
        }
    }
    errors
}

/// Refuses a change of these fields.
pub(super) fn fixed(new: &Value, old: Option<&Value>, fields: &[Located<'_>]) -> Vec<FieldError> {
    let paths = Vec::from_iter(fields.iter().map(|field| field.path.as_str()));
    immutable_fields(new, old, &paths)
}

/// For tests of kinds: what is said of an object with this spec, after defaults.
#[cfg(test)]
pub(super) fn errors_of(
    resource: &fairlead_api::resource::Resource,
    name: &str,
    spec: &Value,
    old: Option<&Value>,
) -> Vec<String> {
    let completed = |spec: &Value| {
        let object = serde_json::json!({"metadata": {"name": name}, "spec": spec});
        let mut object = (resource.normalize)(&object).expect("of the right type");
        (resource.default)(&mut object);
        object
    };
    let errors = (resource.validate)(&completed(spec), old.map(completed).as_ref());
    errors.iter().map(FieldError::to_string).collect()
}

/// For tests of kinds: each spec with how the errors begin that it gets.
#[cfg(test)]
pub(super) fn check(resource: &fairlead_api::resource::Resource, cases: &[(Value, &[&str])]) {
    for (spec, expected) in cases {
        let errors = errors_of(resource, "a", spec, None);
        assert_eq!(errors.len(), expected.len(), "{spec}: {errors:?}");
        for (error, expected) in errors.iter().zip(*expected) {
            assert!(error.starts_with(expected), "{spec}: {error}");
        }
    }
}
