//! One Ingress's demands, without regard to the others.

mod certificates;
mod implied;
mod names;
mod resolver;
mod route;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fairlead_api::ingress::{
    ClassSettings, Finding, Key, Options, Path, Url, route::Route as Translated,
};
use fairlead_objects::ObjectName;
use fairlead_proto_proxy::{ClientAuthentication, ForwardAuthentication, Match, Redirect, Route};
use k8s_openapi::api::networking::v1::{Ingress, IngressBackend, IngressSpec, IngressTLS};
use prost::Message;

use super::{
    aliases::Inherited,
    backend::{Backend, Speech},
    claims::Tenure,
    class, class_headers, cost, error_pages,
    lookup::{Lookup, Need},
    middlewares, mistakes, profile, screen, snippets, template,
};
use crate::{
    CertificateRequest, IngressServiceName, Notice,
    budget::{self, Cost, Cut, ROUTES_MAX, TENANT_BYTES_MAX},
    endpoints::Endpoints,
    part::Part,
};

/// Bounds what one Ingress repeats for its rules, its hosts or its aliases. A few large objects could otherwise take all
/// memory of the leader and the proxies.
const COPIES_BYTES_MAX: usize = 16 << 20;
/// Roughly what a host or a route costs without its texts.
const ITEM_BYTES: usize = 1024;
const DEFAULT_BACKEND: &str = "spec.defaultBackend";

/// A time in seconds, and the Ingress's name. The least wins a conflict.
pub(super) type Age = (i64, ObjectName);

#[derive(Default)]
pub(super) struct Reading {
    /// By its creation.
    pub(super) age: Age,
    pub(super) tenure: Tenure,
    pub(super) cost: Cost,
    pub(super) class: String,
    pub(super) class_settings: ClassSettings,
    pub(super) is_tenants: bool,
    pub(super) options: Options,
    /// Whether it is not served. It still has its hosts and paths, so that no other route gets their requests.
    pub(super) is_refused: bool,
    /// Whether it has a `server-snippet` that is not honoured. That may have guarded other Ingresses' paths.
    pub(super) closes_hosts: bool,
    /// Whether the budget has no capacity even for its paths. It keeps its place at its hosts, but gives them no site.
    pub(super) is_removed: bool,
    pub(super) imitates_nginx: bool,
    pub(super) imitates_traefik: bool,
    /// Traefik's priority of all its rules, if it has one.
    pub(super) priority: Option<i64>,
    /// By name. Rules without a host have the empty one.
    pub(super) hosts: BTreeMap<String, HostRequest>,
    /// The Service and the port that each rule names, by the rule's id up to its first `@`.
    pub(super) services: BTreeMap<String, [String; 2]>,
    /// `None` also if it asks for certificates, but that cannot be honoured.
    pub(super) clients: Option<ClientAuthentication>,
    pub(super) template: Route,
    /// The prefixes that its Middlewares strip.
    pub(super) stripped: Vec<String>,
    /// What its rules repeat, in all.
    pub(super) copied_bytes: usize,
    pub(super) speech: Speech,
    /// The items that `speech` and the forward authentication refer to.
    pub(super) part: Part,
    pub(super) notices: Vec<Notice>,
    pub(super) needs: BTreeSet<Need>,
    /// Still without Secrets, and the entries that they follow from.
    pub(super) certificate_request: Option<(CertificateRequest, Vec<IngressTLS>)>,
}

/// An Ingress's demands on one host.
#[derive(Clone, Default)]
pub(super) struct HostRequest {
    pub(super) rules: Vec<Rule>,
    /// `None` without TLS. Otherwise the usable Secrets, which may be none.
    pub(super) certificates: Option<Vec<ObjectName>>,
    /// Whether it has its certificate only because that is valid for it. Any entry that lists the host then wins.
    pub(super) is_unlisted: bool,
    pub(super) forward: Option<ForwardAuthentication>,
    /// The host of which this one is an alias.
    pub(super) original: Option<String>,
    /// Whether another Ingress declares that alias.
    pub(super) is_inherited: bool,
}

#[derive(Clone)]
pub(super) struct Rule {
    /// Unique in its Ingress.
    pub(super) id: String,
    pub(super) rank: Rank,
    pub(super) path: Path,
    pub(super) action: Action,
    /// Whether `rewrite-target` applies. As in ingress-nginx, a target that equals the path changes nothing.
    pub(super) is_rewritten: bool,
    /// What a request must have besides the path.
    pub(super) conditions: Option<Arc<Match>>,
}

