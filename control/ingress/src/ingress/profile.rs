//! The defaults of ingress-nginx and of Traefik, for a class with such a profile.

use fairlead_api::ingress::{Key, Options, Path};
use fairlead_proto_proxy::Route;

use super::{
    backend::Backend,
    class::HTTPS,
    reading::{Rank, Reading, Rule},
    snippets::header,
};
use crate::service::{Found, Scheme};

const STRICT_TRANSPORT_SECURITY: &str = "max-age=31536000; includeSubDomains";
/// Traefik waits for a response without a limit.
const TRAEFIKS_IDLE_MS: u32 = 3_600_000;
/// A rank has 32 bits, six of which break ties.
const PRIORITY_MIN: i64 = -1000;
const PRIORITY_MAX: i64 = 60_000_000;

/// Changes the route for `path`. `has_certificate` tells whether its host has one of its own.
pub(super) fn imitate_nginx(
    route: &mut Route,
    options: &Options,
    path: &Path,
    has_certificate: bool,
) {
    let filters = route.filters.get_or_insert_default();
    (filters.keeps_path, filters.adds_request_id) = (true, true);
    filters.collects_body = !options.is_off(Key::RequestBuffering);
    let schemes = ["x-forwarded-scheme", "x-scheme"].map(|name| header(name, "$scheme"));
    let for_pod = filters.request_headers.get_or_insert_default();
    for_pod.templates.splice(..0, schemes);
    let has_own_policy = filters.response_headers.as_ref().is_some_and(|all| {
        let fields = all.set.iter().chain(&all.add).chain(&all.templates);
        let mut names = fields.map(|one| &one.name).chain(&all.remove);
        names.any(|name| name.eq_ignore_ascii_case("strict-transport-security"))
    });
    if has_certificate && !has_own_policy {
        STRICT_TRANSPORT_SECURITY.clone_into(&mut filters.strict_transport_security);
    }
    let fits_cookie = |byte: u8| byte.is_ascii_graphic() && byte != b';';
    if let Some(affinity) = route.affinity.as_mut().filter(|own| own.path.is_empty())
        && !matches!(path, Path::Pattern(_))
        && path.text().bytes().all(fits_cookie)
    {
        path.text().clone_into(&mut affinity.path);
    }
}

/// Changes a route that forwards.
pub(super) fn imitate_traefik(route: &mut Route) {
    let timeouts = route.timeouts.get_or_insert_default();
    if timeouts.idle_ms == 0 {
        timeouts.idle_ms = TRAEFIKS_IDLE_MS;
    }
}

pub(super) fn looks_like_https(found: &Found) -> bool {
    found.number == i32::from(HTTPS) || found.port.port_name.starts_with("https")
}

/// Traefik speaks TLS to a port that looks like one for HTTPS, unless its Service names a scheme.
pub(super) fn with_traefiks_scheme(mut backend: Backend) -> Backend {
    if let Backend::Pods(found) = &mut backend
        && looks_like_https(found)
    {
        found.scheme.get_or_insert(Scheme::Https);
    }
    backend
}

/// The rank of a rule by Traefik's priority, which is the length of its matchers' text unless somebody has given one.
/// Among equal priorities, the longer path wins. `None` if the rule ranks by its path alone.
pub(super) fn traefiks_rank(reading: &Reading, host: &str, rule: &Rule) -> Option<u32> {
    let given = match (rule.rank, &rule.path) {
        _ if !reading.imitates_traefik => return None,
        (Rank::Implied, _) | (Rank::Location, Path::Pattern(_)) => return None,
        (Rank::Location, _) => None,
        _ => reading.priority,
    };
    let length = rule.path.written_length();
    let of_host = if host.is_empty() {
        0
    } else {
        "Host(``) && ".len() + host.len()
    };
    // An exact path counts as a prefix. In Traefik it is shorter, and so loses even to `/`.
    let priority = given.unwrap_or((of_host + "PathPrefix(``)".len() + length) as i64);
    let priority = priority.clamp(PRIORITY_MIN, PRIORITY_MAX) - PRIORITY_MIN + 1;
    let tie = length.min(61) + usize::from(matches!(rule.path, Path::Exact(_)));
    u32::try_from(priority * 64 + tie as i64).ok()
}
