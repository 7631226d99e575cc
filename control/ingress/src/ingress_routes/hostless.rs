//! Extends a route that guards or refuses, but has no `Host`, to the hosts that other objects name.
//!
//! The proxy looks only at the routes of a request's host, so those hosts would otherwise lack the guard.

use std::collections::BTreeSet;

use fairlead_api::{
    host_claims::{self, Claim, Claims},
    host_rights::HostRights,
    ingress::{
        self, MIDDLEWARES, RESOLVER,
        route::{self, Route, Term},
    },
};
use fairlead_objects::{ObjectName, annotation};
use k8s_openapi::api::networking::v1::{Ingress, IngressRule};
use serde_json::json;

/// It is later than any other, so it never wins a host.
const LAST_CLAIM: Claim = Claim {
    since: i64::MAX,
    shared: false,
};

/// Whether `ingress` stands for such a route.
pub(super) fn is_one(ingress: &Ingress) -> bool {
    Route::of(ingress).is_some_and(|route| {
        let problem = route.problem.as_ref();
        let may_guard = annotation(ingress, MIDDLEWARES).is_some()
            || route.only_refuses()
            || problem.is_some_and(|(field, _)| field.ends_with(".middlewares"));
        may_guard && route.terms.iter().any(|term| term.host.is_empty())
    })
}

/// A further Ingress for the route of `original`, at the hosts that only `others` have. It has no certificate.
///
/// It leaves the namespaces alone that are apart. A stopped route may match far too much, so it stays in its own.
pub(super) fn extension<'a>(
    original: &Ingress,
    others: impl Iterator<Item = &'a Ingress>,
    rights: &HostRights,
) -> Option<Ingress> {
    let (mut route, name) = (Route::of(original)?, ObjectName::of(&original.metadata));
    let is_reached = |other: &&Ingress| {
        let namespace = other.metadata.namespace.as_deref().unwrap_or_default();
        ingress::class_name(other) == ingress::class_name(original)
            && (namespace == name.namespace
                || (route.problem.is_none() && !rights.are_apart(namespace, &name.namespace)))
    };
    let named = others.filter(is_reached).map(host_claims::hosts);
    let mut hosts = BTreeSet::from_iter(named.flatten().map(|(host, _)| host));
    for term in &route.terms {
        hosts.remove(&term.host);
    }
    if hosts.is_empty() {
        return None;
    }
    let mut terms = Vec::new();
    for term in route.terms.iter().filter(|term| term.host.is_empty()) {
        terms.extend(hosts.iter().map(|host| Term {
            host: host.clone(),
            ..term.clone()
        }));
    }
    (route.terms, route.closes_hosts, route.remarks) = (terms, false, Vec::new());

    let mut extension = original.clone();
    let mut parts = Vec::from_iter(name.name.split(':'));
    parts.insert(2, "others");
    extension.metadata.name = Some(parts.join(":"));
    let claims = Claims::from_iter(hosts.iter().map(|host| (host.clone(), LAST_CLAIM)));
    let annotations = extension.metadata.annotations.get_or_insert_default();
    annotations.remove(RESOLVER);
    annotations.insert(
        host_claims::ANNOTATION.to_owned(),
        json!(claims).to_string(),
    );
    annotations.insert(route::ANNOTATION.to_owned(), json!(route).to_string());
    let rules = hosts.into_iter().map(|host| IngressRule {
        host: Some(host),
        http: None,
    });
    let spec = extension.spec.get_or_insert_default();
    (spec.rules, spec.tls) = (Some(rules.collect()), None);
    Some(extension)
}
