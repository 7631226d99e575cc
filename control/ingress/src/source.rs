//! Finds the objects that a plan is compiled from.

use fairlead_api::{catalog::Catalog, ingress::route, kinds, network, resource::Resource};
use fairlead_objects::{About, Cache, Change, Changed, ObjectName, Serialized};
use fairlead_store::Key;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::Source;

/// The groups of Traefik's Middlewares, the newer one first.
pub(crate) const MIDDLEWARE_GROUPS: [&str; 2] = route::GROUPS;
pub(crate) const MIDDLEWARES: &str = "middlewares";

const NETWORKING: &str = "networking.k8s.io";
const GATEWAY: &str = "gateway.networking.k8s.io";

/// Each kind, and its group.
const KINDS: [(&str, &str); 13] = [
    ("Ingress", NETWORKING),
    ("IngressClass", NETWORKING),
    ("ProxySettings", network::GROUP),
    ("BackendTLSPolicy", GATEWAY),
    ("GRPCRoute", GATEWAY),
    ("Gateway", GATEWAY),
    ("GatewayClass", GATEWAY),
    ("HTTPRoute", GATEWAY),
    ("ListenerSet", GATEWAY),
    ("ReferenceGrant", GATEWAY),
    ("TCPRoute", GATEWAY),
    ("TLSRoute", GATEWAY),
    ("UDPRoute", GATEWAY),
];

impl Source {
    /// `None` unless `kind` is an Ingress, an IngressClass, ProxySettings or of the Gateway API.
    pub fn new(kind: &str, name: ObjectName) -> Option<Self> {
        let (kind, _) = *KINDS.iter().find(|(known, _)| *known == kind)?;
        Some(Self { kind, name })
    }

    /// The object that has changed, if it is of such a kind.
    pub fn of(change: &Change) -> Option<Self> {
        let kind = (
            change.resource.kind.as_str(),
            change.resource.group.as_str(),
        );
        let (kind, _) = *KINDS.iter().find(|(name, group)| (*name, *group) == kind)?;
        let name = change.name.clone();
        Some(Self { kind, name })
    }

    /// Its kind, in the version that is stored.
    pub fn resource<'a>(&self, catalog: &'a Catalog) -> Option<&'a Resource> {
        let (_, group) = KINDS.iter().find(|(kind, _)| *kind == self.kind)?;
        let mut stored = catalog.stored();
        stored.find(|resource| resource.kind == self.kind && resource.group == *group)
    }

    /// The stored object that gets its events, and that object's kind. An Ingress may stand for a route of an IngressRoute.
    pub fn stored<'a>(&self, catalog: &'a Catalog) -> Option<(Self, &'a Resource)> {
        let Some((group, name)) = route::source(&self.name.name).filter(|_| self.kind == "Ingress")
        else {
            return Some((self.clone(), self.resource(catalog)?));
        };
        let (kind, name) = (route::KIND, ObjectName::new(&self.name.namespace, name));
        Some((
            Self { kind, name },
            catalog.by_plural(group, route::PLURAL)?,
        ))
    }

    /// How an event names the IngressRoute that it stands for, if it does.
    pub fn about_route(&self, cache: &Cache) -> Option<About> {
        let (group, name) = route::source(&self.name.name).filter(|_| self.kind == "Ingress")?;
        let key = Key::object(group, route::PLURAL, self.name.namespace(), name);
        let metadata = Serialized(cache.others.get(&key)?.clone()).metadata();
        Some(About {
            api_version: format!("{group}/v1alpha1"),
            kind: route::KIND.to_owned(),
            name: ObjectName::new(&self.name.namespace, name),
            uid: metadata.uid.unwrap_or_default(),
        })
    }

    /// How an event names it. `metadata` are its own.
    pub fn about(&self, resource: &Resource, metadata: ObjectMeta) -> About {
        About {
            api_version: resource.api_version(),
            kind: self.kind.to_owned(),
            name: self.name.clone(),
            uid: metadata.uid.unwrap_or_default(),
        }
    }
}

/// Whether a change is of a kind that exists only for the proxies.
pub fn is_for_proxies(change: &Change) -> bool {
    let kind = &change.resource;
    Source::of(change).is_some()
        || ([MIDDLEWARES, route::PLURAL].contains(&kind.plural.as_str())
            && MIDDLEWARE_GROUPS.contains(&kind.group.as_str()))
}

/// Whether a change can alter a plan or its [`Wiring`](crate::Wiring).
pub fn concerns_plan(change: &Change) -> bool {
    match change.changed {
        Changed::Service(_)
        | Changed::EndpointSlice(_)
        | Changed::Namespace(_)
        | Changed::Node(_)
        | Changed::Vpc(_) => true,
        _ => {
            is_for_proxies(change)
                || change.resource == *kinds::SECRET
                || change.resource == *kinds::CONFIG_MAP
        }
    }
}
