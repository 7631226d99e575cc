//! Keeps a mirror pod for each static pod of a node.

use fairlead_access::node::MirrorConsent;
use fairlead_api::{
    codec::Codec,
    decode::weight,
    kinds::{
        POD,
        pod::mirror::{self, MIRROR_ANNOTATION},
    },
    tenancy::STATIC_PODS,
};
use fairlead_objects::{Object, ObjectName};
use fairlead_proto_node::StaticPods;
use fairlead_store::Key;
use fairlead_writer::{Grace, WriteError};
use k8s_openapi::api::core::v1::{Node, Pod, Toleration};
use serde_json::{Value, json};

use super::{Error, Reports};

/// Every node's state has an endpoint for each of them.
const MIRRORS_MAX: usize = 128;
/// The static pods of one report that are read. A refused one takes no slot among the mirrors, but it costs time.
const READ_MAX: usize = 2 * MIRRORS_MAX;

impl Reports {
    /// Removes the node's mirror pods that show none of its static pods or were deleted, and creates the missing ones.
    pub(crate) async fn static_pods(&self, report: &StaticPods) -> Result<(), Error> {
        let pods = report.pods_json.iter().take(READ_MAX);
        let bytes = pods.clone().map(|json| weight::of_json(json)).sum();
        self.check_weight("the list of static pods", bytes)?;
        let mut wanted: Vec<Value> = pods
            .map(|json| self.decode("a static pod", json))
            .collect::<Result<_, _>>()?;
        let mut count = 0;
        for pod in self.mirrors() {
            let metadata = &pod["metadata"];
            let shown = wanted.iter().position(|one| mirror::shows(&pod, one));
            match shown.filter(|_| metadata["deletionTimestamp"].is_null()) {
                Some(index) => {
                    wanted.swap_remove(index);
                    count += 1;
                }
                None => {
                    let (name, uid) = (name_of(&pod), metadata["uid"].as_str());
                    self.done(self.writer.delete(&POD, &name, uid, Grace::Immediate).await)?;
                }
            }
        }
        let node = self.writer.get::<Node>(&ObjectName::cluster(&self.node));
        let Some(node) = node.map_err(|source| self.not_written(source))? else {
            return Ok(());
        };
        for pod in wanted {
            let name = name_of(&pod);
            let is_full = count >= MIRRORS_MAX;
            let created = if is_full {
                Err(format!(
                    "the node has {MIRRORS_MAX} already; remove a static pod"
                ))
            } else {
                self.create_mirror(pod, &node).await
            };
            // A refusal must not end the session: the pod runs all the same, and the agent asks again.
            match created {
                Ok(()) => count += 1,
                Err(why) => {
                    let message = format!("Cannot create the mirror pod {name}: {why}");
                    self.warn_on_node("FailedMirrorPod", message).await;
                }
            }
            if is_full {
                break;
            }
        }
        Ok(())
    }

    fn mirrors(&self) -> Vec<Value> {
        let snapshot = self.writer.store().snapshot();
        let pods = snapshot.range(&Key::prefix(&POD.group, &POD.plural, None), None);
        pods.filter(|pod| pod.index.fields.get("spec.nodeName") == Some(self.node.as_str()))
            .filter_map(|pod| serde_json::from_slice(&pod.value).ok())
            .filter(|pod| mirror::static_uid(pod).is_some())
            .collect()
    }

