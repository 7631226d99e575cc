//! The annotations of Traefik that are honoured.

use std::collections::BTreeMap;

use super::table::{Key, PREFIX};

/// The annotation of an Ingress that lists its Middlewares.
pub const MIDDLEWARES: &str = "traefik.ingress.kubernetes.io/router.middlewares";
/// The annotation that ranks the paths of an Ingress, if its class has the profile of Traefik.
pub const PRIORITY: &str = "traefik.ingress.kubernetes.io/router.priority";
/// The annotation that says how the paths of the type `ImplementationSpecific` match.
pub const PATH_MATCHER: &str = "traefik.ingress.kubernetes.io/router.pathmatcher";
/// The annotation that names the ACME issuer of an Ingress without a Secret.
pub const RESOLVER: &str = "traefik.ingress.kubernetes.io/router.tls.certresolver";
pub(super) const ENTRY_POINTS: &str = "traefik.ingress.kubernetes.io/router.entrypoints";
const TLS: &str = "traefik.ingress.kubernetes.io/router.tls";
/// The annotation of a Service that names its pods' protocol: `http`, `https` or `h2c`.
pub const SERVERS_SCHEME: &str = "traefik.ingress.kubernetes.io/service.serversscheme";

/// The usual names of the entry points for the ports 80 and 443.
pub(super) const PLAIN: [&str; 2] = ["web", "http"];
pub(super) const SECURE: [&str; 3] = ["websecure", "web-secure", "https"];

/// Whether Traefik would serve an Ingress with this annotation only over HTTPS.
pub(super) fn demands_tls(annotation: &str, value: &str) -> bool {
    let has = |names: &[&str]| items(value).any(|one| names.contains(&one));
    match annotation {
        ENTRY_POINTS => has(&SECURE) && !has(&PLAIN),
        TLS => value.eq_ignore_ascii_case("true"),
        _ => false,
    }
}

pub(super) fn middlewares(annotations: &BTreeMap<String, String>) -> Vec<String> {
    let listed = annotations
        .get(MIDDLEWARES)
        .into_iter()
        .flat_map(|list| items(list));
    listed
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

/// The `NAMESPACE-NAME` in Traefik's name for a Middleware.
///
/// # Errors
/// The name has another form.
pub fn joined_name(given: &str) -> Result<&str, String> {
    let joined = given.strip_suffix("@kubernetescrd");
    joined
        .ok_or_else(|| format!("{given:?} must name a Middleware as NAMESPACE-NAME@kubernetescrd"))
}

/// Whether Traefik would serve the Ingress only at port 80.
pub(super) fn is_plain_only(annotations: &BTreeMap<String, String>) -> bool {
    let listed = annotations.get(ENTRY_POINTS);
    listed.is_some_and(|list| items(list).all(|one| PLAIN.contains(&one)))
}

/// Whether the functions above tell all that the annotation means.
pub(super) fn is_honoured(annotation: &str, value: &str) -> bool {
    match annotation {
        MIDDLEWARES | RESOLVER => true,
        PATH_MATCHER => matches!(value, "Path" | "PathPrefix" | "PathRegexp"),
        PRIORITY => value.parse::<i64>().is_ok(),
        ENTRY_POINTS => items(value).all(|one| PLAIN.contains(&one) || SECURE.contains(&one)),
        TLS => ["true", "false"]
            .iter()
            .any(|one| one.eq_ignore_ascii_case(value)),
        _ => false,
    }
}

/// Whether it only tuned the forward authentication of Traefik 1, on an Ingress that has Middlewares instead.
pub(super) fn is_left_over(annotation: &str, all: &BTreeMap<String, String>) -> bool {
    let name = annotation.strip_prefix("ingress.kubernetes.io/");
    matches!(name, Some("auth-response-headers" | "auth-trust-headers"))
        && !middlewares(all).is_empty()
        && !all.contains_key(&format!("{PREFIX}{}", Key::AuthUrl.name()))
}

/// Whether it has the form of Traefik's labels for Docker, of which Traefik 1 read some on Ingresses too.
pub(super) fn is_dotted(annotation: &str) -> bool {
    annotation.starts_with("traefik.") && !annotation.contains('/')
}

fn items(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim)
}
