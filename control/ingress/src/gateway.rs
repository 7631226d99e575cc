//! Compiles the Gateway API's objects: first Gateways with their ListenerSets, then policies, then routes, and last
//! the statuses that depend on routes. An object is compiled again only if something that it has read has changed.
//! It first tells its cost, and gets its items once the budget is settled.

mod backend;
mod class;
mod condition;
mod decoded;
mod external_auth;
mod front;
mod input;
mod links;
mod listener;
mod matching;
mod policy;
mod reference;
mod route;
mod rule;
mod status;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use fairlead_api::host_rights::HostRights;
use fairlead_objects::{Cache, ObjectName};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use self::{
    decoded::Decoded,
    front::{Front, Parent},
    input::{Input, Reader},
    links::Links,
    listener::ListenerName,
    policy::Policies,
    route::{Capacity, Direct, Known},
};
use crate::{
    IngressServiceName, Notice, Observed, PortUse, Source,
    budget::{self, Budget},
    changes::Changes,
    draft::{Draft, Held},
    part::Part,
};

const CLASS: &str = "GatewayClass";
const GATEWAY: &str = "Gateway";
const LISTENER_SET: &str = "ListenerSet";
const POLICY: &str = "BackendTLSPolicy";
const HTTP_ROUTE: &str = "HTTPRoute";
const GRPC_ROUTE: &str = "GRPCRoute";
const TLS_ROUTE: &str = "TLSRoute";
const TCP_ROUTE: &str = "TCPRoute";
const UDP_ROUTE: &str = "UDPRoute";
const ROUTES: [&str; 5] = [HTTP_ROUTE, GRPC_ROUTE, TLS_ROUTE, TCP_ROUTE, UDP_ROUTE];

/// The results of earlier compilations.
#[derive(Default)]
pub(crate) struct Gateways {
    /// The objects that have read each input.
    readers: Links<Input>,
    held: BTreeMap<Source, Held>,
    /// The Gateways of our classes.
    fronts: BTreeMap<ObjectName, Front>,
    /// The sources of their statuses.
    observed: BTreeMap<ObjectName, Observed>,
    /// The ListenerSets that name each Gateway.
    sets: Links<ObjectName>,
    parents: BTreeMap<Source, Parent>,
    policies: Policies,
    /// The accepted routes of each listener.
    attached: Links<ListenerName>,
    direct: BTreeMap<Source, Direct>,
    rights: Arc<HostRights>,
    decoded: Decoded,
    /// Decides which routes of tenants are read.
    screen: Budget,
}

/// The remaining work of one compilation.
#[derive(Default)]
pub(crate) struct Work {
    objects: BTreeSet<Source>,
    /// The Gateways whose items may be out of date.
    fronts: BTreeSet<ObjectName>,
    /// The Gateways whose statuses and ingress Services may be out of date.
    gateways: BTreeSet<ObjectName>,
    /// The Services whose policies' statuses may be out of date.
    services: BTreeSet<ObjectName>,
}

impl Work {
    fn of_kinds(&self, kinds: &[&str]) -> Vec<Source> {
        let objects = self.objects.iter();
        objects
            .filter(|source| kinds.contains(&source.kind))
            .cloned()
            .collect()
    }
}

impl Gateways {
    /// Reads the objects that `changes` concern, and tells the budget their costs.
    pub(crate) fn read_changes(
        &mut self,
        changes: Changes<'_>,
        rights: &Arc<HostRights>,
        draft: &mut Draft,
    ) -> Work {
        let cache = changes.now;
        let mut work = Work {
            objects: input::changed_objects(changes),
            ..Work::default()
        };
        if !self.readers.is_empty() {
            let resized = draft.endpoints.changed.iter().cloned().map(Input::Service);
            for input in input::changed(changes).into_iter().chain(resized) {
                self.decoded.forget(&input);
                self.invalidate(&input, &mut work);
            }
        }
        let have_rights_changed = !Arc::ptr_eq(&self.rights, rights);
        if have_rights_changed {
            self.rights = Arc::clone(rights);
            self.invalidate(&Input::Rights, &mut work);
        }
        for source in work.of_kinds(&[CLASS]) {
            let class = cache.gateway_classes.get(&source.name);
            let status = class.and_then(|class| class::status(class));
            draft.set_status(source, status.map(Arc::new));
        }
        self.update_fronts(cache, &mut work, draft);
        self.update_policies(cache, &mut work, draft);
        if !work.of_kinds(&[GATEWAY, POLICY]).is_empty() {
            self.decoded.retain(|input| self.readers.count(input) > 0);
        }
        self.measure_routes(cache, have_rights_changed, &mut work, draft);
        work
    }

