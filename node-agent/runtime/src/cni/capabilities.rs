//! What a chained plugin learns about a pod if its entry declares `capabilities` (CNI's CONVENTIONS.md).

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Map, Value, json};

/// The pod's value for each capability that it has one for.
pub(super) fn values(pod: &Pod, cgroup: &str) -> Map<String, Value> {
    let ports =
        fairlead_podspec::roles(pod).flat_map(|(_, container)| container.ports.iter().flatten());
    let mappings = Vec::from_iter(ports.filter_map(|port| {
        Some(json!({
            "hostPort": port.host_port.filter(|number| *number > 0)?,
            "containerPort": port.container_port,
            "protocol": port.protocol.as_deref().unwrap_or("TCP").to_ascii_lowercase(),
            "hostIP": port.host_ip.as_deref().unwrap_or_default(),
        }))
    }));
    let values = [
        ("cgroupPath", json!(cgroup)),
        (
            "io.kubernetes.cri.pod-annotations",
            json!(pod.metadata.annotations),
        ),
        (
            "portMappings",
            json!((!mappings.is_empty()).then_some(mappings)),
        ),
    ];
    let known = values.into_iter().filter(|(_, value)| !value.is_null());
    known
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

/// Replaces the `capabilities` of a list's entry by their values, in `runtimeConfig`.
pub(super) fn grant(plugin: &mut Value, values: &Map<String, Value>) {
    let declared = plugin
        .as_object_mut()
        .and_then(|plugin| plugin.remove("capabilities"));
    let declared = declared.unwrap_or_default();
    let granted = values.iter().filter(|(name, _)| declared[name] == true);
    let granted = Map::from_iter(granted.map(|(name, value)| (name.clone(), value.clone())));
    if !granted.is_empty() {
        plugin["runtimeConfig"] = granted.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugin_gets_only_what_it_declares_and_the_pod_has() {
        let ports = json!([{"containerPort": 53, "hostPort": 5353, "protocol": "UDP"}, {"containerPort": 80}]);
        let pod = json!({"spec": {"containers": [{"name": "a", "ports": ports}]}});
        let values = values(&serde_json::from_value(pod).unwrap(), "/pod");
        let mapping =
            json!({"hostPort": 5353, "containerPort": 53, "protocol": "udp", "hostIP": ""});
        for (declared, expected) in [
            (
                json!({"portMappings": true, "cgroupPath": false}),
                json!({"runtimeConfig": {"portMappings": [mapping]}}),
            ),
            (
                json!({"cgroupPath": true}),
                json!({"runtimeConfig": {"cgroupPath": "/pod"}}),
            ),
            (
                json!({"mac": true, "io.kubernetes.cri.pod-annotations": true}),
                json!({}),
            ),
            (json!("nonsense"), json!({})),
        ] {
            let mut plugin = json!({"capabilities": declared});
            grant(&mut plugin, &values);
            assert_eq!(plugin, expected, "{declared}");
        }
    }
}
