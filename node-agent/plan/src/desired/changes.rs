//! The control plane's messages, merged by key and not yet checked.

use std::collections::BTreeMap;
use std::mem::take;

use bytes::Bytes;
use fairlead_proto_node::{
    Announcement, DataplaneState, Delta, Endpoint, EndpointKey, FloatingIp, NatGateway,
    NodeAddress, Parameters, PrefixList, Route, RouteKey, Service, SubjectPolicy, Vpc,
};

/// Changes to the desired state. Later changes can be merged into earlier ones that are not yet
/// applied. In each map, `Some` adds or replaces the object with that key, and `None` removes it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Changes {
    /// Whether this is a complete state, which removes every object that it does not list.
    pub is_whole: bool,
    /// Whether an unusable object is [rejected](super::Desired::rejected) while the rest applies.
    /// If not, it fails all changes, as befits a file that one person edits.
    pub may_reject: bool,
    /// The new parameters, if any were sent.
    pub parameters: Option<Parameters>,
    /// Service ports by id.
    pub services: BTreeMap<u32, Option<Service>>,
    /// Nodes by name.
    pub nodes: BTreeMap<String, Option<NodeAddress>>,
    /// Routes by VPC and prefix.
    pub routes: BTreeMap<(u32, String), Option<Route>>,
    /// Announcements by the octets of the VIP.
    pub announcements: BTreeMap<Bytes, Option<Announcement>>,
    /// VPCs by id.
    pub vpcs: BTreeMap<u32, Option<Vpc>>,
    /// The cluster's pods, by namespace and name.
    pub endpoints: BTreeMap<(String, String), Option<Endpoint>>,
    /// NAT gateways by name.
    pub nat_gateways: BTreeMap<String, Option<NatGateway>>,
    /// Floating IPs by the octets of the external address.
    pub floating_ips: BTreeMap<Bytes, Option<FloatingIp>>,
    /// The parts of lists of sources, by their own names.
    pub prefix_lists: BTreeMap<String, Option<PrefixList>>,
    /// The policy rules of this node's pods, by identity.
    pub policies: BTreeMap<u64, Option<SubjectPolicy>>,
}

impl Changes {
    /// A complete state without policies. If two objects have the same key, the later one wins.
    pub fn whole(mut state: DataplaneState) -> Self {
        // An endpoint without a workload has that of the one before it.
        let mut previous = Bytes::new();
        for endpoint in &mut state.endpoints {
            if endpoint.workload.is_empty() {
                endpoint.workload = previous.clone();
            } else {
                previous = endpoint.workload.clone();
            }
        }
        Self {
            is_whole: true,
            may_reject: false,
            parameters: state.parameters,
            services: named(state.services, service_key).collect(),
            nodes: named(state.nodes, node_key).collect(),
            routes: named(state.routes, route_key).collect(),
            announcements: named(state.announcements, announcement_key).collect(),
            vpcs: named(state.vpcs, vpc_key).collect(),
            endpoints: named(state.endpoints, endpoint_key).collect(),
            nat_gateways: named(state.nat_gateways, nat_gateway_key).collect(),
            floating_ips: named(state.floating_ips, floating_ip_key).collect(),
            prefix_lists: named(state.prefix_lists, part_key).collect(),
            policies: BTreeMap::new(),
        }
    }

    /// Adds the policies of this node's pods.
    pub fn with_policies(mut self, policies: Vec<SubjectPolicy>) -> Self {
        self.policies.extend(named(policies, policy_key));
        self
    }

    /// Takes the dataplane's part out of a delta.
    pub fn take_from(delta: &mut Delta) -> Self {
        let routes = take(&mut delta.removed_routes)
            .into_iter()
            .map(route_location);
        let endpoints = take(&mut delta.removed_endpoints).into_iter().map(name);
        Self {
            is_whole: false,
            may_reject: false,
            parameters: None,
            services: gone(take(&mut delta.removed_services))
                .chain(named(take(&mut delta.services), service_key))
                .collect(),
            nodes: gone(take(&mut delta.removed_nodes))
                .chain(named(take(&mut delta.nodes), node_key))
                .collect(),
            routes: gone(routes)
                .chain(named(take(&mut delta.routes), route_key))
                .collect(),
            announcements: gone(take(&mut delta.removed_announcements))
                .chain(named(take(&mut delta.announcements), announcement_key))
                .collect(),
            vpcs: gone(take(&mut delta.removed_vpcs))
                .chain(named(take(&mut delta.vpcs), vpc_key))
                .collect(),
            endpoints: gone(endpoints)
                .chain(named(take(&mut delta.endpoints), endpoint_key))
                .collect(),
            nat_gateways: gone(take(&mut delta.removed_nat_gateways))
                .chain(named(take(&mut delta.nat_gateways), nat_gateway_key))
                .collect(),
            floating_ips: gone(take(&mut delta.removed_floating_ips))
                .chain(named(take(&mut delta.floating_ips), floating_ip_key))
                .collect(),
            prefix_lists: gone(take(&mut delta.removed_prefix_lists))
                .chain(named(take(&mut delta.prefix_lists), part_key))
                .collect(),
            policies: gone(take(&mut delta.removed_policies))
                .chain(named(take(&mut delta.policies), policy_key))
                .collect(),
        }
    }