    /// Completes what [`read_changes`](Self::read_changes) began. The budget has decided anew about those in `cut`.
    pub(crate) fn update(
        &mut self,
        changes: Changes<'_>,
        mut work: Work,
        cut: Vec<Source>,
        draft: &mut Draft,
    ) {
        let cache = changes.now;
        for source in cut {
            if ROUTES.contains(&source.kind) {
                work.objects.insert(source);
                continue;
            }
            match source.kind {
                GATEWAY => work.fronts.extend([source.name.clone()]),
                _ => work.fronts.extend(self.sets.keys(&source).iter().cloned()),
            }
            let is_cut = draft.budget.cut(&source).is_some();
            draft.set_notices(source, notices(is_cut));
        }
        for name in mem::take(&mut work.fronts) {
            let front = self.fronts.get_mut(&name);
            let part = front.map(|front| front.fit(&draft.budget));
            work.gateways.insert(name.clone());
            let kind = GATEWAY;
            self.hold(&Source { kind, name }, part.unwrap_or_default(), draft);
        }
        self.update_routes(cache, &mut work, draft);
        self.observe(changes, &mut work);
        for gateway in &work.gateways {
            self.report(gateway, draft);
        }
        for (source, status) in self.policies.statuses(&work.services, cache) {
            draft.set_status(source, status.map(Arc::new));
        }
    }

    fn invalidate(&self, input: &Input, work: &mut Work) {
        work.objects.extend(self.readers.sources(input).cloned());
    }

    fn hold(&mut self, source: &Source, part: Part, draft: &mut Draft) {
        let mut held = self.held.remove(source).unwrap_or_default();
        let has_items = !part.items.is_empty();
        draft.replace(&mut held, part);
        if has_items {
            self.held.insert(source.clone(), held);
        }
    }

    fn update_fronts(&mut self, cache: &Cache, work: &mut Work, draft: &mut Draft) {
        for source in work.of_kinds(&[LISTENER_SET]) {
            let set = cache.listener_sets.get(&source.name);
            let parent = set.and_then(|set| reference::parent(&set.spec.parent_ref, &source));
            let gateway = parent.filter(|parent| parent.kind == GATEWAY);
            let gateways = gateway.map(|gateway| gateway.name).into_iter().collect();
            for name in self.sets.set(&source, gateways) {
                work.objects.insert(Source {
                    kind: GATEWAY,
                    name,
                });
            }
        }
        // A ListenerSet can move between Gateways, so all earlier results go before the first new one comes.
        let (gateways, mut earlier) = (work.of_kinds(&[GATEWAY]), BTreeMap::new());
        for gateway in &gateways {
            let front = self.fronts.remove(&gateway.name);
            for owner in front.iter().flat_map(Front::owners) {
                earlier.extend(self.parents.remove_entry(&owner.source));
            }
        }
        for gateway in gateways {
            let mut reader = Reader::new(cache, &self.rights);
            reader.decoded = mem::take(&mut self.decoded);
            let sets = self.sets.sources(&gateway.name);
            if let Some(front) = Front::compile(&gateway, sets, &mut reader) {
                for (source, parent) in front.parents() {
                    if earlier.get(&source) != Some(&parent) {
                        self.invalidate(&Input::Parent(source.clone()), work);
                    }
                    self.parents.insert(source, parent);
                }
                for owner in front.owners() {
                    draft.set_certificate_request(
                        owner.source.clone(),
                        owner.certificate_request.clone(),
                    );
                    let cost = (owner.cost.served > 0).then_some(owner.cost);
                    draft.budget.set(&owner.source, cost);
                }
                self.fronts.insert(gateway.name.clone(), front);
            }
            self.readers.set(&gateway, reader.inputs);
            self.decoded = reader.decoded;
            work.fronts.insert(gateway.name);
        }
        for source in earlier.into_keys() {
            if !self.parents.contains_key(&source) {
                self.invalidate(&Input::Parent(source.clone()), work);
                draft.set_certificate_request(source.clone(), None);
                draft.budget.set(&source, None);
                draft.set_status(source, None);
            }
        }
    }

    fn update_policies(&mut self, cache: &Cache, work: &mut Work, draft: &mut Draft) {
        for source in work.of_kinds(&[POLICY]) {
            let mut reader = Reader::new(cache, &self.rights);
            reader.decoded = mem::take(&mut self.decoded);
            for service in self.policies.update(&source, &mut reader) {
                self.invalidate(&Input::Policies(service.clone()), work);
                work.services.insert(service);
            }
            self.readers.set(&source, reader.inputs);
            self.decoded = reader.decoded;
            // A policy may be gone, or have no Service left.
            let status = self.policies.status(&source, cache);
            draft.set_status(source, status.map(Arc::new));
        }
    }

