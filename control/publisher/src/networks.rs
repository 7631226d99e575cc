//! Compiles VPCs for the nodes: each pod's VPC, each node's blocks, and the routes in and out.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use bytes::Bytes;
use fairlead_api::{
    cluster_dns::{SERVICE_NAME, SERVICE_NAMESPACE},
    network::{self, Vpc, VpcRoute},
};
use fairlead_objects::{Cache, Object, ObjectName, Table};
use fairlead_proto::octets;
use fairlead_proto_node as node;
use imbl::OrdMap;
use ipnetwork::IpNetwork;
use k8s_openapi::api::core::v1::Node;

use crate::{addresses::is_usable, carry::carried, nodes::pod_cidrs};

/// The VPC of the nodes, and of every namespace that names no other.
pub(crate) const DEFAULT_VPC: u32 = 0;

/// A VPC's id and a prefix.
type RouteKey = (u32, String);
/// A VPC's id and a subnet's name.
type SubnetKey = (u32, String);

/// All networks, as of one state of the cluster.
#[derive(Debug, Default)]
pub(crate) struct Networks {
    pub(crate) vpcs: OrdMap<u32, node::Vpc>,
    pub(crate) routes: OrdMap<RouteKey, node::Route>,
    pub(crate) nat_gateways: OrdMap<String, node::NatGateway>,
    /// By address, as octets.
    pub(crate) floating_ips: OrdMap<Bytes, node::FloatingIp>,
    /// The routes to pods' addresses. They take precedence over VpcRoutes.
    of_pods: BTreeMap<RouteKey, node::Route>,
    /// The routes of NAT gateways. They apply only if no other route has the prefix.
    of_gateways: BTreeMap<RouteKey, node::Route>,
    /// The VpcRoutes to each destination.
    by_destination: BTreeMap<RouteKey, BTreeMap<ObjectName, Arc<VpcRoute>>>,
    /// The destinations of VpcRoutes whose next hops are pods.
    by_pods: BTreeSet<RouteKey>,
    /// The blocks that each node allocates addresses from.
    blocks: BTreeMap<String, BTreeMap<SubnetKey, Vec<String>>>,
    /// The ranges of each tenant's subnets.
    ranges: BTreeMap<u32, Vec<IpNetwork>>,
    /// By namespace.
    homes: BTreeMap<String, Home>,
    /// All VPCs.
    ids: BTreeSet<u32>,
}

/// Where the pods and Services of a namespace are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Home {
    pub(crate) vpc: u32,
    /// Empty in the default VPC, and where there is none yet.
    pub(crate) subnet: String,
}

impl Networks {
    /// As the cluster's objects say.
    pub(crate) fn compile(cache: &Cache) -> Self {
        let mut networks = Self {
            ids: [DEFAULT_VPC].into(),
            ..Self::default()
        };
        for vpc in cache.vpcs.iter() {
            if let Some(id) = cache.vpc_id(&vpc.object_name().name) {
                networks.ids.insert(id.0);
                networks.vpcs.extend(told(id.0, vpc));
            }
        }
        let mut subnets = cache.subnets_by_namespace();
        for namespace in cache.namespaces.iter() {
            let name = namespace.object_name().name;
            if let Some(vpc) = cache.vpc_of(&name) {
                let home = Home {
                    vpc: vpc.0,
                    subnet: subnets.remove(&name).unwrap_or_default(),
                };
                networks.homes.insert(name, home);
            }
        }
        for node in cache.nodes.iter() {
            networks.add_node(node);
        }
        networks.add_subnets(cache);
        networks.add_peerings(cache);
        networks.add_gateways(cache);
        for route in cache.vpc_routes.iter() {
            if let Some(key) = destination(cache, route) {
                let routes = networks.by_destination.entry(key).or_default();
                routes.insert(route.object_name(), Arc::clone(route));
            }
        }
        let keys = networks.of_pods.keys().chain(networks.of_gateways.keys());
        let keys: BTreeSet<RouteKey> = keys
            .chain(networks.by_destination.keys())
            .cloned()
            .collect();
        for key in keys {
            networks.settle(cache, key);
        }
        networks.follow_floating_ips(cache);
        networks
    }

