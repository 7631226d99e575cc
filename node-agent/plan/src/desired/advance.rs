//! Checks a set of changes and applies it to the desired state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_proto::node as proto;
use fairlead_types::{NodeName, ServiceId, VpcId};
use ipnetwork::IpNetwork;

use super::changes::Changes;
use super::field::{address, invalid, network, nonzero, port, vpc};
use super::{
    DEFAULT_NETWORK, Desired, Endpoint, FloatingIp, Invalid, NatGateway, Node, Route, RouteWay,
    Scope, Service, Subject, Touched, Vpc, count_down, count_up,
};

impl Desired {
    /// Returns the state after `changes`, and the scope of the difference. `own` is this node's
    /// name.
    pub fn advance(&self, changes: &Changes, own: &NodeName) -> Result<(Self, Scope), Invalid> {
        let mut next = if changes.is_whole {
            Self::default()
        } else {
            self.clone()
        };
        match &changes.parameters {
            Some(parameters) => next.set_parameters(parameters)?,
            None if changes.is_whole => return Err(invalid("parameters", "is missing")),
            None => {}
        }
        if changes.is_whole || !changes.nodes.is_empty() {
            next.change_nodes(&changes.nodes, own)?;
        }
        let mut routes = BTreeSet::new();
        for ((vpc, prefix), route) in &changes.routes {
            routes.insert(next.change_route(*vpc, prefix, route.as_ref())?);
        }
        next.change_networks(changes)?;
        next.change_policies(changes)?;
        let mut touched = next.change_services(&changes.services)?;
        touched.addresses = next.change_announcements(&changes.announcements)?;
        let is_local = !changes.is_whole
            && changes.parameters.is_none()
            && changes.nodes.is_empty()
            && routes.iter().all(|place| next.is_apart(self, *place))
            && changes.vpcs.is_empty()
            && changes.nat_gateways.is_empty()
            && changes.floating_ips.is_empty();
        let scope = if is_local {
            touched.routes = routes;
            Scope::Services(touched)
        } else {
            Scope::Everything
        };
        Ok((next, scope))
    }

    /// Whether the change of this route since `before` affects no other route. Routes depend on
    /// each other in two ways: the route that covers a next hop decides the hop's node, and peered
    /// VPCs copy each other's routes.
    fn is_apart(&self, before: &Self, (vpc, range): (VpcId, IpNetwork)) -> bool {
        let (first, last) = (range.network(), range.broadcast());
        let mut hops = self.hops.range((vpc, first)..=(vpc, last));
        vpc != DEFAULT_NETWORK
            && self.peered == 0
            && before.peered == 0
            && self.networks.contains_key(&vpc)
            && before.networks.contains_key(&vpc)
            && !self.service_ranges.contains(&range)
            && hops.next().is_none()
    }

    fn set_parameters(&mut self, parameters: &proto::Parameters) -> Result<(), Invalid> {
        let seed: &[u8; 16] = parameters.hash_seed[..].try_into().map_err(|_| {
            let length = parameters.hash_seed.len();
            invalid(
                "parameters.hash_seed",
                format!("has {length} bytes instead of 16"),
            )
        })?;
        let word = u128::from_be_bytes(*seed);
        self.seed = [(word >> 64) as u64, word as u64];
        self.vxlan_port = port("parameters", "vxlan_port", parameters.vxlan_port)?;
        self.cluster_ranges.clear();
        for (index, text) in parameters.cluster_cidrs.iter().enumerate() {
            let range = network(&format!("parameters.cluster_cidrs[{index}]"), text)?;
            self.cluster_ranges.insert(range);
        }
        self.service_ranges.clear();
        let texts = parameters.dns.iter().flat_map(|dns| &dns.service_cidrs);
        for (index, text) in texts.enumerate() {
            let range = network(&format!("parameters.dns.service_cidrs[{index}]"), text)?;
            self.service_ranges.insert(range);
        }
        Ok(())
    }

