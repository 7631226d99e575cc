//! Recompiles the Services that changed into ports, VIPs and DNS names.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use fairlead_objects::{Cache, Object, ObjectName};
use fairlead_proto_node as node;
use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};

use super::{
    capacity::{self, Demand},
    claims::Claims,
    endpoints::{Slices, service_of, slices_of},
    input::Input,
    ports::{Reach, compile_ports, unusable_address},
    quic, sctp,
};
use crate::{
    announcements::{self, Vip},
    names,
    networks::Networks,
    proxies,
    rejected::{Problem, Rejected},
};

/// The compiled Services.
#[derive(Default)]
pub(super) struct Services {
    compiled: BTreeMap<ObjectName, CompiledService>,
    claims: Claims,
    oversized: BTreeMap<ObjectName, Problem>,
    published: BTreeMap<ObjectName, Published>,
}

/// What a Service asks for, regardless of the others.
struct CompiledService {
    service: Arc<Service>,
    slices: Vec<Arc<EndpointSlice>>,
    /// How many ids it had. A port or backend that found no free id may have one now.
    numbers: usize,
    reach: Reach,
    ports: Vec<Arc<node::Service>>,
    demand: Demand,
    /// One for each VPC that knows it.
    dns_names: Vec<Arc<node::DnsName>>,
    problem: Option<Problem>,
}

/// What nodes were sent of a Service.
struct Published {
    port_ids: Vec<u32>,
    dns_keys: Vec<DnsKey>,
    vips: Vec<(IpAddr, Vip)>,
}

/// The old and new ports and names of the Services that changed.
#[derive(Default)]
pub(super) struct ServiceChanges {
    /// The ids of their previous ports.
    pub(super) then: Vec<u32>,
    /// Their current ports.
    pub(super) services: BTreeMap<u32, Arc<node::Service>>,
    pub(super) dns_names_then: Vec<DnsKey>,
    pub(super) dns_names: BTreeMap<DnsKey, Arc<node::DnsName>>,
    /// Whether any of them has or had an address that a node announces.
    pub(super) has_vips: bool,
}

/// VPC, namespace and name.
type DnsKey = (u32, String, String);

/// The Services that came, went or changed, or whose endpoints did.
pub(super) fn changed_services(before: &Cache, now: &Cache) -> BTreeSet<ObjectName> {
    let services = now.services.since(&before.services);
    let services = services.map(|(name, ..)| name.clone());
    let slices = now.endpoint_slices.since(&before.endpoint_slices);
    let slices = slices.flat_map(|(_, then, now)| then.into_iter().chain(now));
    services
        .chain(slices.filter_map(|slice| service_of(slice)))
        .collect()
}

impl Services {
    pub(super) fn names(&self) -> impl Iterator<Item = &ObjectName> {
        self.compiled.keys()
    }

    /// The addresses that nodes announce.
    pub(super) fn vips(&self) -> BTreeMap<IpAddr, Vip> {
        announcements::together(self.published.values().flat_map(|one| &one.vips))
    }

    /// Compiles the `changed` Services. The result also covers the others that gain or lose by the change.
    pub(super) fn update(
        &mut self,
        input: &Input<'_>,
        networks: &Networks,
        proxies: &proxies::Memory,
        changed: &BTreeSet<ObjectName>,
        rejected: &mut Rejected,
    ) -> ServiceChanges {
        let slices = slices_of(input.cache, changed);
        let mut claim_keys = BTreeSet::new();
        // All old claims go first, because an id may have passed from one Service to another.
        for before in changed.iter().filter_map(|name| self.compiled.get(name)) {
            self.claims
                .remove(&before.service, &before.ports, &mut claim_keys);
        }
        for name in changed {
            let before = self.compiled.remove(name);
            let Some(service) = input.cache.services.get(name) else {
                continue;
            };
            let Some(home) = networks.home(input.cache, &name.namespace) else {
                continue;
            };
            let reach = Reach {
                home: home.vpc,
                known_in: networks.known_in(name, home.vpc),
                is_ingress_service: proxies.is_ingress_service(name),
                sleeping_ports: proxies.sleeping_ports(name),
            };
            let compiled = compile_service(input, service, &slices, reach, before);
            self.claims
                .insert(service, &compiled.ports, &mut claim_keys);
            self.compiled.insert(name.clone(), compiled);
        }
        let mut affected = changed.clone();
        for claim_key in claim_keys {
            affected.extend(self.claims.claimants(claim_key).cloned());
        }
        if !changed.is_empty() {
            let demands = self.compiled.iter().map(|(name, one)| (name, &one.demand));
            let is_tenant = |namespace: &str| {
                let namespace = input.cache.namespaces.get(&ObjectName::cluster(namespace));
                namespace.is_some_and(|namespace| super::workload::is_tenant(namespace))
            };
            let mut oversized = capacity::beyond_tenants_share(demands.clone(), is_tenant);
            let rest = demands.filter(|(name, _)| !oversized.contains_key(*name));
            let too_many = capacity::oversized(rest, input.cache.nodes.count());
            oversized.extend(too_many);
            let before = std::mem::replace(&mut self.oversized, oversized);
            affected.extend(before.into_keys().chain(self.oversized.keys().cloned()));
        }
        let mut changes = ServiceChanges::default();
        for name in affected {
            self.publish(name, &mut changes, rejected);
        }
        changes
    }