    /// Merges `later` into these changes. It wins where both have the same key.
    pub fn merge(&mut self, later: Self) {
        if later.is_whole {
            *self = later;
            return;
        }
        if later.parameters.is_some() {
            self.parameters = later.parameters;
        }
        self.services.extend(later.services);
        self.nodes.extend(later.nodes);
        self.routes.extend(later.routes);
        self.announcements.extend(later.announcements);
        self.vpcs.extend(later.vpcs);
        self.endpoints.extend(later.endpoints);
        self.nat_gateways.extend(later.nat_gateways);
        self.floating_ips.extend(later.floating_ips);
        self.prefix_lists.extend(later.prefix_lists);
        self.policies.extend(later.policies);
    }
}

/// The entries for added or replaced objects.
fn named<K, V>(messages: Vec<V>, key: fn(&V) -> K) -> impl Iterator<Item = (K, Option<V>)> {
    messages.into_iter().map(move |one| (key(&one), Some(one)))
}

/// The entries for removed objects.
fn gone<K, V>(keys: impl IntoIterator<Item = K>) -> impl Iterator<Item = (K, Option<V>)> {
    keys.into_iter().map(|key| (key, None))
}

fn service_key(service: &Service) -> u32 {
    service.id
}

fn node_key(node: &NodeAddress) -> String {
    node.name.clone()
}

fn route_key(route: &Route) -> (u32, String) {
    // A missing key becomes an empty one, which validation rejects later.
    route_location(route.key.clone().unwrap_or_default())
}

fn route_location(key: RouteKey) -> (u32, String) {
    (key.vpc, key.prefix)
}

fn announcement_key(announcement: &Announcement) -> Bytes {
    announcement.address.clone()
}

fn vpc_key(vpc: &Vpc) -> u32 {
    vpc.id
}

fn endpoint_key(endpoint: &Endpoint) -> (String, String) {
    name(endpoint.key.clone().unwrap_or_default())
}

fn name(key: EndpointKey) -> (String, String) {
    (key.namespace, key.name)
}

fn nat_gateway_key(gateway: &NatGateway) -> String {
    gateway.name.clone()
}

fn floating_ip_key(floating_ip: &FloatingIp) -> Bytes {
    floating_ip.address.clone()
}

fn part_key(list: &PrefixList) -> String {
    list.part.clone()
}

fn policy_key(policy: &SubjectPolicy) -> u64 {
    policy.identity
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::examples::{service, state};

    #[test]
    fn later_changes_replace_earlier_ones_of_the_same_key() {
        let mut changes = Changes::whole(state());
        let mut delta = Delta {
            services: vec![service(2, "renamed", [10, 96, 0, 2], None)],
            removed_services: vec![1],
            removed_nodes: vec!["node-3".to_owned()],
            removed_routes: vec![RouteKey {
                vpc: 0,
                prefix: "10.244.3.0/24".to_owned(),
            }],
            ..Delta::default()
        };
        changes.merge(Changes::take_from(&mut delta));
        assert_eq!(delta, Delta::default());
        assert!(changes.is_whole && changes.parameters.is_some());
        assert_eq!(changes.services[&1], None);
        assert_eq!(changes.services[&2].as_ref().unwrap().name, "renamed");
        assert_eq!(changes.nodes["node-3"], None);
        assert_eq!(changes.routes[&(0, "10.244.3.0/24".to_owned())], None);
    }

    #[test]
    fn endpoints_of_a_whole_state_repeat_the_last_workload() {
        let sent = [("a", ""), ("b", "  job/b"), ("c", ""), ("d", "  ")];
        let endpoints = sent.map(|(name, workload)| Endpoint {
            key: Some(EndpointKey {
                namespace: "shop".to_owned(),
                name: name.to_owned(),
            }),
            workload: Bytes::from(workload),
            ..Endpoint::default()
        });
        let changes = Changes::whole(DataplaneState {
            endpoints: endpoints.to_vec(),
            ..state()
        });
        let endpoints = changes.endpoints.into_values().flatten();
        let workloads = Vec::from_iter(endpoints.map(|endpoint| endpoint.workload));
        assert_eq!(workloads, ["", "  job/b", "  job/b", "  "].map(Bytes::from));
    }

    #[test]
    fn whole_state_makes_earlier_changes_moot() {
        let mut changes = Changes::default();
        changes.services.insert(9, None);
        changes.merge(Changes::whole(state()));
        assert_eq!(changes, Changes::whole(state()));
    }
}
