//! The cache's form of an object. Kubernetes' types are large when decoded: a pod's token volume alone takes 6 KB.

use std::{any::Any, sync::Arc};

use bytes::Bytes;
use fairlead_api::{
    codec::{self, DecodeError},
    object::without_managed_fields,
};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use serde::Deserialize;

use crate::Object;

/// A pod's whole spec, as the JSON that the store holds anyway.
#[derive(Clone, Debug)]
pub struct StoredSpec(pub(crate) Bytes);

impl StoredSpec {
    /// The whole pod.
    pub fn json(&self) -> &Bytes {
        &self.0
    }

    /// With the parts that [`Cache::pods`](crate::Cache::pods) lacks.
    pub fn decode(&self) -> Option<PodSpec> {
        #[derive(Deserialize)]
        struct Partial {
            spec: Option<PodSpec>,
        }
        let pod: Partial = codec::from_slice(&self.0).expect("the cache has decoded it");
        pod.spec
    }
}

/// Decodes a stored object without its `managedFields`, and a pod without what only its node reads.
pub(crate) fn decode<K: Object>(json: &Bytes) -> Result<Arc<K>, DecodeError> {
    let mut object = K::from_json(&without_managed_fields(json))?;
    abridge(&mut object);
    // A decoded list has capacity for at least four items. A copy has no spare capacity.
    Ok(Arc::new(object.clone()))
}

fn abridge(object: &mut dyn Any) {
    let Some(Pod {
        spec: Some(spec), ..
    }) = object.downcast_mut()
    else {
        return;
    };
    if let Some(volumes) = &mut spec.volumes {
        volumes.retain(|volume| {
            volume.config_map.is_none()
                && volume.secret.is_none()
                && volume.downward_api.is_none()
                && volume.projected.is_none()
        });
    }
    let first = spec.init_containers.iter_mut().flatten();
    for container in first.chain(&mut spec.containers) {
        (container.command, container.args) = (None, None);
        (container.env, container.env_from) = (None, None);
        (container.volume_mounts, container.image_pull_policy) = (None, None);
        container.termination_message_path = None;
        container.termination_message_policy = None;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pod_loses_only_what_its_node_reads_and_the_stored_spec_has_it() {
        let claim = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}});
        let container = json!({
            "name": "web", "command": ["a"], "args": ["b"], "env": [{"name": "C"}], "envFrom": [{"prefix": "D"}],
            "ports": [{"containerPort": 80}], "volumeMounts": [{"name": "a", "mountPath": "/a"}],
            "imagePullPolicy": "Never", "terminationMessagePath": "/end", "terminationMessagePolicy": "File",
        });
        let spec = json!({
            "initContainers": [container], "containers": [container],
            "volumes": [
                {"name": "a", "configMap": {"name": "a"}}, {"name": "b", "secret": {}}, claim,
                {"name": "c", "downwardAPI": {}}, {"name": "d", "projected": {}},
            ],
        });
        let json = Bytes::from(json!({"metadata": {"name": "web"}, "spec": spec}).to_string());
        let kept = decode::<Pod>(&json).unwrap();
        let kept = kept.spec.as_ref().unwrap();
        let container = json!({"name": "web", "ports": [{"containerPort": 80}]});
        assert_eq!(
            json!(kept),
            json!({"initContainers": [container], "containers": [container], "volumes": [claim]})
        );
        assert_eq!(kept.containers[0].ports.as_ref().unwrap().capacity(), 1);
        assert_eq!(json!(StoredSpec(json).decode()), spec);
    }
}