/// Among the rules for one host and path, the rank counts before the age.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Rank {
    /// It is a `location` of a snippet.
    Location,
    /// It is in `spec.rules`.
    Written,
    /// It is in `spec.rules`, for the host of which this one is an alias.
    Aliased,
    /// It follows from `spec.defaultBackend` or an annotation.
    Implied,
    /// It is only for plain HTTP.
    Plain,
    /// It redirects `/a` to another rule's `/a/`. It yields to every path that is as long as its own.
    Slash,
    /// It is from an IngressRoute. It has no rival, because the proxy decides by its priority and its conditions.
    Route,
    /// It never wins, but takes a share from the winner.
    Canary,
}

#[derive(Clone)]
pub(super) enum Action {
    Forward(Backend),
    Redirect(Box<Redirect>),
    /// With this status.
    Refuse(u32),
    /// Stands in for a protected path that cannot be matched. It ranks as that path, and matches its plain start.
    Block,
}

impl HostRequest {
    /// Roughly what a copy costs.
    fn bytes(&self) -> usize {
        let texts = self.rules.iter().map(|rule| match &rule.action {
            Action::Redirect(redirect) => rule.path.text().len() + redirect.url.len(),
            Action::Forward(_) | Action::Refuse(_) | Action::Block => rule.path.text().len(),
        });
        let secrets = self.certificates.as_ref().map_or(0, Vec::len);
        (1 + self.rules.len() + secrets) * ITEM_BYTES + texts.sum::<usize>()
    }
}

impl Rule {
    fn forwards(&self) -> bool {
        matches!(self.action, Action::Forward(_))
    }
}

