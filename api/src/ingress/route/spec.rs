//! The fields of an IngressRoute. An unknown one may guard something, so it stops the route.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::{IngressBackend, IngressServiceBackend, ServiceBackendPort};
use serde_json::Value;

use super::{Route, Service, rule};
use crate::{
    ingress::{
        Key, is_token,
        table::PREFIX,
        traefik::{ENTRY_POINTS, MIDDLEWARES, PLAIN, RESOLVER, SECURE},
        url::is_host as is_name,
    },
    json::{list, text},
};

pub(super) type Annotations = BTreeMap<String, String>;

const SERVICES_MAX: usize = 16;
const UNKNOWN: &str = "this field or its value is not honoured; remove it";
const SAME_FOR_ALL: &str = "must be the same for all services of a route";

/// Tells whether a field's value is honoured.
type Check = fn(&Value) -> bool;

const OF_SPEC: [(&str, Check); 4] = [
    ("entryPoints", Value::is_array),
    ("ingressClassName", Value::is_string),
    ("routes", Value::is_array),
    ("tls", Value::is_object),
];
const OF_TLS: [(&str, Check); 5] = [
    ("certResolver", Value::is_string),
    ("domains", Value::is_array),
    ("options", names_no_options),
    ("secretName", |name| {
        name.as_str()
            .is_some_and(|name| name.is_empty() || is_name(name))
    }),
    ("store", Value::is_object),
];
const OF_ROUTE: [(&str, Check); 7] = [
    ("kind", |kind| kind == "Rule"),
    ("match", Value::is_string),
    ("middlewares", Value::is_array),
    ("observability", Value::is_object),
    ("priority", Value::is_i64),
    ("services", |all| {
        all.as_array().is_some_and(|all| all.len() <= SERVICES_MAX)
    }),
    ("syntax", Value::is_string),
];
const OF_SERVICE: [(&str, Check); 11] = [
    ("kind", |kind| kind == "Service"),
    ("name", |name| name.as_str().is_some_and(is_name)),
    ("namespace", |name| {
        name.as_str()
            .is_some_and(|name| name.is_empty() || is_name(name))
    }),
    ("nativeLB", Value::is_boolean),
    ("passHostHeader", |passes| passes.as_bool() == Some(true)),
    ("port", |port| {
        port.is_u64() || port.as_str().is_some_and(is_name)
    }),
    ("responseForwarding", Value::is_object),
    ("scheme", |scheme| {
        matches!(scheme.as_str(), Some("http" | "https" | "h2c"))
    }),
    ("sticky", |sticky| {
        sticky
            .as_object()
            .is_some_and(|all| all.keys().all(|key| key == "cookie"))
    }),
    ("strategy", |way| {
        matches!(way.as_str(), Some("RoundRobin" | "wrr" | "p2c"))
    }),
    ("weight", |weight| {
        weight.as_u64().is_some_and(|weight| weight <= 1_000_000)
    }),
];

const OF_COOKIE: [(&str, Check); 7] = [
    ("domain", |name| {
        name.as_str()
            .is_some_and(|name| is_name(name.trim_start_matches('.')))
    }),
    ("httpOnly", Value::is_boolean),
    ("maxAge", |seconds| {
        seconds
            .as_u64()
            .is_some_and(|seconds| seconds <= 1_000_000_000)
    }),
    ("name", |name| name.as_str().is_some_and(is_token)),
    ("path", |path| {
        path.as_str().is_some_and(|path| path.starts_with('/'))
    }),
    ("sameSite", |mode| same_site(mode).is_some()),
    ("secure", Value::is_boolean),
];

/// The fields that hold for all routes.
pub(super) struct Shared {
    pub(super) secret: Option<String>,
    /// Only without a `secret`.
    resolver: Option<String>,
    /// The only entry point.
    only: Option<&'static str>,
    /// Only its problem, whether that closes the hosts, and its remarks count.
    verdict: Route,
}

