//! Decides on the hosts that a write adds to an Ingress or an IngressRoute, and records the claims to them.
//!
//! The permission to share a host belongs to one write, and not to its namespace. Otherwise a user could have a program
//! such as cert-manager create an Ingress for another's host, and then change that Ingress or add another.

use std::collections::BTreeSet;

use fairlead_access::{Action, Objects, User};
use fairlead_api::{
    codec::Codec,
    host_claims::{self, ANNOTATION, Claims, Register},
    host_rights::{self, HostRights, Right},
    ingress::{class_name, route},
    k8s_openapi::api::{
        core::v1::Namespace,
        networking::v1::{Ingress, IngressClass},
    },
    metadata,
    proxy_settings::CONTROLLER,
    resource::Resource,
    state::State,
    status::Status,
    tenancy::TrustLevel,
};
use fairlead_registry::{Context, Decision, SnapshotState, step_aside};
use fairlead_store::Key;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::api::Api;

const GROUP: &str = "networking.k8s.io";
/// With more new hosts, it is quicker to decode all Ingresses than to search them first.
const SEARCHED_HOSTS_MAX: usize = 16;
/// Domains are spread over this many groups of records in the store, and a domain's hosts over this many records.
const TURNS: u8 = 32;
/// The turns that one write takes. The compiler still settles a race for its other hosts.
const TURNS_OF_WRITE_MAX: usize = 128;

pub(super) fn is_route(resource: &Resource) -> bool {
    resource.plural == route::PLURAL && route::GROUPS.contains(&resource.group.as_str())
}

/// Checks the outcome of a write to one of the two kinds, and replaces whatever the client has put into [`ANNOTATION`].
pub(super) fn check_write(
    api: &Api,
    user: &User,
    context: &Context<'_>,
    decision: &mut Decision,
) -> Result<(), Status> {
    let is_route = is_route(context.subject.resource);
    let stored = context.snapshot.get(&context.subject.key());
    let (new, old, has_other_routes) = if is_route {
        let (new, old) = (
            &decision.object,
            stored.and_then(|entry| decoded(&entry.value)),
        );
        let namespace = context.subject.namespace.unwrap_or_default();
        if TrustLevel::of(&SnapshotState(context.snapshot), namespace) == TrustLevel::Tenant {
            return check_tenants_route(context, old.as_ref(), new);
        }
        let is_other = old.as_ref().is_none_or(|old| old["spec"] != new["spec"]);
        step_aside(|| {
            (
                route::claimant(new),
                old.as_ref().map(route::claimant),
                is_other,
            )
        })
    } else {
        let new = Ingress::from_value(&decision.object);
        let new = new.map_err(|error| Status::internal(error.to_string()))?;
        let old = stored.and_then(|entry| Ingress::from_json(&entry.value).ok());
        (new, old, false)
    };
    // Each class has hosts of its own.
    let old = old.filter(|old| class_name(old) == class_name(&new));
    let old = old.unwrap_or_default();
    let (mut added, known) = (host_claims::hosts(&new), host_claims::hosts(&old));
    let mut claims = host_claims::recorded(&old);
    claims.retain(|host, _| added.contains_key(host) && known.contains_key(host));
    let is_changed = has_other_routes || !is_alike(&old, &new);
    added.retain(|host, _| {
        !known.contains_key(host)
            || (is_changed && claims.get(host).is_some_and(|claim| claim.shared))
    });
    if let Some(class) = class_name(&new).filter(|_| !added.is_empty()) {
        let state = SnapshotState(context.snapshot);
        let hosts = Vec::from_iter(added.keys().map(String::as_str));
        let (is_ours, serves_routes) = service_of(&state, class);
        let is_served = if is_route { serves_routes } else { is_ours };
        // An IngressRoute that is not served keeps no served Ingress from a host.
        let counts_routes = serves_routes || !is_served;
        let (rights, register) = step_aside(|| {
            let rights = rights(&state);
            let register = register(&state, &rights, class, &hosts, counts_routes);
            (rights, register)
        });
        let policy = api.authorizer.policy()?;
        let may_write = |namespace: &str| {
            let objects = Objects {
                group: GROUP,
                resource: "ingresses",
                namespace,
                ..Objects::default()
            };
            policy.allows(user, &Action::Resource("create", objects))
        };
        let (subject, now) = (context.subject, context.now.as_second());
        let namespace = subject.namespace.unwrap_or_default();
        for (host, field) in &added {
            let is_known = known.contains_key(host);
            if is_known && rights.right(namespace, host) != Right::Open {
                continue;
            }
            let (claim, obstacle) = register.admit(&rights, (namespace, host), now, may_write);
            // The claims of other classes are recorded too, because a class can be made anew as ours.
            if let Some(why) = obstacle.filter(|_| is_served) {
                let field = if is_route {
                    "spec.routes"
                } else {
                    field.as_str()
                };
                let why = format!("{field}: {why}");
                return Err(subject.resource.forbidden_because(subject.name, &why));
            }
            claims.extend(
                claim
                    .filter(|_| !is_known)
                    .map(|claim| (host.clone(), claim)),
            );
        }
        if rights.separates_any() {
            let keys = hosts.iter().flat_map(|host| turns(host));
            for key in BTreeSet::from_iter(keys.take(TURNS_OF_WRITE_MAX)) {
                decision.take_turn(context, key);
            }
        }
    }
    record(&mut decision.object, &claims);
    Ok(())
}

