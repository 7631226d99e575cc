//! Completes the [plan](fairlead_ingress) with ports, addresses and endpoints, for the nodes' proxies.

mod sources;
mod upstream;

pub(crate) use upstream::is_proxy;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fairlead_api::network::Subnet;
use fairlead_ingress::{Compiler, Plan, PortUse, SETTINGS_KEY, ServicePort, Wiring, port_name};
use fairlead_objects::{Cache, Object, ObjectName, Table};
use fairlead_proto_node::Sleep;
use fairlead_proto_proxy::{Item, Origin, item::Value};
use imbl::{OrdMap, ordmap::DiffItem};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use prost::Message;

use crate::{hashing::growth, networks::DEFAULT_VPC};

/// The state of a proxy. All proxies have the same.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ProxyState {
    /// By key.
    pub(crate) items: OrdMap<String, Arc<Item>>,
    /// A [hash](crate::digest) of them.
    pub(crate) digest: u64,
}

/// The proxies' state, and the nodes that get it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Proxies {
    pub(crate) state: ProxyState,
    nodes: Arc<BTreeSet<String>>,
}

/// The last compilation's results and their sources.
#[derive(Default)]
pub(crate) struct Memory {
    compiler: Compiler,
    wiring: Wiring,
    /// The last plan's.
    items: OrdMap<String, Arc<Item>>,
    upstreams: OrdMap<String, ServicePort>,
    proxies: Proxies,
    has_listeners: bool,
    /// The keys of the listeners that admit only some sources, and the cache that this followed from.
    restricted: BTreeSet<String>,
    before: Cache,
    /// The ingress Services' ports that lead straight to Services that may sleep, by the names of the Service and the port.
    sleeping_ports: BTreeMap<ObjectName, BTreeMap<String, Sleep>>,
    /// The ingress Services for which those have changed since the last compilation.
    pub(crate) with_other_sleep: BTreeSet<ObjectName>,
    /// The VPCs of tenants' upstreams, by key, and the subnets that their endpoints had to lie in.
    tenants: BTreeMap<String, u32>,
    subnets: Table<Subnet>,
    /// The cluster's slices, and the same with the ingress Services' derived slices in the place of their stored ones.
    stored_slices: Table<EndpointSlice>,
    slices: Table<EndpointSlice>,
}

impl ProxyState {
    /// Puts the nodes' addresses into its settings, if it has those.
    fn name_nodes(&mut self, addresses: Vec<String>) {
        let mut item = self.items.get(SETTINGS_KEY).map(|item| Item::clone(item));
        if let Some(Value::Settings(settings)) = item.as_mut().and_then(|item| item.value.as_mut())
            && settings.node_addresses != addresses
        {
            settings.node_addresses = addresses;
            self.items
                .extend(item.map(|item| (item.key.clone(), Arc::new(item))));
        }
    }
}

impl Proxies {
    /// Empty for a node that runs no proxy, so that it gets no TLS keys.
    pub(crate) fn of_node(&self, name: &str) -> ProxyState {
        if self.nodes.contains(name) {
            self.state.clone()
        } else {
            ProxyState::default()
        }
    }
}

impl Memory {
    pub(crate) fn proxies(&self) -> &Proxies {
        &self.proxies
    }