impl Shared {
    pub(super) fn of(spec: &Value) -> Self {
        let (mut verdict, tls) = (Route::default(), &spec["tls"]);
        check(&mut verdict, "spec.tls", tls, &OF_TLS);
        // Traefik's TLS options hold for a server name, and may ask for client certificates.
        verdict.closes_hosts = !names_no_options(&tls["options"]);
        check(&mut verdict, "spec", spec, &OF_SPEC);
        let points = list(spec, "/entryPoints");
        let has = |names: &[&str]| {
            points.is_empty()
                || points
                    .iter()
                    .filter_map(Value::as_str)
                    .any(|one| names.contains(&one))
        };
        let only = match (has(&PLAIN) && tls.is_null(), has(&SECURE)) {
            (true, true) => None,
            (true, false) => Some(PLAIN[0]),
            (false, true) => Some(SECURE[0]),
            (false, false) => {
                verdict.stop(
                    "spec.entryPoints",
                    "must have websecure, or web without spec.tls",
                );
                None
            }
        };
        let secret = Some(text(tls, "/secretName")).filter(|name| is_name(name));
        let resolver = tls["certResolver"]
            .as_str()
            .filter(|name| secret.is_none() && !name.is_empty());
        if secret.is_none() && resolver.is_none() && !tls["store"].is_null() {
            let why = "ignored: store gives no certificate; name a Secret in secretName";
            verdict.remarks.push(format!("spec.tls: {why}"));
        }
        Self {
            secret: secret.map(str::to_owned),
            resolver: resolver.map(|name| name.chars().take(253).collect()),
            only,
            verdict,
        }
    }

    /// Reads `spec.routes[at]`, and returns the annotations of its Ingress too.
    pub(super) fn route(&self, namespace: &str, at: usize, entry: &Value) -> (Route, Annotations) {
        let (field, given) = (format!("spec.routes[{at}]"), text(entry, "/match"));
        let has_middlewares = !list(entry, "/middlewares").is_empty();
        let Some((terms, flaw)) = rule::parse(given, has_middlewares) else {
            let why = "it is malformed, or has over 256 alternatives; correct or split it";
            let route = Route::closing(rule::hosts_in(given), &format!("{field}.match"), why);
            return (route, Annotations::new());
        };
        let priority = entry["priority"].as_i64().filter(|priority| *priority != 0);
        let mut route = Route {
            terms,
            priority: priority.unwrap_or(given.len() as i64),
            problem: self.verdict.problem.clone(),
            closes_hosts: self.verdict.closes_hosts,
            remarks: self.verdict.remarks.clone(),
            ..Route::default()
        };
        if let Some(why) = flaw {
            route.stop(&format!("{field}.match"), &why);
        }
        check(&mut route, &field, entry, &OF_ROUTE);
        let services = list(entry, "/services");
        for (index, service) in services.iter().take(SERVICES_MAX).enumerate() {
            let field = format!("{field}.services[{index}]");
            add_service(&mut route, &field, namespace, service);
            if service["sticky"] != services[0]["sticky"] {
                route.stop(&format!("{field}.sticky"), SAME_FOR_ALL);
            }
        }
        let mut annotations = affinity(&entry["services"][0]);
        annotations.extend(
            self.only
                .map(|point| (ENTRY_POINTS.to_owned(), point.to_owned())),
        );
        annotations.extend(
            self.resolver
                .clone()
                .map(|name| (RESOLVER.to_owned(), name)),
        );
        let names = list(entry, "/middlewares")
            .iter()
            .map(|one| middleware(namespace, one));
        match names.collect::<Option<Vec<_>>>() {
            None => route.stop(
                &format!("{field}.middlewares"),
                "each must have a valid name and namespace",
            ),
            Some(names) if names.is_empty() => {}
            Some(names) => {
                annotations.insert(MIDDLEWARES.to_owned(), names.join(","));
            }
        }
        if (has_middlewares || route.only_refuses())
            && route.terms.iter().any(|term| term.host.is_empty())
        {
            let why =
                "without Host, it does not guard the hosts of separated namespaces; name its hosts";
            route.remarks.push(format!("{field}.match: {why}"));
        }
        (route, annotations)
    }
}

fn names_no_options(options: &Value) -> bool {
    options.is_null() || options.as_object().is_some_and(|all| all.is_empty())
}

