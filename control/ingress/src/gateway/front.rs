//! A Gateway with its ListenerSets, as far as they do not depend on routes.

mod certificate_requests;

use std::{iter, net::IpAddr, sync::Arc};

use fairlead_api::gateway::{self, Gateway, GatewayClass, ListenerSet};
use fairlead_objects::{Object, ObjectName};
use fairlead_proto_proxy::item::Value;

use super::{
    LISTENER_SET, class,
    condition::Problem,
    created,
    input::{Input, Reader},
    listener::{Claims, Listener, Slot, is_insecure, mark_overlaps},
    reference,
};
use crate::{
    CertificateRequest, IngressService, Source,
    budget::{Budget, Cost},
    expansion,
    part::Part,
};

/// The label by which tools find what was made for a Gateway (GEP-1762).
const NAME_LABEL: &str = "gateway.networking.k8s.io/gateway-name";
const LABEL_BYTES_MAX: usize = 63;

pub(super) const LISTENERS_NOT_VALID: &str = "ListenersNotValid";

pub(super) struct Front {
    pub(super) gateway: Owner,
    /// The oldest first.
    pub(super) sets: Vec<Owner>,
    /// `None` if the Gateway is not accepted. The ports of TCP and UDP listeners lack their backends.
    pub(super) ingress_service: Option<IngressService>,
    /// The second address that it asks for. Its Service can ask for only one.
    pub(super) surplus_address: Option<IpAddr>,
    /// Why its certificate for backends cannot be used.
    pub(super) unresolved: Option<Problem>,
    /// Whether some port serves clients whose certificates are invalid.
    pub(super) is_insecure: bool,
    identity: Identity,
}

/// An object with listeners.
pub(super) struct Owner {
    pub(super) source: Source,
    pub(super) generation: Option<i64>,
    /// Why it is not accepted.
    pub(super) refusal: Option<Problem>,
    pub(super) listeners: Vec<Listener>,
    pub(super) certificate_request: Option<CertificateRequest>,
    /// Its listeners, its sites and their certificates.
    part: Part,
    /// Of its part.
    pub(super) cost: Cost,
    /// Whether the budget has no capacity for those. Its ports stay, and with them the Gateway's address.
    pub(super) is_cut: bool,
}

/// All that routes know of a Gateway or a ListenerSet.
#[derive(Debug, PartialEq)]
pub(super) struct Parent {
    pub(super) slots: Vec<Slot>,
    pub(super) identity: Identity,
}

/// A Gateway's identity towards backends that speak TLS.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Identity {
    #[default]
    Anonymous,
    /// The certificate's key.
    Certificate(String),
    Unusable,
}