    /// Updates the result from the cluster `before` to the current one. Returns whether Services and pods may have
    /// changed their network; all of them must then be compiled again.
    pub(crate) fn update(&mut self, before: &Cache, cache: &Cache) -> bool {
        // Their other fields, such as the number of pods, are only for users.
        let is_same_ground =
            is_same(&before.vpcs, &cache.vpcs, |one, other| {
                (&one.spec, one.status.vni) == (&other.spec, other.status.vni)
            }) && is_same(&before.subnets, &cache.subnets, |one, other| {
                (&one.spec, &one.status.blocks) == (&other.spec, &other.status.blocks)
            }) && is_same(&before.namespaces, &cache.namespaces, |one, other| {
                one.metadata.labels == other.metadata.labels
            }) && is_same(&before.nodes, &cache.nodes, |one, other| {
                pod_cidrs(one) == pod_cidrs(other)
            }) && is_same(&before.nat_gateways, &cache.nat_gateways, |one, other| {
                (&one.spec, &one.status.node) == (&other.spec, &other.status.node)
            }) && cache.vpc_peerings.is_same(&before.vpc_peerings);
        // Treat an empty cluster as if nothing had been compiled.
        if !is_same_ground || self.ids.is_empty() {
            let old = std::mem::replace(self, Self::compile(cache));
            let namespaces = before.namespaces.iter().chain(cache.namespaces.iter());
            let mut names = namespaces.map(|namespace| namespace.object_name().name);
            return (&old.ids, &old.blocks) != (&self.ids, &self.blocks)
                || names.any(|name| old.home(before, &name) != self.home(cache, &name));
        }
        let mut touched = BTreeSet::new();
        for (name, then, now) in cache.vpc_routes.since(&before.vpc_routes) {
            if let (Some(then), Some(now)) = (then, now)
                && then.spec == now.spec
            {
                continue;
            }
            if let Some(key) = then.and_then(|route| destination(cache, route))
                && let Some(routes) = self.by_destination.get_mut(&key)
            {
                routes.remove(name);
                if routes.is_empty() {
                    self.by_destination.remove(&key);
                }
                touched.insert(key);
            }
            if let Some(now) = now
                && let Some(key) = destination(cache, now)
            {
                let routes = self.by_destination.entry(key.clone()).or_default();
                routes.insert(name.clone(), Arc::clone(now));
                touched.insert(key);
            }
        }
        let has_same_pods = cache.pods.is_same(&before.pods);
        if !has_same_pods {
            touched.extend(self.by_pods.iter().cloned());
        }
        for key in touched {
            self.settle(cache, key);
        }
        if !has_same_pods || !cache.floating_ips.is_same(&before.floating_ips) {
            self.follow_floating_ips(cache);
        }
        false
    }

    /// Where a namespace is; `None` while its VPC is not there.
    pub(crate) fn home(&self, cache: &Cache, namespace: &str) -> Option<Home> {
        let known = self.homes.get(namespace).cloned();
        // A namespace that the cache does not have yet counts as one without labels.
        let is_unseen = cache
            .namespaces
            .get(&ObjectName::cluster(namespace))
            .is_none();
        known.or_else(|| {
            is_unseen.then(|| Home {
                vpc: DEFAULT_VPC,
                subnet: String::new(),
            })
        })
    }

    /// The VPCs whose pods reach a Service by its name and its ClusterIP. That is its own VPC, or every VPC for the
    /// Services of the DNS and of the API.
    pub(crate) fn known_in(&self, service: &ObjectName, home: u32) -> Vec<u32> {
        if is_for_all(&service.namespace, &service.name) {
            self.ids.iter().copied().collect()
        } else {
            vec![home]
        }
    }

    /// Which namespaces have names in which VPC.
    pub(crate) fn dns_namespaces(&self) -> BTreeSet<(u32, String)> {
        let own = self.homes.iter();
        let own = own.map(|(namespace, home)| (home.vpc, namespace.clone()));
        let shared = self
            .homes
            .keys()
            .filter(|namespace| FOR_ALL.iter().any(|(known, _)| known == namespace));
        let everywhere = shared.flat_map(|namespace| {
            let vpcs = self.ids.iter();
            vpcs.map(move |vpc| (*vpc, namespace.clone()))
        });
        own.chain(everywhere).collect()
    }

    /// The blocks that a node allocates addresses from, except its own ranges in the default VPC.
    pub(crate) fn blocks(&self, node: &str) -> BTreeMap<SubnetKey, Vec<String>> {
        self.blocks.get(node).cloned().unwrap_or_default()
    }

    /// The ranges of a VPC's subnets.
    pub(crate) fn ranges(&self, vpc: u32) -> &[IpNetwork] {
        self.ranges.get(&vpc).map_or(&[], Vec::as_slice)
    }

    /// Decides the route of a prefix. The first source that has one wins.
    fn settle(&mut self, cache: &Cache, key: RouteKey) {
        let routes = self.by_destination.get(&key);
        let mut routes = routes.into_iter().flat_map(BTreeMap::values);
        if routes.any(|route| route.spec.via.pods.is_some()) {
            self.by_pods.insert(key.clone());
        } else {
            self.by_pods.remove(&key);
        }
        let route = if let Some(route) = self.of_pods.get(&key) {
            Some(route.clone())
        } else if let Some(routes) = self.by_destination.get(&key) {
            let routes: Vec<&VpcRoute> = routes.values().map(|route| &**route).collect();
            Some(node::Route {
                key: Some(message_key(&key)),
                ..settled(cache, &routes)
            })
        } else {
            self.of_gateways.get(&key).cloned()
        };
        match route {
            Some(route) if self.routes.get(&key) == Some(&route) => {}
            Some(route) => drop(self.routes.insert(key, route)),
            None => drop(self.routes.remove(&key)),
        }
    }

