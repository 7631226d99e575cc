//! A connected pod's veth pair and addresses.

use std::net::IpAddr;

use fairlead_dataplane_common::{Address, alias};
use fairlead_plan::Mac;
use fairlead_plan::entries::PodEntries;

use crate::kernel::netlink::Link;

/// A pod that is connected, or is about to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodLink {
    /// The pod.
    pub uid: String,
    /// Its addresses, one per family.
    pub addresses: Vec<IpAddr>,
    /// The host end of its veth pair.
    pub host: Link,
    /// The Ethernet address of the pod's end.
    pub pod_mac: Mac,
    /// Its VPC's id.
    pub vpc: u32,
    /// The number of its [alias](fairlead_dataplane_common::alias); 0 in the default VPC.
    pub alias: u16,
    /// The cookie of its network namespace, unique until reboot.
    pub netns_cookie: Option<u64>,
}

impl PodLink {
    /// The addresses at which the node's processes reach the pod: aliases for a tenant's pod,
    /// otherwise the pod's own addresses.
    pub fn host_addresses(&self) -> Vec<IpAddr> {
        host_addresses(&self.addresses, self.alias)
    }
}

pub(super) fn host_addresses(addresses: &[IpAddr], number: u16) -> Vec<IpAddr> {
    let reached = addresses.iter().map(|address| match number {
        0 => *address,
        number => alias(number, address.is_ipv4()).into(),
    });
    reached.collect()
}

impl From<&PodLink> for PodEntries {
    fn from(pod: &PodLink) -> Self {
        Self {
            addresses: addresses(&pod.addresses),
            interface: pod.host.index,
            mac: pod.pod_mac,
            vpc: pod.vpc,
            alias: pod.alias,
            netns_cookie: pod.netns_cookie,
            namespace: pod.host.peer_namespace,
            is_subject: false,
            redirects: false,
            limits: 0,
        }
    }
}

/// The addresses of a pod as maps hold them. A pod has one of each family at most.
fn addresses(of_pod: &[IpAddr]) -> [Address; 2] {
    let at = |index| of_pod.get(index).copied().map(Address::from);
    [0, 1].map(|index| at(index).unwrap_or(Address::UNSPECIFIED))
}