    /// The names of the nodes that run a proxy.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &str> {
        self.wiring.nodes().filter(|_| self.has_listeners)
    }

    /// The tenants' VPCs that the proxies must reach.
    pub(crate) fn tenants(&self) -> BTreeSet<u32> {
        self.tenants.values().copied().collect()
    }

    /// The origins of the routes that lead into these tenants' VPCs.
    pub(crate) fn routes_into(&self, vpcs: &BTreeSet<u32>) -> Vec<&Origin> {
        if vpcs.is_empty() {
            return Vec::new();
        }
        let origins = self.items.values().filter_map(|item| {
            let Some(Value::Route(route)) = &item.value else {
                return None;
            };
            let targets = route.targets.iter();
            let mut needed = targets.filter_map(|target| self.tenants.get(&target.upstream));
            needed
                .find(|vpc| vpcs.contains(vpc))
                .and(route.origin.as_ref())
        });
        origins.collect()
    }

    /// Whether a Service is an ingress Service. Its slices are then the derived ones.
    pub(crate) fn is_ingress_service(&self, service: &ObjectName) -> bool {
        self.wiring.derived().contains_key(service)
    }

    /// The ports of an ingress Service that lead straight to Services that may sleep, by name.
    pub(crate) fn sleeping_ports(&self, service: &ObjectName) -> BTreeMap<String, Sleep> {
        self.sleeping_ports
            .get(service)
            .cloned()
            .unwrap_or_default()
    }

    /// Follows `cache`, and puts the ingress Services' [derived](Wiring) slices into it. Returns whether nodes may need a new
    /// state for that.
    pub(crate) fn update(&mut self, cache: &mut Cache) -> bool {
        let plan = self.compiler.update(cache);
        let changed = self.wiring.update(plan, cache);
        if !changed.is_empty() {
            let before = std::mem::replace(&mut self.sleeping_ports, sleeping_ports(plan, cache));
            let names = before.keys().chain(self.sleeping_ports.keys());
            let other = names.filter(|name| before.get(*name) != self.sleeping_ports.get(*name));
            self.with_other_sleep.extend(other.cloned());
        }
        let mut keys: BTreeSet<&String> = changed_keys(&self.items, &plan.items).collect();
        keys.extend(changed_keys(&self.upstreams, &plan.upstreams));
        if !changed.is_empty() {
            let upstreams = plan.upstreams.iter();
            let due = upstreams.filter(|(_, port)| changed.contains(&port.service));
            keys.extend(due.map(|(key, _)| key));
        }
        let subnets = std::mem::replace(&mut self.subnets, cache.subnets.clone());
        if !self.tenants.is_empty() && have_ranges_changed(&subnets, &cache.subnets) {
            keys.extend(
                plan.upstreams
                    .keys()
                    .filter(|key| self.tenants.contains_key(*key)),
            );
        }
        let listeners = listeners(plan);
        self.has_listeners = !listeners.is_empty();
        let earlier = std::mem::replace(&mut self.before, cache.clone());
        if !cache.namespaces.is_same(&earlier.namespaces) {
            let due = plan.upstreams.iter().filter(|(_, port)| {
                let namespace = &port.service.namespace;
                cache.trust_level_of(namespace) != earlier.trust_level_of(namespace)
            });
            keys.extend(due.map(|(key, _)| key));
        }
        let are_all_due = !(cache.namespaces.is_same(&earlier.namespaces)
            && cache.prefix_lists.is_same(&earlier.prefix_lists)
            && cache.vpcs.is_same(&earlier.vpcs));
        let due = listeners
            .iter()
            .filter(|(_, service)| are_all_due || changed.contains(*service));
        keys.extend(due.map(|(key, _)| *key));
        let before = self.proxies.clone();
        let state = &mut self.proxies.state;
        let was_restricted = !self.restricted.is_empty();
        let have_settings_changed = keys.iter().any(|key| *key == SETTINGS_KEY);
        for key in keys {
            let service = listeners.get(key);
            let item = complete(key, plan, &self.wiring, cache, service);
            match item.as_ref().and_then(|item| item.value.as_ref()) {
                Some(Value::Upstream(upstream)) if upstream.vpc != DEFAULT_VPC => {
                    self.tenants.insert(key.clone(), upstream.vpc);
                }
                _ => {
                    self.tenants.remove(key);
                }
            }
            match item.as_ref().and_then(|item| item.value.as_ref()) {
                Some(Value::Listener(listener)) if listener.sources.is_some() => {
                    self.restricted.insert(key.clone());
                }
                _ => {
                    self.restricted.remove(key);
                }
            }
            match item {
                Some(item) if state.items.get(key) == Some(&item) => {}
                Some(item) => drop(state.items.insert(key.clone(), item)),
                None => drop(state.items.remove(key)),
            }
        }
        let is_restricted = !self.restricted.is_empty();
        let have_nodes_changed = !cache.nodes.is_same(&earlier.nodes);
        if is_restricted != was_restricted
            || (is_restricted && (have_settings_changed || have_nodes_changed))
        {
            let addresses = is_restricted.then(|| sources::of_nodes(cache));
            state.name_nodes(addresses.unwrap_or_default());
        }
        state.digest = digest(&before.state, &state.items);
        (self.items, self.upstreams) = (plan.items.clone(), plan.upstreams.clone());
        let has_same_nodes = self
            .wiring
            .nodes()
            .eq(before.nodes.iter().map(String::as_str));
        if !has_same_nodes {
            self.proxies.nodes = Arc::new(self.wiring.nodes().map(str::to_owned).collect());
        }
        self.replace_slices(cache, &changed);
        !changed.is_empty() || !has_same_nodes || self.proxies.state.digest != before.state.digest
    }

    fn replace_slices(&mut self, cache: &mut Cache, changed: &BTreeSet<ObjectName>) {
        if !changed.is_empty() || !cache.endpoint_slices.is_same(&self.stored_slices) {
            self.stored_slices = cache.endpoint_slices.clone();
            self.slices = cache.endpoint_slices.clone();
            for (service, derived) in self.wiring.derived() {
                for stored in self.wiring.stored(service) {
                    self.slices.set(stored.object_name(), None);
                }
                for slice in derived {
                    // No stored slice can have this name.
                    let mut name = slice.object_name();
                    name.name.push('/');
                    self.slices.set(name, Some(Arc::clone(slice)));
                }
            }
        }
        cache.endpoint_slices = self.slices.clone();
    }
}

