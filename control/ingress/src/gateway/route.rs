//! A route of any kind: the listeners that it attaches to, its items and its status.

mod cost;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fairlead_api::gateway::{CONTROLLER, GROUP, Reference, Reports, RouteSpec, Rule};
use fairlead_objects::{Cache, ObjectName};
use fairlead_proto_proxy::{Attachment, Match, Origin, Route, item};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::{
    GATEWAY, GRPC_ROUTE, HTTP_ROUTE, TCP_ROUTE, TLS_ROUTE, UDP_ROUTE,
    backend::{Approach, Backends},
    condition::{Conditions, Problem},
    created, external_auth,
    front::Parent,
    input::{Input, Reader},
    listener::{ListenerName, Slot},
    matching,
    policy::{Policies, Use},
    reference, rule,
};
use crate::{ServicePort, Source, budget::Cost, endpoints::Endpoints, keys, part::Part};

/// The API's limit on `status.parents`.
const PARENTS_MAX: usize = 32;
const NOT_ALLOWED: &str = "NotAllowedByListeners";
const UNSUPPORTED: &str = "UnsupportedValue";

#[derive(Default)]
pub(super) struct Compiled {
    pub(super) part: Part,
    /// `None` if the route is gone, or if we neither have nor had anything to say about it.
    pub(super) status: Option<Value>,
    /// The listeners that have accepted it.
    pub(super) listeners: BTreeSet<ListenerName>,
    pub(super) uses: BTreeSet<Use>,
    pub(super) direct: Option<Direct>,
}

/// The results that a route builds on.
#[derive(Clone, Copy)]
pub(super) struct Known<'a> {
    pub(super) parents: &'a BTreeMap<Source, Parent>,
    pub(super) policies: &'a Policies,
}

/// What there is capacity for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Capacity {
    /// It has not passed the screen.
    Nothing,
    /// The budget has no capacity for its items.
    Reading,
    Serving,
}

/// A TCPRoute or a UDPRoute.
pub(super) struct Direct {
    pub(super) created: i64,
    pub(super) backends: Vec<(ServicePort, u32)>,
}

#[derive(Clone, Copy)]
struct Object<'a> {
    source: &'a Source,
    metadata: &'a ObjectMeta,
    spec: &'a RouteSpec,
    unknown_fields: &'a [String],
    reports: &'a Reports,
}

/// One `parentRef` that names a Gateway or a ListenerSet of ours.
struct Binding<'a> {
    reference: &'a Reference,
    parent: &'a Parent,
    slots: Result<Vec<&'a Slot>, Problem>,
}

/// A route that has been read. Nothing in it is repeated for its listeners yet.
struct Sketch<'a> {
    route: Object<'a>,
    is_tenants: bool,
    bindings: Vec<Binding<'a>>,
    refusal: Option<Problem>,
    unresolved: Option<Problem>,
    /// Its routes lack their attachments.
    part: Part,
    groups: Vec<Group<'a>>,
    /// The Services to which a policy would apply.
    services: BTreeSet<ObjectName>,
    direct: Option<Direct>,
}

/// The sites that reach backends in one way, and their routes.
struct Group<'a> {
    /// Each with its key.
    sites: Vec<(&'a str, &'a Slot)>,
    /// The key of each, and the number of its matches.
    routes: Vec<(String, usize)>,
}

/// What it takes to read the route. `None` if it is gone, or has no parent of ours.
pub(super) fn cost_of_reading(source: &Source, cache: &Cache, known: Known<'_>) -> Option<Cost> {
    let route = Object::find(source, cache)?;
    let references = route.spec.parent_refs.iter();
    let mut parents = references.filter_map(|one| reference::parent(one, source));
    let is_ours = parents.any(|parent| known.parents.contains_key(&parent));
    is_ours.then(|| Cost::of(created(route.metadata), cost::of_reading(route.spec)))
}

