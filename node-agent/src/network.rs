//! The pods' network is the dataplane and the DNS: the one place where the subsystems meet.

use std::{net::IpAddr, path::Path, sync::Arc};

use async_trait::async_trait;
use fairlead_dataplane::Dataplane;
use fairlead_dns::DnsHandle;
use fairlead_pods::{ClusterDns, ClusterService, ClusterServicePort, NetworkError, PodNetwork};
use fairlead_proto::from_octets;
use fairlead_proto_node::{DnsName, DnsPort, Protocol};

/// Gives pods their namespaces and addresses through the dataplane, and names through the DNS.
pub(crate) struct DataplaneNetwork {
    dataplane: Arc<Dataplane>,
    dns: Arc<DnsHandle>,
}

impl DataplaneNetwork {
    pub(crate) fn new(dataplane: Arc<Dataplane>, dns: Arc<DnsHandle>) -> Self {
        let network = Self { dataplane, dns };
        network.tell_dns();
        network
    }

    /// The VPC of a pod; that of the nodes for one in its node's network.
    fn vpc(&self, uid: &str) -> u32 {
        let vpcs = self.dataplane.pod_vpcs();
        let addresses = self.dataplane.host_addresses(uid).unwrap_or_default();
        let mut known = addresses.iter().filter_map(|address| vpcs.get(address));
        known.next().copied().unwrap_or_default()
    }

    /// Each pod is told the names of its own VPC.
    fn tell_dns(&self) {
        self.dns.set_clients(self.dataplane.pod_vpcs());
    }
}

#[async_trait]
impl PodNetwork for DataplaneNetwork {
    async fn attach(&self, uid: &str, netns: &Path) -> Result<Vec<IpAddr>, NetworkError> {
        let attached = self.dataplane.attach_pod(uid, netns).await;
        self.tell_dns();
        self.dns
            .set_client_namespaces(self.dataplane.pod_namespaces());
        attached.map_err(|error| NetworkError(fairlead_api::error_chain(&error)))
    }

    async fn keep_own_paths(&self, netns: &Path, addresses: &[IpAddr]) -> Result<(), NetworkError> {
        let kept = self
            .dataplane
            .keep_own_paths(netns, addresses.to_vec())
            .await;
        kept.map_err(|error| NetworkError(fairlead_api::error_chain(&error)))
    }

    async fn remove_default_route(
        &self,
        netns: &Path,
        interface: &str,
    ) -> Result<(), NetworkError> {
        let removed = Dataplane::remove_default_route(netns, interface).await;
        removed.map_err(|error| NetworkError(fairlead_api::error_chain(&error)))
    }

    fn join_host(&self, uid: &str) -> Result<(), NetworkError> {
        let joined = self.dataplane.join_host(uid);
        joined.map_err(|error| NetworkError(fairlead_api::error_chain(&error)))
    }

    fn check_host_ports(&self, uid: &str) -> Result<(), NetworkError> {
        let checked = self.dataplane.check_host_ports(uid);
        checked.map_err(|error| NetworkError(fairlead_api::error_chain(&error)))
    }

    fn reached_at(&self, uid: &str, address: IpAddr) -> Option<IpAddr> {
        let known_as = self.dataplane.host_addresses(uid)?;
        let is_same_family = |alias: &IpAddr| alias.is_ipv4() == address.is_ipv4();
        known_as.into_iter().find(is_same_family)
    }

    async fn detach(&self, uid: &str, netns: &Path) -> Result<(), NetworkError> {
        let detached = self.dataplane.detach_pod(uid, netns).await;
        self.tell_dns();
        detached.map_err(|error| NetworkError(fairlead_api::error_chain(&error)))
    }

    fn dns(&self) -> Option<ClusterDns> {
        let cluster = self.dns.cluster()?;
        Some(ClusterDns {
            domain: cluster.domain,
            nameservers: cluster.addresses,
        })
    }

    fn services(&self, uid: &str, namespace: &str) -> Option<Vec<ClusterService>> {
        let names = self.dns.names(self.vpc(uid), namespace)?;
        Some(names.into_iter().filter_map(cluster_service).collect())
    }
}

/// What a name stands for, if that is an address of the cluster.
fn cluster_service(name: DnsName) -> Option<ClusterService> {
    let address = from_octets(name.addresses.first()?)?;
    Some(ClusterService {
        address,
        ports: name.ports.iter().filter_map(service_port).collect(),
        namespace: name.namespace,
        name: name.name,
    })
}

fn service_port(port: &DnsPort) -> Option<ClusterServicePort> {
    let protocol = match port.protocol() {
        Protocol::Tcp => "TCP",
        Protocol::Udp => "UDP",
        Protocol::Sctp => "SCTP",
        Protocol::Unspecified => return None,
    };
    Some(ClusterServicePort {
        name: port.name.clone(),
        protocol,
        number: port.number.try_into().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_with_cluster_ips_are_services_to_pods() {
        let port = |protocol: Protocol, number| DnsPort {
            name: "dns".to_owned(),
            protocol: protocol.into(),
            number,
        };
        let name = DnsName {
            name: "kube-dns".to_owned(),
            namespace: "kube-system".to_owned(),
            addresses: vec![vec![10, 96, 0, 10].into(), vec![0; 16].into()],
            ports: vec![port(Protocol::Udp, 53), port(Protocol::Unspecified, 54)],
            ..DnsName::default()
        };
        let service = cluster_service(name.clone()).unwrap();
        assert_eq!(service.address, IpAddr::from([10, 96, 0, 10]));
        let ports = service.ports.iter().map(|one| (one.protocol, one.number));
        assert!(ports.eq([("UDP", 53)]));
        let headless = DnsName {
            addresses: Vec::new(),
            ..name
        };
        assert_eq!(cluster_service(headless), None);
    }
}
