//! Checks a set of changes and applies it to the desired state.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_proto_node as proto;
use fairlead_types::{NodeName, ServiceId, VpcId};
use ipnetwork::IpNetwork;

use super::changes::Changes;
use super::field::{address, invalid, network, nonzero, port, vpc};
use super::{
    DEFAULT_NETWORK, Desired, Endpoint, FloatingIp, Invalid, NatGateway, Node, Route, RouteTarget,
    Scope, Service, Subject, Touched, Vpc, count_down, count_up,
};

impl Desired {
    /// Returns the state after `changes`, and the scope of the difference. `own` is this node's
    /// name.
    ///
    /// # Errors
    /// The parameters are invalid, or this node is not in the state. Without
    /// [`Changes::may_reject`], any invalid or conflicting object is an error too.
    pub fn advance(&self, changes: &Changes, own: &NodeName) -> Result<(Self, Scope), Invalid> {
        let mut next = if changes.is_whole {
            Self {
                surroundings: self.surroundings,
                ..Self::default()
            }
        } else {
            self.clone()
        };
        next.rejected.is_allowed = changes.may_reject;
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
            routes.extend(next.change_route(*vpc, prefix, route.as_ref())?);
        }
        next.change_networks(changes)?;
        next.change_policies(changes, own)?;
        next.change_lists(&changes.prefix_lists)?;
        let mut touched = next.change_services(&changes.services)?;
        next.change_cookie_services(&touched.services);
        touched.addresses = next.change_announcements(&changes.announcements)?;
        let is_local = !changes.is_whole
            && changes.parameters.is_none()
            && changes.nodes.is_empty()
            && routes.iter().all(|location| next.is_apart(self, *location))
            && changes.vpcs.is_empty()
            && next.covers_node_ports() == self.covers_node_ports()
            && changes.prefix_lists.is_empty()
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

    /// Whether policies decide who may use this node's node ports.
    pub fn covers_node_ports(&self) -> bool {
        self.subjects.contains_key(&super::NODE_PORTS_IDENTITY)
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
        let encryption = parameters.encryption.as_ref();
        self.encryption = encryption.map(super::Encryption::check).transpose()?;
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
        // The conflicts that kept them out may have ended.
        self.nodes.extend(take(&mut self.rejected.nodes));
        for (name, sent) in changes {
            let at = format!("nodes[{name}]");
            let checked = sent.as_ref().map(|sent| check_node(&at, sent));
            self.change_cookies(NodeName::new(name), sent.as_ref());
            if name == own.as_str() {
                let sent = sent.as_ref().and_then(|sent| sent.guard.as_ref());
                let guard = Some(super::guard::check(&at, sent));
                let guard = self.rejected.screen(&format!("{at}.guard"), guard)?;
                self.guard = guard.unwrap_or_default();
            }
            match self.rejected.screen(&at, checked)? {
                Some(node) => drop(self.nodes.insert(NodeName::new(name), node)),
                None => drop(self.nodes.remove(&NodeName::new(name))),
            }
        }
        self.node_names.clear();
        let mut addresses = BTreeSet::new();
        let all = self.nodes.clone();
        // This node goes first, so that it is never rejected.
        let others = all.iter().filter(|(name, _)| *name != own);
        for (name, node) in all.get_key_value(own).into_iter().chain(others) {
            let at = format!("nodes[{name}]");
            let twice = |field: &str, value: String| {
                invalid(&format!("{at}.{field}"), format!("{value} is given twice"))
            };
            let checked = match node.addresses().find(|one| addresses.contains(one)) {
                _ if self.node_names.contains_key(&node.id) => {
                    Err(twice("id", node.id.to_string()))
                }
                Some(address) => Err(twice("address", address.to_string())),
                None => Ok(()),
            };
            if self.rejected.screen(&at, Some(checked))?.is_some() {
                self.node_names.insert(node.id, name.clone());
                addresses.extend(node.addresses());
            } else {
                self.nodes.remove(name);
                self.rejected.nodes.insert(name.clone(), node.clone());
            }
        }
        let node = self
            .nodes
            .get(own)
            .ok_or_else(|| invalid("nodes", format!("this node, {own}, is not among them")))?;
        self.node_id = node.id;
        Ok(())
    }