impl Front {
    /// `None` if the Gateway is gone, or not of one of our classes.
    pub(super) fn compile<'s>(
        source: &Source,
        sets: impl Iterator<Item = &'s Source>,
        reader: &mut Reader<'_>,
    ) -> Option<Self> {
        let cache = reader.cache;
        let gateway: &Gateway = cache.gateways.get(&source.name)?;
        let (spec, class_name) = (&gateway.spec, &gateway.spec.gateway_class_name);
        let classes = &reader
            .read(Input::Class(class_name.clone()))
            .gateway_classes;
        let class: &GatewayClass = classes.get(&ObjectName::cluster(class_name))?;
        if !class::is_ours(class) {
            return None;
        }
        let mut claims = Claims::default();
        let unknown = &gateway.unknown_fields;
        let mut listeners = compile_listeners(&spec.listeners, unknown, source, gateway, reader);
        claims.add(&mut listeners);
        let is_accepted = listeners.iter().any(|listener| listener.refusal.is_none());
        let own = Owner {
            source: source.clone(),
            generation: gateway.metadata.generation,
            refusal: refusal(gateway, class).or_else(|| (!is_accepted).then(no_valid_listener)),
            listeners,
            certificate_request: None,
            part: Part::default(),
            cost: Cost::of(created(&gateway.metadata), 0),
            is_cut: false,
        };
        let mut sets = Vec::from_iter(sets.filter_map(|set| cache.listener_sets.get(&set.name)));
        sets.sort_by_key(|set| created(&set.metadata));
        let sets = (sets.into_iter())
            .map(|set| compile_set(set, gateway, &own, &mut claims, reader))
            .collect();
        let frontend = &spec.tls.frontend;
        let ports = frontend.per_port.iter().map(|own| &own.tls);
        let mut validations = ports
            .chain([&frontend.default])
            .filter_map(|tls| tls.validation.as_ref());
        let mut front = Self {
            gateway: own,
            sets,
            ingress_service: None,
            surplus_address: None,
            unresolved: None,
            is_insecure: validations.any(is_insecure),
            identity: Identity::Anonymous,
        };
        let owners = iter::once(&mut front.gateway).chain(&mut front.sets);
        mark_overlaps(owners.flat_map(|owner| owner.listeners.iter_mut()));
        if front.gateway.refusal.is_none() {
            certificate_requests::compile(&mut front, gateway, reader);
            front.open(gateway);
        } else if refusal(gateway, class).is_none()
            && (front.gateway.listeners.iter()).any(Listener::lacks_authorities)
        {
            // Nothing is served, but a failed download of a revocation list must not cost the address.
            front.open(gateway);
        }
        if let Some(secret) = &spec.tls.backend.client_certificate_ref {
            match reference::certificate(reader, source, secret, "InvalidClientCertificateRef") {
                Ok(item) if front.ingress_service.is_some() => {
                    front.identity = Identity::Certificate(front.gateway.part.add_item(item));
                }
                Ok(_) => {}
                Err(problem) => {
                    (front.identity, front.unresolved) = (Identity::Unusable, Some(problem))
                }
            }
        }
        for owner in iter::once(&mut front.gateway).chain(&mut front.sets) {
            owner.cost.served = owner.part.bytes();
            if reader.is_tenant(&owner.source.name.namespace) {
                owner.cost.served += expansion::of_part(&owner.part);
            }
        }
        Some(front)
    }

    /// Notes which owners give way, and returns the items that the budget has capacity for.
    pub(super) fn fit(&mut self, budget: &Budget) -> Part {
        let mut part = Part::default();
        for owner in iter::once(&mut self.gateway).chain(&mut self.sets) {
            owner.is_cut = budget.cut(&owner.source).is_some();
            for item in owner.part.items.values() {
                if !owner.is_cut || matches!(item.value, Some(Value::Listener(_))) {
                    part.add_item(Arc::clone(item));
                }
            }
            if !owner.is_cut {
                part.trusts.extend(owner.part.trusts.clone());
            }
        }
        part
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = &Owner> {
        iter::once(&self.gateway).chain(&self.sets)
    }

    pub(super) fn parents(&self) -> impl Iterator<Item = (Source, Parent)> {
        self.owners().map(|owner| {
            let slots = owner.listeners.iter().map(|listener| listener.slot.clone());
            let parent = Parent {
                slots: slots.collect(),
                identity: self.identity.clone(),
            };
            (owner.source.clone(), parent)
        })
    }

    fn open(&mut self, gateway: &Gateway) {
        let (infrastructure, name) = (&gateway.spec.infrastructure, &self.gateway.source.name.name);
        let mut ingress_service = IngressService {
            owner_uid: gateway.uid().to_owned(),
            labels: infrastructure.labels.clone(),
            annotations: infrastructure.annotations.clone(),
            ..IngressService::default()
        };
        if name.len() <= LABEL_BYTES_MAX {
            ingress_service
                .labels
                .insert(NAME_LABEL.to_owned(), name.clone());
        }
        let addresses = gateway.spec.addresses.iter();
        let mut addresses = addresses.filter_map(|address| address.value.parse::<IpAddr>().ok());
        ingress_service.addresses.extend(addresses.next());
        self.surplus_address = addresses.next();
        let owners = iter::once(&mut self.gateway).chain(&mut self.sets);
        for owner in owners {
            for listener in &mut owner.listeners {
                // A ListenerSet is not accepted while all its listeners wait for their certificates.
                if owner.refusal.is_none() || listener.is_requested || listener.lacks_authorities()
                {
                    listener.open(&mut ingress_service, &mut owner.part);
                }
            }
        }
        self.ingress_service = Some(ingress_service);
    }
}

