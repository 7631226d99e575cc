//! `/runningpods`: the pods that have processes on the node, whatever the control plane has stored.

use serde_json::{Value, json};

use crate::Sample;

/// Source: `ToAPIPod` in `k8s.io/kubernetes/pkg/kubelet/container`.
pub(crate) fn pods(sample: &Sample) -> String {
    let items = sample.pods.iter().map(|pod| {
        let location = &pod.location;
        let containers = location.containers.iter();
        let containers = containers.map(|one| json!({"name": one.name, "image": one.image}));
        json!({
            "metadata": {"name": location.name, "namespace": location.namespace, "uid": location.uid},
            "spec": {"containers": Value::from_iter(containers)},
        })
    });
    json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": Value::from_iter(items)})
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ContainerLocation, PodLocation, PodSample};

    #[test]
    fn list_names_pods_and_their_running_containers() {
        let location = PodLocation {
            namespace: "shop".to_owned(),
            name: "web".to_owned(),
            uid: "u1".to_owned(),
            containers: vec![ContainerLocation {
                name: "main".to_owned(),
                image: "nginx:1".to_owned(),
                ..ContainerLocation::default()
            }],
            ..PodLocation::default()
        };
        let mut sample = Sample::default();
        sample.pods.push(PodSample {
            location: location.into(),
            ..PodSample::default()
        });
        let list: Value = serde_json::from_str(&pods(&sample)).unwrap();
        assert_eq!(list["kind"], "PodList");
        assert_eq!(
            list["items"],
            json!([{
                "metadata": {"name": "web", "namespace": "shop", "uid": "u1"},
                "spec": {"containers": [{"name": "main", "image": "nginx:1"}]},
            }])
        );
    }
}
