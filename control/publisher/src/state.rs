use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use bytes::Bytes;
use fairlead_api::Generation;
use fairlead_proto_node as node;
use imbl::OrdMap;

use crate::{
    announcements::{Reaches, Vip},
    bgp,
    keys::{ObjectKey, PodAddress, PodKey},
    log_pipelines::Verdicts,
    proxies::{Proxies, ProxyState},
    published_pod::PublishedPod,
    rejected::Rejected,
    starting::Endpoints,
};

/// The forwarding state. Every node gets the same one, so all nodes pick the same backends.
///
/// A state shares its unchanged parts with the previous one. The time to compute a delta therefore depends only on
/// the delta's size.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Dataplane {
    pub(crate) parameters: node::Parameters,
    /// By id. One that did not change is the same as in the state before.
    pub(crate) services: OrdMap<u32, Arc<node::Service>>,
    /// By name.
    pub(crate) nodes: OrdMap<String, node::NodeAddress>,
    /// By VPC and prefix.
    pub(crate) routes: OrdMap<(u32, String), node::Route>,
    /// By address, as octets.
    pub(crate) announcements: OrdMap<Bytes, node::Announcement>,
    /// By VPC and name.
    pub(crate) dns_namespaces: BTreeSet<(u32, String)>,
    /// By VPC, namespace and name. One that did not change is the same as in the state before.
    pub(crate) dns_names: OrdMap<(u32, String, String), Arc<node::DnsName>>,
    /// By id.
    pub(crate) vpcs: OrdMap<u32, node::Vpc>,
    /// One that did not change is the same as in the state before. Those [without an address](crate::starting) are
    /// sent with their nodes' workloads, and do not count in the digest.
    pub(crate) endpoints: Endpoints,
    /// By name.
    pub(crate) nat_gateways: OrdMap<String, node::NatGateway>,
    /// By address, as octets.
    pub(crate) floating_ips: OrdMap<Bytes, node::FloatingIp>,
    /// By the name of the part. One that did not change is the same as in the state before.
    pub(crate) prefix_lists: OrdMap<String, Arc<node::PrefixList>>,
    /// A [hash](crate::digest) of all the above.
    pub(crate) digest: u64,
}

/// What one node should run.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Workload {
    /// The pods bound to it.
    pub(crate) pods: BTreeMap<PodKey, PublishedPod>,
    /// The endpoints of those that have no address yet.
    pub(crate) starting: Endpoints,
    /// The ConfigMaps and Secrets they refer to, as JSON.
    pub(crate) objects: BTreeMap<ObjectKey, Bytes>,
    /// The ranges it gives addresses from, one a family; empty until allocated.
    pub(crate) pod_cidrs: Vec<String>,
    /// The node's blocks in other VPCs, by VPC and subnet.
    pub(crate) pod_blocks: BTreeMap<(u32, String), Vec<String>>,
    /// The policies of the node and its pods, by identity.
    pub(crate) policies: Arc<BTreeMap<u64, Arc<crate::policies::Rules>>>,
    pub(crate) log_pipelines: Arc<node::LogPipelines>,
    pub(crate) bgp: Arc<node::Bgp>,
}

/// The desired state of one node.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct NodeState {
    pub(crate) generation: Generation,
    pub(crate) dataplane: Arc<Dataplane>,
    pub(crate) workload: Arc<Workload>,
    /// `None` if the agent knows no proxies.
    pub(crate) proxy: ProxyState,
}

/// The desired state of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Compiled {
    pub(crate) generation: Generation,
    pub(crate) dataplane: Arc<Dataplane>,
    /// By node.
    pub(crate) workloads: BTreeMap<String, Arc<Workload>>,
    pub(crate) proxies: Proxies,
    pub(crate) bgp_verdicts: Arc<bgp::Verdicts>,
    pub(crate) log_verdicts: Arc<Verdicts>,
    /// The addresses that one node announces.
    pub(crate) vips: BTreeMap<IpAddr, Vip>,
    /// The nodes that may.
    pub(crate) announcers: BTreeSet<String>,
    /// Those of them that reach each VIP's segment.
    pub(crate) reaches: Arc<Reaches>,
    /// The Services with a VIP that none of them can announce.
    pub(crate) unannounced: Rejected,
    /// The pods whose deletion began since the previous state, and their addresses.
    pub(crate) departures: BTreeMap<PodKey, BTreeSet<PodAddress>>,
    /// The objects that this state lacks, in whole or in part.
    pub(crate) rejected: Rejected,
    /// The pods that their nodes' states have no capacity for, or for whose policies.
    pub(crate) crowded_out: Rejected,
}

impl Compiled {
    /// The part of one node; `None` while no other node could reach it, because it is not
    /// registered, has no address yet, is rejected, or was removed.
    pub(crate) fn of_node(&self, name: &str) -> Option<NodeState> {
        self.dataplane.nodes.contains_key(name).then(|| NodeState {
            generation: self.generation,
            dataplane: self.dataplane.clone(),
            workload: self.workloads.get(name).cloned().unwrap_or_default(),
            proxy: self.proxies.of_node(name),
        })
    }
}