/// What it takes to serve the route. `None` if that is nothing.
pub(super) fn cost(
    source: &Source,
    reader: &mut Reader<'_>,
    known: Known<'_>,
    endpoints: &Endpoints,
) -> Option<Cost> {
    let route = Object::find(source, reader.cache)?;
    let bindings = route.bind(known.parents, reader, Capacity::Reading);
    if bindings.is_empty() {
        return None;
    }
    let sketch = Sketch::new(route, bindings, reader, known.policies);
    let bytes = cost::of(&sketch, endpoints);
    (bytes > 0).then(|| Cost::of(created(route.metadata), bytes))
}

pub(super) fn compile(
    source: &Source,
    reader: &mut Reader<'_>,
    known: Known<'_>,
    capacity: Capacity,
) -> Compiled {
    let mut compiled = Compiled::default();
    let Some(route) = Object::find(source, reader.cache) else {
        return compiled;
    };
    let bindings = route.bind(known.parents, reader, capacity);
    if bindings.is_empty() {
        compiled.status = (route.reports.own_position).map(|_| route.status(&[], None, None));
        return compiled;
    }
    if capacity == Capacity::Nothing {
        // It is read again if the namespace ceases to be a tenant's.
        reader.read(Input::Namespace(source.name.namespace.clone()));
        compiled.status = Some(route.status(&bindings, None, None));
        return compiled;
    }
    let sketch = Sketch::new(route, bindings, reader, known.policies);
    let over_budget = (capacity != Capacity::Serving).then(Problem::over_budget);
    let obstacle = sketch.refusal.as_ref().or(over_budget.as_ref());
    let resolution = Some(sketch.unresolved.as_ref());
    compiled.status = Some(route.status(&sketch.bindings, obstacle, resolution));
    if capacity == Capacity::Serving {
        sketch.build(&mut compiled);
    }
    compiled
}

impl<'a> Sketch<'a> {
    fn new(
        route: Object<'a>,
        bindings: Vec<Binding<'a>>,
        reader: &mut Reader<'_>,
        policies: &Policies,
    ) -> Self {
        let rules = route.spec.rules.iter().enumerate();
        let matches = Vec::from_iter(rules.map(|(position, rule)| matches_of(position, rule)));
        let mut sketch = Self {
            route,
            is_tenants: reader.is_tenant(&route.source.name.namespace),
            bindings,
            refusal: route.refusal(&matches),
            unresolved: None,
            part: Part::default(),
            groups: Vec::new(),
            services: BTreeSet::new(),
            direct: None,
        };
        let mut backends = Backends::new(route.source, reader, policies);
        match route.direct_protocol() {
            Some(protocol) => sketch.direct = Some(route.direct(protocol, &mut backends)),
            None => sketch.add_routes(&matches, &mut backends),
        }
        if sketch.refusal.is_none() && !sketch.part.items.is_empty() {
            sketch.part.items.extend(backends.part.items);
            sketch.part.upstreams = backends.part.upstreams;
            sketch.part.trusts = backends.part.trusts;
        }
        (sketch.services, sketch.unresolved) = (backends.services, backends.unresolved);
        sketch
    }