fn sleeping_ports(plan: &Plan, cache: &Cache) -> BTreeMap<ObjectName, BTreeMap<String, Sleep>> {
    let mut all = BTreeMap::<ObjectName, BTreeMap<String, Sleep>>::new();
    for (name, ingress_service) in &plan.ingress_services {
        for (port, port_use) in &ingress_service.ports {
            let PortUse::Direct(backends) = port_use else {
                continue;
            };
            let used = backends.iter().filter(|(_, weight)| *weight > 0);
            let services = used.filter_map(|(backend, _)| cache.services.get(&backend.service));
            if let Some(sleep) = crate::sleep::of(services.map(AsRef::as_ref)) {
                let ports = all.entry(name.service()).or_default();
                ports.insert(port_name(*port, port_use), sleep);
            }
        }
    }
    all
}

fn have_ranges_changed(before: &Table<Subnet>, now: &Table<Subnet>) -> bool {
    let mut changes = now.since(before);
    changes.any(|(_, old, new)| old.map(|one| &one.spec) != new.map(|one| &one.spec))
}

fn changed_keys<'a, V: PartialEq>(
    before: &'a OrdMap<String, V>,
    now: &'a OrdMap<String, V>,
) -> impl Iterator<Item = &'a String> {
    before.diff(now).map(|difference| match difference {
        DiffItem::Add(key, _)
        | DiffItem::Update { new: (key, _), .. }
        | DiffItem::Remove(key, _) => key,
    })
}

/// The Service of each listener, by the listener's key.
fn listeners(plan: &Plan) -> BTreeMap<&String, ObjectName> {
    let mut services = BTreeMap::new();
    for (name, ingress_service) in &plan.ingress_services {
        for port in ingress_service.ports.values() {
            if let PortUse::Proxy(key) = port {
                services.insert(key, name.service());
            }
        }
    }
    services
}

/// An item as proxies get it. A listener is left out until it has a port. `service` is a listener's.
fn complete(
    key: &str,
    plan: &Plan,
    wiring: &Wiring,
    cache: &Cache,
    service: Option<&ObjectName>,
) -> Option<Arc<Item>> {
    let item = plan.items.get(key)?;
    let value = match (&item.value, plan.upstreams.get(key)) {
        (Some(Value::Listener(listener)), _) => {
            let mut listener = listener.clone();
            listener.node_port = wiring.ports().get(key)?.into();
            let service = service.filter(|service| wiring.derived().contains_key(*service));
            let service = service.and_then(|service| cache.services.get(service));
            let addresses = service
                .into_iter()
                .flat_map(|one| crate::compile::allocated_vips(one));
            listener.addresses = addresses.map(|address| address.to_string()).collect();
            listener.sources = service.and_then(|service| sources::of(service, cache));
            Value::Listener(listener)
        }
        (Some(Value::Upstream(bare)), Some(port)) => {
            Value::Upstream(upstream::complete(bare, port, wiring, cache))
        }
        _ => return Some(Arc::clone(item)),
    };
    Some(Arc::new(Item {
        key: key.to_owned(),
        value: Some(value),
    }))
}

/// The digest of a proxy's items, made as [that of the dataplane](crate::digest::of_dataplane).
pub(crate) fn digest(before: &ProxyState, now: &OrdMap<String, Arc<Item>>) -> u64 {
    let grown = growth("items", &before.items, now, |one| one.encode_to_vec());
    before.digest.wrapping_add(grown)
}
