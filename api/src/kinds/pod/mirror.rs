//! Static pods, which a node runs from its own files, and the mirror pods that show them in the API.

use serde_json::Value;

use crate::json::{list, text};
use crate::resource::Admission;
use crate::state::Record;
use crate::status::{FieldError, Status};

/// On a mirror pod, the uid of its static pod. That uid is a hash of the file's content.
pub const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";
/// On both pods, the same hash.
pub const HASH_ANNOTATION: &str = "kubernetes.io/config.hash";
/// On both pods, `file`.
pub const SOURCE_ANNOTATION: &str = "kubernetes.io/config.source";

/// The members of a spec, at any depth, that would give the pod's node an object of the API.
const REFERENCES: [&str; 15] = [
    "clusterTrustBundle",
    "configMap",
    "configMapKeyRef",
    "configMapRef",
    "csi",
    "ephemeral",
    "imagePullSecrets",
    "persistentVolumeClaim",
    "podCertificate",
    "secret",
    "secretKeyRef",
    "secretRef",
    "serviceAccount",
    "serviceAccountName",
    "serviceAccountToken",
];

/// The uid of the static pod that `pod` mirrors, if it is a mirror pod.
pub fn static_uid(pod: &Value) -> Option<&str> {
    let owners = list(pod, "/metadata/ownerReferences");
    annotation(pod).filter(|_| owners.iter().any(|owner| text(owner, "/kind") == "Node"))
}

/// Whether `pod` is the mirror of `static_pod`. The uid alone proves nothing: anybody can compute it.
pub fn shows(pod: &Value, static_pod: &Value) -> bool {
    let is_equal = |field: &str| pod["metadata"][field] == static_pod["metadata"][field];
    static_uid(pod).is_some_and(|uid| static_pod["metadata"]["uid"] == uid)
        && is_equal("namespace")
        && is_equal("name")
}

/// No client creates a mirror. The control plane's own writes do not pass this hook.
pub(super) fn admit(admission: &Admission<'_>, pod: &mut Value) -> Result<Vec<Record>, Status> {
    match refusal(pod, "metadata").filter(|_| admission.old.is_none()) {
        Some(error) => Err(admission.invalid(vec![error])),
        None => Ok(Vec::new()),
    }
}

/// Refuses the annotation on a pod or a pod template, whose metadata has the path `at`.
pub(in crate::kinds) fn refusal(object: &Value, at: &str) -> Option<FieldError> {
    let why = "only the control plane creates mirror pods; remove this annotation";
    annotation(object)
        .map(|_| FieldError::forbidden(format!("{at}.annotations[{MIRROR_ANNOTATION}]"), why))
}

/// A pod can neither become a mirror nor stop being one: its node would remove it, or run it twice.
pub(super) fn update(new: &Value, old: &Value) -> Option<FieldError> {
    let field = format!("metadata.annotations[{MIRROR_ANNOTATION}]");
    let why = "may not add, change or remove mirror pod annotation";
    let is_added = annotation(new).is_some() && annotation(new) != annotation(old);
    (is_added || static_uid(new) != static_uid(old)).then(|| FieldError::forbidden(field, why))
}

/// Checks that a static pod refers to no object. Otherwise a node could read any Secret by naming it.
///
/// # Errors
/// The first such field.
pub fn check_references(pod: &Value) -> Result<(), String> {
    match reference(&pod["spec"]) {
        Some(path) => Err(format!(
            "spec{path}: Forbidden: a static pod cannot refer to objects of the API"
        )),
        None => Ok(()),
    }
}

fn annotation(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][MIRROR_ANNOTATION].as_str()
}

fn reference(value: &Value) -> Option<String> {
    match value {
        Value::Object(members) => members.iter().find_map(|(key, member)| {
            let below = match key.as_str() {
                // Its keys are labels, not fields.
                "nodeSelector" | "matchLabels" => None,
                // Every pod has this account. A mirror pod gets no token for it.
                "serviceAccount" | "serviceAccountName" if member == "default" => None,
                name if REFERENCES.contains(&name) => (!member.is_null()).then(String::new),
                _ => reference(member),
            };
            Some(format!(".{key}{}", below?))
        }),
        Value::Array(items) => (0..)
            .zip(items)
            .find_map(|(index, item)| Some(format!("[{index}]{}", reference(item)?))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reference_is_named_by_its_path() {
        let variable = json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": "s"}}});
        for (spec, expected) in [
            (json!({"nodeSelector": {"secret": "yes"}}), None),
            (
                json!({"serviceAccountName": "a"}),
                Some("spec.serviceAccountName"),
            ),
            (
                json!({"containers": [{}, {"env": [variable]}]}),
                Some("spec.containers[1].env[0].valueFrom.secretKeyRef"),
            ),
        ] {
            let error = check_references(&json!({"spec": spec})).err();
            assert_eq!(
                error.as_deref().and_then(|text| text.split(':').next()),
                expected
            );
        }
    }
}