    /// The listeners that have accepted it. One that several references name comes several times.
    fn listeners(&self) -> impl Iterator<Item = &'a Slot> {
        let bindings = self.bindings.iter().filter(|_| self.refusal.is_none());
        bindings.flat_map(|binding| binding.slots.iter().flatten().copied())
    }

    /// The Gateways for which policies apply to its backends.
    fn gateways(&self) -> BTreeSet<&'a ObjectName> {
        let slots = self.listeners().filter(|slot| !slot.passes_through);
        slots.map(|slot| &slot.name.gateway).collect()
    }

    /// The sites to attach to, grouped by how they reach backends.
    fn sites(&self) -> BTreeMap<Approach, Vec<(&'a str, &'a Slot)>> {
        let mut groups: BTreeMap<Approach, Vec<_>> = BTreeMap::new();
        let mut seen = BTreeSet::new();
        for binding in &self.bindings {
            for &slot in binding.slots.iter().flatten() {
                let Some(site) = slot.site.as_deref().filter(|site| seen.insert(*site)) else {
                    continue;
                };
                let approach = Approach {
                    passes_through: slot.passes_through,
                    identity: binding.parent.identity.clone(),
                };
                groups.entry(approach).or_default().push((site, slot));
            }
        }
        groups
    }

    /// A refused route has items only for rules with a filter that may guard their requests. Those get
    /// 500 instead of falling to a wider rule of another route.
    fn add_routes(
        &mut self,
        matches: &[Result<Vec<Match>, String>],
        backends: &mut Backends<'_, '_>,
    ) {
        let (object, is_refused) = (self.route, self.refusal.is_some());
        let mut groups = self.sites();
        if groups.is_empty() {
            // The status reports the backends of an unattached route too.
            groups.insert(Approach::default(), Vec::new());
        }
        for (group, (approach, sites)) in groups.into_iter().enumerate() {
            backends.approach = approach;
            let mut routes = Vec::new();
            for ((own, matches), position) in object.spec.rules.iter().zip(matches).zip(0_u32..) {
                let mut action = rule::compile(own, backends);
                if sites.is_empty() || (is_refused && !rule::may_guard(own)) {
                    continue;
                }
                if is_refused {
                    action = Route {
                        status: 500,
                        ..Route::default()
                    };
                }
                let widened = |_| own.matches.iter().map(matching::widened).collect();
                let matches: Vec<Match> = matches.clone().unwrap_or_else(widened);
                let (count, grpc) = (matches.len(), object.source.kind == GRPC_ROUTE);
                let route = Route {
                    origin: Some(object.origin(own, position)),
                    matches,
                    created: created(object.metadata),
                    position,
                    grpc,
                    timeouts: action.timeouts.or(grpc.then(rule::grpc_timeouts)),
                    is_metered: self.is_tenants,
                    ..action
                };
                let suffix = match group {
                    0 => position.to_string(),
                    _ => format!("{position}.{group}"),
                };
                let key = keys::route(object.source, &suffix);
                routes.push((self.part.add(key, item::Value::Route(route)), count));
            }
            if !routes.is_empty() {
                self.groups.push(Group { sites, routes });
            }
        }
    }

    fn build(mut self, compiled: &mut Compiled) {
        compiled.listeners = self.listeners().map(|slot| slot.name.clone()).collect();
        for gateway in self.gateways() {
            let services = self.services.iter();
            (compiled.uses).extend(services.map(|service| (service.clone(), gateway.clone())));
        }
        for Group { sites, routes } in &self.groups {
            let attachments = Vec::from_iter(sites.iter().map(|&(site, slot)| Attachment {
                site: site.to_owned(),
                hostnames: self.route.hostnames_on(slot).map(str::to_owned).collect(),
            }));
            for (key, _) in routes {
                let item = self.part.items.get_mut(key).map(Arc::make_mut);
                if let Some(item::Value::Route(route)) = item.and_then(|item| item.value.as_mut()) {
                    route.attachments.clone_from(&attachments);
                }
            }
        }
        (compiled.part, compiled.direct) = (self.part, self.direct);
    }
}

impl<'a> Object<'a> {
    fn find(source: &'a Source, cache: &'a Cache) -> Option<Self> {
        macro_rules! from {
            ($table:ident) => {
                cache.$table.get(&source.name).map(|route| Self {
                    source,
                    metadata: &route.metadata,
                    spec: &route.spec,
                    unknown_fields: &route.unknown_fields,
                    reports: &route.reports,
                })
            };
        }
        match source.kind {
            HTTP_ROUTE => from!(http_routes),
            GRPC_ROUTE => from!(grpc_routes),
            TLS_ROUTE => from!(tls_routes),
            TCP_ROUTE => from!(tcp_routes),
            UDP_ROUTE => from!(udp_routes),
            _ => None,
        }
    }

