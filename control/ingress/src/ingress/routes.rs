//! The routes of one Ingress, once its hosts have settled all claims.

mod canary;

use std::{
    collections::{BTreeSet, HashMap},
    ptr,
};

use fairlead_api::ingress::{self, Key, Path, Snippet};
use fairlead_objects::ObjectName;
use fairlead_proto_proxy::{Filters, Guards, Match, Rewrite, Route, Target, item::Value, r#match};

use super::{
    backend::{Backend, Speech},
    class::{HTTP, HTTPS},
    class_headers, error_pages,
    extent::{self, CHALLENGES},
    host::{self, Claim, Host, HostName},
    profile,
    reading::{Action, HostRequest, Rank, Reading, Rule},
    snippets, source, template,
};
use crate::{Notice, budget::ROUTES_MAX, keys, part::Part};

const NOT_FOUND: u32 = 404;
pub(super) const UNAVAILABLE: u32 = 503;
/// Bounds the events of an Ingress with many rules.
const NOTICES_MAX: usize = 20;

/// One host of one Ingress, and the result so far.
struct Compilation<'a> {
    reading: &'a Reading,
    name: HostName,
    request: &'a HostRequest,
    host: &'a Host,
    /// The host of which this one is an alias, with its name.
    original: Option<(&'a str, &'a Host)>,
    part: &'a mut Part,
    notices: &'a mut Vec<Notice>,
}

/// Also returns whether the Ingress is served at any of its hosts.
pub(super) fn compile(
    reading: &Reading,
    hosts: &HashMap<HostName, Host>,
) -> (Part, Vec<Notice>, bool) {
    let mut is_served = false;
    let (mut part, mut notices) = (Part::default(), reading.notices.clone());
    if !reading.is_refused {
        part.clone_from(&reading.part);
    }
    for (name, request) in &reading.hosts {
        let name = HostName::new(&reading.class, name);
        let original = (request.original.as_deref()).filter(|one| reading.hosts.contains_key(*one));
        let mut compilation = Compilation {
            reading,
            original: original.map(|one| (one, &hosts[&HostName::new(&reading.class, one)])),
            host: &hosts[&name],
            name,
            request,
            part: &mut part,
            notices: &mut notices,
        };
        is_served |= !reading.is_refused
            && compilation.closer().is_none()
            && compilation.unchecked().is_none();
        if reading.is_canary() {
            compilation.explain_canary();
        } else {
            compilation.add_routes();
        }
    }
    notices.sort_by_key(|notice| notice.reason != "NotServed");
    notices.truncate(NOTICES_MAX);
    (part, notices, is_served)
}

