//! The members and nodes as scrape targets.

use std::net::SocketAddr;

use fairlead_objects::{Cache, ObjectName};
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

use crate::objects::{list, text};

/// The response to Prometheus' [HTTP service discovery](https://prometheus.io/docs/prometheus/latest/http_sd/). It lists
/// the members of the Service `kubernetes`, and every node that has kubelet's port, even if it is not ready.
/// `None` until the cache has that Service's endpoints.
pub fn targets(cache: &Cache) -> Option<Value> {
    let members = json!({"targets": members(cache)?, "labels": {"__meta_fairlead_role": "member"}});
    let nodes = cache.nodes.iter().filter_map(|node| {
        let name = text(&node.metadata.name);
        let labels = json!({"__meta_fairlead_role": "node", "__meta_fairlead_node": name});
        Some(json!({"targets": [kubelets_port(node)?], "labels": labels}))
    });
    Some([members].into_iter().chain(nodes).collect())
}

fn members(cache: &Cache) -> Option<Vec<String>> {
    let name = ObjectName::new("default", "kubernetes");
    let slice = cache.endpoint_slices.get(&name)?;
    let port = list(&slice.ports).first().and_then(|it| it.port);
    let endpoints = list(&slice.endpoints).iter();
    let targets = endpoints.filter_map(|it| target(it.addresses.first()?, port?));
    Some(targets.collect())
}

fn kubelets_port(node: &Node) -> Option<String> {
    let status = node.status.as_ref()?;
    let endpoint = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref();
    let mut addresses = list(&status.addresses).iter();
    let internal = addresses.find(|it| it.type_ == "InternalIP")?;
    target(&internal.address, endpoint?.port)
}

/// Port 0 means that the port is turned off.
fn target(address: &str, port: i32) -> Option<String> {
    let port = u16::try_from(port).ok().filter(|port| *port != 0)?;
    Some(SocketAddr::new(address.parse().ok()?, port).to_string())
}

#[cfg(test)]
mod tests {
    use control_fixtures::{patched, storage::put};

    use super::*;

    #[test]
    fn members_and_nodes_with_a_port_are_listed() {
        let mut cache = Cache::default();
        assert_eq!(targets(&cache), None);
        let slice = json!({
            "metadata": {"namespace": "default", "name": "kubernetes"}, "addressType": "IPv4", "ports": [{"port": 6443}],
            "endpoints": [{"addresses": ["192.0.2.1"]}, {"addresses": ["192.0.2.2"]}],
        });
        put(&mut cache.endpoint_slices, patched(slice, &[]));
        for (name, address, port) in [
            ("closed", "192.0.2.3", 0),
            ("odd", "example.org", 10250),
            ("open", "2001:db8::3", 10250),
        ] {
            let node = json!({"metadata": {"name": name}, "status": {
                "addresses": [{"type": "Hostname", "address": name}, {"type": "InternalIP", "address": address}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
            }});
            put(&mut cache.nodes, patched(node, &[]));
        }
        let expected = json!([
            {"targets": ["192.0.2.1:6443", "192.0.2.2:6443"], "labels": {"__meta_fairlead_role": "member"}},
            {"targets": ["[2001:db8::3]:10250"], "labels": {"__meta_fairlead_role": "node", "__meta_fairlead_node": "open"}},
        ]);
        assert_eq!(targets(&cache), Some(expected));
    }
}