    /// Set if its packets bypass the proxy.
    fn direct_protocol(self) -> Option<&'static str> {
        match self.source.kind {
            TCP_ROUTE => Some("TCP"),
            UDP_ROUTE => Some("UDP"),
            _ => None,
        }
    }

    fn bind(
        self,
        parents: &'a BTreeMap<Source, Parent>,
        reader: &mut Reader<'_>,
        capacity: Capacity,
    ) -> Vec<Binding<'a>> {
        let mut bindings = Vec::new();
        for reference in &self.spec.parent_refs {
            let Some(name) = reference::parent(reference, self.source) else {
                continue;
            };
            if let Some(parent) = parents.get(&name) {
                let slots = match capacity {
                    Capacity::Nothing => Err(Problem::over_budget()),
                    Capacity::Reading | Capacity::Serving => self.attach(reference, parent, reader),
                };
                bindings.push(Binding {
                    reference,
                    parent,
                    slots,
                });
            }
            reader.read(Input::Parent(name));
        }
        bindings
    }

    /// The parent's listeners that take the route.
    fn attach(
        self,
        reference: &Reference,
        parent: &'a Parent,
        reader: &mut Reader<'_>,
    ) -> Result<Vec<&'a Slot>, Problem> {
        let (kind, namespace) = (self.source.kind, &self.source.name.namespace);
        let mut slots = Vec::from_iter(&parent.slots);
        // Only a refused ListenerSet has no listeners.
        require(
            &slots,
            "NoMatchingParent",
            "the parent is not accepted: see its status",
        )?;
        slots.retain(|slot| {
            (reference.section_name.as_ref()).is_none_or(|name| *name == slot.name.name)
                && reference.port.is_none_or(|port| port == slot.port)
        });
        require(
            &slots,
            "NoMatchingParent",
            "the parent has no such listener: check sectionName and port",
        )?;
        slots.retain(|slot| slot.kinds.contains(&kind));
        require(
            &slots,
            NOT_ALLOWED,
            "no listener takes this kind: check the listeners' protocol and allowedRoutes.kinds",
        )?;
        slots.retain(|slot| {
            let own = &slot.name.owner.name.namespace;
            reader.admits(&slot.namespaces, "Same", own, namespace)
        });
        require(
            &slots,
            NOT_ALLOWED,
            "no listener allows this kind from this namespace: check allowedRoutes.namespaces",
        )?;
        if self.direct_protocol().is_some() {
            // The backends become endpoints of the Gateway's own Service, whose addresses belong to its VPC.
            slots.retain(|slot| reader.share_a_vpc(&slot.name.gateway.namespace, namespace));
            require(
                &slots,
                NOT_ALLOWED,
                "a TCPRoute or a UDPRoute must be in its Gateway's VPC",
            )?;
        }
        slots.retain(|slot| {
            self.spec.hostnames.is_empty() || self.hostnames_on(slot).next().is_some()
        });
        require(
            &slots,
            "NoMatchingListenerHostname",
            "no listener's hostname matches one of spec.hostnames",
        )?;
        let (mut denial, mut verdicts) = (None, BTreeMap::new());
        if self.direct_protocol().is_none() {
            slots.retain(|slot| {
                let found = self.denial_on(slot, reader, &mut verdicts);
                let is_allowed = found.is_none();
                denial = denial.take().or(found);
                is_allowed
            });
        }
        require(&slots, NOT_ALLOWED, &denial.unwrap_or_default())?;
        Ok(slots)
    }

    /// Why the route must not have one of the hosts that it would get at a listener. `verdicts` has the answers for the
    /// earlier listeners of the same Gateway.
    fn denial_on(
        self,
        slot: &'a Slot,
        reader: &mut Reader<'_>,
        verdicts: &mut BTreeMap<&'a str, Option<String>>,
    ) -> Option<String> {
        let any = self.spec.hostnames.is_empty().then_some("");
        self.hostnames_on(slot).chain(any).find_map(|name| {
            let host = matching::narrower(name, &slot.hostname);
            let ask = || reader.denial(&slot.name.gateway, &self.source.name.namespace, host);
            verdicts.entry(host).or_insert_with(ask).clone()
        })
    }

    /// They are not narrowed to the listener's name, because the route's own names decide its precedence.
    fn hostnames_on(self, slot: &'a Slot) -> impl Iterator<Item = &'a str> {
        let names = self.spec.hostnames.iter().map(String::as_str);
        names.filter(move |name| {
            slot.hostname.is_empty() || matching::intersect(name, &slot.hostname)
        })
    }

    /// Why no parent accepts it.
    fn refusal(self, matches: &[Result<Vec<Match>, String>]) -> Option<Problem> {
        let spec = self.spec;
        let is_default = spec
            .use_default_gateways
            .as_deref()
            .is_some_and(|scope| scope != "None");
        let is_stream = !matches!(self.source.kind, HTTP_ROUTE | GRPC_ROUTE);
        let filter = spec.rules.iter().enumerate().find_map(|(position, own)| {
            let part = match (rule::unknown_filter(own), rule::invalid_path(own)) {
                (Some(kind), _) => format!("the filter {kind}"),
                (None, _) if let Some(part) = external_auth::unsupported(own) => part.to_owned(),
                (None, Some((field, path))) => format!("the {field} {path:?}"),
                (None, None) => format!(
                    "this change of the header {:?}",
                    rule::unchangeable_header(own)?
                ),
            };
            Some(format!("{part} in spec.rules[{position}]"))
        });
        let field = (filter.as_deref())
            .or(self.unknown_fields.first().map(String::as_str))
            .or(is_default.then_some("spec.useDefaultGateways"))
            .or((is_stream && spec.rules.len() > 1).then_some("spec.rules[1]"));
        if let Some(field) = field {
            return Some(Problem::unsupported(UNSUPPORTED, field));
        }
        let why = matches.iter().find_map(|matches| matches.as_ref().err())?;
        Some(Problem::new(UNSUPPORTED, why))
    }

    fn direct(self, protocol: &str, backends: &mut Backends<'_, '_>) -> Direct {
        let mut weights: BTreeMap<ServicePort, u32> = BTreeMap::new();
        for backend in self.spec.rules.iter().flat_map(|rule| &rule.backend_refs) {
            if let Some(found) = backends.find(&backend.target, protocol) {
                let weight = weights.entry(found.port).or_default();
                *weight = weight.saturating_add(backend.weight.unwrap_or(1));
            }
        }
        Direct {
            created: created(self.metadata),
            backends: weights
                .into_iter()
                .filter(|(_, weight)| *weight > 0)
                .collect(),
        }
    }

    fn origin(self, rule: &Rule, position: u32) -> Origin {
        Origin {
            kind: self.source.kind.to_owned(),
            namespace: self.source.name.namespace.clone(),
            name: self.source.name.name.clone(),
            rule: match rule.name.as_str() {
                "" => format!("rules[{position}]"),
                name => name.to_owned(),
            },
        }
    }

    /// `resolution` is `None` if the backends were not looked up. Otherwise it has the first unusable one.
    fn status(
        self,
        bindings: &[Binding<'_>],
        refusal: Option<&Problem>,
        resolution: Option<Option<&Problem>>,
    ) -> Value {
        let own = bindings.iter().map(|binding| {
            let mut conditions = Conditions::at(self.metadata.generation);
            conditions.add_unless("Accepted", binding.slots.as_ref().err().or(refusal));
            if let Some(unresolved) = resolution {
                conditions.add_unless("ResolvedRefs", unresolved);
            }
            let mut parent = json!(binding.reference);
            parent["group"] = GROUP.into();
            parent["kind"] = binding.reference.kind.as_deref().unwrap_or(GATEWAY).into();
            if let Value::Object(members) = &mut parent {
                members.retain(|_, member| !member.is_null());
            }
            json!({"parentRef": parent, "controllerName": CONTROLLER, "conditions": conditions.list})
        });
        json!({"parents": self.reports.with(own, PARENTS_MAX)})
    }
}

fn require(slots: &[&Slot], reason: &'static str, message: &str) -> Result<(), Problem> {
    match slots {
        [] => Err(Problem::new(reason, message)),
        _ => Ok(()),
    }
}

fn matches_of(position: usize, rule: &Rule) -> Result<Vec<Match>, String> {
    let matches = rule.matches.iter().enumerate().map(|(index, given)| {
        matching::compile(given)
            .map_err(|why| format!("spec.rules[{position}].matches[{index}].{why}"))
    });
    matches.collect()
}