impl Compilation<'_> {
    fn add_routes(&mut self) {
        let (reading, request, host) = (self.reading, self.request, self.host);
        if let Some((ingress, served)) = &host.terms.certificates
            && let Some(own) = &request.certificates
            && !own.is_empty()
            && !request.is_unlisted
            && own != served
        {
            let why = format!("Ingress {ingress} decides the certificate; remove one spec.tls");
            self.conflict("", &why);
        }
        let obstacle = self.obstacle();
        if let Some(why) = &obstacle {
            self.conflict("", &format!("not served, because {why}"));
        }
        let is_blocked = reading.is_refused || obstacle.is_some();
        if let Some(rule) = reading.passthrough(&self.name.host)
            && let (Action::Forward(backend), false) = (&rule.action, is_blocked)
        {
            self.add_stream(rule, backend);
        }
        for (index, rule) in request.rules.iter().enumerate() {
            if host.is_trespass(&self.name.host, reading, &rule.path) {
                let why = format!(
                    "only the namespace {} can route this host's ACME challenges; remove the path",
                    host.terms.owner
                );
                self.conflict(rule.path.text(), &why);
                continue;
            }
            if rule.rank == Rank::Route {
                self.add_rule(Claim { reading, rule }, index, is_blocked);
                continue;
            }
            let winner = host.winner(&self.name.host, &rule.path);
            let winner = winner.expect("this rule is a claim, and no canary's");
            if ptr::eq(winner.rule, rule) {
                self.add_rule(winner, index, is_blocked);
            } else if rule.rank == Rank::Written
                || (winner.rule.rank == rule.rank
                    && rule.rank != Rank::Location
                    && winner.reading.name() != reading.name())
            {
                let why = format!(
                    "an earlier rule of Ingress {} has this path; change or remove one of the two",
                    winner.reading.name()
                );
                self.conflict(rule.path.text(), &why);
            }
        }
    }

    /// Challenges pass a closed host, so that its certificate does not expire meanwhile.
    fn closer(&self) -> Option<&ObjectName> {
        let closer = self.host.closer(&self.name.host, self.reading);
        closer.filter(|_| !self.request.rules.iter().all(is_challenge))
    }

    /// The Ingress whose check of client certificates its routes would escape. An alias must not be more open than its
    /// original, although the Ingresses of other namespaces do not follow it there.
    fn unchecked(&self) -> Option<&ObjectName> {
        let of_original = || {
            let (name, original) = self.original?;
            let check = original.terms.clients.as_ref();
            let missing = check.filter(|(_, check)| !self.host.terms.checks(check));
            (original.unchecked(name, self.reading)).or(missing.map(|(ingress, _)| ingress))
        };
        let unchecked = self.host.unchecked(&self.name.host, self.reading);
        let only_challenges = self.request.rules.iter().all(is_challenge);
        unchecked.or_else(of_original).filter(|_| !only_challenges)
    }

    /// Those that hold for its routes at this host.
    fn snippets(&self) -> Vec<&Snippet> {
        let mut all = self.host.snippets(&self.name.host, self.reading);
        let own = self.reading.options.snippet(Key::ConfigurationSnippet);
        all.extend(own.map(|own| &**own));
        all
    }

    /// Why the host's terms keep this Ingress from being served as it asks.
    fn obstacle(&self) -> Option<String> {
        let (reading, terms) = (self.reading, &self.host.terms);
        let only_challenges = self.request.rules.iter().all(is_challenge);
        if let Some(ingress) = self.closer().filter(|one| self.host.is_rewriter(one)) {
            return Some(format!(
                "the server-snippet of Ingress {ingress} rewrites paths, and so needs the host for itself; move each rewrite into configuration-snippet, with break"
            ));
        }
        if let Some(ingress) = self.closer().filter(|other| *other != reading.name()) {
            if ingress::route::source(&ingress.name).is_some() {
                return Some(format!(
                    "the route {ingress} of an IngressRoute may guard the whole host, and is not honoured; change or remove it"
                ));
            }
            return Some(format!(
                "the server-snippet of Ingress {ingress} holds for the whole host, and is not honoured; change or remove it"
            ));
        }
        if (self.name.host.is_empty() || self.name.host.starts_with('*'))
            && !only_challenges
            && self.snippets().into_iter().any(Snippet::depends_on_host)
        {
            return Some("a snippet has an `if` for $host, which needs a host without a wildcard; list the hosts".to_owned());
        }
        match &terms.passthrough {
            Some(ingress) if ingress == reading.name() => return None,
            Some(ingress) if !only_challenges => {
                return Some(format!("Ingress {ingress} has ssl-passthrough"));
            }
            None if reading.passthrough(&self.name.host).is_some() => {
                return Some("only a host's oldest Ingress can have ssl-passthrough".to_owned());
            }
            Some(_) | None => {}
        }
        if let Some(ingress) = self.unchecked().filter(|other| *other != reading.name()) {
            return Some(format!(
                "Ingress {ingress} restricts the certificates of this host's clients, and that is not honoured here; see its events"
            ));
        }
        if terms.checks(reading.clients.as_ref()?) {
            return None;
        }
        match &terms.clients {
            Some((ingress, _)) => Some(format!(
                "Ingress {ingress} has other auth-tls annotations or authorities; use the same"
            )),
            None => Some(format!(
                "only the namespace {} can ask for client certificates",
                terms.owner
            )),
        }
    }

    fn add_rule(&mut self, claim: Claim<'_>, index: usize, is_blocked: bool) {
        let (reading, host, rule) = (self.reading, self.host, claim.rule);
        let mut attachments = Vec::new();
        if host.terms.insists_on_tls().is_none() || is_challenge(rule) {
            attachments.push(self.name.attachment(HTTP));
        }
        if host.terms.passthrough.is_none() && !reading.options.is_plain_only() {
            attachments.push(self.name.attachment(HTTPS));
        }
        if attachments.is_empty() {
            return;
        }
        let mut route = match &rule.action {
            Action::Forward(_) if !is_blocked => self.forwarding(rule),
            Action::Redirect(redirect) if !is_blocked => Route {
                filters: Some(Filters {
                    redirect: Some((**redirect).clone()),
                    ..Filters::default()
                }),
                guards: Some(Guards {
                    https_port: self.https_port(rule),
                    ..Guards::default()
                }),
                ..Route::default()
            },
            Action::Refuse(status) => Route {
                status: *status,
                ..Route::default()
            },
            Action::Forward(_) | Action::Redirect(_) | Action::Block => Route {
                status: UNAVAILABLE,
                ..Route::default()
            },
        };
        if !is_blocked {
            let certificates = host.terms.certificates.as_ref();
            let has_certificate = certificates.is_some_and(|(_, secrets)| !secrets.is_empty());
            class_headers::apply(reading, has_certificate, &mut route);
            reading.fill_names(rule, &mut route);
        }
        let label = format!("{}{}", self.name.host, rule.path.text());
        route.origin = Some(host::origin(reading.name(), label));
        route.attachments = attachments;
        route.matches = vec![matching(rule)];
        if let Some(rank) = profile::traefiks_rank(reading, &self.name.host, rule) {
            route.matches[0].pattern_length = rank;
        }
        route.created = reading.age_of_rules(&self.name.host).0;
        route.position = u32::try_from(index * ROUTES_MAX).unwrap_or_default();
        if host.is_guest(&self.name.host, reading)
            && !matches!(rule.action, Action::Refuse(_))
            && extent::may_span_challenges(&rule.path)
        {
            self.add(&format!("{}/challenges", rule.id), shield(&route, rule));
        }
        if let Action::Forward(backend) = &rule.action
            && !is_blocked
            && (route.filters.as_ref())
                .is_none_or(|all| all.redirect.is_none() || reading.may_skip_redirect())
        {
            if reading.follows_scheme() {
                let (mut plain, http) = (route.clone(), self.name.attachment(HTTP));
                plain.attachments.retain(|one| *one == http);
                route.attachments.retain(|one| *one != http);
                let speech = Speech {
                    name: format!("{}/plain", reading.speech.name),
                    ..Speech::default()
                };
                self.add_forwarding(
                    &format!("{}/plain", rule.id),
                    plain,
                    claim,
                    backend,
                    &speech,
                );
            }
            return self.add_forwarding(&rule.id, route, claim, backend, &reading.speech);
        }
        self.add(&rule.id, route);
    }

    /// Gives `route` its targets, and adds it with its canary's variants.
    fn add_forwarding(
        &mut self,
        id: &str,
        mut route: Route,
        claim: Claim<'_>,
        backend: &Backend,
        speech: &Speech,
    ) {
        // A route of an IngressRoute brings its own.
        if !route.targets.is_empty() {
            return self.add(id, route);
        }
        route.targets = vec![self.target(backend, speech)];
        error_pages::name_service(backend, &mut route);
        if let Some(canary) = self.host.canary(&self.name.host, claim)
            && let Action::Forward(backend) = &canary.rule.action
        {
            let target = self.target(backend, speech);
            for (name, variant) in canary::split(&mut route, target, &canary.reading.options) {
                self.add(&format!("{id}/{name}"), variant);
            }
        }
        self.add(id, route);
    }

    /// The route to a backend, without its targets.
    fn forwarding(&self, rule: &Rule) -> Route {
        let (options, mut route) = (&self.reading.options, self.reading.template.clone());
        let guards = route.guards.get_or_insert_default();
        if guards.https_port == 0 || is_challenge(rule) {
            guards.https_port = self.https_port(rule);
        }
        guards.forward = guards
            .forward
            .take()
            .or_else(|| self.request.forward.clone());
        let target = options
            .text(Key::RewriteTarget)
            .filter(|_| rule.is_rewritten);
        let redirect = target.and_then(template::redirect_to);
        let rewrite = Rewrite {
            hostname: options.text(Key::UpstreamVhost).unwrap_or("").to_owned(),
            path: target
                .filter(|_| redirect.is_none())
                .map(template::path_change),
        };
        let filters = route.filters.get_or_insert_default();
        filters.redirect = filters.redirect.take().or(redirect);
        if rewrite != Rewrite::default() {
            filters.rewrite = Some(rewrite);
        }
        if let Some(prefix) =
            (self.reading.stripped.iter()).find(|one| rule.path.text().starts_with(*one))
        {
            let for_pod = filters.request_headers.get_or_insert_default();
            for_pod
                .set
                .insert(0, snippets::header("x-forwarded-prefix", prefix));
        }
        let all = self.snippets();
        snippets::apply(&all, &self.name.host, filters);
        // A change of the path would take the place of the redirect, and the route has no backend.
        if filters.redirect.is_some() && !self.reading.may_skip_redirect() {
            filters.substitutions.retain(|one| one.status != 0);
        }
        // An issuer cannot log in. A rewrite could lead it, and everybody else, to another path.
        if is_challenge(rule) && target.is_none() {
            guards.basic = None;
            filters.substitutions.clear();
            if let Some(server) = guards.forward.take() {
                let for_pod = filters.request_headers.get_or_insert_default();
                // Without a response, a snippet would read the client's own values of these.
                for name in &server.response_headers {
                    let variable = format!("http_{}", name.to_ascii_lowercase().replace('-', "_"));
                    (for_pod.templates).retain(|one| !one.value.contains(&variable));
                }
                for_pod.remove.extend(server.response_headers);
                // A fixed text of `auth_request_set` may vouch for the client.
                if all.iter().any(|snippet| snippet.needs_login) {
                    for_pod.templates.clear();
                }
            }
        }
        if self.reading.imitates_nginx {
            let certificates = self.host.terms.certificates.as_ref();
            let has_certificate = certificates.is_some_and(|(_, secrets)| !secrets.is_empty());
            profile::imitate_nginx(&mut route, options, &rule.path, has_certificate);
        }
        if self.reading.imitates_traefik {
            profile::imitate_traefik(&mut route);
        }
        route.filters.take_if(|all| *all == Filters::default());
        route
    }

    /// The port to which plain HTTP is redirected, or 0. Another namespace's certificate counts only if it is the
    /// owner's, so that a newcomer cannot send a host's clients to a certificate that they reject.
    fn https_port(&self, rule: &Rule) -> u32 {
        let (options, terms) = (&self.reading.options, &self.host.terms);
        let namespaces = [&terms.owner, &self.reading.name().namespace];
        let has_tls = self.request.certificates.is_some()
            || (terms.certificates.iter()).any(|(one, _)| namespaces.contains(&&one.namespace));
        let by_default = has_tls
            && !options.is_plain_only()
            && !self.name.host.is_empty()
            && !options.is_off(Key::SslRedirect);
        if (by_default || options.is_on(Key::ForceSslRedirect)) && !is_challenge(rule) {
            HTTPS.into()
        } else {
            0
        }
    }

    fn add_stream(&mut self, rule: &Rule, backend: &Backend) {
        let reading = self.reading;
        let guards = reading.template.guards.clone().unwrap_or_default();
        let unread = Speech {
            name: format!("{}/stream", reading.speech.name),
            ..Speech::default()
        };
        let route = Route {
            origin: Some(host::origin(reading.name(), self.name.host.clone())),
            attachments: vec![self.name.attachment(HTTPS)],
            created: reading.age_at(&self.name.host).0,
            guards: Some(Guards {
                allowed_networks: guards.allowed_networks,
                denied_networks: guards.denied_networks,
                ..Guards::default()
            }),
            targets: vec![self.target(backend, &unread)],
            timeouts: reading.template.timeouts,
            ..Route::default()
        };
        self.add(&format!("{}/stream", rule.id), route);
    }

    /// A canary has no routes of its own. This says where it gets no share.
    fn explain_canary(&mut self) {
        let (reading, request, host) = (self.reading, self.request, self.host);
        let mut paths = BTreeSet::new();
        for rule in &request.rules {
            if reading.is_refused || !paths.insert(&rule.path) {
                continue;
            }
            let winner = host.winner(&self.name.host, &rule.path);
            let winner =
                winner.filter(|one| one.reading.name().namespace == reading.name().namespace);
            let why = match winner {
                None => "no other Ingress of its namespace serves this path".to_owned(),
                Some(winner) if !reading.has_capacity_in(winner.reading) => {
                    "its header or cookie would repeat over 16 MiB of the routes; use canary-weight alone".to_owned()
                }
                Some(winner) => {
                    let lacking = reading.options.guard_missing_in(&winner.reading.options);
                    match (lacking, host.canary(&self.name.host, winner)) {
                        (Some(key), _) => format!(
                            "Ingress {} must have the same {}",
                            winner.reading.name(),
                            key.field()
                        ),
                        (None, Some(chosen)) if chosen.reading.name() != reading.name() => {
                            format!("Ingress {} is an older canary", chosen.reading.name())
                        }
                        (None, _) => continue,
                    }
                }
            };
            let why = format!("the canary gets no requests, because {why}");
            self.conflict(rule.path.text(), &why);
        }
    }

    fn target(&mut self, backend: &Backend, speech: &Speech) -> Target {
        Target {
            upstream: backend.add_to(self.part, speech),
            weight: 1,
            filters: None,
        }
    }

    fn add(&mut self, id: &str, mut route: Route) {
        route.is_metered = self.reading.is_tenants;
        route.guards.take_if(|all| *all == Guards::default());
        let key = keys::route(&source(self.reading.name()), id);
        self.part.add(key, Value::Route(route));
    }

    fn conflict(&mut self, path: &str, why: &str) {
        let host = match self.name.host.as_str() {
            "" => "*",
            host => host,
        };
        self.notices.push(Notice {
            reason: "Conflict",
            message: format!("{host}{path}: {why}"),
        });
    }
}

