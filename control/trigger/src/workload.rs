//! Deployments, StatefulSets and DaemonSets as JSON: the field that an action changes, and the state of a rollout.

use fairlead_api::{
    json::{list, number, object, text},
    trigger::{Step, StepAction},
};
use jiff::Timestamp;
use serde_json::Value;

/// The annotation of `kubectl rollout restart`.
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
const CONTAINERS: [&str; 2] = [
    "/spec/template/spec/containers",
    "/spec/template/spec/initContainers",
];

/// The name of the container that `wanted` means, which may be empty.
pub(crate) fn container(workload: &Value, wanted: &str) -> Result<String, String> {
    match (wanted, list(workload, CONTAINERS[0])) {
        ("", [only]) => Ok(text(only, "/name").to_owned()),
        ("", _) => Err("has several containers: name one in setImage.container".to_owned()),
        _ if image_pointer(workload, wanted).is_some() => Ok(wanted.to_owned()),
        _ => Err(format!("has no container {wanted}")),
    }
}

/// The value that `step` changes. It is empty if it is absent.
pub(crate) fn field<'a>(workload: &'a Value, step: &Step) -> &'a str {
    if step.action == StepAction::Restart {
        let annotations = &workload["spec"]["template"]["metadata"]["annotations"];
        return annotations[RESTARTED_AT].as_str().unwrap_or_default();
    }
    image_pointer(workload, &step.container).map_or("", |pointer| text(workload, &pointer))
}

pub(crate) fn set_field(workload: &mut Value, step: &Step, value: &str) {
    if step.action != StepAction::Restart {
        let pointer = image_pointer(workload, &step.container);
        if let Some(image) = pointer.and_then(|pointer| workload.pointer_mut(&pointer)) {
            *image = value.into();
        }
    } else if let Some(Value::Object(metadata)) =
        object(&mut workload["spec"]["template"], "metadata")
    {
        let annotations = metadata.get("annotations").and_then(Value::as_object);
        let mut annotations = annotations.cloned().unwrap_or_default();
        annotations.insert(RESTARTED_AT.to_owned(), value.into());
        annotations.retain(|key, _| key != RESTARTED_AT || !value.is_empty());
        // The template must be the old one again, or a rollback would replace the old pods too.
        if annotations.is_empty() {
            metadata.remove("annotations");
        } else {
            metadata.insert("annotations".to_owned(), annotations.into());
        }
    }
}

/// The reason why a change of the template would replace no pod.
pub(crate) fn obstacle(workload: &Value) -> Option<&'static str> {
    if workload["spec"]["paused"] == true {
        Some("is paused: resume it with `kubectl rollout resume`")
    } else if workload["spec"]["updateStrategy"]["type"] == "OnDelete" {
        Some("has the update strategy OnDelete: use RollingUpdate")
    } else {
        None
    }
}

/// The thing that the rollout waits for, by the rules of `kubectl rollout status`. `None` if it is complete.
pub(crate) fn waits_for(kind: &str, workload: &Value) -> Option<String> {
    let status = |name: &str| number(workload, &format!("/status/{name}"));
    if status("observedGeneration") < number(workload, "/metadata/generation") {
        return Some("its controller has not seen the change".to_owned());
    }
    let (wanted, updated, available) = match kind {
        "DaemonSet" => (
            status("desiredNumberScheduled"),
            status("updatedNumberScheduled"),
            status("numberAvailable"),
        ),
        _ => (
            number(workload, "/spec/replicas"),
            status("updatedReplicas"),
            status("availableReplicas"),
        ),
    };
    let to_update = wanted - number(workload, "/spec/updateStrategy/rollingUpdate/partition");
    if updated < to_update {
        Some(format!("{updated} of {to_update} pods are updated"))
    } else if kind == "Deployment" && status("replicas") > updated {
        Some(format!("old pods remain: {}", status("replicas") - updated))
    } else {
        (available < wanted).then(|| format!("{available} of {wanted} pods are available"))
    }
}

/// Whether a Deployment has exceeded its progress deadline after `since`. An older verdict is about another template.
pub(crate) fn has_stalled(workload: &Value, since: Timestamp) -> bool {
    list(workload, "/status/conditions").iter().any(|it| {
        let time = text(it, "/lastUpdateTime").parse::<Timestamp>();
        it["reason"] == "ProgressDeadlineExceeded" && time.is_ok_and(|time| time > since)
    })
}

fn image_pointer(workload: &Value, container: &str) -> Option<String> {
    CONTAINERS.into_iter().find_map(|pointer| {
        let index = list(workload, pointer)
            .iter()
            .position(|it| it["name"] == container)?;
        Some(format!("{pointer}/{index}/image"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rollout_is_complete_by_kubectls_rules() {
        let partition =
            json!({"replicas": 3, "updateStrategy": {"rollingUpdate": {"partition": 2}}});
        #[rustfmt::skip]
        let cases = [
            ("Deployment", json!({"replicas": 2}), json!({"replicas": 2, "updatedReplicas": 2, "availableReplicas": 2}), ""),
            ("Deployment", json!({"replicas": 1}), json!({"replicas": 2, "updatedReplicas": 1, "availableReplicas": 1}), "old pods remain: 1"),
            ("Deployment", json!({"replicas": 0}), json!({}), ""),
            ("StatefulSet", partition.clone(), json!({"replicas": 3, "updatedReplicas": 1, "availableReplicas": 3}), ""),
            ("StatefulSet", partition, json!({"replicas": 3, "updatedReplicas": 1, "availableReplicas": 2}), "2 of 3 pods are available"),
            ("DaemonSet", json!({}), json!({"desiredNumberScheduled": 2, "updatedNumberScheduled": 1, "numberAvailable": 2}), "1 of 2 pods are updated"),
        ];
        for (kind, spec, status, expected) in cases {
            let workload = json!({"spec": spec, "status": status});
            assert_eq!(
                waits_for(kind, &workload).unwrap_or_default(),
                expected,
                "{workload}"
            );
        }
    }
}
