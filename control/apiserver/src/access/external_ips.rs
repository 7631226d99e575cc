//! Decides who may have which `externalIPs`. Every node and every pod sends the packets for such an address to the
//! Service that names it, so a careless rule hands over other users' traffic (CVE-2020-8554).
//!
//! Only what a write adds is checked. The kind's own admission commits new addresses one write at a time, so of two
//! racing writes the second sees the first.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use fairlead_access::{Action, Objects, User};
use fairlead_api::{
    address_pool::AddressPool,
    balancing::Balancing,
    codec::Codec,
    k8s_openapi::api::{
        core::v1::{Namespace, Node, Service},
        networking::v1::ServiceCIDR,
    },
    kinds::SERVICE,
    network::{self, DEFAULT_VPC, Subnet, VPC_LABEL, Vpc, VpcPeering},
    service_cidr::added_ranges,
    state::{State, list},
    status::{FieldError, Status},
    tenancy::TrustLevel,
};
use fairlead_objects::api_address;
use fairlead_registry::{Author, Context, SnapshotState, step_aside};
use ipnetwork::IpNetwork;
use serde_json::Value;

use crate::api::Api;

/// Grants name this resource of Fairlead's group. It has no objects: a rule's `resourceNames` are addresses.
const RESOURCE: &str = "externalips";
/// The verb for an address that nobody has given to a separated namespace, and for any address in a tenant's VPC.
const USE: &str = "use";
/// The verb for an address that a node, another namespace or its pool has.
const SHARE: &str = "share";

/// Checks the outcome of a write to a Service.
pub(super) fn check_write(
    api: &Api,
    user: &User,
    context: &Context<'_>,
    new: &Value,
) -> Result<(), Status> {
    let Author::Client { service_cidr } = context.author else {
        return Ok(());
    };
    if !new["spec"]["externalIPs"].is_array() {
        return Ok(());
    }
    let new = Service::from_value(new).map_err(|error| Status::internal(error.to_string()))?;
    let stored = context.snapshot.get(&context.subject.key());
    let old = stored.and_then(|entry| Service::from_json(&entry.value).ok());
    let (old, new) = (Claim::of(&old.unwrap_or_default()), Claim::of(&new));
    if new.added_to(&old).next().is_none() {
        return Ok(());
    }
    let policy = api.authorizer.policy()?;
    // At the cluster's scope: a namespace's owner must not be able to grant it.
    let may = |verb: &str, address: IpAddr| {
        let objects = Objects {
            group: network::GROUP,
            resource: RESOURCE,
            name: &address.to_string(),
            ..Objects::default()
        };
        user.is_administrator() || policy.allows(user, &Action::Resource(verb, objects))
    };
    let (name, namespace) = (context.subject.name, context.subject.namespace);
    let checked = step_aside(|| {
        let state = SnapshotState(context.snapshot);
        let configured = service_cidr.iter().collect();
        Owners::read(&state, configured, namespace.unwrap_or_default()).check(&old, &new, may)
    });
    checked.map_err(|(position, address, refusal)| {
        let field = format!("spec.externalIPs[{position}]");
        match refusal {
            Refusal::Taken(why) => {
                let error = FieldError::invalid(field, address.to_string(), &why);
                SERVICE.invalid(name, vec![error])
            }
            Refusal::NeedsGrant(verb, why) => {
                let why = format!(
                    "{field}: {why}, so {address} needs a grant: ask an administrator for the verb {verb:?} on \
                     {RESOURCE}.{}, by a ClusterRoleBinding",
                    network::GROUP
                );
                SERVICE.forbidden_because(name, &why)
            }
        }
    })
}

#[derive(Debug, PartialEq, Eq)]
enum Refusal {
    /// No grant helps. The text says why, and what to do.
    Taken(String),
    /// The verb that the user lacks, and why it is needed.
    NeedsGrant(&'static str, String),
}

/// What one Service has or asks for outside the cluster.
struct Claim {
    namespace: String,
    name: String,
    external_ips: Vec<IpAddr>,
    vips: Vec<IpAddr>,
    /// Number and protocol.
    ports: BTreeSet<(i32, String)>,
    is_announced: bool,
}

impl Claim {
    fn of(service: &Service) -> Self {
        let (metadata, spec) = (&service.metadata, service.spec.as_ref());
        let external_ips = spec.and_then(|spec| spec.external_ips.as_deref());
        let status = service.status.as_ref();
        let ingress = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
        let vips = ingress.into_iter().flatten();
        let ports = spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        let ports = ports.map(|port| {
            let protocol = port.protocol.as_deref().unwrap_or("TCP");
            (port.port, protocol.to_owned())
        });
        let (balancing, _) = Balancing::of_service(metadata.annotations.as_ref());
        Self {
            namespace: metadata.namespace.clone().unwrap_or_default(),
            name: metadata.name.clone().unwrap_or_default(),
            external_ips: network::addresses(external_ips.unwrap_or_default()).collect(),
            vips: vips
                .filter_map(|point| point.ip.as_ref()?.parse().ok())
                .collect(),
            ports: ports.collect(),
            is_announced: balancing.announces_external_ips,
        }
    }

