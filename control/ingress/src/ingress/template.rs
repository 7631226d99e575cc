//! The effect of an Ingress's annotations on its routes. An error stops the Ingress.

use fairlead_api::ingress::{Finding, Key, Options, Url, is_token};
use fairlead_objects::ObjectName;
use fairlead_proto_proxy::{
    Affinity, BasicAuthentication, ClientAuthentication, Cors, Filters, ForwardAuthentication,
    Guards, Header, HeaderChanges, LocationChange, PathChange, RateLimit, Redirect, Retry, Route,
    Timeouts, UpstreamTls, path_change::Change,
};

use super::{
    backend::{Backend, Speech, bracketed},
    class::{HTTP, HTTPS},
    lookup::Lookup,
};
use crate::{part::Part, secret};

// The defaults of ingress-nginx.
const CORS_METHODS: &str = "GET,PUT,POST,DELETE,PATCH,OPTIONS";
const CORS_HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const CORS_MAX_AGE_SECONDS: u32 = 1_728_000;
const COOKIE: &str = "INGRESSCOOKIE";
const READ_TIMEOUT_SECONDS: u32 = 60;
const TRIES: u32 = 3;
/// For nginx, 0 tries mean no limit.
const TRIES_MAX: u32 = 10;
/// A short line takes many times its size when it is decoded.
const TENANTS_USERS_MAX: usize = 10_000;
const TENANTS_HEADERS_MAX: usize = 1_000;
/// Each response that waits for its client holds a copy.
const TENANTS_HEADER_BYTES_MAX: usize = 64 << 10;

/// A host of an Ingress.
#[derive(Clone, Copy)]
pub(super) struct HostScope<'a> {
    pub(super) class: &'a str,
    /// What `$host` stands for in `auth-url`.
    pub(super) host: &'a str,
    /// The host that rules name. It differs for an alias.
    pub(super) original: &'a str,
}

/// The parts that all routes of the Ingress share.
pub(super) fn route(options: &Options, lookup: &mut Lookup<'_>) -> Result<Route, Finding> {
    let allowed = either_list(options, Key::Allowlist, Key::Whitelist);
    let guards = Guards {
        allowed_networks: allowed,
        denied_networks: list(options, Key::Denylist, ""),
        rate_limit: rate_limit(options),
        body_bytes_max: options.number(Key::BodySize).unwrap_or(0),
        basic: basic(options, lookup).map_err(stop(Key::AuthSecret))?,
        ..Guards::default()
    };
    let prefix = options.text(Key::ForwardedPrefix);
    let prefix = prefix.map(|prefix| [("X-Forwarded-Prefix".to_owned(), prefix.to_owned())]);
    let filters = Filters {
        request_headers: prefix.map(setting),
        response_headers: custom_headers(options, lookup).map_err(stop(Key::CustomHeaders))?,
        redirect: redirect(options),
        cors: options.is_on(Key::Cors).then(|| cors(options)),
        collects_body: options.is_on(Key::RequestBuffering),
        hash_key: text(options, Key::HashBy),
        location_change: location_change(options),
        ..Filters::default()
    };
    Ok(Route {
        guards: Some(guards),
        filters: Some(filters),
        timeouts: timeouts(options),
        retry: retry(options),
        affinity: options.is_on(Key::Affinity).then(|| affinity(options)),
        grpc: is_grpc(options),
        ..Route::default()
    })
}

/// How the proxy speaks to the Ingress's backends. The proxy's own certificate goes into `part`.
pub(super) fn speech(
    ingress: &ObjectName,
    options: &Options,
    lookup: &mut Lookup<'_>,
    part: &mut Part,
) -> Result<Speech, Finding> {
    let is_tls = matches!(
        options.text(Key::BackendProtocol),
        Some("HTTPS" | "AUTO_HTTP" | "GRPCS")
    );
    let tls = is_tls.then(|| upstream_tls(options, lookup, part));
    Ok(Speech {
        http2: is_grpc(options),
        tls: tls.transpose().map_err(stop(Key::ProxySslSecret))?,
        is_open: !options.is_on(Key::BackendProtocol),
        name: format!("Ingress/{ingress}"),
    })
}