    /// Returns the route's key, unless that is invalid.
    fn change_route(
        &mut self,
        vpc_number: u32,
        prefix: &str,
        route: Option<&proto::Route>,
    ) -> Result<Option<(VpcId, IpNetwork)>, Invalid> {
        let at = format!("routes[{prefix}]");
        // VPCs may have routes with the same prefix.
        let path = format!("vpcs[{vpc_number}].{at}");
        let key = vpc(&at, vpc_number)
            .and_then(|vpc| Ok((vpc, network(&format!("{at}.prefix"), prefix)?)));
        let checked = route.map(|route| key.clone().and_then(|_| Route::check(&at, route)));
        let checked = self.rejected.screen(&path, checked)?;
        let Ok(key) = key else {
            return Ok(None);
        };
        let previous = match route {
            Some(sent) => {
                // Without any route, a shorter prefix could lead packets past a firewall.
                let route = checked.unwrap_or_else(|| Route {
                    target: RouteTarget::Blackhole,
                    origin: sent.origin.clone(),
                });
                self.count_target(key.0, &route.target, true);
                self.routes.insert(key, route)
            }
            None => self.routes.remove(&key),
        };
        if let Some(previous) = &previous {
            self.count_target(key.0, &previous.target, false);
        }
        match (previous, route) {
            (None, Some(_)) => count_up(&mut self.networks, key.0),
            (Some(_), None) => count_down(&mut self.networks, key.0),
            (Some(_), Some(_)) | (None, None) => {}
        }
        Ok(Some(key))
    }

    /// Updates the counts of next hops and peerings for an added (`is_new`) or removed route.
    fn count_target(&mut self, vpc: VpcId, target: &RouteTarget, is_new: bool) {
        let count = if is_new { count_up } else { count_down };
        match target {
            RouteTarget::NextHops(addresses) => {
                for address in addresses {
                    count(&mut self.hops, (vpc, *address));
                }
            }
            RouteTarget::Peer(_) if is_new => self.peered += 1,
            RouteTarget::Peer(_) => self.peered -= 1,
            RouteTarget::Node(_) | RouteTarget::Blackhole | RouteTarget::NatGateway(_) => {}
        }
    }

    fn change_policies(&mut self, changes: &Changes, own: &NodeName) -> Result<(), Invalid> {
        for (key, sent) in &changes.endpoints {
            let at = format!("endpoints[{}/{}]", key.0, key.1);
            // The names of a workload's pods are adjacent.
            let neighbour = self
                .endpoints
                .get_prev(key)
                .map(|(_, endpoint)| &**endpoint);
            let checked = sent
                .as_ref()
                .map(|sent| Endpoint::check(&at, sent, neighbour, own));
            let endpoint = self.rejected.screen(&at, checked)?.map(Arc::new);
            if let Some(before) = self.endpoints.remove(key) {
                for at in before.locations() {
                    self.pods_at.remove(&(at.0, at.1, key.clone()));
                }
            }
            if let Some(endpoint) = endpoint {
                for at in endpoint.locations() {
                    let key = (at.0, at.1, key.clone());
                    self.pods_at.insert(key, endpoint.identity);
                }
                self.endpoints.insert(key.clone(), endpoint);
            }
        }
        for (identity, sent) in &changes.policies {
            let at = format!("policies[{identity:x}]");
            let checked = sent.as_ref().map(|sent| Subject::check(&at, sent));
            let checked = self.rejected.screen(&at, checked)?;
            match sent {
                Some(sent) => {
                    let subject = checked.unwrap_or_else(|| Subject::closed(sent));
                    self.subjects.insert(*identity, Arc::new(subject));
                }
                None => drop(self.subjects.remove(identity)),
            }
        }
        Ok(())
    }

    fn change_networks(&mut self, changes: &Changes) -> Result<(), Invalid> {
        for (&number, sent) in &changes.vpcs {
            let (at, id) = (format!("vpcs[{number}]"), VpcId(number));
            let check = |sent| vpc(&at, number).and_then(|_| Vpc::check(&at, sent));
            let checked = self.rejected.screen(&at, sent.as_ref().map(check))?;
            if self.vpcs.remove(&id).is_some() {
                count_down(&mut self.networks, id);
            }
            if let Some(checked) = checked {
                self.vpcs.insert(id, checked);
                count_up(&mut self.networks, id);
            }
        }
        for (name, sent) in &changes.nat_gateways {
            let at = format!("nat_gateways[{name}]");
            let checked = sent.as_ref().map(|sent| NatGateway::check(&at, sent));
            match self.rejected.screen(&at, checked)? {
                Some(gateway) => drop(self.nat_gateways.insert(name.clone(), gateway)),
                None => drop(self.nat_gateways.remove(name)),
            }
        }
        for (bytes, sent) in &changes.floating_ips {
            let key = address("floating_ips[]", bytes);
            let check = |sent| FloatingIp::check(&format!("floating_ips[{}]", key.clone()?), sent);
            let path = format!("floating_ips[{bytes:x}]");
            match (self.rejected.screen(&path, sent.as_ref().map(check))?, key) {
                (Some(pod), Ok(floating)) => drop(self.floating_ips.insert(floating, pod)),
                (None, Ok(floating)) => drop(self.floating_ips.remove(&floating)),
                (_, Err(_)) => {}
            }
        }
        Ok(())
    }