    /// The addresses at which this claims more than `old`: each with its position, and whether it is new itself.
    fn added_to(&self, old: &Self) -> impl Iterator<Item = (usize, IpAddr, bool)> {
        let is_wider =
            !self.ports.is_subset(&old.ports) || (self.is_announced && !old.is_announced);
        let known: BTreeSet<IpAddr> = old.external_ips.iter().copied().collect();
        let all = self.external_ips.iter().enumerate();
        all.map(move |(position, address)| (position, *address, !known.contains(address)))
            .filter(move |(_, _, is_new)| *is_new || is_wider)
    }
}

/// Who has which addresses, as one namespace sees it.
struct Owners {
    namespace: String,
    /// The namespace's VPC.
    vpc: String,
    trust_level: TrustLevel,
    /// The cluster's own ranges, each with its purpose.
    ranges: Vec<(IpNetwork, String)>,
    /// The nodes' names.
    nodes: BTreeMap<IpAddr, String>,
    services: Vec<Claim>,
    /// The pools that are for other namespaces.
    closed_pools: Vec<AddressPool>,
    /// The pools whose addresses the namespace may list without a grant.
    own_pools: Vec<AddressPool>,
}

impl Owners {
    fn read(state: &dyn State, mut service_ranges: Vec<IpNetwork>, namespace: &str) -> Self {
        let stored = state.object("", "namespaces", None, namespace);
        let home = stored.and_then(|stored| Namespace::from_json(stored.value).ok());
        let labels = home.and_then(|home| home.metadata.labels);
        let trust_level = TrustLevel::of(state, namespace);
        let (mut own_pools, closed_pools): (Vec<_>, Vec<_>) = list::<AddressPool>(state)
            .into_iter()
            .partition(|pool| pool.spec.admits_namespace(namespace, labels.as_ref()));
        // No quota counts external IPs, so a tenant could take every address of a pool that is open to all.
        own_pools.retain(|AddressPool { spec, .. }| {
            trust_level != TrustLevel::Tenant
                || !spec.namespaces.is_empty()
                || spec.namespace_selector.is_some()
        });
        let vpc = labels.and_then(|mut labels| labels.remove(VPC_LABEL));
        let vpc = vpc.unwrap_or_else(|| DEFAULT_VPC.to_owned());

        service_ranges.extend(list::<ServiceCIDR>(state).iter().flat_map(added_ranges));
        let of_services = service_ranges.into_iter();
        let mut ranges = Vec::from_iter(of_services.map(|range| (range, "ClusterIPs".to_owned())));
        for one in list::<Vpc>(state) {
            if one.metadata.name.as_deref() == Some(DEFAULT_VPC) {
                let of_pods = network::ranges(&one.spec.cidrs);
                ranges.extend(of_pods.map(|range| (range, "pods".to_owned())));
            }
        }
        // The address is served in the Service's VPC and in the default one. Their pods must still reach their peers.
        let peerings = list::<VpcPeering>(state)
            .into_iter()
            .map(|one| one.spec.vpcs);
        let peerings =
            peerings.filter(|pair| pair.iter().any(|one| *one == vpc || one == DEFAULT_VPC));
        let reached: BTreeSet<String> = peerings.flatten().chain([vpc.clone()]).collect();
        for subnet in list::<Subnet>(state) {
            if reached.contains(&subnet.spec.vpc) {
                let what = format!("Subnet {}", subnet.metadata.name.unwrap_or_default());
                let of_pods = network::ranges(&subnet.spec.cidrs);
                ranges.extend(of_pods.map(|range| (range, what.clone())));
            }
        }

        let nodes = list::<Node>(state).into_iter().flat_map(|node| {
            let name = node.metadata.name.unwrap_or_default();
            let listed = node.status.and_then(|status| status.addresses);
            let listed = listed.into_iter().flatten();
            listed.filter_map(move |one| Some((one.address.parse().ok()?, name.clone())))
        });
        Self {
            namespace: namespace.to_owned(),
            vpc,
            trust_level,
            ranges,
            nodes: nodes.collect(),
            services: list::<Service>(state).iter().map(Claim::of).collect(),
            closed_pools,
            own_pools,
        }
    }