    /// If several routes claim the same pod addresses, the first wins.
    fn add(&mut self, vpc: u32, prefix: &str, route: node::Route) {
        let key = (vpc, prefix.to_owned());
        let route = node::Route {
            key: Some(message_key(&key)),
            ..route
        };
        self.of_pods.entry(key).or_insert(route);
    }

    fn add_node(&mut self, node: &Node) {
        let name = node.object_name().name;
        for prefix in pod_cidrs(node) {
            let route = node::Route {
                node: name.clone(),
                origin: format!("node/{name}"),
                ..node::Route::default()
            };
            self.add(DEFAULT_VPC, &prefix, route);
        }
    }

    fn add_subnets(&mut self, cache: &Cache) {
        for subnet in cache.subnets.iter() {
            let Some(vpc) = cache.vpc_id(&subnet.spec.vpc) else {
                continue;
            };
            let (vpc, name) = (vpc.0, subnet.object_name().name);
            let origin = format!("subnet/{name}");
            for block in &subnet.status.blocks {
                let route = node::Route {
                    node: block.node.clone(),
                    origin: origin.clone(),
                    ..node::Route::default()
                };
                self.add(vpc, &block.cidr, route);
                if !block.releasing {
                    let of_node = self.blocks.entry(block.node.clone()).or_default();
                    let cidrs = of_node.entry((vpc, name.clone())).or_default();
                    cidrs.push(block.cidr.clone());
                }
            }
            for range in network::ranges(&subnet.spec.cidrs) {
                let route = node::Route {
                    blackhole: true,
                    origin: origin.clone(),
                    ..node::Route::default()
                };
                self.add(vpc, &range.to_string(), route);
                self.ranges.entry(vpc).or_default().push(range);
            }
        }
    }

    fn add_peerings(&mut self, cache: &Cache) {
        for peering in cache.vpc_peerings.iter() {
            let [one, other] = &peering.spec.vpcs[..] else {
                continue;
            };
            let origin = format!("vpcpeering/{}", peering.object_name().name);
            for (from, to) in [(one, other), (other, one)] {
                let (Some(vpc), Some(peer)) = (cache.vpc_id(from), cache.vpc_id(to)) else {
                    continue;
                };
                for range in cache.ranges_of(to) {
                    let route = node::Route {
                        peer_vpc: Some(peer.0),
                        origin: origin.clone(),
                        ..node::Route::default()
                    };
                    self.add(vpc.0, &range.to_string(), route);
                }
            }
        }
    }

    fn add_gateways(&mut self, cache: &Cache) {
        for gateway in cache.nat_gateways.iter() {
            let Some(vpc) = cache.vpc_id(&gateway.spec.vpc) else {
                continue;
            };
            let name = gateway.object_name().name;
            for range in network::ranges(&gateway.spec.destinations) {
                let route = node::Route {
                    nat_gateway: name.clone(),
                    origin: format!("natgateway/{name}"),
                    ..node::Route::default()
                };
                let key = (vpc.0, range.to_string());
                let route = node::Route {
                    key: Some(message_key(&key)),
                    ..route
                };
                self.of_gateways.entry(key).or_insert(route);
            }
            let told = node::NatGateway {
                name: name.clone(),
                vpc: vpc.0,
                node: gateway.status.node.clone(),
                addresses: network::addresses(&gateway.spec.addresses)
                    .filter(is_usable)
                    .map(octets)
                    .collect(),
            };
            self.nat_gateways.insert(name, told);
        }
    }

    fn follow_floating_ips(&mut self, cache: &Cache) {
        let mut now = BTreeMap::new();
        for floating in cache.floating_ips.iter() {
            let Ok(address) = floating.spec.address.parse::<IpAddr>() else {
                continue;
            };
            let Some(pod) = cache.floating(floating) else {
                continue;
            };
            if !is_usable(&address) || !is_usable(&pod.pod_address) {
                continue;
            }
            let Some(vpc) = cache.vpc_id(&pod.vpc) else {
                continue;
            };
            let told = node::FloatingIp {
                address: octets(address),
                vpc: vpc.0,
                pod_address: octets(pod.pod_address),
                node: pod.node,
            };
            now.insert(octets(address), told);
        }
        self.floating_ips = carried(&self.floating_ips, now);
    }
}