    /// Applies `changes` and returns the VIPs whose announcement changed.
    fn change_announcements(
        &mut self,
        changes: &BTreeMap<Bytes, Option<proto::Announcement>>,
    ) -> Result<BTreeSet<(VpcId, IpNetwork)>, Invalid> {
        let mut touched = BTreeSet::new();
        for (bytes, sent) in changes {
            let key = address("announcements[]", bytes);
            let checked = sent.as_ref().map(|sent| match key.clone()? {
                vip if sent.node.is_empty() => {
                    Err(invalid(&format!("announcements[{vip}].node"), "is missing"))
                }
                _ => Ok(NodeName::new(&sent.node)),
            });
            let path = format!("announcements[{bytes:x}]");
            let holder = self.rejected.screen(&path, checked)?;
            let Ok(vip) = key else {
                continue;
            };
            let uplinks = sent.as_ref().map(|sent| &sent.uplinks);
            let uplinks = uplinks.filter(|names| holder.is_some() && !names.is_empty());
            if self.announcements.get(&vip) == holder.as_ref()
                && self.announced_on.get(&vip) == uplinks
            {
                continue;
            }
            match uplinks {
                Some(names) => drop(self.announced_on.insert(vip, names.clone())),
                None => drop(self.announced_on.remove(&vip)),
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
        if changes.is_empty() {
            return Ok(touched);
        }
        // The conflicts that kept these out may have ended.
        let mut claimants = take(&mut self.rejected.services);
        for (&number, sent) in changes {
            let (at, id) = (format!("services[{number}]"), ServiceId(number));
            let check = |sent| nonzero(&at, "id", number).and_then(|_| Service::check(&at, sent));
            let checked = self.rejected.screen(&at, sent.as_ref().map(check))?;
            let checked = checked.map(|service| self.surroundings.fit(service));
            if let Some(sent) = sent {
                let name = || format!("{}/{}", sent.namespace, sent.name);
                self.rejected.name(&at, name);
            }
            claimants.remove(&id);
            if self.services.get(&id).map(|held| &**held) == checked.as_ref() {
                continue;
            }
            // Release all old claims first, because a frontend may move to another service.
            self.remove_service(id, &mut touched);
            claimants.extend(checked.map(|checked| (id, Arc::new(checked))));
        }
        for (id, service) in claimants {
            self.add_service(id, service, &mut touched)?;
        }
        Ok(touched)
    }

    /// Adds a service, or rejects it if another has the better right to one of its claims.
    fn add_service(
        &mut self,
        id: ServiceId,
        service: Arc<Service>,
        touched: &mut Touched,
    ) -> Result<(), Invalid> {
        let at = format!("services[{id}]");
        let checked = self.check_claims(&at, &service, self.rejected.is_allowed);
        let Some(displaced) = self.rejected.screen(&at, Some(checked))? else {
            self.rejected.name(&at, || service.name.clone());
            self.rejected.services.insert(id, service);
            return Ok(());
        };
        let displaced: Vec<_> = displaced
            .into_iter()
            .filter_map(|other| Some((other, self.remove_service(other, touched)?)))
            .collect();
        touched.add(id, &service);
        self.claim(id, service);
        // They now conflict with this service, which rejects them.
        displaced
            .into_iter()
            .try_for_each(|(other, service)| self.add_service(other, service, touched))
    }

    fn remove_service(&mut self, id: ServiceId, touched: &mut Touched) -> Option<Arc<Service>> {
        let service = self.services.remove(&id)?;
        touched.add(id, &service);
        self.release(id, &service);
        Some(service)
    }
}

fn check_node(at: &str, node: &proto::NodeAddress) -> Result<Node, Invalid> {
    Ok(Node {
        id: nonzero(at, "id", node.id)?,
        address: address(at, &node.address)?,
        other_address: other_address(at, node)?,
        silent: node.silent,
        zone: node.zone.clone(),
        keys: super::encryption::keys(&node.keys),
        probes_sources: node.probes_sources,
    })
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