    /// Refuses the first address that `new` may not have. `may` says whether the user has a verb for an address.
    fn check(
        &self,
        old: &Claim,
        new: &Claim,
        may: impl Fn(&str, IpAddr) -> bool,
    ) -> Result<(), (usize, IpAddr, Refusal)> {
        // Each Service with whether it has the address as a VIP, which is the stronger right.
        let mut holders: BTreeMap<IpAddr, Vec<(&Claim, bool)>> = BTreeMap::new();
        for service in &self.services {
            for (addresses, is_vip) in [(&service.vips, true), (&service.external_ips, false)] {
                for address in addresses {
                    holders.entry(*address).or_default().push((service, is_vip));
                }
            }
        }
        let added_ports = &new.ports - &old.ports;
        for (position, address, is_new) in new.added_to(old) {
            let holders = holders.get(&address).map_or(&[][..], Vec::as_slice);
            let ports = if is_new { &new.ports } else { &added_ports };
            let refuse = |refusal| Err((position, address, refusal));
            let taken = self.against_api(address, new, holders);
            if let Some(why) = taken.or_else(|| self.taken(address, ports, holders)) {
                return refuse(Refusal::Taken(why));
            }
            if is_new && self.vpc != DEFAULT_VPC && !may(USE, address) {
                let why = format!("the namespace is in Vpc {}", self.vpc);
                return refuse(Refusal::NeedsGrant(USE, why));
            }
            let is_taken_up = is_new || (new.is_announced && !old.is_announced);
            if let Some(owner) = self.owner(address, holders) {
                if !may(SHARE, address) {
                    let why = format!("{owner} has the address");
                    return refuse(Refusal::NeedsGrant(SHARE, why));
                }
            } else if is_taken_up && !self.is_given(address, holders) && !may(USE, address) {
                let why = "no AddressPool for this namespace has the address".to_owned();
                return refuse(Refusal::NeedsGrant(USE, why));
            }
        }
        Ok(())
    }

    /// Whether the namespace may have an address that no other has. Any further address could be a machine's, such as
    /// the router's, whose traffic the Service would get.
    fn is_given(&self, address: IpAddr, holders: &[(&Claim, bool)]) -> bool {
        let mut ranges = self.own_pools.iter().flat_map(|pool| pool.spec.ranges());
        let mut holders = holders.iter();
        self.trust_level == TrustLevel::Trusted
            || ranges.any(|range| range.contains(&address))
            || holders.any(|(holder, is_vip)| *is_vip && holder.namespace == self.namespace)
    }

    /// Why `new` cannot have an address, if either is the API's. That address is never shared: a node's or another
    /// Service's settings could take it off the network, and nobody could then undo them through it.
    fn against_api(
        &self,
        address: IpAddr,
        new: &Claim,
        holders: &[(&Claim, bool)],
    ) -> Option<String> {
        let is_api = |claim: &Claim| api_address::is_named(&claim.namespace, &claim.name);
        let mut holders = holders.iter().map(|(holder, _)| *holder);
        let owner = if !api_address::is_named(&self.namespace, &new.name) {
            holders
                .any(is_api)
                .then(|| "the cluster's API".to_owned())?
        } else if let Some(node) = self.nodes.get(&address) {
            format!("Node {node}")
        } else {
            let other = holders.find(|holder| !is_api(holder))?;
            format!("Service {}/{}", other.namespace, other.name)
        };
        Some(format!("{owner} has it: give another address"))
    }

    /// Why nobody in the namespace can have `ports` of an address.
    fn taken(
        &self,
        address: IpAddr,
        ports: &BTreeSet<(i32, String)>,
        holders: &[(&Claim, bool)],
    ) -> Option<String> {
        let mut ranges = self.ranges.iter();
        if let Some((range, what)) = ranges.find(|(range, _)| range.contains(address)) {
            return Some(format!(
                "is in {range}, the range of {what}: give an address outside the cluster"
            ));
        }
        let holders = holders.iter().map(|(holder, _)| *holder);
        let mut others = holders.filter(|holder| holder.namespace != self.namespace);
        others.find_map(|other| {
            let (port, protocol) = other.ports.intersection(ports).next()?;
            Some(format!(
                "Service {}/{} has its port {port}/{protocol}: give another address or port",
                other.namespace, other.name
            ))
        })
    }

    /// The owner of an address, unless that is the namespace itself or nobody.
    fn owner(&self, address: IpAddr, holders: &[(&Claim, bool)]) -> Option<String> {
        if let Some(node) = self.nodes.get(&address) {
            return Some(format!("Node {node}"));
        }
        if holders.is_empty() {
            let mut pools = self.closed_pools.iter();
            let pool = pools.find(|pool| pool.spec.ranges().any(|it| it.contains(&address)))?;
            return Some(format!("AddressPool {}", pool.metadata.name.as_deref()?));
        }
        let is_own = |holder: &Claim| holder.namespace == self.namespace;
        let holders = holders.iter();
        let (first, _) = holders.max_by_key(|(holder, is_vip)| (*is_vip, is_own(holder)))?;
        (!is_own(first)).then(|| format!("Service {}/{}", first.namespace, first.name))
    }
}

#[cfg(test)]
mod tests;