    async fn create_mirror(&self, mut pod: Value, node: &Node) -> Result<(), String> {
        mirror::check_references(&pod)?;
        let name = name_of(&pod);
        // Otherwise a node could take the name of a StatefulSet's next pod.
        if !name.name.ends_with(&format!("-{}", self.node)) {
            return Err("its name must end with a dash and the node's name".to_owned());
        }
        let remedy = format!(
            "run `kubectl label namespace {} {STATIC_PODS}=true --overwrite`",
            name.namespace
        );
        let mut given = pod.get_mut("metadata").map(Value::take).unwrap_or_default();
        let consent = MirrorConsent::of(&self.writer.store().snapshot(), &name.namespace);
        let dropped_labels = match consent {
            MirrorConsent::Whole => None,
            MirrorConsent::WithoutLabels => given.get_mut("labels").map(Value::take),
            MirrorConsent::Refused => {
                return Err(format!("its namespace takes no static pods; {remedy}"));
            }
        };
        let owner = json!({
            "apiVersion": "v1", "kind": "Node", "name": self.node, "uid": node.uid(), "controller": true,
        });
        let metadata = json!({
            "namespace": given["namespace"], "name": given["name"], "ownerReferences": [owner],
            "labels": given["labels"], "annotations": given["annotations"],
        });
        let mut pod = json!({"metadata": metadata, "spec": pod["spec"]});
        // The control plane's own writes are not validated, but this one is a node's.
        let rules = self.writer.rules().of(&POD);
        (rules.default)(&mut pod);
        if let Some(error) = (rules.validate)(&pod, None).first() {
            return Err(error.to_string());
        }
        let mut pod = Pod::from_value(&pod).map_err(|error| error.to_string())?;
        let uid = given["uid"].as_str().unwrap_or_default().to_owned();
        let annotations = pod.metadata.annotations.get_or_insert_default();
        annotations.insert(MIRROR_ANNOTATION.to_owned(), uid);
        let spec = pod.spec.get_or_insert_default();
        spec.node_name = Some(self.node.clone());
        // No scheduler places a static pod, but its terms would decide where other pods may go.
        spec.affinity = None;
        // An evicted mirror would come back at once.
        spec.tolerations.get_or_insert_default().push(Toleration {
            operator: Some("Exists".to_owned()),
            effect: Some("NoExecute".to_owned()),
            ..Toleration::default()
        });
        match self.writer.create(pod).await {
            Ok(_) if dropped_labels.as_ref().is_some_and(Value::is_object) => {
                let message = format!(
                    "The mirror pod {name} has no labels, so no Service or policy selects it by them; {remedy}, \
                     and delete the mirror pod"
                );
                self.warn_on_node("MirrorPodWithoutLabels", message).await;
                Ok(())
            }
            Ok(_) => Ok(()),
            Err(WriteError::Exists(_)) => Err(clash(self.writer.get(&name).ok().flatten())),
            Err(error) => Err(fairlead_api::error_chain(&error)),
        }
    }
}

/// What to do about the `other` pod that has a mirror's name.
fn clash(other: Option<Pod>) -> String {
    let finalizers = other
        .filter(Object::is_terminating)
        .and_then(|pod| pod.metadata.finalizers);
    match finalizers.filter(|all| !all.is_empty()) {
        Some(all) => format!(
            "the earlier pod of this name waits for its finalizers; remove {}",
            all.join(", ")
        ),
        None => "another pod has this name; delete it, or rename the static pod".to_owned(),
    }
}

/// Whether `uid` is the pod's own, or that of the static pod that it mirrors.
pub(super) fn stands_for(pod: &Pod, uid: &str) -> bool {
    let annotations = pod.metadata.annotations.as_ref();
    let mirrored = annotations.and_then(|all| all.get(MIRROR_ANNOTATION));
    pod.uid() == uid || mirrored.is_some_and(|mirrored| mirrored == uid)
}

fn name_of(pod: &Value) -> ObjectName {
    let text = |key: &str| pod["metadata"][key].as_str().unwrap_or_default();
    ObjectName::new(text("namespace"), text("name"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clash_of_names_has_its_remedy() {
        let held = json!({"finalizers": ["example.com/backup"], "deletionTimestamp": "2026-01-01T00:00:00Z"});
        for (metadata, remedy) in [
            (held, "remove example.com/backup"),
            (
                json!({"finalizers": ["example.com/backup"]}),
                "rename the static pod",
            ),
        ] {
            let said = clash(serde_json::from_value(json!({"metadata": metadata})).ok());
            assert!(said.ends_with(remedy), "{said}");
        }
    }
}
