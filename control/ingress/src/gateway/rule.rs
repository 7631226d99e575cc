//! A rule's actions: filters, backends, time-outs and retries.

use fairlead_api::{
    duration::parse_go_nanos,
    gateway::{self, Filter, Rule},
    ingress::is_token,
};
use fairlead_proto_proxy::{
    Cors, Filters, Header, HeaderChanges, Mirror, PathChange, Redirect, Retry, Rewrite, Route,
    Target, Timeouts, path_change::Change,
};
use http::uri::PathAndQuery;

use super::{backend::Backends, external_auth};

const FILTERS: [&str; 7] = [
    "RequestHeaderModifier",
    "ResponseHeaderModifier",
    "RequestMirror",
    "RequestRedirect",
    "URLRewrite",
    "CORS",
    external_auth::TYPE,
];
/// The headers that belong to one connection.
const FRAMING: [&str; 7] = [
    "connection",
    "content-length",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];
/// The proxy's default of 60 s must not end a request whose rule allows more.
const IDLE_MS_MIN: u32 = 3_600_000;
const DEFAULT_RETRIES: u32 = 2;

/// The type of the first filter that Fairlead lacks.
pub(super) fn unknown_filter(rule: &Rule) -> Option<&str> {
    all_filters(rule)
        .map(|filter| filter.r#type.as_str())
        .find(|kind| !FILTERS.contains(kind))
}

/// Whether one of its filters keeps requests from its backends, or may be meant to.
pub(super) fn may_guard(rule: &Rule) -> bool {
    unknown_filter(rule).is_some() || all_filters(rule).any(external_auth::is_it)
}

/// The name of the first header that a proxy would refuse to change in the rule's way.
pub(super) fn unchangeable_header(rule: &Rule) -> Option<&String> {
    let is_refused = |header: &&gateway::Header| {
        FRAMING
            .iter()
            .any(|name| header.name.eq_ignore_ascii_case(name))
            || header
                .value
                .contains(|c: char| c.is_ascii_control() && c != '\t')
    };
    all_filters(rule).find_map(|filter| {
        let request = filter.request_header_modifier.as_ref();
        let changes = request.or(filter.response_header_modifier.as_ref())?;
        let mut written = changes.set.iter().chain(&changes.add);
        let mut unset = changes
            .add
            .iter()
            .map(|header| &header.name)
            .chain(&changes.remove);
        let is_host = |name: &str| request.is_some() && name.eq_ignore_ascii_case("host");
        let refused = written.find(is_refused).map(|header| &header.name);
        refused.or_else(|| unset.find(|name| is_host(name) || !is_token(name)))
    })
}

/// The field and the value of the first new path that a proxy would refuse.
pub(super) fn invalid_path(rule: &Rule) -> Option<(&'static str, &String)> {
    let changes = all_filters(rule).flat_map(|filter| {
        let redirected = filter.request_redirect.iter().flat_map(|own| &own.path);
        redirected.chain(filter.url_rewrite.iter().flat_map(|own| &own.path))
    });
    let mut paths = changes.flat_map(|change| {
        [
            ("replaceFullPath", &change.replace_full_path),
            ("replacePrefixMatch", &change.replace_prefix_match),
        ]
    });
    paths.find(|(_, path)| PathAndQuery::try_from(format!("/{path}")).is_err())
}

/// A route without its origin, attachments and matches.
pub(super) fn compile(rule: &Rule, backends: &mut Backends<'_, '_>) -> Route {
    let target = |backend: &gateway::BackendRef| Target {
        upstream: backends.upstream(&backend.target).unwrap_or_default(),
        weight: backend.weight.unwrap_or(1),
        filters: filters(&backend.filters, backends),
    };
    let targets = rule.backend_refs.iter().map(target).collect();
    let mut route = Route {
        targets,
        filters: filters(&rule.filters, backends),
        timeouts: rule.timeouts.as_ref().map(timeouts),
        retry: rule.retry.as_ref().map(retry),
        ..Route::default()
    };
    external_auth::apply(rule, &mut route, backends);
    route
}

fn all_filters(rule: &Rule) -> impl Iterator<Item = &Filter> {
    let of_backends = rule
        .backend_refs
        .iter()
        .flat_map(|backend| &backend.filters);
    rule.filters.iter().chain(of_backends)
}

fn filters(given: &[Filter], backends: &mut Backends<'_, '_>) -> Option<Filters> {
    if given.is_empty() {
        return None;
    }
    let mirrors = given
        .iter()
        .filter_map(|filter| mirror(filter.request_mirror.as_ref()?, backends));
    // No other filter can be repeated.
    Some(Filters {
        request_headers: given
            .iter()
            .find_map(|own| own.request_header_modifier.as_ref())
            .map(header_changes),
        response_headers: given
            .iter()
            .find_map(|own| own.response_header_modifier.as_ref())
            .map(header_changes),
        redirect: given
            .iter()
            .find_map(|own| own.request_redirect.as_ref())
            .map(redirect),
        rewrite: given
            .iter()
            .find_map(|own| own.url_rewrite.as_ref())
            .map(rewrite),
        cors: given.iter().find_map(|own| own.cors.as_ref()).map(cors),
        mirrors: mirrors.collect(),
        ..Filters::default()
    })
}

fn header_changes(given: &gateway::HeaderChanges) -> HeaderChanges {
    let header = |header: &gateway::Header| Header {
        name: header.name.clone(),
        value: header.value.clone(),
    };
    HeaderChanges {
        set: given.set.iter().map(header).collect(),
        add: given.add.iter().map(header).collect(),
        remove: given.remove.clone(),
        templates: Vec::new(),
    }
}

fn mirror(given: &gateway::Mirror, backends: &mut Backends<'_, '_>) -> Option<Mirror> {
    let (numerator, denominator) = match &given.fraction {
        Some(fraction) => (fraction.numerator, fraction.denominator.unwrap_or(100)),
        None => (given.percent.unwrap_or(100), 100),
    };
    Some(Mirror {
        upstream: backends.upstream(&given.backend_ref)?,
        numerator,
        denominator,
    })
}

fn redirect(given: &gateway::Redirect) -> Redirect {
    Redirect {
        status: given.status_code.unwrap_or(302),
        scheme: given.scheme.clone(),
        hostname: given.hostname.clone(),
        port: given.port.unwrap_or_default().into(),
        path: given.path.as_ref().map(path_change),
        ..Redirect::default()
    }
}

fn rewrite(given: &gateway::Rewrite) -> Rewrite {
    Rewrite {
        hostname: given.hostname.clone(),
        path: given.path.as_ref().map(path_change),
    }
}

fn path_change(given: &gateway::PathChange) -> PathChange {
    let change = match given.r#type.as_str() {
        "ReplacePrefixMatch" => Change::Prefix(given.replace_prefix_match.clone()),
        _ => Change::Whole(given.replace_full_path.clone()),
    };
    PathChange {
        change: Some(change),
    }
}

