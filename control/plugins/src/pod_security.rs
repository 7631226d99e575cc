//! PodSecurity: holds pods to the level of the Pod Security Standards that their namespace's labels name.
//!
//! Source: `k8s.io/pod-security-admission`, for the rules and their messages.

mod baseline;
mod finding;
mod policy;
mod restricted;

use std::collections::BTreeMap;

use fairlead_api::{metadata, status::Status};
use serde_json::Value;

use self::{
    finding::Finding,
    policy::{LABEL_PREFIX, Level, Policy, Standard},
};
use crate::{
    Remarks, Write, movers, pod,
    write::{Kind, decode},
};

/// How many existing pods are checked when a namespace's level changes.
const EXISTING_PODS_MAX: usize = 3000;

pub(crate) fn validate(write: &Write<'_>, object: &Value) -> Result<Remarks, Status> {
    match write.kind() {
        ("", "namespaces") => validate_namespace(write, object),
        ("", "pods") if movers::is_genuine(object) => Ok(Remarks::default()),
        // An update that keeps the images runs no new code, so a pod that predates the level can still be changed.
        ("", "pods")
            if write
                .old
                .is_some_and(|old| pod::images(old).eq(pod::images(object))) =>
        {
            Ok(Remarks::default())
        }
        ("", "pods") => {
            let policy = policy_of(write);
            if let Some(violation) = violation(policy.enforce, object) {
                return Err(write.forbidden(object, &format!("violates {violation}")));
            }
            let mut remarks = remarks(&policy, object);
            let enforced = (
                format!("{LABEL_PREFIX}enforce-policy"),
                policy.enforce.to_string(),
            );
            remarks.audit_annotations.push(enforced);
            Ok(remarks)
        }
        kind => {
            let template = template_pointer(kind).and_then(|at| object.pointer(at));
            Ok(template.map_or_else(Remarks::default, |template| {
                remarks(&policy_of(write), template)
            }))
        }
    }
}

fn template_pointer(kind: Kind<'_>) -> Option<&'static str> {
    match kind {
        ("", "podtemplates") => Some("/template"),
        ("", "replicationcontrollers")
        | ("apps", "daemonsets" | "deployments" | "replicasets" | "statefulsets")
        | ("batch", "jobs") => Some("/spec/template"),
        ("batch", "cronjobs") => Some("/spec/jobTemplate/spec/template"),
        _ => None,
    }
}

fn policy_of(write: &Write<'_>) -> Policy {
    let namespace = write.get(
        ("", "namespaces"),
        None,
        write.namespace.unwrap_or_default(),
    );
    Policy::of(&namespace.unwrap_or_default())
}

fn remarks(policy: &Policy, pod: &Value) -> Remarks {
    let told = |standard| Some(format!("would violate {}", violation(standard, pod)?));
    let audited = told(policy.audit).map(|why| (format!("{LABEL_PREFIX}audit-violations"), why));
    Remarks {
        warnings: Vec::from_iter(told(policy.warn)),
        audit_annotations: Vec::from_iter(audited),
    }
}

/// `PodSecurity "baseline:latest": host namespaces (hostPID=true)`.
fn violation(standard: Standard, pod: &Value) -> Option<String> {
    let findings = findings(standard, pod).into_iter();
    let told: Vec<_> = findings
        .map(|found| format!("{} ({})", found.reason, found.detail))
        .collect();
    (!told.is_empty()).then(|| format!("PodSecurity \"{standard}\": {}", told.join(", ")))
}

fn findings(standard: Standard, pod: &Value) -> Vec<Finding> {
    let mut found = Vec::new();
    if standard.level >= Level::Baseline {
        found.extend(baseline::check(standard, pod));
    }
    if standard.level == Level::Restricted {
        found.extend(restricted::check(standard, pod));
    }
    found
}

/// Refuses new malformed labels, and warns of the pods that a stricter level would not admit.
fn validate_namespace(write: &Write<'_>, namespace: &Value) -> Result<Remarks, Status> {
    let (new, old) = (Policy::of(namespace), write.old.map(Policy::of));
    if !new.errors.is_empty() && old.as_ref().is_none_or(|old| old.errors != new.errors) {
        return Err(write.resource.invalid(write.name, new.errors));
    }
    let mut remarks = Remarks::default();
    if old.is_some_and(|old| new.enforce.may_be_stricter_than(old.enforce)) {
        remarks.warnings = existing_violations(write, new.enforce);
    }
    Ok(remarks)
}

fn existing_violations(write: &Write<'_>, standard: Standard) -> Vec<String> {
    let namespace = write.name;
    let mut pods = write.state.objects("", "pods", Some(namespace));
    // For each list of reasons: the first pod that has it, and how many others do.
    let mut groups: BTreeMap<String, (String, usize)> = BTreeMap::new();
    for pod in pods.by_ref().take(EXISTING_PODS_MAX).filter_map(decode) {
        let reasons: Vec<_> = findings(standard, &pod)
            .iter()
            .map(|found| found.reason)
            .collect();
        if !reasons.is_empty() && !movers::is_genuine(&pod) {
            groups
                .entry(reasons.join(", "))
                .and_modify(|(_, others)| *others += 1)
                .or_insert_with(|| (metadata::name(&pod).to_owned(), 0));
        }
    }
    let mut warnings = Vec::new();
    let total = EXISTING_PODS_MAX + pods.count();
    if total > EXISTING_PODS_MAX {
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {EXISTING_PODS_MAX} of {total} existing pods"
        ));
    }
    if !groups.is_empty() {
        warnings.push(format!(
            "existing pods in namespace {namespace:?} violate the new PodSecurity enforce level \"{standard}\""
        ));
    }
    let first = warnings.len();
    warnings.extend(
        groups
            .into_iter()
            .map(|(reasons, (pod, others))| match others {
                0 => format!("{pod}: {reasons}"),
                1 => format!("{pod} (and 1 other pod): {reasons}"),
                _ => format!("{pod} (and {others} other pods): {reasons}"),
            }),
    );
    warnings[first..].sort_unstable();
    warnings
}

#[cfg(test)]
mod tests;