fn check(route: &mut Route, field: &str, object: &Value, known: &[(&str, Check)]) {
    for (key, value) in object.as_object().into_iter().flatten() {
        let is_honoured = known
            .iter()
            .any(|(name, holds)| name == key && holds(value));
        if !is_honoured && !value.is_null() {
            let key = String::from_iter(key.chars().take(64));
            route.stop(&format!("{field}.{key}"), UNKNOWN);
        }
    }
}

fn add_service(route: &mut Route, field: &str, namespace: &str, service: &Value) {
    let name = text(service, "/name");
    // It is the formal backend of a route that only redirects.
    if name == "noop@internal" {
        return;
    }
    if name.ends_with("@internal") {
        let why = "it is a part of Traefik, such as its dashboard; remove the route";
        route.stop(&format!("{field}.name"), why);
    }
    check(route, field, service, &OF_SERVICE);
    let cookie = &service["sticky"]["cookie"];
    check(route, &format!("{field}.sticky.cookie"), cookie, &OF_COOKIE);
    let scheme = text(service, "/scheme");
    if route.services.is_empty() {
        route.scheme = scheme.chars().take("https".len()).collect();
    } else if route.scheme != scheme {
        route.stop(&format!("{field}.scheme"), SAME_FOR_ALL);
    }
    let weight = service["weight"]
        .as_u64()
        .and_then(|weight| weight.try_into().ok());
    let stated = Some(text(service, "/namespace")).filter(|name| is_name(name));
    route.services.push(Service {
        namespace: stated.unwrap_or(namespace).to_owned(),
        backend: backend(service),
        weight: weight.unwrap_or(1),
    });
}

/// The `name` and the `port` of Traefik's reference to a Service.
pub fn backend(service: &Value) -> IngressBackend {
    let port = &service["port"];
    let number = port.as_u64().or_else(|| port.as_str()?.parse().ok());
    IngressBackend {
        resource: None,
        service: Some(IngressServiceBackend {
            name: text(service, "/name").to_owned(),
            port: Some(ServiceBackendPort {
                name: port
                    .as_str()
                    .filter(|_| number.is_none())
                    .map(str::to_owned),
                number: number.and_then(|number| number.try_into().ok()),
            }),
        }),
    }
}

/// The annotations that stand for a service's `sticky.cookie`.
fn affinity(service: &Value) -> Annotations {
    let cookie = &service["sticky"]["cookie"];
    if cookie.is_null() {
        return Annotations::new();
    }
    let given = |field: &str| cookie[field].as_str().map(str::to_owned);
    // Two routes of one host must not overwrite each other's cookie.
    let unnamed = || Some(format!("sticky-{:.63}", text(service, "/name")));
    let values = [
        (Key::Affinity, Some("cookie".to_owned())),
        (Key::CookieName, given("name").or_else(unnamed)),
        (Key::CookiePath, given("path")),
        (Key::CookieDomain, given("domain")),
        (
            Key::CookieMaxAge,
            cookie["maxAge"].as_u64().map(|seconds| seconds.to_string()),
        ),
        (
            Key::CookieSameSite,
            same_site(&cookie["sameSite"]).map(str::to_owned),
        ),
    ];
    let named =
        |(key, value): (Key, Option<String>)| Some((format!("{PREFIX}{}", key.name()), value?));
    values.into_iter().filter_map(named).collect()
}

fn same_site(given: &Value) -> Option<&'static str> {
    let given = given.as_str()?;
    ["Strict", "Lax", "None"]
        .into_iter()
        .find(|mode| mode.eq_ignore_ascii_case(given))
}

/// As the annotation of an Ingress names it.
fn middleware(own: &str, reference: &Value) -> Option<String> {
    let (name, namespace) = (text(reference, "/name"), text(reference, "/namespace"));
    let namespace = if namespace.is_empty() { own } else { namespace };
    match name.split_once('@') {
        Some((joined, provider)) => (is_name(joined) && is_name(provider)).then(|| name.to_owned()),
        None => (is_name(namespace) && is_name(name)).then(|| format!("{namespace}/{name}")),
    }
}