/// The forward authentication of the routes of one host. Its upstream goes into `part`.
pub(super) fn forward(
    ingress: &ObjectName,
    scope: HostScope<'_>,
    options: &Options,
    lookup: &mut Lookup<'_>,
    part: &mut Part,
) -> Result<Option<ForwardAuthentication>, Finding> {
    let snippet = options.snippet(Key::ConfigurationSnippet);
    let copied = snippet.map_or(&[][..], |snippet| snippet.copied_headers.as_slice());
    let Some(url) = options.text(Key::AuthUrl) else {
        if copied.is_empty() && !snippet.is_some_and(|snippet| snippet.needs_login) {
            return Ok(None);
        }
        // The pod would get the client's own values, or the requests that a global login has refused.
        let why = "auth_request_set needs the annotation auth-url; add it";
        return Err(Finding::new(true, &Key::ConfigurationSnippet.field(), why));
    };
    let url = Url::parse(url).map_err(stop(Key::AuthUrl))?;
    let host = url.host.clone().unwrap_or_else(|| scope.host.to_owned());
    if host.is_empty() || host.starts_with('*') {
        let why = "$host needs a host without a wildcard in every rule";
        return Err(Finding::new(true, &Key::AuthUrl.field(), why));
    }
    let served = if host == scope.host {
        scope.original
    } else {
        host.as_str()
    };
    // A host that externalHosts lists is dialled, whoever else serves it.
    let login = match lookup.lists(&host) {
        true => Ok(None),
        false => lookup.login(scope.class, served, served == scope.original, &url),
    };
    let question = match login.map_err(stop(Key::AuthUrl))? {
        Some(login) => {
            let speech = Speech {
                http2: false,
                is_open: login.is_tls.is_none(),
                tls: (login.is_tls == Some(true)).then(UpstreamTls::default),
                name: format!("Ingress/{ingress}/auth/{served}"),
            };
            question_to(login.backend.add_to(part, &speech), url, &host)
        }
        None => server(ingress, url, &host, None, lookup, part).map_err(stop(Key::AuthUrl))?,
    };
    let mut response_headers = list(options, Key::AuthResponseHeaders, "");
    response_headers.extend_from_slice(copied);
    Ok(Some(ForwardAuthentication {
        method: text(options, Key::AuthMethod).to_ascii_uppercase(),
        response_headers,
        sign_in: text(options, Key::AuthSignin),
        ..question
    }))
}

/// The plain question to `url`, at `host`. Its upstream goes into `part`. `secure` replaces the usual speech for HTTPS.
pub(super) fn server(
    ingress: &ObjectName,
    url: Url,
    host: &str,
    secure: Option<Speech>,
    lookup: &mut Lookup<'_>,
    part: &mut Part,
) -> Result<ForwardAuthentication, String> {
    let port = url.port.unwrap_or(if url.is_tls { HTTPS } else { HTTP });
    let backend = lookup.server(host, port.into())?;
    let usual = Speech {
        http2: false,
        is_open: false,
        tls: url.is_tls.then(|| UpstreamTls {
            system_authorities: matches!(backend, Backend::External { .. }),
            ..UpstreamTls::default()
        }),
        name: format!("Ingress/{ingress}/auth"),
    };
    let speech = secure.filter(|_| url.is_tls).unwrap_or(usual);
    Ok(question_to(backend.add_to(part, &speech), url, host))
}

fn question_to(upstream: String, url: Url, host: &str) -> ForwardAuthentication {
    let port = url.port.map(|port| format!(":{port}")).unwrap_or_default();
    ForwardAuthentication {
        upstream,
        host: bracketed(host) + &port,
        path: url.path,
        ..ForwardAuthentication::default()
    }
}

/// The lines of a file of htpasswd that name a user.
pub(super) fn users_in(file: &str) -> Vec<String> {
    let lines = file.lines().map(str::trim);
    let lines = lines.filter(|line| !line.starts_with('#') && line.contains(':'));
    lines.map(str::to_owned).collect()
}

/// The demands on clients' certificates, and what stops the Ingress. An unusable `ca.crl` gives both: demands that no
/// certificate meets.
pub(super) fn clients(
    options: &Options,
    lookup: &mut Lookup<'_>,
) -> (Option<ClientAuthentication>, Option<Finding>) {
    if !options.asks_for_certificates() {
        return (None, None);
    }
    let secret = match lookup.granted_secret(&text(options, Key::AuthTlsSecret)) {
        Ok(secret) => secret,
        Err(why) => return (None, Some(stop(Key::AuthTlsSecret)(why))),
    };
    let (authorities, why) = match secret::authorities(lookup.cache, &secret, lookup.is_tenants()) {
        Ok(authorities) => (Some(authorities), None),
        Err(unusable) => (unusable.closed, Some(unusable.why)),
    };
    let mode = options.text(Key::AuthTlsVerify).unwrap_or("on");
    let clients = authorities.map(|authorities| ClientAuthentication {
        authorities_pem: authorities.pem,
        optional: mode != "on",
        accepts_invalid: mode == "optional_no_ca",
        passes_certificate: options.is_on(Key::AuthTlsPass),
        revocations: authorities.revocations,
        error_page: text(options, Key::AuthTlsErrorPage),
    });
    (clients, why.map(stop(Key::AuthTlsSecret)))
}

