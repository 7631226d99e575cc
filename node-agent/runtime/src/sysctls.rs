//! The sysctls of a pod's namespaces.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;

/// As with containerd 2, every user may bind low ports and ping in a pod's own network.
const OF_NETWORK: [(&str, &str); 2] = [
    ("net.ipv4.ip_unprivileged_port_start", "0"),
    ("net.ipv4.ping_group_range", "0 2147483647"),
];

/// Those that the pod sets, and the defaults that it leaves alone.
pub fn sysctls(pod: &Pod) -> BTreeMap<String, String> {
    let spec = pod.spec.as_ref();
    let own = spec.and_then(|spec| spec.security_context.as_ref()?.sysctls.as_ref());
    let own = own.into_iter().flatten();
    let mut all = BTreeMap::from_iter(own.map(|one| (one.name.clone(), one.value.clone())));
    if spec.is_none_or(|spec| spec.host_network != Some(true)) {
        for (name, value) in OF_NETWORK {
            if !all.keys().any(|own| own.replace('/', ".") == name) {
                all.insert(name.to_owned(), value.to_owned());
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn defaults_yield_to_the_pod_and_spare_the_nodes_network() {
        let of = |spec: Value| {
            json!(sysctls(
                &serde_json::from_value(json!({"spec": spec})).unwrap()
            ))
        };
        assert_eq!(of(json!({"hostNetwork": true})), json!({}));
        let own = json!({"name": "net/ipv4/ping_group_range", "value": "1 0"});
        assert_eq!(
            of(json!({"securityContext": {"sysctls": [own]}})),
            json!({"net.ipv4.ip_unprivileged_port_start": "0", "net/ipv4/ping_group_range": "1 0"})
        );
    }
}
