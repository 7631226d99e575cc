//! Finds the hosts among which the cluster's own Services balance. History has only those that a pod happened to get.
//!
//! Other Services are left out, because any user could add a recorded host and their own to one.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use fairlead_api::network::PROXY_PORTS;
use fairlead_views::services::Service;
use serde::Deserialize;

/// Hosts that stand in for each other, each with its TCP port.
pub(super) struct Pool {
    /// One of them, for people.
    pub(super) name: &'static str,
    pub(super) hosts: Vec<SocketAddr>,
}

#[derive(Deserialize)]
pub(super) struct Node {
    pub(super) metadata: Metadata,
    #[serde(default)]
    status: Status,
}

#[derive(Deserialize)]
pub(super) struct Metadata {
    pub(super) name: String,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
struct Status {
    #[serde(default)]
    addresses: Vec<Address>,
}

#[derive(Deserialize)]
struct Address {
    r#type: String,
    address: String,
}

impl Pool {
    /// The backends of the Service `kubernetes`.
    pub(super) fn of_api(ports: &[Service]) -> Self {
        let backends = ports.iter().flat_map(|port| &port.backends);
        Self {
            name: "a member, for the API",
            hosts: Vec::from_iter(backends.map(|one| SocketAddr::new(one.address, one.port))),
        }
    }

    /// One for each port at which proxies listen.
    pub(super) fn of_proxies(nodes: &[Node]) -> Vec<Self> {
        let mut by_port = BTreeMap::<u16, Vec<SocketAddr>>::new();
        for node in nodes {
            let ports = node.metadata.annotations.get(PROXY_PORTS);
            let ports = ports.into_iter().flat_map(|list| list.split(','));
            for port in ports.filter_map(|port| port.parse::<u16>().ok()) {
                let hosts = node.addresses().map(|one| SocketAddr::new(one, port));
                by_port.entry(port).or_default().extend(hosts);
            }
        }
        let name = "a node's proxy, for Ingresses and Gateways";
        Vec::from_iter(by_port.into_values().map(|hosts| Self { name, hosts }))
    }
}

impl Node {
    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let internal = self.status.addresses.iter();
        let internal = internal.filter(|one| one.r#type == "InternalIP");
        internal.filter_map(|one| one.address.parse().ok())
    }
}
