//! A route of any kind: the listeners that it attaches to, its items and its status.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::gateway::{CONTROLLER, GROUP, Reference, Reports, RouteSpec, Rule};
use fairlead_objects::Cache;
use fairlead_proto_proxy::{Attachment, Match, Origin, Route, item};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::{
    GATEWAY, GRPC_ROUTE, HTTP_ROUTE, TCP_ROUTE, TLS_ROUTE, UDP_ROUTE,
    backend::{Approach, Backends},
    condition::{Conditions, Problem},
    created,
    front::Parent,
    input::{Input, Reader},
    listener::{ListenerName, Slot},
    matching,
    policy::{Policies, Use},
    reference, rule,
};
use crate::{ServicePort, Source, budget::Cost, keys, part::Part};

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
    /// `None` if it has no items.
    pub(super) cost: Option<Cost>,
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

/// `is_cut` says whether the budget has no room for it.
pub(super) fn compile(
    source: &Source,
    reader: &mut Reader<'_>,
    parents: &BTreeMap<Source, Parent>,
    policies: &Policies,
    is_cut: bool,
) -> Compiled {
    let mut compiled = Compiled::default();
    let Some(route) = Object::find(source, reader.cache) else {
        return compiled;
    };
    let bindings = route.bind(parents, reader);
    if bindings.is_empty() {
        compiled.status = (route.reports.own_position).map(|_| route.status(&[], None, None));
        return compiled;
    }
    let rules = route.spec.rules.iter().enumerate();
    let matches = Vec::from_iter(rules.map(|(position, rule)| matches_of(position, rule)));
    let refusal = route.refusal(&matches);
    let mut backends = Backends::new(source, reader, policies);
    let mut items = Vec::new();
    match route.direct_protocol() {
        Some(protocol) => compiled.direct = Some(route.direct(protocol, &mut backends)),
        None => items = route.items(&bindings, &matches, refusal.is_some(), &mut backends),
    }
    let over_budget = is_cut.then(Problem::over_budget);
    let obstacle = refusal.as_ref().or(over_budget.as_ref());
    compiled.status = Some(route.status(&bindings, obstacle, backends.unresolved.as_ref()));
    if refusal.is_none() {
        for slot in bindings
            .iter()
            .flat_map(|binding| binding.slots.iter().flatten())
        {
            compiled.listeners.insert(slot.name.clone());
            let services = backends.services.iter().filter(|_| !slot.passes_through);
            compiled
                .uses
                .extend(services.map(|service| (service.clone(), slot.name.gateway.clone())));
        }
        if !items.is_empty() {
            compiled.part = backends.part;
        }
    }
    for (key, item) in items {
        compiled.part.add(key, item::Value::Route(item));
    }
    let bytes = compiled.part.bytes();
    compiled.cost = (bytes > 0).then(|| Cost::of(created(route.metadata), bytes));
    if is_cut {
        (compiled.part, compiled.listeners, compiled.uses) = Default::default();
    }
    compiled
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
    ) -> Vec<Binding<'a>> {
        let mut bindings = Vec::new();
        for reference in &self.spec.parent_refs {
            let Some(name) = reference::parent(reference, self.source) else {
                continue;
            };
            if let Some(parent) = parents.get(&name) {
                let slots = self.attach(reference, parent, reader);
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
        slots.retain(|slot| self.spec.hostnames.is_empty() || !self.hostnames_on(slot).is_empty());
        require(
            &slots,
            "NoMatchingListenerHostname",
            "no listener's hostname matches one of spec.hostnames",
        )?;
        let mut denial = None;
        if self.direct_protocol().is_none() {
            slots.retain(|slot| {
                let found = self.denial_on(slot, reader);
                let is_allowed = found.is_none();
                denial = denial.take().or(found);
                is_allowed
            });
        }
        require(&slots, NOT_ALLOWED, &denial.unwrap_or_default())?;
        Ok(slots)
    }

    /// Why the route must not have one of the hosts that it would get at a listener.
    fn denial_on(self, slot: &Slot, reader: &mut Reader<'_>) -> Option<String> {
        let mut names = self.hostnames_on(slot);
        if names.is_empty() {
            names.push(String::new());
        }
        names.iter().find_map(|name| {
            let host = matching::narrower(name, &slot.hostname);
            reader.denial(&slot.name.gateway, &self.source.name.namespace, host)
        })
    }

    /// They are not narrowed to the listener's name, because the route's own names decide its precedence.
    fn hostnames_on(self, slot: &Slot) -> Vec<String> {
        let is_served =
            |name: &&String| slot.hostname.is_empty() || matching::intersect(name, &slot.hostname);
        self.spec
            .hostnames
            .iter()
            .filter(is_served)
            .cloned()
            .collect()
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

    /// The sites to attach to, each with its host names, grouped by how they reach backends.
    fn attachments(self, bindings: &[Binding<'_>]) -> BTreeMap<Approach, Vec<Attachment>> {
        let mut groups: BTreeMap<Approach, Vec<Attachment>> = BTreeMap::new();
        for binding in bindings {
            for slot in binding.slots.iter().flatten() {
                let Some(site) = &slot.site else { continue };
                let approach = Approach {
                    passes_through: slot.passes_through,
                    identity: binding.parent.identity.clone(),
                };
                let group = groups.entry(approach).or_default();
                if group.iter().all(|earlier| earlier.site != *site) {
                    let (site, hostnames) = (site.clone(), self.hostnames_on(slot));
                    group.push(Attachment { site, hostnames });
                }
            }
        }
        groups
    }

    /// The proxy's routes, by their keys. A refused route has items only for rules with an unknown filter: such a
    /// filter may guard its requests, so they get 500 instead of falling to a wider rule of another route.
    fn items(
        self,
        bindings: &[Binding<'_>],
        matches: &[Result<Vec<Match>, String>],
        is_refused: bool,
        backends: &mut Backends<'_, '_>,
    ) -> Vec<(String, Route)> {
        let mut groups = self.attachments(bindings);
        if groups.is_empty() {
            // The status reports the backends of an unattached route too.
            groups.insert(Approach::default(), Vec::new());
        }
        let mut items = Vec::new();
        for (group, (approach, attachments)) in groups.into_iter().enumerate() {
            backends.approach = approach;
            for ((own, matches), position) in self.spec.rules.iter().zip(matches).zip(0_u32..) {
                let mut action = rule::compile(own, backends);
                let Ok(matches) = matches else { continue };
                if attachments.is_empty() || (is_refused && rule::unknown_filter(own).is_none()) {
                    continue;
                }
                if is_refused {
                    action = Route {
                        status: 500,
                        ..Route::default()
                    };
                }
                let route = Route {
                    origin: Some(self.origin(own, position)),
                    attachments: attachments.clone(),
                    matches: matches.clone(),
                    created: created(self.metadata),
                    position,
                    grpc: self.source.kind == GRPC_ROUTE,
                    ..action
                };
                let suffix = match group {
                    0 => position.to_string(),
                    _ => format!("{position}.{group}"),
                };
                items.push((keys::route(self.source, &suffix), route));
            }
        }
        items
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

    fn status(
        self,
        bindings: &[Binding<'_>],
        refusal: Option<&Problem>,
        unresolved: Option<&Problem>,
    ) -> Value {
        let own = bindings.iter().map(|binding| {
            let mut conditions = Conditions::at(self.metadata.generation);
            conditions.add_unless("Accepted", binding.slots.as_ref().err().or(refusal));
            conditions.add_unless("ResolvedRefs", unresolved);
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
