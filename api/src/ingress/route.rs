//! Translates Traefik's kind IngressRoute into one Ingress for each route, so that all rules for Ingresses hold for it.
//!
//! These Ingresses are never stored. Their names have a colon, which no stored object's name has, and an annotation holds
//! the [`Route`]: what an Ingress cannot say.

mod rule;
mod spec;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    api::networking::v1::{
        Ingress, IngressBackend, IngressClass, IngressRule, IngressSpec, IngressTLS,
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use rule::{Condition, Term};
pub use spec::backend;

use self::spec::Annotations;
use super::{CLASS_ANNOTATION, PROFILE, TRAEFIK_PROFILE};
use crate::{
    host_claims,
    json::{list, text},
    proxy_settings::CONTROLLER,
};

/// The groups of Traefik's kinds, the newer one first.
pub const GROUPS: [&str; 2] = ["traefik.io", "traefik.containo.us"];
/// The kind's name.
pub const KIND: &str = "IngressRoute";
/// Its plural.
pub const PLURAL: &str = "ingressroutes";

/// The annotation of a translated Ingress that holds its [`Route`].
pub const ANNOTATION: &str = "route";
/// Ends the names for the older group.
const OLDER: &str = ":containo.us";
const ROUTES_MAX: usize = 256;
/// Bounds the routes of one object as JSON. A short match can have many alternatives.
const BYTES_MAX: usize = 4 << 20;
const TENANTS_HOSTS_MAX: usize = 256;

/// One entry of `spec.routes`.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Route {
    /// A request must meet one of them.
    pub terms: Vec<Term>,
    /// The highest wins.
    pub priority: i64,
    /// Its backends.
    pub services: Vec<Service>,
    /// The protocol of all `services`: `http`, `https`, `h2c` or empty.
    pub scheme: String,
    /// A field, and why it stops the route.
    pub problem: Option<(String, String)>,
    /// Whether the problem may concern any request for its hosts.
    pub closes_hosts: bool,
    /// The warnings that do not stop it.
    pub remarks: Vec<String>,
}

/// One entry of a route's `services`.
#[derive(Debug, Deserialize, Serialize)]
pub struct Service {
    /// It may differ from the IngressRoute's.
    pub namespace: String,
    /// Its name and its port.
    pub backend: IngressBackend,
    /// Its share of the requests.
    pub weight: u32,
}

impl Route {
    /// The route that an Ingress stands for.
    pub fn of(ingress: &Ingress) -> Option<Self> {
        source(ingress.metadata.name.as_deref()?)?;
        serde_json::from_str(ingress.metadata.annotations.as_ref()?.get(ANNOTATION)?).ok()
    }

    /// Whether its purpose is to keep requests from other routes, as with `noop@internal`.
    pub fn only_refuses(&self) -> bool {
        self.services.is_empty() && self.problem.is_none()
    }

    /// Keeps the first problem.
    pub fn stop(&mut self, field: &str, why: &str) {
        let problem = || (field.to_owned(), why.chars().take(400).collect());
        self.problem.get_or_insert_with(problem);
    }

    /// For when nobody knows which requests are meant.
    fn closing(hosts: BTreeSet<String>, field: &str, why: &str) -> Self {
        let terms = hosts.into_iter().map(|host| Term {
            host,
            ..Term::default()
        });
        let mut route = Self {
            terms: terms.collect(),
            priority: i64::MIN,
            closes_hosts: true,
            ..Self::default()
        };
        if route.terms.is_empty() {
            route.terms.push(Term::default());
        }
        route.stop(field, why);
        route
    }
}

/// The group and the name of the IngressRoute that the Ingress of this name comes from.
pub fn source(ingress: &str) -> Option<(&'static str, &str)> {
    let (name, _) = ingress.split_once(':')?;
    Some((GROUPS[usize::from(ingress.ends_with(OLDER))], name))
}

/// The IngressClass of an IngressRoute.
pub fn class_name(object: &Value) -> &str {
    let annotated = object["metadata"]["annotations"][CLASS_ANNOTATION].as_str();
    let names = [object["spec"]["ingressClassName"].as_str(), annotated];
    let name = names.into_iter().flatten().find(|name| !name.is_empty());
    // No class has a longer name.
    name.map_or("traefik", |name| if name.len() > 253 { ":" } else { name })
}

/// Whether Fairlead serves the IngressRoutes of a class. Without the profile, a real Traefik may have them.
pub fn are_served_by(class: &IngressClass) -> bool {
    let annotations = class.metadata.annotations.as_ref();
    let controller = class
        .spec
        .as_ref()
        .and_then(|spec| spec.controller.as_deref());
    controller == Some(CONTROLLER)
        && annotations
            .and_then(|all| all.get(PROFILE))
            .is_some_and(|name| name == TRAEFIK_PROFILE)
}

