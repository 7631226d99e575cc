//! What a node may not write, whatever its bindings allow.
//!
//! Source of the rules and messages: `k8s.io/kubernetes/plugin/pkg/admission/noderestriction`.

use std::collections::BTreeSet;

use fairlead_api::status::Status;
use fairlead_registry::Subject;
use fairlead_store::Snapshot;
use serde_json::Value;

use super::{
    LEASE_NAMESPACE,
    references::{decode, is_on, pod, values_at},
};
use crate::Action;

/// The labels of Kubernetes' own domains that a node may set.
const OWN_LABELS: [&str; 11] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
];
/// The domains in which it may set any.
const OWN_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

/// Whether a label of a Node is in the domain that workloads can trust, because only administrators set it.
pub fn is_reserved_label(key: &str) -> bool {
    is_in_domain(key, "node-restriction.kubernetes.io")
}

/// Refuses the writes that their path alone rules out.
///
/// # Errors
/// 403.
pub fn restrict_action(node: &str, action: &Action<'_>, snapshot: &Snapshot) -> Result<(), Status> {
    let Action::Resource(verb, objects) = *action else {
        return Ok(());
    };
    if matches!(verb, "get" | "list" | "watch") {
        return Ok(());
    }
    let name = objects.name;
    // The handler answers 404 for a missing pod.
    let is_own_pod = || {
        !name.is_empty()
            && pod(snapshot, objects.namespace, name).is_none_or(|pod| is_on(pod, node))
    };
    let why = match (objects.group, objects.resource, objects.subresource, verb) {
        ("", "pods", "", "delete" | "deletecollection") if !is_own_pod() => {
            format!("node {node:?} can only delete pods with spec.nodeName set to itself")
        }
        ("", "pods", "eviction", _) if !is_own_pod() => {
            format!("node {node} can only evict pods with spec.nodeName set to itself")
        }
        ("", "pods", "status", _) if !is_own_pod() => foreign_status(node),
        ("", "pods", "", "delete") | ("", "pods", "status" | "eviction", _) => return Ok(()),
        ("", "pods", "", _) => {
            format!("node {node:?} cannot {verb} pods: the control plane writes its mirror pods")
        }
        ("", "pods", other, _) => {
            format!(
                "unexpected pod subresource {other:?}, only 'status' and 'eviction' are allowed"
            )
        }
        ("", "persistentvolumeclaims", "", _) => "may only update PVC status".to_owned(),
        // The name of a new object is in the body.
        (_, _, "", "create") => return Ok(()),
        (group, resource, ..) => {
            match foreign_object(node, group, resource, objects.namespace, name) {
                Some(why) => why,
                None => return Ok(()),
            }
        }
    };
    Err(Status::forbidden(
        objects.group,
        objects.resource,
        name,
        &why,
    ))
}

/// Refuses a create or an update by its content. `old` is null for a create.
///
/// # Errors
/// 403.
pub fn restrict_write(
    node: &str,
    subject: Subject<'_>,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    let Subject { resource, name, .. } = subject;
    let (group, plural) = (resource.group.as_str(), resource.plural.as_str());
    let namespace = subject.namespace.unwrap_or_default();
    let refusal = foreign_object(node, group, plural, namespace, name);
    let refusal = refusal.or_else(|| match (group, plural) {
        ("", "nodes") => node_change(node, old, new),
        ("", "pods") if old["spec"]["nodeName"] != node => Some(foreign_status(node)),
        ("", "pods") if !changed_labels(old, new).is_empty() => Some(format!(
            "node {node:?} cannot update labels through pod status"
        )),
        ("", "persistentvolumeclaims")
            if ["labels", "annotations", "finalizers", "ownerReferences"]
                .iter()
                .any(|field| old["metadata"][field] != new["metadata"][field]) =>
        {
            Some(format!(
                "node {node:?} cannot update the metadata of a claim"
            ))
        }
        _ => None,
    });
    refusal.map_or(Ok(()), |why| Err(resource.forbidden_because(name, &why)))
}