    /// Adds to `changes` what nodes had of a Service, and what they get now.
    fn publish(&mut self, name: ObjectName, changes: &mut ServiceChanges, rejected: &mut Rejected) {
        if let Some(before) = self.published.remove(&name) {
            changes.then.extend(before.port_ids);
            changes.dns_names_then.extend(before.dns_keys);
            changes.has_vips |= !before.vips.is_empty();
        }
        let Some(compiled) = self.compiled.get(&name) else {
            return rejected.remove::<Service>(&name);
        };
        let service = &*compiled.service;
        let (ports, problem) = match self.oversized.get(&name) {
            Some(problem) => (Vec::new(), Some(problem.clone())),
            None => self.claims.grant(service, &compiled.ports),
        };
        let problem = problem.or_else(|| compiled.problem.clone());
        let mut vips = announcements::vips(service, ports.iter().map(|port| &**port));
        if problem.is_some() {
            // A Service has no say in the announcement of an address that it is not served at.
            vips.retain(|(vip, _)| ports.iter().any(|port| announcements::is_at(port, *vip)));
        }
        rejected.set(service, problem);

        let dns_key = |one: &Arc<node::DnsName>| (one.vpc, one.namespace.clone(), one.name.clone());
        let published = Published {
            port_ids: ports.iter().map(|port| port.id).collect(),
            dns_keys: compiled.dns_names.iter().map(dns_key).collect(),
            vips,
        };
        changes
            .services
            .extend(ports.into_iter().map(|port| (port.id, port)));
        let dns_names = compiled.dns_names.iter();
        changes
            .dns_names
            .extend(dns_names.map(|one| (dns_key(one), Arc::clone(one))));
        changes.has_vips |= !published.vips.is_empty();
        self.published.insert(name, published);
    }
}

/// Compiles a Service, or returns `before` if none of its inputs changed.
fn compile_service(
    input: &Input<'_>,
    service: &Arc<Service>,
    slices: &Slices<'_>,
    reach: Reach,
    before: Option<CompiledService>,
) -> CompiledService {
    let name = service.object_name();
    let own = slices.get(&name).map_or(&[][..], Vec::as_slice);
    let numbers = input.identities.count(&name);
    let before = before.filter(|known| {
        let is_same =
            |(one, other): (&Arc<EndpointSlice>, &&Arc<EndpointSlice>)| Arc::ptr_eq(one, other);
        Arc::ptr_eq(&known.service, service)
            && known.numbers == numbers
            && known.reach == reach
            && known.slices.len() == own.len()
            && known.slices.iter().zip(own).all(is_same)
    });
    before.unwrap_or_else(|| {
        let (ports, too_large) = match compile_ports(service, slices, input.identities, &reach) {
            // They stay for long, and copies have no spare capacity in their lists.
            Ok(ports) => (Vec::from_iter(ports.iter().cloned().map(Arc::new)), None),
            Err(problem) => (Vec::new(), Some(problem)),
        };
        let bad_name = names::unusable(service);
        let untranslated = sctp::untranslated(&ports);
        let unrouted = quic::unrouted(&ports);
        CompiledService {
            service: Arc::clone(service),
            slices: own.iter().copied().cloned().collect(),
            numbers,
            demand: Demand::of(&ports),
            ports,
            dns_names: match bad_name {
                None => dns_names_of(service, own, &reach),
                Some(_) => Vec::new(),
            },
            problem: too_large
                .or(bad_name)
                .or_else(|| unusable_address(service, own))
                .or(untranslated)
                .or(unrouted),
            reach,
        }
    })
}

fn dns_names_of(
    service: &Service,
    slices: &[&Arc<EndpointSlice>],
    reach: &Reach,
) -> Vec<Arc<node::DnsName>> {
    let slices: Vec<&EndpointSlice> = slices.iter().map(|slice| &***slice).collect();
    let known_in = reach.known_in.iter();
    known_in
        .filter_map(|vpc| names::of_service(*vpc, service, &slices).map(Arc::new))
        .collect()
}
