//! What a pod is told about its node and its cluster.

use std::net::IpAddr;

use fairlead_api::footprint::Amounts;

/// What a pod may be told about where it runs.
#[derive(Clone, Debug, Default)]
pub struct PodContext {
    /// `spec.nodeName`.
    pub node_name: String,
    /// The one the node is reached at first.
    pub node_ips: Vec<IpAddr>,
    /// The primary family's first.
    pub pod_ips: Vec<IpAddr>,
    /// The node's allocatable resources: the limits of a container that has none.
    pub allocatable: Amounts,
    /// Those the pod reaches; `None` while nobody has said.
    pub services: Option<Vec<ClusterService>>,
}

/// A Service that a pod reaches by an address of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterService {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its ClusterIP, of its first family.
    pub address: IpAddr,
    /// In the Service's own order.
    pub ports: Vec<ClusterServicePort>,
}

/// A port of a [`ClusterService`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterServicePort {
    /// Empty for the only port of a Service that names none.
    pub name: String,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: &'static str,
    /// Where clients connect.
    pub number: u16,
}

#[cfg(test)]
impl PodContext {
    pub(crate) fn for_tests() -> Self {
        Self {
            node_name: "node-1".to_owned(),
            node_ips: vec![IpAddr::from([198, 18, 0, 101])],
            pod_ips: vec![IpAddr::from([10, 244, 1, 2])],
            allocatable: fairlead_api::footprint::read_json(
                &serde_json::json!({"cpu": "2", "memory": "1Gi", "ephemeral-storage": "1Ki"}),
            ),
            services: Some(Vec::new()),
        }
    }
}