/// Refuses the spec of a TokenRequest unless it asks for a token that a pod of the node mounts.
///
/// # Errors
/// 403.
pub fn restrict_token(
    node: &str,
    account: Subject<'_>,
    spec: &Value,
    snapshot: &Snapshot,
) -> Result<(), Status> {
    let refuse = |why: &str| Err(account.resource.forbidden_because(account.name, why));
    let bound = &spec["boundObjectRef"];
    let name = text(&bound["name"]);
    if bound["apiVersion"] != "v1" || bound["kind"] != "Pod" || name.is_empty() {
        return refuse("node requested token not bound to a pod");
    }
    if text(&bound["uid"]).is_empty() {
        return refuse("node requested token with a pod binding without a uid");
    }
    let pod = pod(snapshot, account.namespace.unwrap_or_default(), name);
    if !pod.is_some_and(|pod| is_on(pod, node)) {
        return refuse("node requested token bound to a pod scheduled on a different node");
    }
    let audience = match values_at(spec, "audiences.*")[..] {
        [] => "",
        [one] => text(one),
        _ => return refuse("node may only request 0 or 1 audiences"),
    };
    let pod = decode(pod);
    let mounted = values_at(
        &pod,
        "spec.volumes.*.projected.sources.*.serviceAccountToken",
    );
    if mounted.iter().any(|one| text(&one["audience"]) == audience) {
        return Ok(());
    }
    refuse(&format!(
        "audience {audience:?} not found in pod spec volume"
    ))
}

fn foreign_status(node: &str) -> String {
    format!("node {node:?} can only update pod status for pods with spec.nodeName set to itself")
}

/// Why a node may not write an object of one of the kinds that are named after nodes.
fn foreign_object(
    node: &str,
    group: &str,
    resource: &str,
    namespace: &str,
    name: &str,
) -> Option<String> {
    Some(match (group, resource) {
        ("coordination.k8s.io", "leases") if namespace != LEASE_NAMESPACE => {
            format!("can only access leases in the {LEASE_NAMESPACE:?} system namespace")
        }
        _ if name == node => return None,
        ("", "nodes") => format!("node {node:?} is not allowed to modify node {name:?}"),
        ("coordination.k8s.io", "leases") => {
            "can only access node lease with the same name as the requesting node".to_owned()
        }
        ("storage.k8s.io", "csinodes") => {
            "can only access CSINode with the same name as the requesting node".to_owned()
        }
        _ => return None,
    })
}

fn node_change(node: &str, old: &Value, new: &Value) -> Option<String> {
    let mut forbidden = changed_labels(old, new);
    forbidden.retain(|key| !is_own_label(key));
    let forbidden = Vec::from_iter(forbidden).join(", ");
    let differs = |path| values_at(old, path) != values_at(new, path);
    let what = if differs("spec.podCIDRs.*") || differs("spec.podCIDR") {
        // Other nodes route these addresses to it.
        "modify podCIDRs".to_owned()
    } else if old.is_null() {
        (!forbidden.is_empty()).then(|| format!("set the following labels: {forbidden}"))?
    } else if differs("spec.taints.*") {
        "modify taints".to_owned()
    } else if differs("metadata.ownerReferences.*") {
        "modify ownerReferences".to_owned()
    } else {
        (!forbidden.is_empty()).then(|| format!("modify labels: {forbidden}"))?
    };
    Some(format!("node {node:?} is not allowed to {what}"))
}

fn changed_labels<'a>(old: &'a Value, new: &'a Value) -> BTreeSet<&'a str> {
    let sides = [old, new].map(|object| &object["metadata"]["labels"]);
    let keys = sides.into_iter().filter_map(Value::as_object).flatten();
    keys.map(|(key, _)| key.as_str())
        .filter(|key| sides[0][key] != sides[1][key])
        .collect()
}

fn is_own_label(key: &str) -> bool {
    OWN_LABELS.contains(&key)
        || OWN_DOMAINS.iter().any(|domain| is_in_domain(key, domain))
        || !(is_in_domain(key, "kubernetes.io") || is_in_domain(key, "k8s.io"))
}

fn is_in_domain(key: &str, domain: &str) -> bool {
    let rest = key
        .split_once('/')
        .and_then(|(own, _)| own.strip_suffix(domain));
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_sets_its_own_labels_and_those_of_other_domains() {
        for (key, expected) in [
            ("disk", true),
            ("example.com/rack", true),
            ("notkubernetes.io/a", true),
            ("kubernetes.io/hostname", true),
            ("a.node.kubernetes.io/b", true),
            ("node-role.kubernetes.io/control-plane", false),
            ("node-restriction.kubernetes.io/a", false),
            ("k8s.io/a", false),
        ] {
            assert_eq!(is_own_label(key), expected, "{key}");
        }
    }

    #[test]
    fn node_changes_a_claims_status_but_not_its_owners() {
        let subject = Subject {
            resource: &fairlead_api::kinds::PERSISTENT_VOLUME_CLAIM,
            namespace: Some("default"),
            name: "data",
        };
        let write = |new: Value| restrict_write("a", subject, &serde_json::json!({}), &new);
        assert_eq!(
            write(serde_json::json!({"status": {"phase": "Bound"}})),
            Ok(())
        );
        let adopted = serde_json::json!({"metadata": {"ownerReferences": [{"uid": "gone"}]}});
        assert_eq!(write(adopted).unwrap_err().code, 403);
    }
}