    fn change_nodes(
        &mut self,
        changes: &BTreeMap<String, Option<proto::NodeAddress>>,
        own: &NodeName,
    ) -> Result<(), Invalid> {
        for (name, node) in changes {
            match node {
                Some(node) => {
                    let at = format!("nodes[{name}]");
                    let node = Node {
                        id: nonzero(&at, "id", node.id)?,
                        address: address(&at, &node.address)?,
                        other_address: other_address(&at, node)?,
                        silent: node.silent,
                        zone: node.zone.clone(),
                    };
                    self.nodes.insert(NodeName::new(name), node);
                }
                None => drop(self.nodes.remove(&NodeName::new(name))),
            }
        }
        self.node_names.clear();
        let mut addresses = BTreeSet::new();
        for (name, node) in &self.nodes {
            let Node { id, .. } = node;
            if self.node_names.insert(*id, name.clone()).is_some() {
                let field = format!("nodes[{name}].id");
                return Err(invalid(&field, format!("{id} is given twice")));
            }
            for address in node.addresses() {
                if !addresses.insert(address) {
                    let field = format!("nodes[{name}].address");
                    return Err(invalid(&field, format!("{address} is given twice")));
                }
            }
        }
        let node = self
            .nodes
            .get(own)
            .ok_or_else(|| invalid("nodes", format!("this node, {own}, is not among them")))?;
        self.node_id = node.id;
        Ok(())
    }

    fn change_route(
        &mut self,
        vpc_number: u32,
        prefix: &str,
        route: Option<&proto::Route>,
    ) -> Result<(VpcId, IpNetwork), Invalid> {
        let at = format!("routes[{prefix}]");
        let key = (
            vpc(&at, vpc_number)?,
            network(&format!("{at}.prefix"), prefix)?,
        );
        let previous = match route {
            Some(route) => {
                let route = Route::check(&at, route)?;
                self.count_way(key.0, &route.way, true);
                self.routes.insert(key, route)
            }
            None => self.routes.remove(&key),
        };
        if let Some(previous) = &previous {
            self.count_way(key.0, &previous.way, false);
        }
        match (previous, route) {
            (None, Some(_)) => count_up(&mut self.networks, key.0),
            (Some(_), None) => count_down(&mut self.networks, key.0),
            (Some(_), Some(_)) | (None, None) => {}
        }
        Ok(key)
    }

    /// Updates the counts of next hops and peerings for an added (`is_new`) or removed route.
    fn count_way(&mut self, vpc: VpcId, way: &RouteWay, is_new: bool) {
        let count = if is_new { count_up } else { count_down };
        match way {
            RouteWay::NextHops(addresses) => {
                for address in addresses {
                    count(&mut self.hops, (vpc, *address));
                }
            }
            RouteWay::Peer(_) if is_new => self.peered += 1,
            RouteWay::Peer(_) => self.peered -= 1,
            RouteWay::Node(_) | RouteWay::Blackhole | RouteWay::NatGateway(_) => {}
        }
    }

    fn change_policies(&mut self, changes: &Changes) -> Result<(), Invalid> {
        for (key, sent) in &changes.endpoints {
            let endpoint = match sent {
                Some(sent) => {
                    let at = format!("endpoints[{}/{}]", key.0, key.1);
                    Some(Arc::new(Endpoint::check(&at, sent)?))
                }
                None => None,
            };
            if let Some(before) = self.endpoints.remove(key) {
                for at in before.places() {
                    self.pods_at.remove(&(at.0, at.1, key.clone()));
                }
            }
            if let Some(endpoint) = endpoint {
                for at in endpoint.places() {
                    let key = (at.0, at.1, key.clone());
                    self.pods_at.insert(key, endpoint.identity);
                }
                self.endpoints.insert(key.clone(), endpoint);
            }
        }
        for (identity, sent) in &changes.policies {
            match sent {
                Some(sent) => {
                    let subject = Subject::check(&format!("policies[{identity:x}]"), sent)?;
                    self.subjects.insert(*identity, Arc::new(subject));
                }
                None => drop(self.subjects.remove(identity)),
            }
        }
        Ok(())
    }

