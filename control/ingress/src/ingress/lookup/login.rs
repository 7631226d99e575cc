//! Finds the Service behind an `auth-url` at a host that the cluster serves itself. The proxy asks that Service directly.

use std::cmp::Reverse;

use fairlead_api::{
    host_rights::Right,
    ingress::{
        Finding, Key, Options, PATH_MATCHER, PRIORITY, Path, Url, class_name, matcher, route::Route,
    },
};
use fairlead_objects::{ObjectName, annotation};
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress};

use super::{Lookup, Need, service_named, wanted_by};
use crate::ingress::{
    backend::Backend,
    class::{HTTP, HTTPS, imitates_nginx},
    extent,
};

/// Bounds the rules, paths and bytes of annotations that one Ingress makes the leader look at.
const EFFORT_MAX: usize = 1 << 18;
const INSTEAD: &str = "name the Service as NAME.NAMESPACE.svc";
/// With one of these, a request through the Ingress is not the one that its Service would get directly.
const DETOURS: [Key; 9] = [
    Key::RewriteTarget,
    Key::UpstreamVhost,
    Key::PermanentRedirect,
    Key::TemporalRedirect,
    Key::SslPassthrough,
    Key::ProxySslSecret,
    Key::AuthUrl,
    Key::AuthType,
    Key::AuthTlsSecret,
];

/// An authentication server behind an Ingress.
pub(in crate::ingress) struct Login {
    pub(in crate::ingress) backend: Backend,
    /// Whether its pods speak TLS, if that Ingress names a protocol.
    pub(in crate::ingress) is_tls: Option<bool>,
}

impl<'a> Lookup<'a> {
    /// Whether the Ingress may dial `host` outside the cluster.
    pub(in crate::ingress) fn lists(&mut self, host: &str) -> bool {
        self.external(host, HTTPS.into()).is_ok()
    }

    /// `None` if `host` is a Service, or if no Ingress has the URL's path there. `is_own` says
    /// whether it is the host that the server guards.
    pub(in crate::ingress) fn login(
        &mut self,
        class: &str,
        host: &str,
        is_own: bool,
        url: &Url,
    ) -> Result<Option<Login>, String> {
        let is_ours = url.port.is_none_or(|port| [HTTP, HTTPS].contains(&port));
        if !is_ours || service_named(host).is_some() {
            return Ok(None);
        }
        self.needs.insert(Need::Host(host.to_owned()));
        let path = url.path.split(['?', '$']).next().unwrap_or_default();
        // Rules match a path whose slashes are merged.
        let mut merged = Vec::from_iter(path.chars());
        merged.dedup_by(|a, b| (*a, *b) == ('/', '/'));
        let path = String::from_iter(merged);
        let Some((name, ingress, rule)) = self.best_rule(class, host, &path)? else {
            return Ok(None);
        };
        // That is the application itself, whose 200 for any path would admit everybody.
        if is_own && text_of(rule) == "/" {
            return Ok(None);
        }
        let (options, findings) = self.read_options(&name, ingress)?;
        let (protocol, snippet) = (
            options.text(Key::BackendProtocol),
            options.snippet(Key::ConfigurationSnippet),
        );
        let is_direct = !findings.iter().any(|finding| finding.stops)
            && !DETOURS.iter().any(|key| options.is_on(*key))
            && options.middlewares().is_empty()
            && snippet.is_none_or(|one| one.rewrites.is_empty() && one.request_headers.is_empty())
            && options
                .snippet(Key::ServerSnippet)
                .is_none_or(|one| !one.changes_paths())
            && matches!(protocol, None | Some("HTTP" | "HTTPS"))
            && !may_be_pattern(rule);
        if !is_direct {
            return Err(format!(
                "Ingress {name} does not pass {host}{path} on unchanged and without a login; \
                 give that path a plain Ingress of its own, or {INSTEAD}"
            ));
        }
        let (service, port) = wanted_by(&rule.backend)?;
        let service = ObjectName::new(&name.namespace, service);
        self.check_consent(&service)?;
        Ok(Some(Login {
            backend: self.service(service, port)?,
            is_tls: protocol.map(|protocol| protocol == "HTTPS"),
        }))
    }