impl Reading {
    pub(super) fn new(
        ingress: &Ingress,
        class: &str,
        tenure: Tenure,
        aliases: &[Inherited<'_>],
        mut lookup: Lookup<'_>,
        endpoints: &Endpoints,
    ) -> Self {
        let name = ObjectName::of(&ingress.metadata);
        let (mut options, mut findings) = Options::read(&name.namespace, ingress);
        let class_settings = class::settings(lookup.cache, class).unwrap_or_else(|finding| {
            findings.push(finding);
            ClassSettings::default()
        });
        findings.extend(options.inherit(&class_settings));
        let imitates_traefik = class::imitates_traefik(lookup.cache, class);
        if imitates_traefik {
            options.heed_entry_points(ingress);
        }
        let mut reading = Self {
            age: (created(ingress), name),
            is_tenants: lookup.is_tenants(),
            tenure,
            class: class.to_owned(),
            class_settings,
            closes_hosts: options.has_refused(Key::ServerSnippet, ingress),
            imitates_nginx: class::imitates_nginx(lookup.cache, class),
            imitates_traefik,
            options,
            is_refused: findings.iter().any(|finding| finding.stops),
            ..Self::default()
        };
        lookup.maps_ports = reading.imitates_nginx;
        if reading.imitates_nginx {
            findings.extend(reading.options.ignore_path_matcher());
        }
        let none = IngressSpec::default();
        let spec = ingress.spec.as_ref().unwrap_or(&none);
        reading.read_rules(spec, &mut lookup);
        findings.extend(reading.read_priority(ingress));
        let route = Translated::of(ingress);
        findings.extend(route.as_ref().and_then(|route| reading.read_terms(route)));
        // A canary has all else from the Ingress that it takes its share from.
        if reading.is_canary() {
            reading.inherit(aliases);
            reading.copied_bytes = reading.condition_bytes();
        } else {
            if route.is_none() {
                reading.read_certificate_request(ingress, spec, &mut lookup);
            }
            let resolved = reading.read_resolver(ingress, &mut lookup);
            let spec = resolved.as_ref().unwrap_or(spec);
            findings.extend(reading.read_certificates(spec, &mut lookup).err());
            reading.imply_rules();
            reading.leave_barred_hosts();
            reading.inherit(aliases);
            if reading.is_tenants {
                findings.extend(reading.check_tenants_snippets().err());
            }
            findings.extend(reading.check_vhost());
            findings.extend(reading.read_annotations(&mut lookup).err());
        }
        for Finding { stops, message } in findings {
            reading.is_refused |= stops;
            reading.note(if stops { "NotServed" } else { "Ignored" }, message);
        }
        if let Some(route) = &route {
            reading.complete_route(route, &mut lookup);
        }
        reading.cost = cost::of(&reading, &lookup, endpoints);
        if reading.is_tenants {
            let namespace = &reading.name().namespace;
            (lookup.needs).extend(screen::needs(&reading.options, namespace));
        }
        reading.needs = lookup.needs;
        reading
    }

    /// For an Ingress that has not passed the screen. Nobody knows its paths, so it costs more than a tenant has.
    pub(super) fn unread(ingress: &Ingress, class: &str, tenure: Tenure) -> Self {
        let name = ObjectName::of(&ingress.metadata);
        let (options, _) = Options::read(&name.namespace, ingress);
        Self {
            needs: screen::needs(&options, &name.namespace).collect(),
            age: (created(ingress), name),
            tenure,
            cost: Cost {
                closed: TENANT_BYTES_MAX + 1,
                ..Cost::of(created(ingress), 0)
            },
            class: class.to_owned(),
            is_refused: true,
            ..Self::default()
        }
    }

    /// Leaves out what the budget has no capacity for.
    pub(super) fn give_way(&mut self, cut: Cut) {
        self.is_refused = true;
        (self.template, self.speech, self.part) = Default::default();
        for request in self.hosts.values_mut() {
            request.forward = None;
        }
        if cut == Cut::Removed {
            // Other namespaces' paths at these hosts may rely on its guards.
            self.hosts
                .values_mut()
                .for_each(|request| *request = HostRequest::default());
            (self.services, self.clients, self.is_removed) = (BTreeMap::new(), None, true);
        }
        let (reason, message) = (budget::REASON, budget::MESSAGE.to_owned());
        self.notices = vec![Notice { reason, message }];
    }

    /// Its age at one of its hosts, which an edit may have added later.
    pub(super) fn age_at(&self, host: &str) -> Age {
        let since = self.tenure.since.get(host).copied();
        (since.unwrap_or(self.age.0), self.name().clone())
    }

    /// The age of its rules for a host. At an alias, the same rule must win as at the original.
    pub(super) fn age_of_rules(&self, host: &str) -> Age {
        self.age_at(self.hosts[host].original.as_deref().unwrap_or(host))
    }

    /// Whether its pods get TLS only for the requests that came by HTTPS.
    pub(super) fn follows_scheme(&self) -> bool {
        self.options.text(Key::BackendProtocol) == Some("AUTO_HTTP")
    }

    /// Whether some requests escape a redirect by annotation. nginx skips that after a `break` in the path's snippet.
    pub(super) fn may_skip_redirect(&self) -> bool {
        let snippet = self.options.snippet(Key::ConfigurationSnippet);
        snippet.is_some_and(|one| one.changes_paths())
    }

    pub(super) fn name(&self) -> &ObjectName {
        &self.age.1
    }

    /// Whether it names the certificates that its hosts' clients need, even in a way that cannot be honoured.
    pub(super) fn restricts_clients(&self) -> bool {
        self.options.asks_for_certificates() || self.options.has_refused_client_check()
    }

    pub(super) fn is_canary(&self) -> bool {
        self.options.is_on(Key::Canary)
    }

    /// Whether this canary's variants of the routes of `main` stay within the bound.
    pub(super) fn has_capacity_in(&self, main: &Self) -> bool {
        let bytes = self.copied_bytes.saturating_add(main.copied_bytes);
        self.copied_bytes == 0 || bytes <= COPIES_BYTES_MAX / ROUTES_MAX
    }

    /// What a canary's rules repeat. It is 0 for one that goes by weight alone, and so makes no variants.
    fn condition_bytes(&self) -> usize {
        let keys = [
            Key::CanaryHeader,
            Key::CanaryHeaderValue,
            Key::CanaryHeaderPattern,
            Key::CanaryCookie,
        ];
        let texts = keys.into_iter().filter_map(|key| self.options.text(key));
        let bytes: usize = texts.map(|text| text.len() + 1).sum();
        let rules: usize = self.hosts.values().map(|request| request.rules.len()).sum();
        bytes.saturating_mul(rules)
    }

    /// The rule that gets the TLS streams for `host`, if the Ingress asks for that: the root's, or else the first.
    pub(super) fn passthrough(&self, host: &str) -> Option<&Rule> {
        if self.is_refused || !self.options.is_on(Key::SslPassthrough) {
            return None;
        }
        let rules = self.hosts[host].rules.iter().filter(|rule| rule.forwards());
        rules.min_by_key(|rule| rule.path != Path::root())
    }

    fn read_rules(&mut self, spec: &IngressSpec, lookup: &mut Lookup<'_>) {
        let (written, implied) = if self.is_canary() {
            (Rank::Canary, Rank::Canary)
        } else if self.options.is_plain_only() {
            (Rank::Plain, Rank::Plain)
        } else {
            (Rank::Written, Rank::Implied)
        };
        let is_protected = self.is_refused
            || self.options.guards().next().is_some()
            || !self.options.middlewares().is_empty();
        for (at, rule) in spec.rules.iter().flatten().enumerate() {
            let mut rules = Vec::new();
            for (index, given) in rule.http.iter().flat_map(|http| &http.paths).enumerate() {
                let field = format!("spec.rules[{at}].http.paths[{index}]");
                let (path, action) = match Path::of(given, &self.options) {
                    Ok(path) => {
                        if let Some(why) = mistakes::of_path(&self.options, &path) {
                            self.note(mistakes::REASON, format!("{field}.path: {why}"));
                        }
                        let field = format!("{field}.backend");
                        let path = match (path, &given.path) {
                            (Path::Prefix(_), Some(text)) if self.imitates_traefik => {
                                Path::text_prefix(text)
                            }
                            (path, _) => path,
                        };
                        (path, self.forward(&given.backend, &field, lookup))
                    }
                    Err(why) => {
                        self.note("BadPath", format!("{field}.path: {why}"));
                        if !is_protected {
                            continue;
                        }
                        (Path::unchecked_pattern(given, &self.options), Action::Block)
                    }
                };
                let id = format!("{at}.{index}");
                self.keep_service(&id, &given.backend);
                rules.push(Rule {
                    id,
                    rank: written,
                    path,
                    action,
                    is_rewritten: self.options.text(Key::RewriteTarget) != given.path.as_deref(),
                    conditions: None,
                });
            }
            let host = rule.host.clone().unwrap_or_default();
            self.hosts.entry(host).or_default().rules.extend(rules);
        }
        if let Some(backend) = &spec.default_backend {
            let action = self.forward(backend, DEFAULT_BACKEND, lookup);
            self.keep_service("default", backend);
            if self.hosts.is_empty() {
                self.hosts.insert(String::new(), HostRequest::default());
            }
            for (host, request) in &mut self.hosts {
                request.rules.push(Rule {
                    id: format!("default@{host}"),
                    rank: implied,
                    path: Path::root(),
                    action: action.clone(),
                    is_rewritten: false,
                    conditions: None,
                });
            }
        }
    }

    fn forward(&mut self, given: &IngressBackend, field: &str, lookup: &mut Lookup<'_>) -> Action {
        // The backend of an Ingress that redirects is a formality, and often does not exist.
        let redirects = [Key::PermanentRedirect, Key::TemporalRedirect];
        let target = self.options.text(Key::RewriteTarget);
        let is_used = !redirects.iter().any(|key| self.options.is_on(*key))
            && (field == DEFAULT_BACKEND || target.and_then(Url::of_target).is_none());
        let backend = lookup.backend(given).unwrap_or_else(|why| {
            if is_used || self.may_skip_redirect() {
                self.note("BadBackend", format!("{field}: {why}"));
            }
            Backend::Missing
        });
        if self.imitates_traefik {
            return Action::Forward(profile::with_traefiks_scheme(backend));
        }
        if let Some(why) = mistakes::of_backend(&self.options, &backend).filter(|_| is_used) {
            self.note(mistakes::REASON, format!("{field}: {why}"));
        }
        Action::Forward(backend)
    }

    fn read_certificate_request(
        &mut self,
        ingress: &Ingress,
        spec: &IngressSpec,
        lookup: &mut Lookup<'_>,
    ) {
        let ingress_service = IngressServiceName::Class(self.class.clone());
        let certificate_request =
            CertificateRequest::of(&ingress.metadata, ingress_service, lookup.cache);
        if certificate_request.is_some() || spec.tls.is_some() {
            lookup.needs.insert(Need::Settings);
        }
        self.certificate_request = certificate_request
            .map(|certificate_request| (certificate_request, spec.tls.clone().unwrap_or_default()));
    }

    /// A tenant pays for what a request and a route take, and these would have no price.
    fn check_tenants_snippets(&mut self) -> Result<(), Finding> {
        for key in [Key::ServerSnippet, Key::ConfigurationSnippet] {
            let Some(snippet) = self.options.snippet(key) else {
                continue;
            };
            let is_for_host = key == Key::ServerSnippet;
            let why = if !snippet.rewrites.is_empty() {
                "a tenant's snippet cannot rewrite or redirect; use rewrite-target or permanent-redirect"
            } else if is_for_host && !snippet.response_headers.is_empty() {
                "a tenant's cannot change headers; move them into configuration-snippet"
            } else {
                continue;
            };
            self.closes_hosts |= is_for_host;
            return Err(Finding::new(true, &key.field(), why));
        }
        Ok(())
    }

    fn leave_barred_hosts(&mut self) {
        for (host, why) in &self.tenure.barred {
            if self.hosts.remove(host).is_some() {
                let (reason, message) = ("NotServed", why.clone());
                self.notices.push(Notice { reason, message });
            }
        }
    }

    fn read_annotations(&mut self, lookup: &mut Lookup<'_>) -> Result<(), Finding> {
        let (name, options) = (&self.age.1, &self.options);
        // First, because the host's other Ingresses may rely on it even if this one is refused.
        let (mut clients, mut finding) = template::clients(options, lookup);
        if let Err(too_large) = check_copies(self.hosts.len() * bytes_of(clients.as_ref())) {
            // Lists grow with time, and must not open the hosts. Without them, no certificate is valid.
            if let Some(revocations) = clients.as_mut().and_then(|c| c.revocations.as_mut()) {
                revocations.lists.clear();
            }
            check_copies(self.hosts.len() * bytes_of(clients.as_ref()))?;
            finding = Some(too_large);
        }
        self.clients = clients.filter(|_| !options.has_refused_client_check());
        if let Some(finding) = finding {
            return Err(finding);
        }
        self.template = template::route(options, lookup)?;
        self.stripped = middlewares::apply(
            name,
            options,
            &mut self.template,
            lookup,
            &mut self.part,
            &mut self.notices,
        )?;
        self.speech = template::speech(name, options, lookup, &mut self.part)?;
        let filters = self.template.filters.get_or_insert_default();
        let settings = &self.class_settings;
        let missing = error_pages::apply(name, options, settings, filters, lookup, &mut self.part);
        self.notices.extend(missing);
        self.notices
            .extend(mistakes::of_login(options).map(|why| Notice {
                reason: mistakes::REASON,
                message: format!("{}: {why}", Key::AuthUrl.field()),
            }));
        let rewrite = options.text(Key::RewriteTarget).map_or(0, str::len);
        let shared = self.template.encoded_len()
            + bytes_of(self.speech.tls.as_ref())
            + rewrite
            + class_headers::bytes(settings)
            + snippets::bytes(options);
        let mut copies = 0;
        for (host, request) in &mut self.hosts {
            if request.rules.iter().any(Rule::forwards) {
                let host = request
                    .original
                    .as_ref()
                    .filter(|_| request.is_inherited)
                    .unwrap_or(host);
                let scope = template::HostScope {
                    class: &self.class,
                    host,
                    original: request.original.as_ref().unwrap_or(host),
                };
                request.forward = template::forward(name, scope, options, lookup, &mut self.part)?;
                copies += request.rules.len() * (shared + bytes_of(request.forward.as_ref()));
                check_copies(copies)?;
            }
        }
        self.copied_bytes = copies;
        Ok(())
    }

    fn note(&mut self, reason: &'static str, message: String) {
        self.notices.push(Notice { reason, message });
    }
}

/// Seconds since 1970.
pub(super) fn created(ingress: &Ingress) -> i64 {
    let time = ingress.metadata.creation_timestamp.as_ref();
    time.map_or(0, |time| time.0.as_second())
}

fn bytes_of<M: Message>(message: Option<&M>) -> usize {
    message.map_or(0, M::encoded_len)
}

fn check_copies(bytes: usize) -> Result<(), Finding> {
    if bytes <= COPIES_BYTES_MAX {
        return Ok(());
    }
    let why = "each repeats the annotations' lists, Secrets and ConfigMaps, which makes over 16 MiB; shorten those, or use fewer rules";
    Err(Finding::new(true, "spec.rules", why))
}

/// The wildcard for one label that covers `host`.
pub(super) fn wildcard_for(host: &str) -> Option<String> {
    host.split_once('.')
        .map(|(_, parent)| format!("*.{parent}"))
}