pub(super) fn number(options: &Options, key: Key) -> Option<u32> {
    let number = options.number(key)?;
    Some(u32::try_from(number).expect("the table bounds every number but sizes"))
}

fn basic(
    options: &Options,
    lookup: &mut Lookup<'_>,
) -> Result<Option<BasicAuthentication>, String> {
    let Some(name) = options.text(Key::AuthSecret) else {
        return Ok(None);
    };
    let secret = lookup.granted_secret(name)?;
    let users: Vec<String> = if options.text(Key::AuthSecretType) == Some("auth-map") {
        let entries = secret::texts(lookup.cache, &secret)?.into_iter();
        let lines = entries.map(|(user, hash)| format!("{user}:{}", hash.trim()));
        lines.collect()
    } else {
        users_in(&secret::text(lookup.cache, &secret, "auth")?)
    };
    if users.is_empty() {
        return Err(format!("Secret {secret} has no users; use htpasswd -B"));
    }
    if users.len() > TENANTS_USERS_MAX && lookup.is_tenants() {
        return Err(format!(
            "Secret {secret} exceeds a tenant's {TENANTS_USERS_MAX} users; remove some"
        ));
    }
    let realm = text(options, Key::AuthRealm);
    Ok(Some(BasicAuthentication { realm, users }))
}

fn upstream_tls(
    options: &Options,
    lookup: &mut Lookup<'_>,
    part: &mut Part,
) -> Result<UpstreamTls, String> {
    let mut tls = UpstreamTls {
        server_name: text(options, Key::ProxySslName),
        ..UpstreamTls::default()
    };
    if let Some(name) = options.text(Key::ProxySslSecret) {
        let (secret, cache) = (lookup.granted_secret(name)?, lookup.cache);
        if secret::texts(cache, &secret)?.contains_key("tls.key") {
            tls.client_certificate =
                part.add_item(secret::certificate(cache, &secret, lookup.is_tenants())?);
        }
        if options.is_on(Key::ProxySslVerify) {
            let found = secret::authorities(cache, &secret, lookup.is_tenants());
            let found = found.map_err(|unusable| unusable.why)?;
            (tls.authorities_pem, tls.revocations) = (found.pem, found.revocations);
        }
    }
    Ok(tls)
}

fn custom_headers(
    options: &Options,
    lookup: &mut Lookup<'_>,
) -> Result<Option<HeaderChanges>, String> {
    let Some(name) = options.text(Key::CustomHeaders) else {
        return Ok(None);
    };
    let mut headers = lookup.config_map(name)?;
    let sizes = headers
        .iter()
        .map(|(header, value)| header.len() + value.len());
    let bytes: usize = sizes.sum();
    let is_large = headers.len() > TENANTS_HEADERS_MAX || bytes > TENANTS_HEADER_BYTES_MAX;
    if is_large && lookup.is_tenants() {
        return Err(format!(
            "ConfigMap {name} exceeds a tenant's {TENANTS_HEADERS_MAX} headers or 64 KiB; remove some"
        ));
    }
    for (header, value) in &mut headers {
        *value = value.trim().to_owned();
        if !is_token(header) || value.contains(char::is_control) {
            return Err(format!("{header} of ConfigMap {name} must be one line"));
        }
    }
    Ok(Some(setting(headers)))
}

fn setting(headers: impl IntoIterator<Item = (String, String)>) -> HeaderChanges {
    let headers = headers.into_iter();
    HeaderChanges {
        set: Vec::from_iter(headers.map(|(name, value)| Header { name, value })),
        ..HeaderChanges::default()
    }
}

fn rate_limit(options: &Options) -> Option<RateLimit> {
    let keys = [Key::LimitRps, Key::LimitRpm, Key::LimitConnections];
    let limits = keys.map(|key| number(options, key).unwrap_or(0));
    let [per_second, per_minute, concurrent] = limits;
    (limits != [0; 3]).then(|| RateLimit {
        per_second,
        per_minute,
        concurrent,
        burst_multiplier: number(options, Key::LimitBurst).unwrap_or(0),
        exempt_networks: either_list(options, Key::LimitAllowlist, Key::LimitWhitelist),
    })
}

fn redirect(options: &Options) -> Option<Redirect> {
    let kinds = [
        (Key::TemporalRedirect, Key::TemporalRedirectCode, 302),
        (Key::PermanentRedirect, Key::PermanentRedirectCode, 301),
    ];
    kinds.into_iter().find_map(|(url, code, usual)| {
        Some(Redirect {
            url: options.text(url)?.to_owned(),
            status: number(options, code).unwrap_or(usual),
            ..Redirect::default()
        })
    })
}

