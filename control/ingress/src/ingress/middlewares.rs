//! Translates the Middlewares of Traefik that an Ingress names into its routes' guards and filters.
//!
//! Traefik runs them in their order, and the proxy has a fixed one. If that could change a verdict, it is an error.

mod errors;
mod headers;
mod paths;
mod spec;

use fairlead_api::ingress::{self, Finding, HeaderEdit, Key, MIDDLEWARES, Options, Url};
use fairlead_objects::ObjectName;
use fairlead_proto_proxy::{
    BasicAuthentication, Filters, Guards, RateLimit, Route, Substitution, UpstreamTls,
};

use self::spec::{BasicAuth, ForwardAuth, Spec};
use super::{backend::Speech, class::HTTPS, lookup::Lookup, template};
use crate::{Notice, part::Part, secret};

/// With those in chains. It also ends a chain that has itself.
const MIDDLEWARES_MAX: usize = 32;
const SUBSTITUTIONS_MAX: usize = 32;

struct Translation<'a> {
    ingress: &'a ObjectName,
    guards: &'a mut Guards,
    filters: &'a mut Filters,
    part: &'a mut Part,
    notices: &'a mut Vec<Notice>,
    /// Of the Middlewares so far.
    count: usize,
    /// The number of those that change the path.
    step: u32,
    stripped: Vec<String>,
}

/// Changes `route`, and returns the prefixes that its first change of the path strips. An authentication server's
/// upstream goes into `part`.
pub(super) fn apply(
    ingress: &ObjectName,
    options: &Options,
    route: &mut Route,
    lookup: &mut Lookup<'_>,
    part: &mut Part,
    notices: &mut Vec<Notice>,
) -> Result<Vec<String>, Finding> {
    let mut translation = Translation {
        ingress,
        guards: route.guards.get_or_insert_default(),
        filters: route.filters.get_or_insert_default(),
        part,
        notices,
        count: 0,
        step: 0,
        stripped: Vec::new(),
    };
    let stop =
        |why: String| Finding::new(true, &format!("metadata.annotations[{MIDDLEWARES}]"), &why);
    for joined in options.middlewares() {
        let name = lookup.middleware_named(joined).map_err(stop)?;
        translation.add(&name, lookup).map_err(stop)?;
    }
    if translation.guards.forward.is_some() && options.is_on(Key::AuthUrl) {
        return Err(stop(twice("authentication server")));
    }
    Ok(translation.stripped)
}

/// Finds an expression that was written for a path but gets a URL, or the other way round.
fn never_matches(spec: &Spec) -> Option<&'static str> {
    let begins = |regex: &str, start: &str| {
        !regex.contains('|') && regex.replace(r"\/", "/").starts_with(start)
    };
    match spec {
        Spec::RedirectRegex { regex, .. } if begins(regex, "^/") && !begins(regex, "^/?") => {
            Some("spec.redirectRegex.regex gets the whole URL; begin it with ^https?://[^/]+/")
        }
        Spec::ReplacePathRegex { regex, .. } if begins(regex, "^http") => {
            Some("spec.replacePathRegex.regex gets only the path; begin it with ^/")
        }
        _ => None,
    }
}

