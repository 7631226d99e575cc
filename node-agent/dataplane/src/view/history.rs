//! Names the ends and the deciding policies of the counters for flow history.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use fairlead_dataplane_common::history::{ANY_PEER, ANY_PORT, DENIED, Key, SERVES};
use fairlead_dataplane_common::tiers::OUTSIDER;
use fairlead_plan::desired::{Connection, Decision, Endpoint, RouteTarget, Subject, Tier};
use fairlead_types::VpcId;
use fairlead_views::history::{Direction, Flow, Peer, Verdict};
use ipnetwork::IpNetwork;

use super::allowed;
use super::names::protocol_name;
use crate::state::history::{Directory, KnownPod};

/// A named end of a flow.
#[derive(Clone)]
struct End {
    peer: Arc<Peer>,
    /// The address that policies see.
    address: IpAddr,
    /// A pod's identity.
    identity: Option<u64>,
}

/// Turns keys into flows.
pub(crate) struct Namer<'a> {
    directory: &'a Directory,
    local: HashMap<u32, Arc<Peer>>,
    nodes: HashMap<IpAddr, &'a str>,
    /// Local and departed pods, and the other addresses that were looked up.
    ends: HashMap<(VpcId, IpAddr), End>,
    others: Arc<Peer>,
}

impl<'a> Namer<'a> {
    pub(crate) fn new(directory: &'a Directory) -> Self {
        let desired = &directory.desired;
        let (mut local, mut ends) = (HashMap::new(), HashMap::new());
        for (name, endpoint) in &directory.departed {
            for (vpc, address) in endpoint.locations() {
                if desired.pod_at(vpc, address).is_none() {
                    ends.insert((vpc, address), pod_end(name, endpoint, address));
                }
            }
        }
        // The node knows its pods' addresses before the control plane does. Later pods have higher interfaces.
        for (interface, known) in &directory.local {
            let peer = Arc::new(local_peer(known));
            for (vpc, address) in known.pod.entries.locations() {
                let end = End {
                    peer: Arc::clone(&peer),
                    address: address.into(),
                    identity: known.endpoint.as_ref().map(|endpoint| endpoint.identity),
                };
                ends.insert((VpcId(vpc), end.address), end);
            }
            local.insert(*interface, peer);
        }
        let mut nodes = HashMap::new();
        for (name, node) in &desired.nodes {
            nodes.extend(node.addresses().map(|address| (address, name.as_str())));
        }
        Self {
            directory,
            local,
            nodes,
            ends,
            others: Arc::new(Peer::others()),
        }
    }

    /// The flow that `key` counts. `None` for multicast, which never leaves the pod's link.
    pub(crate) fn flow(&mut self, key: &Key) -> Option<Flow> {
        let address = IpAddr::from(key.address());
        // The node's end of a new link sends its multicast listener reports from `::`, behind hop-by-hop options.
        let is_listener_report =
            address.is_unspecified() && key.protocol() == 0 && !key.has(ANY_PEER);
        if address.is_multicast() || is_listener_report {
            return None;
        }
        let directory = self.directory;
        let known = directory.local.get(&key.interface());
        let own = Arc::clone(self.local.get(&key.interface()).unwrap_or(&self.others));
        let vpc = VpcId(known.map_or(0, |known| known.pod.entries.vpc));
        let mut port = key.port();
        let other = (!key.has(ANY_PEER)).then(|| match self.service(vpc, key) {
            Some((end, backend_port)) => {
                port = backend_port;
                end
            }
            None => self.end(vpc, address),
        });
        let subject = known.and_then(|known| known.subject.as_deref());
        let (verdict, policies) = self.verdict(subject, key, other.as_ref(), (vpc, port));
        let other = other.map_or_else(|| Arc::clone(&self.others), |end| end.peer);
        let (direction, from, to) = match key.has(SERVES) {
            true => (Direction::Ingress, other, own),
            false => (Direction::Egress, own, other),
        };
        Some(Flow {
            direction,
            from,
            to,
            protocol: (!key.has(ANY_PORT)).then(|| protocol_name(key.protocol())),
            port: (port != 0).then_some(port),
            verdict,
            policies,
        })
    }