/// The redirect for a `rewrite-target` that is a URL. The proxy adds the request's query.
pub(super) fn redirect_to(target: &str) -> Option<Redirect> {
    let url = Url::of_target(target)?;
    Some(Redirect {
        status: 302,
        scheme: if url.is_tls { "https" } else { "http" }.to_owned(),
        hostname: url.host.as_deref().map(bracketed).unwrap_or_default(),
        port: url.port.map_or(0, u32::from),
        path: Some(path_change(&url.path)),
        ..Redirect::default()
    })
}

pub(super) fn path_change(template: &str) -> PathChange {
    PathChange {
        change: Some(Change::Template(template.to_owned())),
    }
}

fn location_change(options: &Options) -> Option<LocationChange> {
    Some(LocationChange {
        from: options.text(Key::RedirectFrom)?.to_owned(),
        to: options.text(Key::RedirectTo)?.to_owned(),
    })
}

fn cors(options: &Options) -> Cors {
    let origins = list(options, Key::CorsOrigins, "*");
    Cors {
        // nginx answers `*` to any origin, and browsers then send no credentials. The proxy repeats the origin, so
        // allowing credentials too would let every site act as the user.
        credentials: !options.is_off(Key::CorsCredentials) && origins.iter().all(|one| one != "*"),
        origins,
        methods: list(options, Key::CorsMethods, CORS_METHODS),
        headers: list(options, Key::CorsHeaders, CORS_HEADERS),
        exposed_headers: list(options, Key::CorsExposed, ""),
        max_age_seconds: number(options, Key::CorsMaxAge).unwrap_or(CORS_MAX_AGE_SECONDS),
        single_label_wildcards: true,
    }
}

/// The proxy has one idle time for both directions.
fn timeouts(options: &Options) -> Option<Timeouts> {
    let [connect, read, send] =
        [Key::ConnectTimeout, Key::ReadTimeout, Key::SendTimeout].map(|key| number(options, key));
    let idle = match send {
        Some(send) => send.max(read.unwrap_or(READ_TIMEOUT_SECONDS)),
        None => read.unwrap_or(0),
    };
    (connect.is_some() || idle > 0).then(|| Timeouts {
        connect_ms: connect.unwrap_or(0) * 1000,
        idle_ms: idle * 1000,
        ..Timeouts::default()
    })
}

fn retry(options: &Options) -> Option<Retry> {
    let failures = options.list(Key::NextUpstream).unwrap_or_default();
    let tries = match number(options, Key::NextUpstreamTries) {
        _ if failures.iter().any(|failure| failure == "off") => 1,
        None => TRIES,
        Some(0) => TRIES_MAX,
        Some(tries) => tries,
    };
    let status = |failure: &String| failure.strip_prefix("http_")?.parse::<u32>().ok();
    let statuses = Vec::from_iter(failures.iter().filter_map(status));
    let within_ms = number(options, Key::NextUpstreamTimeout).unwrap_or(0) * 1000;
    (tries != TRIES || !statuses.is_empty() || within_ms > 0).then(|| Retry {
        attempts: tries - 1,
        statuses,
        within_ms,
        ..Retry::default()
    })
}

fn affinity(options: &Options) -> Affinity {
    let age = number(options, Key::CookieMaxAge).or(number(options, Key::CookieExpires));
    Affinity {
        cookie: options.text(Key::CookieName).unwrap_or(COOKIE).to_owned(),
        path: text(options, Key::CookiePath),
        max_age_seconds: age.unwrap_or(0),
        same_site: text(options, Key::CookieSameSite),
        domain: text(options, Key::CookieDomain),
    }
}

fn is_grpc(options: &Options) -> bool {
    matches!(options.text(Key::BackendProtocol), Some("GRPC" | "GRPCS"))
}

fn text(options: &Options, key: Key) -> String {
    options.text(key).unwrap_or_default().to_owned()
}

/// `default` has commas between its items.
fn list(options: &Options, key: Key, default: &str) -> Vec<String> {
    match options.list(key) {
        Some(items) => items.to_vec(),
        None => default.split_terminator(',').map(str::to_owned).collect(),
    }
}

/// ingress-nginx reads the older name only without the newer one.
fn either_list(options: &Options, newer: Key, older: Key) -> Vec<String> {
    let key = if options.is_on(newer) { newer } else { older };
    list(options, key, "")
}

fn stop(key: Key) -> impl Fn(String) -> Finding {
    move |why| Finding::new(true, &key.field(), &why)
}
