//! The Jobs of runs.

use fairlead_api::{
    json::{list, text},
    names::dns_1123_label,
    trigger::{Run, Step, Trigger},
};
use fairlead_objects::Object;
use fairlead_oci::Digest;
use k8s_openapi::{
    Resource,
    api::{
        batch::v1::{Job, JobTemplateSpec},
        core::v1::EnvVar,
    },
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use serde_json::Value;

/// The name of the Job for a run's next action. A new leader derives the same name, and so makes no second Job. The
/// uid keeps it apart from the Jobs of a deleted Trigger.
pub(crate) fn name(trigger: &Trigger, run: &Run) -> String {
    let uid: String = trigger.uid().chars().take(5).collect();
    format!(
        "{}-{uid}-{}-{}",
        trigger.object_name().name,
        run.number,
        run.steps.len() + 1
    )
}

pub(crate) fn build(trigger: &Trigger, run: &Run, step: &Step, template: &JobTemplateSpec) -> Job {
    let trigger_name = trigger.object_name().name;
    let variables = [
        ("TRIGGER_NAME", trigger_name.clone()),
        ("TRIGGER_RUN", run.number.to_string()),
        ("TRIGGER_COMMIT", run.values.commit.clone()),
        ("TRIGGER_BRANCH", run.values.branch.clone()),
        ("TRIGGER_TAG", run.values.tag.clone()),
        ("TRIGGER_DIGEST", run.values.digest.clone()),
    ];
    let variables = variables.map(|(name, value)| EnvVar {
        name: name.to_owned(),
        value: (!value.is_empty()).then_some(value),
        value_from: None,
    });
    let mut spec = template.spec.clone().unwrap_or_default();
    spec.active_deadline_seconds = Some(step.timeout_seconds.into());
    if let Some(pod) = &mut spec.template.spec {
        for container in pod
            .init_containers
            .iter_mut()
            .flatten()
            .chain(&mut pod.containers)
        {
            // They come first, so that the template's variables can refer to them.
            let own = container.env.take().unwrap_or_default();
            let given = variables
                .iter()
                .filter(|it| own.iter().all(|own| own.name != it.name));
            container.env = Some(given.chain(&own).cloned().collect());
        }
    }
    let owner = OwnerReference {
        api_version: Trigger::API_VERSION.to_owned(),
        kind: Trigger::KIND.to_owned(),
        name: trigger_name,
        uid: trigger.uid().to_owned(),
        controller: Some(true),
        block_owner_deletion: None,
    };
    let given = template.metadata.clone().unwrap_or_default();
    Job {
        metadata: ObjectMeta {
            name: Some(step.name.clone()),
            namespace: trigger.metadata.namespace.clone(),
            labels: given.labels,
            annotations: given.annotations,
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        spec: Some(spec),
        status: None,
    }
}

pub(crate) fn is_owned(object: &Value, owner_uid: &str) -> bool {
    let mut owners = list(object, "/metadata/ownerReferences").iter();
    owners.any(|owner| owner["uid"] == owner_uid)
}

/// `None` while it runs.
pub(crate) fn outcome(job: &Value) -> Option<Result<(), &str>> {
    let conditions = list(job, "/status/conditions").iter();
    conditions
        .filter(|it| it["status"] == "True")
        .find_map(|it| match text(it, "/type") {
            "Complete" => Some(Ok(())),
            "Failed" => Some(Err(text(it, "/message"))),
            _ => None,
        })
}

/// Finds the newest pod with a failed container, and describes the container that failed first. Deleted pods do not
/// count, because their logs are soon gone.
pub(crate) fn failed_container(pods: &[Value]) -> Option<String> {
    let (pod, container) = pods
        .iter()
        .filter(|pod| text(pod, "/metadata/deletionTimestamp").is_empty())
        .filter_map(|pod| Some((pod, first_failure(pod)?)))
        .max_by_key(|&(pod, _)| text(pod, "/metadata/creationTimestamp"))?;
    let (namespace, pod) = (
        text(pod, "/metadata/namespace"),
        text(pod, "/metadata/name"),
    );
    let (name, code) = (text(container, "/name"), exit_code(container));
    let reason = match text(container, "/state/terminated/reason") {
        "" => String::new(),
        reason => format!(" ({reason})"),
    };
    Some(format!(
        "container {name} exited with code {code}{reason}: see `kubectl logs -n {namespace} {pod} -c {name}`"
    ))
}

/// Sidecars are killed after a failure, and so end with an error too.
fn first_failure(pod: &Value) -> Option<&Value> {
    let init = list(pod, "/status/initContainerStatuses");
    let containers = list(pod, "/status/containerStatuses").iter().chain(init);
    // The node writes the name, which becomes part of a command to paste.
    containers
        .filter(|it| exit_code(it) != 0 && dns_1123_label(text(it, "/name")).is_none())
        .min_by_key(|&it| text(it, "/state/terminated/finishedAt"))
}

/// 0 unless the container has ended with an error.
fn exit_code(container: &Value) -> i64 {
    let code = &container["state"]["terminated"]["exitCode"];
    code.as_i64().unwrap_or(0)
}

/// The digest that a container has left as its termination message, in a pod that succeeded.
pub(crate) fn reported_digest(pods: &[Value]) -> Option<Digest> {
    let succeeded = pods
        .iter()
        .filter(|pod| pod["status"]["phase"] == "Succeeded");
    let containers = succeeded.flat_map(|pod| {
        let init = list(pod, "/status/initContainerStatuses");
        list(pod, "/status/containerStatuses").iter().chain(init)
    });
    let mut messages = containers.map(|it| text(it, "/state/terminated/message"));
    messages.find_map(|message| message.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn command_names_only_a_possible_container() {
        for (name, is_named) in [("app", true), ("app -v", false)] {
            let container = json!({"name": name, "state": {"terminated": {"exitCode": 1}}});
            let pod = json!({"status": {"containerStatuses": [container]}});
            assert_eq!(failed_container(&[pod]).is_some(), is_named, "{name}");
        }
    }
}