    /// Tells the budget the costs of the routes that pass the screen.
    fn measure_routes(
        &mut self,
        cache: &Cache,
        have_rights_changed: bool,
        work: &mut Work,
        draft: &mut Draft,
    ) {
        let (parents, policies) = (&self.parents, &self.policies);
        let known = Known { parents, policies };
        for source in work.of_kinds(&ROUTES) {
            let is_tenants = self.rights.is_tenant(&source.name.namespace);
            let cost = is_tenants.then(|| route::cost_of_reading(&source, cache, known));
            self.screen.set(&source, cost.flatten());
        }
        (work.objects).extend(self.screen.settle(&self.rights, have_rights_changed));
        for source in work.of_kinds(&ROUTES) {
            let mut reader = Reader::new(cache, &self.rights);
            let cost = match self.screen.cut(&source) {
                Some(_) => None,
                None => route::cost(&source, &mut reader, known, &draft.endpoints),
            };
            draft.budget.set(&source, cost);
        }
    }

    fn update_routes(&mut self, cache: &Cache, work: &mut Work, draft: &mut Draft) {
        for source in work.of_kinds(&ROUTES) {
            let mut reader = Reader::new(cache, &self.rights);
            let capacity = match (self.screen.cut(&source), draft.budget.cut(&source)) {
                (Some(_), _) => Capacity::Nothing,
                (None, Some(_)) => Capacity::Reading,
                (None, None) => Capacity::Serving,
            };
            let (parents, policies) = (&self.parents, &self.policies);
            let route = route::compile(&source, &mut reader, Known { parents, policies }, capacity);
            draft.set_notices(source.clone(), notices(capacity != Capacity::Serving));
            self.readers.set(&source, reader.inputs);
            self.hold(&source, route.part, draft);
            let listeners = self.attached.set(&source, route.listeners);
            work.gateways
                .extend(listeners.into_iter().map(|listener| listener.gateway));
            work.services
                .extend(self.policies.set_uses(&source, route.uses));
            match route.direct {
                Some(direct) => self.direct.insert(source.clone(), direct),
                None => self.direct.remove(&source),
            };
            draft.set_status(source, route.status.map(Arc::new));
        }
    }

    fn observe(&mut self, changes: Changes<'_>, work: &mut Work) {
        let Changes { before, now } = changes;
        let is_calm = now.services.is_same(&before.services) && now.nodes.is_same(&before.nodes);
        let names: Vec<ObjectName> = match is_calm {
            true => work.gateways.iter().cloned().collect(),
            false => self.fronts.keys().cloned().collect(),
        };
        for name in names {
            let ingress_service = IngressServiceName::Gateway(name.clone());
            let mut observed = ingress_service.observe(now);
            let wanted = self
                .fronts
                .get(&name)
                .and_then(|front| front.ingress_service.as_ref());
            if wanted.is_some_and(|wanted| ingress_service.lags_behind(wanted, now)) {
                observed.is_serving = false;
            }
            if self.observed.get(&name) != Some(&observed) {
                self.observed.insert(name.clone(), observed);
                work.gateways.insert(name);
            }
        }
    }

    /// Sets a Gateway's ingress Service, its status, and those of its ListenerSets.
    fn report(&mut self, gateway: &ObjectName, draft: &mut Draft) {
        let name = IngressServiceName::Gateway(gateway.clone());
        draft.plan.ingress_services.remove(&name);
        let Some((front, observed)) = self.fronts.get(gateway).zip(self.observed.get(gateway))
        else {
            self.observed.remove(gateway);
            return;
        };
        for (source, status) in status::compile(front, observed, &self.attached) {
            draft.set_status(source, Some(Arc::new(status)));
        }
        let Some(mut ingress_service) = front.ingress_service.clone() else {
            return;
        };
        for listener in front.owners().flat_map(|owner| &owner.listeners) {
            let routes = self.attached.sources(&listener.slot.name);
            let routes = routes.filter_map(|route| self.direct.get(route));
            // The routes come in the order of their names, and the first of the oldest wins.
            if let Some(port) = listener.direct_port()
                && let Some(oldest) = routes.min_by_key(|route| route.created)
            {
                ingress_service
                    .ports
                    .insert(port, PortUse::Direct(oldest.backends.clone()));
            }
        }
        draft.plan.ingress_services.insert(name, ingress_service);
    }
}

fn notices(is_cut: bool) -> Vec<Notice> {
    Vec::from_iter(is_cut.then(|| Notice {
        reason: budget::REASON,
        message: budget::MESSAGE.to_owned(),
    }))
}

/// Seconds since 1970. Among rivals the oldest wins.
fn created(metadata: &ObjectMeta) -> i64 {
    let time = metadata.creation_timestamp.as_ref();
    time.map_or(0, |time| time.0.as_second())
}
