//! Limits on the total resources of a namespace.
//!
//! Source: `ValidateResourceQuota` in `k8s.io/kubernetes/pkg/apis/core/validation`.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::footprint::amounts;
use fairlead_api::names;
use fairlead_api::resource::{Column, Definition, Resource, Subresource};
use fairlead_api::status::FieldError;
use k8s_openapi::api::core::v1::ResourceQuota;
use serde_json::Value;

use super::columns::{AGE, NAME, column, list, text};
use super::definition::{Builtin, builtin};
use super::resource_names::{is_standard_for_quota, quota_name, resource_list};
use super::validation::{IMMUTABLE, metadata};

/// The kind ResourceQuota.
pub static RESOURCE_QUOTA: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        short_names: vec!["quota".into()],
        subresources: vec![Subresource::Status],
        columns: COLUMNS.to_vec(),
        validate: Box::new(validate),
        responds_to_delete_with_object: true,
        ..builtin::<ResourceQuota>()
    })
});

/// Scopes that a pod is either in or not. The other scopes have values.
const BOOLEAN_SCOPES: [&str; 5] = [
    "BestEffort",
    "NotBestEffort",
    "Terminating",
    "NotTerminating",
    "CrossNamespacePodAffinity",
];

const COLUMNS: &[Column] = &[
    NAME,
    column("Request", |quota, _| {
        usage(quota, |name| !name.starts_with("limits."))
    }),
    column("Limit", |quota, _| {
        usage(quota, |name| name.starts_with("limits."))
    }),
    AGE,
];

/// `cpu: 1/4, pods: 2/10`.
fn usage(quota: &Value, is_shown: fn(&str) -> bool) -> Value {
    let status = &quota["status"];
    let hard: BTreeMap<_, _> = amounts(&status["hard"])
        .filter(|(name, _)| is_shown(name))
        .collect();
    let cells = hard.into_iter().map(|(name, hard)| {
        let used = status["used"][name].as_str().unwrap_or("0");
        format!("{name}: {used}/{hard}")
    });
    cells.collect::<Vec<_>>().join(", ").into()
}

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    for (part, key) in [("spec", "hard"), ("status", "hard"), ("status", "used")] {
        errors.extend(resource_list(
            &new[part][key],
            &format!("{part}.{key}"),
            quota_name,
        ));
    }
    let spec = &new["spec"];
    let invalid_scopes = |rule| FieldError::invalid("spec.scopes", spec["scopes"].clone(), rule);
    let listed = scopes(new);
    errors.extend(
        listed
            .iter()
            .filter_map(|scope| scope_rule(scope, spec))
            .map(invalid_scopes),
    );
    errors.extend(conflict(&listed).map(invalid_scopes));
    errors.extend(scope_selector(spec));
    if old.is_some_and(|old| scopes(old) != listed) {
        errors.push(invalid_scopes(IMMUTABLE));
    }
    errors
}

fn scopes(quota: &Value) -> BTreeSet<&str> {
    list(quota, "/spec/scopes")
        .iter()
        .filter_map(Value::as_str)
        .collect()
}

/// Returns the broken rule if a scope is unknown or cannot count one of the quota's resources.
fn scope_rule(scope: &str, spec: &Value) -> Option<&'static str> {
    let counted: &[&str] = match scope {
        "BestEffort" => &["pods"],
        "VolumeAttributesClass" => &["persistentvolumeclaims", "requests.storage"],
        _ if scope == "PriorityClass" || BOOLEAN_SCOPES.contains(&scope) => &[
            "pods",
            "cpu",
            "memory",
            "requests.cpu",
            "requests.memory",
            "limits.cpu",
            "limits.memory",
        ],
        _ => return Some("unsupported scope"),
    };
    amounts(&spec["hard"])
        .any(|(name, _)| is_standard_for_quota(name) && !counted.contains(&name))
        .then_some("unsupported scope applied to resource")
}

fn conflict(scopes: &BTreeSet<&str>) -> Option<&'static str> {
    let mut negated = scopes.iter().filter_map(|scope| scope.strip_prefix("Not"));
    negated
        .any(|scope| scopes.contains(scope))
        .then_some("conflicting scopes")
}

fn scope_selector(spec: &Value) -> Vec<FieldError> {
    const AT: &str = "spec.scopeSelector.matchExpressions";
    let field = |name: &str| format!("{AT}.{name}");
    let mut errors = Vec::new();
    let mut selected = BTreeSet::new();
    for expression in list(spec, "/scopeSelector/matchExpressions") {
        let (scope, operator) = (
            text(expression, "/scopeName"),
            text(expression, "/operator"),
        );
        selected.insert(scope);
        if let Some(rule) = scope_rule(scope, spec) {
            errors.push(FieldError::invalid(field("scopeName"), scope, rule));
        }
        if BOOLEAN_SCOPES.contains(&scope) && operator != "Exists" {
            let rule = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, \
                        ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, \
                        ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
            errors.push(FieldError::invalid(field("operator"), operator, rule));
        }
        let values = list(expression, "/values");
        match operator {
            "In" | "NotIn" if values.is_empty() => {
                let rule = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
                errors.push(FieldError::required(field("values"), rule));
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                let rule = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
                errors.push(FieldError::invalid(field("values"), values, rule));
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            _ => errors.push(FieldError::invalid(
                field("operator"),
                operator,
                "not a valid selector operator",
            )),
        }
    }
    errors.extend(
        conflict(&selected).map(|rule| FieldError::invalid(AT, spec["scopes"].clone(), rule)),
    );
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::fixture::Sample;

    fn sample() -> Sample<'static> {
        let fields = json!({
            "spec": {"hard": {"pods": 10, "limits.cpu": 0.5, "count/jobs.batch": "3"}},
            "status": {"hard": {"pods": "10", "cpu": "1", "limits.cpu": "2000m"}, "used": {"pods": "2"}},
        });
        Sample::new(&RESOURCE_QUOTA, fields)
    }

    #[test]
    fn valid_object_has_its_cells() {
        assert_eq!(
            sample().cells(),
            json!(["x", "cpu: 0/1, pods: 2/10", "limits.cpu: 0/2"])
        );
    }

    #[test]
    fn invalid_fields_are_refused() {
        for (patch, expected) in [
            (
                json!({"spec": {"hard": {"storage": "1"}}}),
                "must be a standard resource for quota",
            ),
            (
                json!({"spec": {"hard": {"pods": "1.5"}}}),
                r#"spec.hard[pods]: Invalid value: "1500m": must be an integer"#,
            ),
            (
                json!({"status": {"used": {"cpu": "-1"}}}),
                "status.used[cpu]: Invalid value",
            ),
            (json!({"spec": {"scopes": ["Some"]}}), "unsupported scope"),
            (
                json!({"spec": {"scopes": ["BestEffort"]}}),
                "unsupported scope applied to resource",
            ),
            (
                json!({"spec": {"scopes": ["Terminating", "NotTerminating"]}}),
                "conflicting scopes",
            ),
            (
                json!({"spec": {"scopeSelector": {"matchExpressions": [
                    {"scopeName": "PriorityClass", "operator": "In"},
                ]}}}),
                "matchExpressions.values: Required value",
            ),
        ] {
            sample().refuses(patch, expected);
        }
    }

    #[test]
    fn update_cannot_change_immutable_fields() {
        let patch = json!({"spec": {"scopes": ["Terminating"], "hard": {"pods": "5"}}});
        assert_eq!(sample().refused_changes(patch), ["spec.scopes"]);
    }
}