    fn change_networks(&mut self, changes: &Changes) -> Result<(), Invalid> {
        for (&number, sent) in &changes.vpcs {
            let at = format!("vpcs[{number}]");
            let id = vpc(&at, number)?;
            let before = match sent {
                Some(sent) => self.vpcs.insert(id, Vpc::check(&at, sent)?),
                None => self.vpcs.remove(&id),
            };
            match (before, sent) {
                (None, Some(_)) => count_up(&mut self.networks, id),
                (Some(_), None) => count_down(&mut self.networks, id),
                (Some(_), Some(_)) | (None, None) => {}
            }
        }
        for (name, sent) in &changes.nat_gateways {
            match sent {
                Some(sent) => {
                    let gateway = NatGateway::check(&format!("nat_gateways[{name}]"), sent)?;
                    self.nat_gateways.insert(name.clone(), gateway);
                }
                None => drop(self.nat_gateways.remove(name)),
            }
        }
        for (bytes, sent) in &changes.floating_ips {
            let floating = address("floating_ips[]", bytes)?;
            match sent {
                Some(sent) => {
                    let pod = FloatingIp::check(&format!("floating_ips[{floating}]"), sent)?;
                    self.floating_ips.insert(floating, pod);
                }
                None => drop(self.floating_ips.remove(&floating)),
            }
        }
        Ok(())
    }

    /// Applies `changes` and returns the VIPs whose announcer changed.
    fn change_announcements(
        &mut self,
        changes: &BTreeMap<Bytes, Option<proto::Announcement>>,
    ) -> Result<BTreeSet<(VpcId, IpNetwork)>, Invalid> {
        let mut touched = BTreeSet::new();
        for (bytes, announcement) in changes {
            let vip = address("announcements[]", bytes)?;
            let holder = announcement.as_ref().map(|one| NodeName::new(&one.node));
            if holder.as_ref().is_some_and(|node| node.as_str().is_empty()) {
                return Err(invalid(&format!("announcements[{vip}].node"), "is missing"));
            }
            if self.announcements.get(&vip) == holder.as_ref() {
                continue;
            }
            match holder {
                Some(node) => drop(self.announcements.insert(vip, node)),
                None => drop(self.announcements.remove(&vip)),
            }
            touched.insert((DEFAULT_NETWORK, vip.into()));
        }
        Ok(touched)
    }

    fn change_services(
        &mut self,
        changes: &BTreeMap<u32, Option<proto::Service>>,
    ) -> Result<Touched, Invalid> {
        let mut touched = Touched::default();
        let mut changed = Vec::new();
        for (&number, service) in changes {
            let at = format!("services[{number}]");
            let id = ServiceId(nonzero(&at, "id", number)?);
            let checked = match service {
                Some(service) => Some(Service::check(&at, service)?),
                None => None,
            };
            if self.services.get(&id).map(|held| &**held) == checked.as_ref() {
                continue;
            }
            // Release all old claims first, because a frontend may move to another service.
            if let Some(before) = self.services.remove(&id) {
                touched.add(id, &before);
                self.release(id, &before);
            }
            changed.extend(checked.map(|checked| (at, id, checked)));
        }
        for (at, id, service) in changed {
            touched.add(id, &service);
            self.claim(&at, id, &service)?;
            self.services.insert(id, Arc::new(service));
        }
        Ok(touched)
    }
}

/// Validates a node's second address, which must differ in family from the first.
fn other_address(at: &str, node: &proto::NodeAddress) -> Result<Option<IpAddr>, Invalid> {
    if node.other_address.is_empty() {
        return Ok(None);
    }
    let field = format!("{at}.other_address");
    let other = address(at, &node.other_address).map_err(|wrong| Invalid {
        field: field.clone(),
        ..wrong
    })?;
    if node.other_address.len() == node.address.len() {
        let problem = format!("{other} is of the same family as its address");
        return Err(invalid(&field, problem));
    }
    Ok(Some(other))
}