impl Translation<'_> {
    fn add(&mut self, name: &ObjectName, lookup: &mut Lookup<'_>) -> Result<(), String> {
        if self.count == MIDDLEWARES_MAX {
            return Err(format!(
                "an Ingress may have {MIDDLEWARES_MAX} Middlewares, and no chain may have itself"
            ));
        }
        let about = |why| format!("Middleware {name}: {why}");
        let spec = Spec::of(lookup.middleware(name)?).map_err(about)?;
        self.count += 1;
        self.notices.extend(never_matches(&spec).map(|why| Notice {
            reason: "Ignored",
            message: format!("Middleware {name} has no effect: {why}"),
        }));
        lookup.within(&name.namespace, |lookup| {
            let Spec::Chain { middlewares } = spec else {
                return self.take(spec, &name.namespace, lookup).map_err(about);
            };
            middlewares.iter().try_for_each(|link| {
                let namespace = link.namespace.as_ref().unwrap_or(&name.namespace);
                let next = match link.name.contains('@') {
                    true => lookup.middleware_named(&link.name)?,
                    false => ObjectName::new(namespace, &link.name),
                };
                self.add(&next, lookup)
            })
        })
    }

    fn take(&mut self, spec: Spec, namespace: &str, lookup: &mut Lookup<'_>) -> Result<(), String> {
        match spec {
            Spec::Chain { .. } => unreachable!("`add` follows a chain"),
            Spec::AddPrefix { prefix } => self.substitute(vec![paths::starting(&prefix, "$1")?])?,
            Spec::ReplacePath { path } => self.substitute(vec![paths::starting(&path, "")?])?,
            Spec::ReplacePathRegex { regex, replacement } => {
                self.substitute(vec![paths::replacing(regex.trim(), &replacement)?])?;
            }
            Spec::StripPrefix {
                prefixes,
                force_slash,
            } => {
                let all = prefixes
                    .iter()
                    .take(SUBSTITUTIONS_MAX + 1)
                    .map(|one| paths::stripping(one, force_slash));
                self.substitute(all.collect::<Result<_, _>>()?)?;
                if self.step == 1 && !prefixes.is_empty() {
                    self.stripped = prefixes;
                }
            }
            Spec::RedirectRegex {
                regex,
                replacement,
                permanent,
            } => self.substitute(vec![Substitution {
                status: if permanent { 301 } else { 302 },
                is_for_url: true,
                ..paths::replacing(&regex, &replacement)?
            }])?,
            Spec::RedirectScheme { scheme, port, .. } => {
                let port = if port.is_empty() {
                    Some(HTTPS)
                } else {
                    port.parse().ok()
                };
                let port = port.filter(|port| *port != 0 && scheme == "https");
                self.guards.https_port = port
                    .ok_or("spec.redirectScheme must lead to https, at a valid port")?
                    .into();
            }
            Spec::Headers(fields) => {
                if headers::apply(fields, self.filters)? {
                    self.guards.https_port = HTTPS.into();
                }
            }
            Spec::Compress {} => self.filters.compresses = true,
            Spec::Buffering {
                max_request_body_bytes,
                ..
            } => {
                let limits = [self.guards.body_bytes_max, max_request_body_bytes].into_iter();
                self.guards.body_bytes_max = limits.filter(|bytes| *bytes > 0).min().unwrap_or(0);
                self.filters.collects_body = true;
            }
            Spec::Errors(given) => {
                let location = (self.ingress, namespace);
                let pages = errors::pages(&given, location, self.guards, lookup, self.part)?;
                set_once(&mut self.filters.error_pages, pages, "Middleware errors")?;
            }
            Spec::IpAllowList { source_range } => self.admit_only(&source_range)?,
            Spec::RateLimit(given) => self.limit(&given)?,
            Spec::BasicAuth(given) => self.ask_for_password(given, lookup)?,
            Spec::ForwardAuth(given) => self.ask_server(given, lookup)?,
        }
        Ok(())
    }

    fn substitute(&mut self, substitutions: Vec<Substitution>) -> Result<(), String> {
        let step = self.step;
        self.step += u32::from(substitutions.iter().any(|one| one.status == 0));
        let numbered = substitutions
            .into_iter()
            .map(|one| Substitution { step, ..one });
        self.filters.substitutions.extend(numbered);
        if self.filters.substitutions.len() > SUBSTITUTIONS_MAX {
            return Err(format!(
                "an Ingress may have {SUBSTITUTIONS_MAX} prefixes and redirects"
            ));
        }
        Ok(())
    }

    fn admit_only(&mut self, ranges: &[String]) -> Result<(), String> {
        let networks: Option<Vec<_>> = ranges
            .iter()
            .map(|one| ingress::network(one.trim()))
            .collect();
        let networks = networks.filter(|all| !all.is_empty());
        let networks = networks.ok_or("sourceRange must have addresses or CIDRs")?;
        if !self.guards.allowed_networks.is_empty() && self.guards.allowed_networks != networks {
            return Err(twice("list of allowed sources"));
        }
        self.guards.allowed_networks = networks;
        Ok(())
    }

    fn limit(&mut self, given: &spec::RateLimit) -> Result<(), String> {
        if given.average == 0 {
            return Ok(());
        }
        let (per_second, per_minute) = match given.period.to_string().trim_matches('"') {
            "null" | "1" | "1s" => (given.average, 0),
            "60" | "60s" | "1m" => (0, given.average),
            _ => return Err("spec.rateLimit.period must be 1s or 1m".to_owned()),
        };
        let limit = RateLimit {
            per_second,
            per_minute,
            burst_multiplier: given.burst.div_ceil(given.average).clamp(1, 1000),
            ..RateLimit::default()
        };
        set_once(&mut self.guards.rate_limit, limit, "rate limit")
    }

    fn ask_for_password(
        &mut self,
        given: BasicAuth,
        lookup: &mut Lookup<'_>,
    ) -> Result<(), String> {
        let name = lookup.secret(&given.secret);
        let files = Vec::from_iter(secret::texts(lookup.cache, &name)?.into_values());
        let users = Vec::from_iter(files.iter().flat_map(|file| template::users_in(file)));
        if files.len() != 1 || users.is_empty() {
            return Err(format!(
                "Secret {name} must have one entry, with the output of htpasswd -B"
            ));
        }
        let realm = given.realm.unwrap_or_else(|| "traefik".to_owned());
        HeaderEdit::check("realm", &realm).map_err(|why| format!("spec.basicAuth.realm {why}"))?;
        self.guards.passes_credentials = !given.remove_header;
        set_once(
            &mut self.guards.basic,
            BasicAuthentication { realm, users },
            "list of users",
        )
    }

    fn ask_server(&mut self, given: ForwardAuth, lookup: &mut Lookup<'_>) -> Result<(), String> {
        if self.filters.rewrite.is_some() {
            return Err("it cannot follow a change of Host; put it first".to_owned());
        }
        let url = Url::parse(&given.address)
            .ok()
            .filter(|_| !given.address.contains('$'));
        let url = url.ok_or("spec.forwardAuth.address must be a URL with http:// or https://")?;
        let host = url.host.as_deref().unwrap_or_default();
        let (server, secure) = (lookup.in_full(host), self.speech(&given.tls, host, lookup)?);
        let mut forward = template::server(self.ingress, url, &server, secure, lookup, self.part)?;
        for name in &given.auth_response_headers {
            HeaderEdit::check(name, "")
                .map_err(|why| format!("spec.forwardAuth.authResponseHeaders: {why}"))?;
        }
        forward.request_headers = headers::for_server(self.filters, &given.auth_response_headers)?;
        forward.response_headers = given.auth_response_headers;
        forward.step = self.step;
        forward.kept_headers = given.auth_request_headers;
        self.guards.relays_refusals = true;
        set_once(&mut self.guards.forward, forward, "authentication server")
    }

    /// `None` if `given` asks for nothing. Each check has its own name, so that a laxer one never replaces another.
    fn speech(
        &self,
        given: &spec::Tls,
        host: &str,
        lookup: &mut Lookup<'_>,
    ) -> Result<Option<Speech>, String> {
        let mut tls = UpstreamTls::default();
        let check = if given.insecure_skip_verify {
            "unverified".to_owned()
        } else if given.ca_secret.is_empty() {
            return Ok(None);
        } else {
            let name = lookup.secret(&given.ca_secret);
            let found = secret::authorities(lookup.cache, &name, lookup.is_tenants());
            let found = found.map_err(|unusable| unusable.why)?;
            (tls.authorities_pem, tls.revocations) = (found.pem, found.revocations);
            host.clone_into(&mut tls.server_name);
            format!("{name}/{host}")
        };
        Ok(Some(Speech {
            tls: Some(tls),
            name: format!("Ingress/{}/auth/{check}", self.ingress),
            ..Speech::default()
        }))
    }
}

fn set_once<T: PartialEq>(slot: &mut Option<T>, value: T, what: &str) -> Result<(), String> {
    if slot.as_ref().is_some_and(|earlier| *earlier != value) {
        return Err(twice(what));
    }
    *slot = Some(value);
    Ok(())
}

fn twice(what: &str) -> String {
    format!("an Ingress can have only one {what}; remove the other")
}