    /// The verdict on a flow with `other` at `port`, and the policies behind it. The programs count audited packets
    /// as allowed, so that audit mode costs no packet anything.
    fn verdict(
        &self,
        subject: Option<&Subject>,
        key: &Key,
        other: Option<&End>,
        (vpc, port): (VpcId, u16),
    ) -> (Verdict, Vec<String>) {
        let counted = match key.has(DENIED) {
            true => Verdict::Denied,
            false => Verdict::Allowed,
        };
        let Some(subject) = subject else {
            return (counted, Vec::new());
        };
        let is_egress = !key.has(SERVES);
        let deniers = |subject: &Subject, decision: Option<Decision<'_>>| match decision
            .filter(|one| !one.is_allowed)
            .and_then(|one| one.rule)
        {
            Some(rule) => vec![rule.policy.clone()],
            None => subject.policies(is_egress, |rule| rule.tier == Tier::Namespace),
        };
        let Some(end) = other.filter(|_| !key.has(ANY_PORT)) else {
            let policies = key.has(DENIED).then(|| deniers(subject, None));
            return (counted, policies.unwrap_or_default());
        };
        let patterns = self.directory.resolved.get(&(vpc.0, end.address.into()));
        let patterns = Vec::from_iter(patterns.into_iter().flatten().map(String::as_str));
        let connection = Connection {
            is_egress,
            identity: end.identity,
            address: end.address,
            patterns: &patterns,
            protocol: key.protocol(),
            port: allowed::port_for_rules(key.protocol(), port),
        };
        let desired = &self.directory.desired;
        let decision = allowed::decide(desired, subject, &connection);
        if key.has(DENIED) {
            // A counter does not tell whether its client came by a Service, so this is the last explanation.
            let may_be_outsider = end.identity.is_none() && !self.nodes.contains_key(&end.address);
            let outsider = Connection {
                identity: Some(OUTSIDER),
                ..connection
            };
            let decision = match decision.is_allowed && may_be_outsider {
                true => subject.decide(&outsider),
                false => decision,
            };
            return (counted, deniers(subject, Some(decision)));
        }
        // The rules decide on a backend, and the counter of a Service's address does not tell which.
        let is_known = end.identity.is_some() || end.peer.address.is_some();
        let own = self.directory.local.get(&key.interface());
        let is_itself = own.is_some_and(|own| own.pod.entries.addresses.contains(&key.address()));
        if let Some(audited) = subject
            .audited
            .as_deref()
            .filter(|_| is_known && !is_itself)
        {
            let decision = allowed::decide(desired, audited, &connection);
            if !decision.is_allowed {
                return (Verdict::Audited, deniers(audited, Some(decision)));
            }
        }
        let policies = match decision.rule.filter(|_| decision.is_allowed) {
            Some(rule) if rule.tier == Tier::Namespace => subject.policies(is_egress, |rule| {
                rule.tier == Tier::Namespace && rule.matches(&connection)
            }),
            Some(rule) => vec![rule.policy.clone()],
            None => Vec::new(),
        };
        (counted, policies)
    }

    /// The server and its port, if the pod has sent to a Service's own address. The backends' workload stands
    /// for the Service if there is only one, so that both ends record the same flow.
    fn service(&mut self, vpc: VpcId, key: &Key) -> Option<(End, u16)> {
        let directory = self.directory;
        let address = IpAddr::from(key.address());
        let at = (vpc, IpNetwork::from(address), key.protocol(), key.port());
        let owner = (directory.desired.frontends.get(&at)).filter(|_| !key.has(SERVES))?;
        let service = directory.desired.services.get(&owner.service)?;
        let backends = service.backends.values();
        let mut backends = backends.map(|one| (self.end(service.vpc, one.address), one.port));
        if let Some((first, port)) = backends.next()
            && backends.all(|(end, other)| end.peer == first.peer && other == port)
        {
            return Some((first, port));
        }
        let (namespace, name) = service.name.split(':').next()?.split_once('/')?;
        let peer = Peer {
            namespace: Some(namespace.to_owned()),
            name: format!("service/{name}"),
            ..Peer::default()
        };
        Some((plain_end(peer, address), key.port()))
    }

    /// The owner of `address`, as the pods of `vpc` see it.
    fn end(&mut self, vpc: VpcId, address: IpAddr) -> End {
        let directory = self.directory;
        let desired = &directory.desired;
        if let Some(end) = self.pod(vpc, address) {
            return end;
        }
        let routes = desired.routes.iter().take_while(|_| desired.peered > 0);
        let mut peered = routes.filter_map(|((of, range), route)| match route.target {
            RouteTarget::Peer(peer) if *of == vpc && range.contains(address) => Some(peer),
            _ => None,
        });
        let pod = peered.find_map(|peer| self.pod(peer, address));
        let end = pod.unwrap_or_else(|| {
            let mut peer = Peer::outside(address);
            if let Some(name) = self.nodes.get(&address) {
                peer.name = format!("node/{name}");
            }
            plain_end(peer, address)
        });
        self.ends.insert((vpc, address), end.clone());
        end
    }

    fn pod(&self, vpc: VpcId, address: IpAddr) -> Option<End> {
        let desired = &self.directory.desired;
        self.ends.get(&(vpc, address)).cloned().or_else(|| {
            let (name, _) = desired.pod_at(vpc, address)?;
            Some(pod_end(name, desired.endpoints.get(name)?, address))
        })
    }
}

fn plain_end(peer: Peer, address: IpAddr) -> End {
    End {
        peer: Arc::new(peer),
        address,
        identity: None,
    }
}

fn pod_end(name: &(String, String), endpoint: &Endpoint, address: IpAddr) -> End {
    End {
        identity: Some(endpoint.identity),
        ..plain_end(workload(name, Some(endpoint)), address)
    }
}

fn local_peer(known: &KnownPod) -> Peer {
    match &known.pod.name {
        Some(name) => workload(name, known.endpoint.as_deref()),
        None => Peer::outside(known.pod.entries.addresses[0].into()),
    }
}

fn workload((namespace, pod): &(String, String), endpoint: Option<&Endpoint>) -> Peer {
    let workload = endpoint.map(|endpoint| &*endpoint.workload);
    let owner = workload
        .map(|workload| &workload.name)
        .filter(|name| !name.is_empty());
    let labels = |text: &str| {
        let pairs = text.split(',').filter_map(|label| label.split_once('='));
        BTreeMap::from_iter(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())))
    };
    Peer {
        namespace: Some(namespace.clone()),
        name: owner.cloned().unwrap_or_else(|| format!("pod/{pod}")),
        address: None,
        labels: labels(workload.map_or("", |workload| workload.labels.as_str())),
        namespace_labels: labels(
            workload.map_or("", |workload| workload.namespace_labels.as_str()),
        ),
    }
}

#[cfg(test)]
mod tests;
