//! Describes a pod's workload for flow history.

use bytes::Bytes;
use fairlead_api::tenancy::TENANT;
use fairlead_proto_node::Endpoint;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{group::Group, labels::Labels};

/// Labels that controllers set, and that differ between a workload's pods, revisions or runs; and the label that
/// repeats a namespace's name.
const LEFT_OUT: [&str; 11] = [
    "apps.kubernetes.io/pod-index",
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-completion-index",
    "batch.kubernetes.io/job-name",
    "controller-revision-hash",
    "controller-uid",
    "job-name",
    "kubernetes.io/metadata.name",
    "pod-template-generation",
    "pod-template-hash",
    "statefulset.kubernetes.io/pod-name",
];

/// Every node gets the text of every pod, so each of its three parts has this limit.
const PART_BYTES_MAX: usize = 1024;

/// The `workload` of an endpoint in `group` that `owner` runs.
pub(super) fn describe(group: &Group, owner: &str) -> Bytes {
    let [own, of_namespace] = [&group.labels, &group.namespace_labels].map(label_text);
    let owner = if owner.len() > PART_BYTES_MAX {
        ""
    } else {
        owner
    };
    Bytes::from(format!("{own} {of_namespace} {owner}"))
}

/// The name that flow history gives to the endpoint with this namespace and name.
pub(crate) fn recorded_name((_, name): &(String, String), endpoint: &Endpoint) -> String {
    match String::from_utf8_lossy(&endpoint.workload)
        .splitn(3, ' ')
        .nth(2)
    {
        Some("") | None => format!("pod/{name}"),
        Some(owner) => owner.to_owned(),
    }
}

/// `KIND/NAME` of the pod's controller, or of the Deployment or CronJob behind that. Empty without one.
///
/// The pod alone decides, so that an endpoint never changes with another object.
pub(super) fn name_of(pod: &ObjectMeta) -> String {
    let mut owners = pod.owner_references.iter().flatten();
    let Some(owner) = owners.find(|owner| owner.controller == Some(true)) else {
        return String::new();
    };
    let hash = (pod.labels.as_ref()).and_then(|labels| labels.get("pod-template-hash"));
    // A CronJob names its Jobs by the minutes since 1970.
    let is_minute = |text: &str| text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_digit());
    match (owner.kind.as_str(), owner.name.rsplit_once('-')) {
        ("ReplicaSet", Some((name, end))) if hash.is_some_and(|hash| hash == end) => {
            format!("deployment/{name}")
        }
        ("Job", Some((name, end))) if is_minute(end) => format!("cronjob/{name}"),
        // A mirror pod belongs to its Node.
        ("Node", _) => String::new(),
        (kind, _) => format!("{}/{}", kind.to_lowercase(), owner.name),
    }
}

/// The labels that last, as `a=b,c=d`. Those that do not fit are left out, except for the one by which nodes give a
/// tenant its own source ports.
fn label_text(labels: &Labels) -> String {
    let kept = (labels.iter()).filter(|(key, _)| !LEFT_OUT.contains(&key.as_str()));
    let mut kept = Vec::from_iter(kept);
    // The node's export of flows depends on this label, so it must fit.
    kept.sort_by_key(|(key, _)| key.as_str() != TENANT);
    let mut text = String::new();
    for (key, value) in kept {
        let comma = if text.is_empty() { "" } else { "," };
        let bytes = text.len() + comma.len() + key.len() + "=".len() + value.len();
        if bytes <= PART_BYTES_MAX || key == TENANT {
            text.extend([comma, key.as_str(), "=", value.as_str()]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

    use super::*;

    #[test]
    fn workload_outlasts_revisions_and_runs() {
        let labels = [("app", "web"), ("pod-template-hash", "7d9"), ("tier", "")];
        let labels = Labels::from(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let group = Group {
            labels: labels.clone(),
            ..Group::default()
        };
        assert_eq!(describe(&group, "job/a"), "app=web,tier=  job/a");
        for (kind, name, expected) in [
            ("ReplicaSet", "my-web-7d9", "deployment/my-web"),
            ("ReplicaSet", "my-web", "replicaset/my-web"),
            ("Job", "report-29975520", "cronjob/report"),
            ("Job", "migrate-2", "job/migrate-2"),
            ("StatefulSet", "db", "statefulset/db"),
            ("Node", "n1", ""),
        ] {
            let pod = ObjectMeta {
                labels: Some(labels.clone()),
                owner_references: Some(vec![OwnerReference {
                    kind: kind.to_owned(),
                    name: name.to_owned(),
                    controller: Some(true),
                    ..OwnerReference::default()
                }]),
                ..ObjectMeta::default()
            };
            assert_eq!(name_of(&pod), expected);
        }
        assert_eq!(name_of(&ObjectMeta::default()), "");
    }

    #[test]
    fn label_of_a_tenant_always_fits() {
        let keys = (0..1_000)
            .map(|number| format!("a{number}"))
            .chain([TENANT.to_owned()]);
        let labels: Labels = keys.map(|key| (key, "true".to_owned())).collect();
        assert!(label_text(&labels).starts_with("fairlead.io/tenant=true,a0="));
    }

    #[test]
    fn text_is_short_whatever_the_pod_has() {
        let many = (0..10_000).map(|number| (format!("k{number:04}"), "v".to_owned()));
        let group = Group {
            labels: many.collect(),
            ..Group::default()
        };
        let text = describe(&group, &"x".repeat(10_000));
        assert!(text.starts_with(b"k0000=v,k0001=v") && text.ends_with(b"=v  "));
        assert!(text.len() <= PART_BYTES_MAX + 2);
    }
}
