//! Decides whether an object concerns a node: its pods, and the objects that they name.
//!
//! It reads the store for each check. Checks are rare, because agents get their objects through their sessions.

use fairlead_store::{Entry, Key, Snapshot};
use serde_json::Value;

use crate::Objects;

/// Where a pod's spec names objects of its namespace. `*` stands for each item of a list.
const IN_SPEC: [(&str, &str); 9] = [
    ("serviceaccounts", "serviceAccountName"),
    ("secrets", "imagePullSecrets.*.name"),
    ("secrets", "volumes.*.secret.secretName"),
    ("secrets", "volumes.*.projected.sources.*.secret.name"),
    ("secrets", "volumes.*.csi.nodePublishSecretRef.name"),
    ("configmaps", "volumes.*.configMap.name"),
    ("configmaps", "volumes.*.projected.sources.*.configMap.name"),
    (
        "persistentvolumeclaims",
        "volumes.*.persistentVolumeClaim.claimName",
    ),
    ("resourceclaims", "resourceClaims.*.resourceClaimName"),
];
/// The same in each of its containers.
const IN_CONTAINER: [(&str, &str); 4] = [
    ("secrets", "envFrom.*.secretRef.name"),
    ("secrets", "env.*.valueFrom.secretKeyRef.name"),
    ("configmaps", "envFrom.*.configMapRef.name"),
    ("configmaps", "env.*.valueFrom.configMapKeyRef.name"),
];

const CLAIMS: &str = "persistentvolumeclaims";
/// The Secrets of a CSI volume that its node passes to the driver.
const NODE_SECRETS: [&str; 3] = [
    "nodeStageSecretRef",
    "nodePublishSecretRef",
    "nodeExpandSecretRef",
];

pub(super) fn is_related(snapshot: &Snapshot, node: &str, objects: &Objects<'_>) -> bool {
    let Objects {
        namespace, name, ..
    } = *objects;
    let of_cluster = |group, plural| decode(snapshot.get(&Key::object(group, plural, None, name)));
    let is_used = |resource: &str, namespace: &str, name: &str| {
        let pods = snapshot.range(&Key::prefix("", "pods", Some(namespace)), None);
        pods.filter(|pod| is_on(pod, node))
            .map(|pod| decode(Some(pod)))
            // The node itself wrote these pods, so they prove nothing.
            .filter(|pod| fairlead_api::kinds::pod::mirror::static_uid(pod).is_none())
            .any(|pod| {
                names(&pod["spec"], resource, name)
                    || (resource == CLAIMS && generates(&pod, name))
                    || (resource == "resourceclaims" && was_given(&pod, name))
            })
    };
    let is_mounted = |volume: &Value| {
        let claim = &volume["spec"]["claimRef"];
        match (claim["namespace"].as_str(), claim["name"].as_str()) {
            (Some(namespace), Some(name)) => {
                // A released volume still names its former claim, and anybody in the namespace can take that name.
                let key = Key::object("", CLAIMS, Some(namespace), name);
                let is_present = |uid: &str| decode(snapshot.get(&key))["metadata"]["uid"] == uid;
                let uid = claim["uid"].as_str().filter(|uid| !uid.is_empty());
                uid.is_none_or(is_present) && is_used(CLAIMS, namespace, name)
            }
            _ => false,
        }
    };
    match objects.resource.split('/').next().unwrap_or_default() {
        "pods" => pod(snapshot, namespace, name).is_some_and(|pod| is_on(pod, node)),
        "volumeattachments" => {
            of_cluster("storage.k8s.io", "volumeattachments")["spec"]["nodeName"] == node
        }
        "persistentvolumes" => is_mounted(&of_cluster("", "persistentvolumes")),
        "secrets" if !is_used("secrets", namespace, name) => {
            let volumes = snapshot.range(&Key::prefix("", "persistentvolumes", None), None);
            volumes.map(|volume| decode(Some(volume))).any(|volume| {
                let mut secrets = NODE_SECRETS.iter().map(|key| &volume["spec"]["csi"][key]);
                secrets.any(|secret| secret["namespace"] == namespace && secret["name"] == name)
                    && is_mounted(&volume)
            })
        }
        resource => is_used(resource, namespace, name),
    }
}

