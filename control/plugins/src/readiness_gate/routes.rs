//! Finds out whether one of our Ingresses or routes leads to a Service.

use fairlead_api::{json::list, proxy_settings::CONTROLLER};
use serde_json::Value;

use super::mentions;
use crate::{Write, write::decode};

const NETWORKING: &str = "networking.k8s.io";
const GATEWAY: &str = "gateway.networking.k8s.io";
const ROUTES: [&str; 5] = [
    "httproutes",
    "grpcroutes",
    "tlsroutes",
    "tcproutes",
    "udproutes",
];

/// Whether any Ingress or route could lead to the write's namespace. It decodes nothing.
pub(super) fn may_exist(write: &Write<'_>) -> bool {
    let has = |group: &str, plural: &str| {
        write
            .state
            .objects(group, plural, write.namespace)
            .next()
            .is_some()
    };
    has(NETWORKING, "ingresses")
        || has(GATEWAY, "referencegrants")
        || ROUTES.iter().any(|plural| has(GATEWAY, plural))
}

/// `service` is a name in the write's namespace.
pub(super) fn lead_to(write: &Write<'_>, service: &str) -> bool {
    let (own, quoted) = (
        write.namespace.unwrap_or_default(),
        format!("\"{service}\""),
    );
    let any = |group: &str, plural: &str, namespace: &str, holds: &dyn Fn(&Value) -> bool| {
        let objects = write.state.objects(group, plural, Some(namespace));
        let candidates = objects.filter(|stored| mentions(stored.value, &quoted));
        candidates.filter_map(decode).any(|object| holds(&object))
    };
    let from_ingress = |ingress: &Value| has_backend(ingress, service) && is_ours(write, ingress);
    if any(NETWORKING, "ingresses", own, &from_ingress) {
        return true;
    }
    // Routes of other namespaces need a grant in this one.
    let grants = write.list((GATEWAY, "referencegrants"), write.namespace);
    let granted = grants.iter().flat_map(|grant| list(grant, "/spec/from"));
    let granted = granted.filter_map(|from| from["namespace"].as_str());
    [own].into_iter().chain(granted).any(|namespace| {
        let from_route = |route: &Value| {
            let rules = list(route, "/spec/rules").iter();
            let mut backends = rules.flat_map(|rule| list(rule, "/backendRefs"));
            // A route that was made just now has no status yet.
            let parents = list(route, "/status/parents");
            (parents.is_empty()
                || parents
                    .iter()
                    .any(|parent| parent["controllerName"] == CONTROLLER))
                && backends.any(|backend| {
                    backend["name"] == service
                        && backend["namespace"].as_str().unwrap_or(namespace) == own
                })
        };
        ROUTES
            .iter()
            .any(|plural| any(GATEWAY, plural, namespace, &from_route))
    })
}

fn has_backend(ingress: &Value, service: &str) -> bool {
    let rules = list(ingress, "/spec/rules").iter();
    let paths = rules.flat_map(|rule| list(rule, "/http/paths"));
    let mut backends = paths
        .map(|path| &path["backend"])
        .chain([&ingress["spec"]["defaultBackend"]]);
    backends.any(|backend| backend["service"]["name"] == service)
}

fn is_ours(write: &Write<'_>, ingress: &Value) -> bool {
    let annotated = ingress["metadata"]["annotations"]["kubernetes.io/ingress.class"].as_str();
    let name = ingress["spec"]["ingressClassName"].as_str().or(annotated);
    let classes = write.list((NETWORKING, "ingressclasses"), None);
    let mut ours = classes
        .iter()
        .filter(|class| class["spec"]["controller"] == CONTROLLER);
    ours.any(|class| match name {
        Some(name) => class["metadata"]["name"] == name,
        None => {
            class["metadata"]["annotations"]["ingressclass.kubernetes.io/is-default-class"]
                == "true"
        }
    })
}