fn cors(given: &gateway::Cors) -> Cors {
    Cors {
        origins: given.allow_origins.clone(),
        methods: given.allow_methods.clone(),
        headers: given.allow_headers.clone(),
        exposed_headers: given.expose_headers.clone(),
        credentials: given.allow_credentials,
        max_age_seconds: given.max_age.unwrap_or(5),
        single_label_wildcards: false,
    }
}

/// A GRPCRoute has no field for a time-out, because each call brings its own deadline.
pub(super) fn grpc_timeouts() -> Timeouts {
    Timeouts {
        idle_ms: IDLE_MS_MIN,
        ..Timeouts::default()
    }
}

fn timeouts(given: &gateway::Timeouts) -> Timeouts {
    let request_ms = milliseconds(given.request.as_deref());
    let attempt_ms = milliseconds(given.backend_request.as_deref());
    Timeouts {
        idle_ms: IDLE_MS_MIN.max(request_ms).max(attempt_ms),
        request_ms,
        attempt_ms,
        ..Timeouts::default()
    }
}

fn retry(given: &gateway::Retry) -> Retry {
    let attempts = given
        .attempts
        .map(|count| u32::try_from(count).unwrap_or(u32::MAX));
    Retry {
        attempts: attempts.unwrap_or(DEFAULT_RETRIES),
        statuses: given.codes.clone(),
        backoff_ms: milliseconds(given.backoff.as_deref()),
        within_ms: 0,
    }
}

/// 0 for an absent duration. The schema allows only a subset of Go's.
fn milliseconds(duration: Option<&str>) -> u32 {
    let nanoseconds = duration.and_then(parse_go_nanos).unwrap_or_default();
    u32::try_from(nanoseconds / 1_000_000).unwrap_or(u32::MAX)
}