/// A tenant's IngressRoute is not served, and has none of the limits on its Ingresses. So one that is older than the
/// tenant keeps its routes, its class and its claims. Its labels, owners and finalizers may change.
fn check_tenants_route(
    context: &Context<'_>,
    old: Option<&Value>,
    new: &Value,
) -> Result<(), Status> {
    let parts = ["/spec", "/metadata/annotations"];
    if old.is_some_and(|old| parts.iter().all(|at| old.pointer(at) == new.pointer(at))) {
        return Ok(());
    }
    let why = "a tenant can neither create an IngressRoute nor change its spec or its annotations; \
               use an Ingress or an HTTPRoute instead";
    let subject = context.subject;
    Err(subject.resource.forbidden_because(subject.name, why))
}

fn rights(state: &dyn State) -> HostRights {
    let all = state.objects("", "namespaces", None);
    let named = all.filter(|stored| mentions(stored.value, &host_rights::KEYS));
    let decoded = named.filter_map(|stored| Namespace::from_json(stored.value).ok());
    HostRights::of(&Vec::from_iter(decoded.map(|namespace| namespace.metadata)))
}

/// The claims of a class's Ingresses: at least those that overlap with `hosts`. None counts as shared, so only its time
/// gives a namespace a right.
fn register(
    state: &SnapshotState<'_>,
    rights: &HostRights,
    class: &str,
    hosts: &[&str],
    counts_routes: bool,
) -> Register {
    // An alias may be in upper case, so that its Ingress has none of the other texts.
    let mut texts = vec!["server-alias".to_owned()];
    for host in hosts {
        let domain = host_claims::domain(host);
        if host.starts_with('*') {
            texts.push(domain.to_owned());
        } else {
            texts.push(host.strip_prefix("www.").unwrap_or(host).to_owned());
            texts.push(format!("*.{domain}"));
        }
    }
    let may_overlap = |json: &[u8]| hosts.len() > SEARCHED_HOSTS_MAX || mentions(json, &texts);
    let ingresses = state
        .objects(GROUP, "ingresses", None)
        .filter(|stored| may_overlap(stored.value));
    let ingresses = ingresses.filter_map(|stored| Ingress::from_json(stored.value).ok());
    let groups = route::GROUPS.into_iter().filter(|_| counts_routes);
    // Nothing bounds the work of reading a tenant's IngressRoutes, and its grant protects its hosts anyway.
    let is_tenants = |key: &Key| {
        let namespace = key.as_str().rsplit('/').nth(1);
        rights.is_tenant(namespace.unwrap_or_default())
    };
    let prefixes = groups.map(|group| Key::prefix(group, route::PLURAL, None));
    let routes = prefixes
        .flat_map(|prefix| state.0.range(&prefix, None))
        .filter(|entry| !is_tenants(&entry.key) && may_overlap(&entry.value.to_ascii_lowercase()))
        .filter_map(|entry| decoded(&entry.value))
        .map(|object| route::claimant(&object));
    let mut register = Register::default();
    for ingress in ingresses.chain(routes) {
        if class_name(&ingress) == Some(class) {
            let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
            let name = ingress.metadata.name.as_deref().unwrap_or_default();
            let mut claims = host_claims::of(&ingress);
            for claim in claims.values_mut() {
                claim.shared = false;
            }
            register.enter(namespace, name, &claims);
        }
    }
    register
}

fn mentions(json: &[u8], texts: &[impl AsRef<str>]) -> bool {
    let json = std::str::from_utf8(json).unwrap_or_default();
    texts.iter().any(|text| json.contains(text.as_ref()))
}

fn decoded(json: &[u8]) -> Option<Value> {
    serde_json::from_slice(json).ok()
}

/// Whether Fairlead serves a class's Ingresses, and whether its IngressRoutes.
fn service_of(state: &dyn State, class: &str) -> (bool, bool) {
    let stored = state.object(GROUP, "ingressclasses", None, class);
    let class = stored.and_then(|stored| IngressClass::from_json(stored.value).ok());
    let serves_routes = class.as_ref().is_some_and(route::are_served_by);
    let controller = class.and_then(|class| class.spec?.controller);
    (controller.as_deref() == Some(CONTROLLER), serves_routes)
}

/// The keys of the records at which namespaces take turns for `host`. A wildcard has all those of its domain. All members
/// must arrive at the same keys.
fn turns(host: &str) -> impl Iterator<Item = String> {
    let number = |text: &str| Sha256::digest(text)[0] % TURNS;
    let (domain, own) = (number(host_claims::domain(host)), number(host));
    let is_wildcard = host.starts_with('*');
    let all = (0..TURNS).filter(move |turn| is_wildcard || *turn == own);
    all.map(move |turn| format!("/turns/hosts/{domain}/{turn}"))
}

/// Whether two versions of an Ingress ask the same of the proxy.
fn is_alike(old: &Ingress, new: &Ingress) -> bool {
    let options = |ingress: &Ingress| {
        let mut all = ingress.metadata.annotations.clone().unwrap_or_default();
        all.retain(|key, _| {
            key.starts_with("nginx.ingress.kubernetes.io/") || key.starts_with("traefik.ingress.")
        });
        all
    };
    old.spec == new.spec && options(old) == options(new)
}

fn record(ingress: &mut Value, claims: &Claims) {
    if !claims.is_empty() {
        ingress["metadata"]["annotations"][ANNOTATION] = json!(claims).to_string().into();
    } else if !ingress["metadata"]["annotations"][ANNOTATION].is_null() {
        let annotations = metadata::member_mut(ingress, "annotations");
        annotations.shift_remove(ANNOTATION);
        if annotations.is_empty() {
            metadata::set(ingress, "annotations", None);
        }
    }
}