    /// The rule that would get a request for `path`.
    fn best_rule(
        &mut self,
        class: &str,
        host: &str,
        path: &str,
    ) -> Result<Option<(ObjectName, &'a Ingress, &'a HTTPIngressPath)>, String> {
        let (cache, rights, own) = (self.cache, self.rights, self.namespace);
        let holders = self.ledger.map(|all| all.holders(class, host, rights));
        let holders = holders.unwrap_or_default();
        self.spend(holders.len())?;
        let shares_host = holders.iter().any(|(_, name)| name.namespace == own);
        let (mut candidates, mut rivals) = (Vec::new(), Vec::new());
        for (since, name) in holders {
            let Some(ingress) = cache.ingresses.get(&name) else {
                continue;
            };
            let ingress: &Ingress = ingress;
            if let Some(route) = Route::of(ingress) {
                self.spend(route.terms.len())?;
                if may_take(&route, host, path) {
                    rivals.push((
                        route.priority,
                        format!("the route {name} of an IngressRoute"),
                    ));
                }
            }
            let options = match annotation(ingress, PATH_MATCHER) {
                Some(_) => self.read_options(&name, ingress)?.0,
                None => Options::default(),
            };
            let rules = ingress.spec.iter().flat_map(|spec| &spec.rules).flatten();
            for rule in rules {
                let is_for_host = rule.host.as_deref() == Some(host);
                let http = rule.http.as_ref().filter(|_| is_for_host);
                let paths = http.map_or(&[][..], |http| http.paths.as_slice());
                self.spend(1 + paths.len())?;
                for given in paths {
                    let text = text_of(given);
                    let is_exact = match matcher(given, &options) {
                        Some("PathRegexp") if text != "/" => {
                            if path.contains(&extent::start(text)) {
                                let stated = annotation(ingress, PRIORITY)
                                    .and_then(|it| it.trim().parse().ok());
                                let priority = priority_of(host, given).max(stated.unwrap_or(0));
                                rivals.push((
                                    priority,
                                    format!(
                                        "a pattern of Ingress {name}, by its router.pathmatcher,"
                                    ),
                                ));
                            }
                            continue;
                        }
                        Some("Path") if text == path => true,
                        Some("Path") => continue,
                        _ if may_match(given, path) => given.path_type == "Exact",
                        _ => continue,
                    };
                    let rank = (!is_exact, Reverse(text.len()), since);
                    candidates.push((rank, name.clone(), ingress, given));
                }
            }
        }
        let best = (candidates.into_iter()).min_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        let Some((_, name, ingress, rule)) = best else {
            return Ok(None);
        };
        // The Service of the wrong rule might admit everybody.
        let priority = priority_of(host, rule);
        if let Some((_, rival)) = rivals.iter().find(|rival| rival.0 >= priority) {
            return Err(format!("{rival} may get {host}{path}; {INSTEAD}"));
        }
        // Anybody may be the first to claim a host that really is elsewhere, and would then decide who is admitted.
        if rights.are_apart(own, &name.namespace)
            && !shares_host
            && rights.right(&name.namespace, host) != Right::Granted
        {
            return Err(format!(
                "the namespace {} serves {host} without a grant; have an administrator grant it that host, or {INSTEAD}",
                name.namespace
            ));
        }
        Ok(Some((name, ingress, rule)))
    }

    fn read_options(
        &mut self,
        name: &ObjectName,
        ingress: &Ingress,
    ) -> Result<(Options, Vec<Finding>), String> {
        let annotations = ingress.metadata.annotations.iter().flatten();
        self.spend(annotations.map(|(_, value)| 1 + value.len() / 16).sum())?;
        let (mut options, mut findings) = Options::read(&name.namespace, ingress);
        if class_name(ingress).is_some_and(|class| imitates_nginx(self.cache, class)) {
            findings.extend(options.ignore_path_matcher());
        }
        Ok((options, findings))
    }

    fn spend(&mut self, effort: usize) -> Result<(), String> {
        self.effort += effort;
        if self.effort > EFFORT_MAX {
            return Err(format!("too many rules may have its path; {INSTEAD}"));
        }
        Ok(())
    }
}

/// Traefik's, unless the Ingress states one.
fn priority_of(host: &str, given: &HTTPIngressPath) -> i64 {
    ("Host(``) && PathPrefix(``)".len() + host.len() + text_of(given).len()) as i64
}

fn may_take(route: &Route, host: &str, path: &str) -> bool {
    let mut terms = route.terms.iter().filter(|term| term.host == host);
    terms.any(|term| match &term.path {
        None | Some(Path::Pattern(_)) => true,
        Some(plain) => path.starts_with(plain.text()),
    })
}

fn text_of(given: &HTTPIngressPath) -> &str {
    given
        .path
        .as_deref()
        .filter(|text| !text.is_empty())
        .unwrap_or("/")
}

/// A dot is left out, because it matches itself.
fn may_be_pattern(given: &HTTPIngressPath) -> bool {
    given.path_type != "Exact"
        && text_of(given).contains(['*', '(', '[', '|', '\\', '?', '^', '{', '+', '$'])
}

fn may_match(given: &HTTPIngressPath, path: &str) -> bool {
    let text = text_of(given);
    match given.path_type.as_str() {
        "Exact" => path == text,
        _ if may_be_pattern(given) => {
            let start = extent::start(text).to_ascii_lowercase();
            path.to_ascii_lowercase().starts_with(&start)
        }
        "Prefix" => (path.strip_prefix(text.trim_end_matches('/')))
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
        _ => path.starts_with(text),
    }
}