/// Whether a rule matches only challenges. A pattern's alternative could match any path.
pub(super) fn is_challenge(rule: &Rule) -> bool {
    let rest = rule.path.text().strip_prefix(CHALLENGES);
    rest.is_some_and(|rest| !rest.contains('|'))
}

/// Takes the challenges from `route`. It ranks just above that and its canary's variants.
fn shield(route: &Route, rule: &Rule) -> Route {
    let length = u32::try_from(pattern_length(rule)).expect("a path is short");
    let pattern = format!("{}/.*", CHALLENGES.replace('.', "[.]"));
    Route {
        origin: route.origin.clone(),
        attachments: route.attachments.clone(),
        matches: vec![Match {
            path: Some(r#match::Path::Pattern(pattern)),
            pattern_length: length.max(route.matches[0].pattern_length) + 1,
            ..Match::default()
        }],
        created: route.created,
        status: NOT_FOUND,
        ..Route::default()
    }
}

/// The length by which a rule's pattern ranks. nginx takes the first `location` with a pattern before all prefixes.
fn pattern_length(rule: &Rule) -> usize {
    const ABOVE_ALL_PATHS: usize = 1 << 24;
    match (&rule.path, rule.rank) {
        (Path::Pattern(_), Rank::Location) => ABOVE_ALL_PATHS,
        (path, _) => path.written_length(),
    }
}

pub(super) fn path_match(path: Path) -> r#match::Path {
    match path {
        Path::Exact(text) => r#match::Path::Exact(text),
        Path::Prefix(text) => r#match::Path::Prefix(text),
        Path::TextPrefix(text) => r#match::Path::TextPrefix(text),
        Path::Pattern(text) => r#match::Path::Pattern(ingress::at_start(&text)),
    }
}

fn matching(rule: &Rule) -> Match {
    let (path, length) = match rule.path.clone() {
        Path::Pattern(text) if matches!(rule.action, Action::Block) => {
            let pattern = ingress::at_start(&extent::start(&text));
            (r#match::Path::Pattern(pattern), text.len())
        }
        Path::Exact(text) if rule.rank == Rank::Slash => {
            // The root has the length 1, and must lose.
            let length = text.len().saturating_sub(1).max(2);
            (r#match::Path::Exact(text), length)
        }
        path @ Path::Pattern(_) => (path_match(path), pattern_length(rule)),
        path @ (Path::Exact(_) | Path::Prefix(_) | Path::TextPrefix(_)) => (path_match(path), 0),
    };
    Match {
        path: Some(path),
        pattern_length: u32::try_from(length).expect("a pattern is short"),
        ..rule.conditions.as_deref().cloned().unwrap_or_default()
    }
}