/// Whether both states have the same objects, and `is_same` holds for each.
fn is_same<K: Object + PartialEq>(
    before: &Table<K>,
    now: &Table<K>,
    is_same: impl Fn(&K, &K) -> bool,
) -> bool {
    now.since(before)
        .all(|(_, then, now)| matches!((then, now), (Some(then), Some(now)) if is_same(then, now)))
}

/// The route that sends packets for one address the way of `via`, with its key.
pub(crate) fn route(vpc: u32, address: IpAddr, via: node::Route) -> (RouteKey, node::Route) {
    let key = (vpc, IpNetwork::from(address).to_string());
    let route = node::Route {
        key: Some(message_key(&key)),
        ..via
    };
    (key, route)
}

fn message_key((vpc, prefix): &RouteKey) -> node::RouteKey {
    node::RouteKey {
        vpc: *vpc,
        prefix: prefix.clone(),
    }
}

/// A route's VPC and prefix, in canonical spelling; `None` while its VPC does not exist.
fn destination(cache: &Cache, route: &VpcRoute) -> Option<RouteKey> {
    let range = network::ranges(std::slice::from_ref(&route.spec.destination)).next()?;
    let vpc = cache.vpc_id(&route.spec.vpc)?;
    Some((vpc.0, range.to_string()))
}

/// The Services that pods of every VPC reach: their backends are nodes.
const FOR_ALL: [(&str, &str); 2] = [("default", "kubernetes"), (SERVICE_NAMESPACE, SERVICE_NAME)];

fn is_for_all(namespace: &str, name: &str) -> bool {
    FOR_ALL.contains(&(namespace, name))
}

/// The message for a VPC. The default VPC gets one only if its settings differ from the defaults.
fn told(id: u32, vpc: &Vpc) -> Option<(u32, node::Vpc)> {
    let told = node::Vpc {
        id,
        name: vpc.object_name().name,
        masquerade: vpc.spec.masquerade.unwrap_or(true),
        unmasqueraded_cidrs: vpc.spec.unmasqueraded_cidrs.clone(),
    };
    let is_usual = id == DEFAULT_VPC && told.masquerade && told.unmasqueraded_cidrs.is_empty();
    (!is_usual).then_some((id, told))
}

/// Combines the routes to one destination. The usable routes with the lowest metric win. If none is usable, packets
/// are dropped, because a shorter prefix might let them bypass the intended next hop.
fn settled(cache: &Cache, routes: &[&VpcRoute]) -> node::Route {
    let mut usable: Vec<(&VpcRoute, node::Route)> = routes
        .iter()
        .filter_map(|route| Some((*route, via(cache, route)?)))
        .collect();
    let metric = |route: &VpcRoute| route.spec.metric.unwrap_or_default();
    let lowest = usable.iter().map(|(route, _)| metric(route)).min();
    usable.retain(|(route, _)| Some(metric(route)) == lowest);
    let is_by_hops = usable.iter().any(|(_, told)| !told.next_hops.is_empty());
    if is_by_hops {
        usable.retain(|(_, told)| !told.next_hops.is_empty());
    } else {
        usable.truncate(1);
    }
    let names = |routes: &mut dyn Iterator<Item = &VpcRoute>| {
        let names: Vec<_> = routes.map(|route| route.object_name().name).collect();
        format!("vpcroute/{}", names.join(","))
    };
    if usable.is_empty() {
        return node::Route {
            blackhole: true,
            origin: names(&mut routes.iter().copied()),
            ..node::Route::default()
        };
    }
    let origin = names(&mut usable.iter().map(|(route, _)| *route));
    let hops = usable.iter().flat_map(|(_, told)| told.next_hops.clone());
    let hops: BTreeSet<Bytes> = hops.collect();
    node::Route {
        next_hops: hops.into_iter().collect(),
        origin,
        ..usable.swap_remove(0).1
    }
}

/// A route's target; `None` if the route is not usable now.
fn via(cache: &Cache, route: &VpcRoute) -> Option<node::Route> {
    let via = &route.spec.via;
    if cache.awaited_by_route(route).is_some() {
        return None;
    }
    if via.blackhole {
        return Some(node::Route {
            blackhole: true,
            ..node::Route::default()
        });
    }
    if !via.nat_gateway.is_empty() {
        return Some(node::Route {
            nat_gateway: via.nat_gateway.clone(),
            ..node::Route::default()
        });
    }
    let next_hops = cache.next_hops(route).into_iter().filter(is_usable);
    let next_hops: Vec<Bytes> = next_hops.map(octets).collect();
    (!next_hops.is_empty()).then(|| node::Route {
        next_hops,
        ..node::Route::default()
    })
}

#[cfg(test)]
mod tests;