/// The Ingresses for an IngressRoute of `group`.
pub fn ingresses(group: &str, object: &Value, is_tenants: bool) -> Vec<Ingress> {
    let mut hosts = named_hosts(object);
    let why = if is_tenants {
        hosts = hosts.into_iter().take(TENANTS_HOSTS_MAX).collect();
        "a tenant can have no IngressRoute; use an Ingress or an HTTPRoute"
    } else if let Some(all) = translate(group, object, &hosts) {
        return all;
    } else {
        "there are too many routes or alternatives; split the IngressRoute"
    };
    let route = Route::closing(hosts, "spec.routes", why);
    vec![Base::of(group, object).ingress(0, &route, Annotations::new())]
}

/// One Ingress that claims all hosts of an IngressRoute, and has its recorded claims.
pub fn claimant(object: &Value) -> Ingress {
    let mut hosts = named_hosts(object);
    let all = ingresses(GROUPS[0], object, false).into_iter();
    let rules = all.filter_map(|one| one.spec?.rules).flatten();
    hosts.extend(rules.map(|rule| rule.host.unwrap_or_default()));
    let route = Route::closing(hosts, "", "");
    let mut claimant = Base::of(GROUPS[0], object).ingress(0, &route, Annotations::new());
    if list(object, "/spec/routes").is_empty() {
        claimant.spec.get_or_insert_default().rules = None;
    }
    claimant
}

fn named_hosts(object: &Value) -> BTreeSet<String> {
    let routes = list(object, "/spec/routes").iter();
    routes
        .flat_map(|route| rule::hosts_in(text(route, "/match")))
        .collect()
}

/// `None` if it is too large.
fn translate(group: &str, object: &Value, hosts: &BTreeSet<String>) -> Option<Vec<Ingress>> {
    let entries = Some(list(object, "/spec/routes")).filter(|all| all.len() <= ROUTES_MAX)?;
    let (base, shared) = (Base::of(group, object), spec::Shared::of(&object["spec"]));
    let (mut all, mut bytes) = (Vec::new(), 0);
    for (at, entry) in entries.iter().enumerate() {
        let (mut route, annotations) = shared.route(&base.namespace, at, entry);
        // The proxy looks only at the routes of a request's host, and Traefik at all.
        let is_needed = route.problem.is_none() || !list(entry, "/middlewares").is_empty();
        let open = route.terms.iter().filter(|term| term.host.is_empty());
        let open = Vec::from_iter(open.filter(|_| is_needed && !route.closes_hosts).cloned());
        for term in open {
            bytes += hosts.len() * json!(term).to_string().len();
            if bytes > BYTES_MAX {
                return None;
            }
            route.terms.extend(hosts.iter().map(|host| Term {
                host: host.clone(),
                ..term.clone()
            }));
        }
        let mut ingress = base.ingress(at, &route, annotations);
        ingress.spec.get_or_insert_default().tls = shared.secret.as_ref().map(|name| {
            vec![IngressTLS {
                hosts: None,
                secret_name: Some(name.clone()),
            }]
        });
        bytes += ingress.metadata.annotations.as_ref()?[ANNOTATION].len();
        if bytes > BYTES_MAX {
            return None;
        }
        all.push(ingress);
    }
    Some(all)
}

/// What all Ingresses of one IngressRoute have in common.
struct Base<'a> {
    object: &'a Value,
    namespace: String,
    suffix: &'static str,
    claims: host_claims::Claims,
}

impl<'a> Base<'a> {
    fn of(group: &str, object: &'a Value) -> Self {
        let claims = object["metadata"]["annotations"][host_claims::ANNOTATION].as_str();
        Self {
            object,
            namespace: text(object, "/metadata/namespace").to_owned(),
            suffix: if group == GROUPS[0] { "" } else { OLDER },
            claims: claims
                .and_then(|text| serde_json::from_str(text).ok())
                .unwrap_or_default(),
        }
    }

    fn ingress(&self, at: usize, route: &Route, mut annotations: Annotations) -> Ingress {
        let hosts = BTreeSet::from_iter(route.terms.iter().map(|term| &term.host));
        let claims = hosts
            .iter()
            .filter_map(|host| self.claims.get_key_value(*host));
        let claims = BTreeMap::from_iter(claims);
        annotations.insert(
            host_claims::ANNOTATION.to_owned(),
            json!(claims).to_string(),
        );
        annotations.insert(ANNOTATION.to_owned(), json!(route).to_string());
        let rules = hosts.into_iter().map(|host| IngressRule {
            host: Some(host.clone()).filter(|host| !host.is_empty()),
            http: None,
        });
        let (name, metadata) = (
            text(self.object, "/metadata/name"),
            &self.object["metadata"],
        );
        Ingress {
            metadata: ObjectMeta {
                name: Some(format!("{name}:{at}{}", self.suffix)),
                namespace: Some(self.namespace.clone()),
                creation_timestamp: Deserialize::deserialize(&metadata["creationTimestamp"]).ok(),
                annotations: Some(annotations),
                ..ObjectMeta::default()
            },
            spec: Some(IngressSpec {
                ingress_class_name: Some(class_name(self.object).to_owned()),
                rules: Some(rules.collect()),
                ..IngressSpec::default()
            }),
            status: None,
        }
    }
}