/// The images that the pods of a node name. Mirror pods do not count, because the node itself wrote them.
pub fn images_of(node: &str, snapshot: &Snapshot) -> Vec<String> {
    const PATHS: [&str; 4] = [
        "spec.initContainers.*.image",
        "spec.containers.*.image",
        "spec.ephemeralContainers.*.image",
        "spec.volumes.*.image.reference",
    ];
    let pods = snapshot.range(&Key::prefix("", "pods", None), None);
    pods.filter(|pod| is_on(pod, node))
        .map(|pod| decode(Some(pod)))
        .filter(|pod| fairlead_api::kinds::pod::mirror::static_uid(pod).is_none())
        .flat_map(|pod| PATHS.map(|path| texts_at(&pod, path)))
        .flatten()
        .collect()
}

pub(super) fn pod<'a>(snapshot: &'a Snapshot, namespace: &str, name: &str) -> Option<&'a Entry> {
    snapshot.get(&Key::object("", "pods", Some(namespace), name))
}

pub(super) fn is_on(pod: &Entry, node: &str) -> bool {
    let fields = &pod.index.fields;
    fields.get("spec.nodeName").is_some_and(|own| own == node)
}

/// Null for an object that is missing or damaged.
pub(super) fn decode(entry: Option<&Entry>) -> Value {
    let object = entry.and_then(|entry| serde_json::from_slice(&entry.value).ok());
    object.unwrap_or_default()
}

/// The values at a path of the form that [`IN_SPEC`] has.
pub(super) fn values_at<'a>(root: &'a Value, path: &str) -> Vec<&'a Value> {
    path.split('.').fold(vec![root], |values, step| {
        let values = values.into_iter();
        match step {
            "*" => values.filter_map(Value::as_array).flatten().collect(),
            member => values.filter_map(|value| value.get(member)).collect(),
        }
    })
}

/// The strings among the [values at](values_at) a path.
pub(super) fn texts_at(root: &Value, path: &str) -> Vec<String> {
    let texts = values_at(root, path).into_iter().filter_map(Value::as_str);
    texts.map(str::to_owned).collect()
}

/// Whether a claim is that of one of the pod's `ephemeral` volumes.
fn generates(pod: &Value, claim: &str) -> bool {
    let own = pod["metadata"]["name"].as_str().unwrap_or_default();
    let volume = claim
        .strip_prefix(own)
        .and_then(|rest| rest.strip_prefix('-'));
    let mut volumes = values_at(pod, "spec.volumes.*").into_iter();
    volume.is_some_and(|name| {
        volumes.any(|volume| volume["name"] == name && !volume["ephemeral"].is_null())
    })
}

/// Whether the control plane has made a ResourceClaim for the pod. A node cannot write these fields.
fn was_given(pod: &Value, claim: &str) -> bool {
    let field_paths = [
        "status.resourceClaimStatuses.*.resourceClaimName",
        "status.extendedResourceClaimStatus.resourceClaimName",
    ];
    let mut given = field_paths
        .into_iter()
        .flat_map(|path| values_at(pod, path));
    given.any(|name| *name == claim)
}

fn names(spec: &Value, resource: &str, name: &str) -> bool {
    let in_any = |root, field_paths: &[(&str, &str)]| {
        let field_paths = field_paths.iter().filter(|(kind, _)| *kind == resource);
        let mut named = field_paths.flat_map(|(_, path)| values_at(root, path));
        named.any(|named| *named == name)
    };
    let lists = ["initContainers.*", "containers.*", "ephemeralContainers.*"];
    let mut containers = lists.into_iter().flat_map(|list| values_at(spec, list));
    in_any(spec, &IN_SPEC) || containers.any(|container| in_any(container, &IN_CONTAINER))
}