pub(super) fn no_valid_listener() -> Problem {
    Problem::new(
        LISTENERS_NOT_VALID,
        "no listener is valid: see status.listeners",
    )
}

/// A Gateway's faults outside its listeners.
fn refusal(gateway: &Gateway, class: &GatewayClass) -> Option<Problem> {
    let spec = &gateway.spec;
    if class::refusal(class).is_some() {
        let message = format!(
            "GatewayClass {} is not accepted: see its status",
            spec.gateway_class_name
        );
        return Some(Problem::new("InvalidParameters", message));
    }
    if spec.infrastructure.parameters_ref.is_some() {
        return Some(Problem::unsupported(
            "InvalidParameters",
            "spec.infrastructure.parametersRef",
        ));
    }
    let is_ip = |address: &gateway::Address| {
        address
            .r#type
            .as_deref()
            .is_none_or(|kind| kind == "IPAddress")
            && (address.value.is_empty() || address.value.parse::<IpAddr>().is_ok())
    };
    if let Some(index) = spec.addresses.iter().position(|address| !is_ip(address)) {
        let message =
            format!("spec.addresses[{index}] must be an IP address of the type IPAddress");
        return Some(Problem::new("UnsupportedAddress", message));
    }
    if spec
        .default_scope
        .as_deref()
        .is_some_and(|scope| scope != "None")
    {
        return Some(Problem::unsupported("Invalid", "spec.defaultScope"));
    }
    outside_listeners(&gateway.unknown_fields)
}

fn outside_listeners(unknown: &[String]) -> Option<Problem> {
    let field = unknown
        .iter()
        .find(|field| !field.starts_with("spec.listeners["))?;
    Some(Problem::unsupported("Invalid", field))
}

fn compile_listeners(
    specs: &[gateway::Listener],
    unknown: &[String],
    owner: &Source,
    gateway: &Gateway,
    reader: &mut Reader<'_>,
) -> Vec<Listener> {
    let compile = |(index, spec): (usize, &gateway::Listener)| {
        let prefix = format!("spec.listeners[{index}].");
        let unknown = unknown.iter().find_map(|field| field.strip_prefix(&prefix));
        Listener::compile(spec, unknown, owner, gateway, reader)
    };
    specs.iter().enumerate().map(compile).collect()
}

fn compile_set(
    set: &ListenerSet,
    gateway: &Gateway,
    parent: &Owner,
    claims: &mut Claims,
    reader: &mut Reader<'_>,
) -> Owner {
    let (name, parent_name) = (set.object_name(), &parent.source.name);
    let allowed = &gateway.spec.allowed_listeners.namespaces;
    let field = "the Gateway's allowedListeners.namespaces.selector";
    let refusal = if let Some(why) = reader.excess(allowed, &parent_name.namespace, field) {
        Some(Problem::new("NotAllowed", why))
    } else if !reader.admits(allowed, "None", &parent_name.namespace, &name.namespace) {
        let message =
            format!("the allowedListeners of Gateway {parent_name} do not admit this namespace");
        Some(Problem::new("NotAllowed", message))
    } else if parent.refusal.is_some() {
        let message = format!("Gateway {parent_name} is not accepted: see its status");
        Some(Problem::new("ParentNotAccepted", message))
    } else {
        outside_listeners(&set.unknown_fields)
    };
    let mut owner = Owner {
        source: Source {
            kind: LISTENER_SET,
            name,
        },
        generation: set.metadata.generation,
        refusal,
        listeners: Vec::new(),
        certificate_request: None,
        part: Part::default(),
        cost: Cost::of(created(&set.metadata), 0),
        is_cut: false,
    };
    if owner.refusal.is_none() {
        let (specs, unknown) = (&set.spec.listeners, &set.unknown_fields);
        owner.listeners = compile_listeners(specs, unknown, &owner.source, gateway, reader);
        claims.add(&mut owner.listeners);
        owner.refusal = (!owner.listeners.iter().any(Listener::is_valid)).then(no_valid_listener);
    }
    owner
}
