//! Listeners, sites, routes and challenges, as requests look them up.

use std::{collections::HashSet, mem, net::IpAddr, sync::Arc};

use fairlead_proto_proxy::{self as proto, Fault, SiteMode, Traffic, Update, item::Value};
use http::{HeaderMap, Method};
use imbl::OrdMap;
use prost::Message as _;

use crate::{
    Counters, Few, Map, Networks, Refusal, Request, Route,
    effort::Effort,
    index::{Index, Outline},
    names::Names,
    path,
    rule::{Matched, Rule},
    sources::Sources,
};

/// The state that requests are routed by. It leaves upstreams and certificates to its user.
///
/// A clone takes constant time, and later changes do not affect it.
#[derive(Clone, Default)]
pub struct Table {
    settings: Arc<Settings>,
    listeners: Map<Arc<str>, Arc<Listener>>,
    sites: Map<Arc<str>, Arc<Site>>,
    /// By the listener's key. If sites share a name, the lowest key is first and serves it.
    sites_by_name: Names<Few<Arc<Site>>>,
    routes: Map<Arc<str>, Arc<Route>>,
    index: Index,
    /// The sites whose routes have changed in the running [`Table::apply`].
    touched_sites: HashSet<Arc<str>>,
    challenges: Map<Arc<str>, Arc<Challenge>>,
    faults: OrdMap<Arc<str>, String>,
}

/// A port that clients connect to.
#[derive(Debug)]
pub struct Listener {
    /// Its item's key.
    pub key: Arc<str>,
    /// Its item.
    pub spec: proto::Listener,
    sources: Option<Sources>,
}

/// A host name of a listener.
#[derive(Debug)]
pub struct Site {
    /// Its item's key.
    pub key: Arc<str>,
    /// Its item.
    pub spec: proto::Site,
    pub(crate) outline: Option<Outline>,
}

/// The route of a request.
#[derive(Clone, Copy)]
pub struct Found<'a> {
    /// The route.
    pub route: &'a Arc<Route>,
    /// The match that held. A listener's fallback has none.
    pub(crate) rule: Option<&'a Rule>,
}

#[derive(Default)]
struct Settings {
    key: Option<Arc<str>>,
    spec: proto::Settings,
    trusted: Networks,
    nodes: Networks,
}

struct Challenge {
    /// Its key, or empty for any.
    listener: String,
    hostname: String,
    token: String,
    key_authorization: String,
}

impl Table {
    /// Changes the table, in a time that depends only on the size of `update`. A route keeps its counters while its
    /// key stays.
    pub fn apply(&mut self, update: &Update) {
        if update.whole {
            let kept: HashSet<&str> = update.items.iter().map(|item| &*item.key).collect();
            let gone = self.keys().filter(|key| !kept.contains(&***key));
            for key in gone.cloned().collect::<Vec<_>>() {
                self.remove(&key);
            }
        }
        for key in &update.removed {
            self.remove(key);
        }
        for item in &update.items {
            self.put(&item.key, item.value.as_ref());
        }
        self.renew_outlines();
    }

    /// The settings as they were sent: a 0 stands for the default.
    pub fn settings(&self) -> &proto::Settings {
        &self.settings.spec
    }

    /// The peers whose statements about their clients are believed.
    pub fn trusted_networks(&self) -> &Networks {
        &self.settings.trusted
    }

    /// Whether `peer` may connect to `listener`. A node or a trusted peer always may, because it stands for other clients.
    pub fn admits(&self, listener: &Listener, peer: IpAddr) -> bool {
        listener.sources.as_ref().is_none_or(|sources| {
            sources.admit(peer)
                || self.settings.nodes.contains(peer)
                || self.settings.trusted.contains(peer)
        })
    }

    /// All listeners, in no order.
    pub fn listeners(&self) -> impl Iterator<Item = &Arc<Listener>> {
        self.listeners.values()
    }

    /// The listener with this key.
    pub fn listener(&self, key: &str) -> Option<&Arc<Listener>> {
        self.listeners.get(key)
    }

    /// The site that `name` belongs to. `name` is in lower case, and empty if the client gave none.
    pub fn site(&self, listener: &Listener, name: &str) -> Option<&Arc<Site>> {
        let single_label = listener.spec.single_label_wildcards;
        let mut sites = self
            .sites_by_name
            .covering(&listener.key, name, single_label);
        sites.next()?.first()
    }

    /// The site of a request for `host`, on a connection that began with the TLS server name `server_name`.
    ///
    /// # Errors
    /// The request needs another connection.
    pub fn site_of_request(
        &self,
        listener: &Listener,
        server_name: &str,
        host: &str,
    ) -> Result<Option<&Arc<Site>>, Refusal> {
        let site = self.site(listener, host);
        if site.is_some_and(|site| site.spec.mode() != SiteMode::Http) {
            return Err(Refusal::Misdirected);
        }
        if let Some(site) = site
            && listener.spec.tls
            && server_name != host
        {
            let greeted = self.site(listener, server_name);
            let is_other = greeted.is_none_or(|greeted| !Arc::ptr_eq(greeted, site));
            let is_isolated = listener.spec.isolates_sites
                || site.needs_own_handshake()
                || greeted.is_some_and(|greeted| greeted.needs_own_handshake());
            if is_other && is_isolated {
                return Err(Refusal::Misdirected);
            }
        }
        // Such a handshake admits clients that must reach no pod, not even the listener's fallback.
        if site.is_none()
            && let Some(greeted) = self.site(listener, server_name)
            && let Some(asked) = &greeted.spec.client_authentication
            && !asked.error_page.is_empty()
        {
            return Err(Refusal::Misdirected);
        }
        Ok(site)
    }

    /// The route for `request` among those of `site`, or else the listener's fallback.
    ///
    /// # Errors
    /// There is none, a pod could take the request for one that another route protects, or a tenant's routes take too long.
    pub fn find(
        &self,
        listener: &Listener,
        site: Option<&Site>,
        request: &Request<'_>,
    ) -> Result<Found<'_>, Refusal> {
        let effort = &mut Effort::default();
        let found = self.best(listener, site, request, effort)?;
        let found = found.ok_or(Refusal::NoRoute)?;
        for path in path::lenient_readings(request.path) {
            let reading = &Request {
                path: &path,
                ..*request
            };
            let other = self.best(listener, site, reading, effort)?;
            if other.is_some_and(|other| other.route.is_closed_to_clients_of(found.route))
                || found
                    .rule
                    .is_some_and(|rule| rule.excludes(reading, effort))
            {
                return Err(Refusal::AmbiguousPath);
            }
        }
        if effort.has_doubt {
            effort.favours_guards = true;
            let readings = path::lenient_readings(request.path);
            for path in readings.iter().map(String::as_str).chain([request.path]) {
                let reading = &Request { path, ..*request };
                let other = self.best(listener, site, reading, effort)?;
                effort.is_generous = false;
                if other.is_some_and(|other| other.route.is_closed_to_clients_of(found.route))
                    || (found.rule).is_some_and(|rule| rule.excludes(reading, effort))
                {
                    return Err(Refusal::AmbiguousField);
                }
            }
        }
        Ok(found)
    }

    /// The path that the pod of `route` gets, unless it is rewritten: the normalised one, or the one that was `sent`.
    #[inline]
    pub fn path_for_pod<'r>(
        &self,
        (listener, site): (&Listener, Option<&Site>),
        route: &Route,
        request: &Request<'r>,
        sent: &'r str,
    ) -> &'r str {
        let is_harmless = |path: &str| {
            let other = self.best(
                listener,
                site,
                &Request { path, ..*request },
                &mut Effort::default(),
            );
            other.is_ok_and(|other| {
                other.is_none_or(|one| !one.route.is_closed_to_clients_of(route))
            })
        };
        // A parser of URLs takes what follows two leading slashes for a host.
        let behind_host = || {
            let rest = sent.strip_prefix("//")?.trim_start_matches('/');
            path::normalise(rest.find('/').map_or("/", |at| &rest[at..])).ok()
        };
        let keeps = route.filters.as_ref().is_some_and(|all| all.keeps_path)
            && request.path != sent
            && path::unmerged_readings(sent)
                .is_some_and(|all| all.iter().all(|one| is_harmless(one)))
            && behind_host().is_none_or(|path| {
                is_harmless(&path)
                    && path::lenient_readings(&path)
                        .iter()
                        .all(|one| is_harmless(one))
            });
        if keeps { sent } else { request.path }
    }

    /// The route for a connection to a site that is not HTTP.
    pub fn stream_route(
        &self,
        listener: &Listener,
        site: &Site,
        server_name: &str,
    ) -> Option<&Arc<Route>> {
        let request = Request {
            method: &Method::CONNECT,
            authority: server_name,
            host: server_name,
            path: "/",
            query: None,
            headers: &HeaderMap::new(),
        };
        // Such routes have neither patterns nor conditions.
        let effort = &mut Effort::default();
        Some(self.best_of_site(listener, site, &request, effort)?.0)
    }

    /// The response, if `request` asks for a pending HTTP-01 challenge (RFC 8555 §8.3).
    pub fn challenge(&self, listener: &Listener, request: &Request<'_>) -> Option<&str> {
        let token = request.path.strip_prefix("/.well-known/acme-challenge/")?;
        let mut pending = self.challenges.values();
        let challenge = pending.find(|c| {
            let is_here = c.listener.is_empty() || *c.listener == *listener.key;
            is_here && c.token == token && c.hostname == request.host
        })?;
        Some(&challenge.key_authorization)
    }

    /// The items that are unusable in whole or in part, by key.
    pub fn faults(&self) -> impl Iterator<Item = Fault> {
        self.faults.iter().map(|(key, reason)| Fault {
            key: key.to_string(),
            reason: reason.clone(),
        })
    }

    /// The routes' counts and their bounds. The other fields are empty.
    pub fn traffic(&self) -> Traffic {
        let routes = self.routes.values();
        Traffic {
            routes: routes.filter_map(|r| r.counters.read(&r.key)).collect(),
            duration_bounds: Counters::BOUNDS_US.to_vec(),
            ..Traffic::default()
        }
    }

    fn best(
        &self,
        listener: &Listener,
        site: Option<&Site>,
        request: &Request<'_>,
        effort: &mut Effort,
    ) -> Result<Option<Found<'_>>, Refusal> {
        let matched = site.and_then(|site| self.best_of_site(listener, site, request, effort));
        // An untried rule may guard the request against the one that has matched.
        if effort.is_exhausted() {
            return Err(Refusal::LongSearch);
        }
        let (route, rule) = match matched {
            Some((route, rule)) => (Some(route), Some(rule)),
            None => (self.routes.get(&*listener.spec.fallback), None),
        };
        Ok(route.map(|route| Found { route, rule }))
    }

    fn best_of_site(
        &self,
        listener: &Listener,
        site: &Site,
        request: &Request<'_>,
        effort: &mut Effort,
    ) -> Option<(&Arc<Route>, &Rule)> {
        let single_label = listener.spec.single_label_wildcards;
        (self.index).find(
            &site.key,
            site.outline.as_ref(),
            single_label,
            request,
            effort,
        )
    }

    fn keys(&self) -> impl Iterator<Item = &Arc<str>> {
        (self.settings.key.iter())
            .chain(self.listeners.keys())
            .chain(self.sites.keys())
            .chain(self.routes.keys())
            .chain(self.challenges.keys())
    }

    fn put(&mut self, key: &str, value: Option<&Value>) {
        match value {
            Some(Value::Route(spec)) => self.put_route(key, spec),
            Some(Value::Settings(spec)) => self.put_settings(key.into(), spec),
            Some(Value::Site(spec)) => self.put_site(key.into(), spec.clone()),
            Some(Value::Listener(spec)) => self.put_listener(key.into(), spec.clone()),
            Some(Value::Challenge(spec)) if !spec.token.is_empty() => {
                let challenge = Challenge {
                    listener: spec.listener.clone(),
                    hostname: spec.hostname.to_ascii_lowercase(),
                    token: spec.token.clone(),
                    key_authorization: spec.key_authorization.clone(),
                };
                self.challenges.insert(key.into(), Arc::new(challenge));
            }
            Some(Value::Challenge(_)) | None => self.remove(key),
            Some(Value::Upstream(_) | Value::Certificate(_)) => {}
        }
    }

    fn put_settings(&mut self, key: Arc<str>, spec: &proto::Settings) {
        self.faults.remove(&key);
        let trusted = Networks::new(&spec.trusted_networks).unwrap_or_else(|unusable| {
            let reason = format!("no peer is trusted: {unusable}");
            self.faults.insert(key.clone(), reason);
            Networks::default()
        });
        let nodes = Networks::new(&spec.node_addresses).unwrap_or_else(|unusable| {
            let reason = format!("no peer counts as a node: {unusable}");
            self.faults.insert(key.clone(), reason);
            Networks::default()
        });
        let (key, spec) = (Some(key), spec.clone());
        self.settings = Arc::new(Settings {
            key,
            spec,
            trusted,
            nodes,
        });
    }

    fn put_listener(&mut self, key: Arc<str>, spec: proto::Listener) {
        self.faults.remove(&key);
        let sources = spec.sources.as_ref().map(|sources| {
            Sources::new(sources).unwrap_or_else(|unusable| {
                let reason = format!("no client is admitted: {unusable}");
                self.faults.insert(key.clone(), reason);
                Sources::nobody()
            })
        });
        self.listeners
            .insert(key.clone(), Arc::new(Listener { key, spec, sources }));
    }

    fn put_site(&mut self, key: Arc<str>, spec: proto::Site) {
        if self.sites.get(&key).is_none_or(|old| old.spec != spec) {
            self.replace_site(key, spec);
        }
    }

    fn replace_site(&mut self, key: Arc<str>, spec: proto::Site) {
        self.remove(&key);
        let outline = self.index.outline(&key);
        let site = Arc::new(Site { key, spec, outline });
        let (listener, name) = (&site.spec.listener, &site.spec.hostname);
        let namesakes = self.sites_by_name.get_or_insert(listener, name, Few::new);
        let at = namesakes.partition_point(|other| other.key < site.key);
        namesakes.insert(at, site.clone());
        self.sites.insert(site.key.clone(), site);
    }

    fn put_route(&mut self, key: &str, spec: &proto::Route) {
        let encoded = spec.encode_to_vec();
        let counters = match self.routes.get(key) {
            Some(old) if *old.encoded == *encoded => return,
            Some(old) => old.counters.clone(),
            None => Arc::default(),
        };
        self.remove(key);
        let (route, faults) = Route::new(key.into(), spec, encoded.into(), counters);
        if let Some(fault) = faults.first() {
            self.faults.insert(route.key.clone(), fault.to_string());
        }
        let route = Arc::new(route);
        self.index.insert(&route);
        self.touch_sites(&route);
        self.routes.insert(route.key.clone(), route);
    }

    /// Call it after `route` has entered or left the index.
    fn touch_sites(&mut self, route: &Route) {
        let sites = (route.site_hosts.iter()).filter_map(|(key, _)| self.sites.get(key.as_str()));
        (self.touched_sites).extend(sites.map(|site| site.key.clone()));
    }

    /// It runs once for an update, because it copies a site with all its authorities.
    fn renew_outlines(&mut self) {
        for key in mem::take(&mut self.touched_sites) {
            if let Some(site) = self.sites.get(&key)
                && site.outline != self.index.outline(&key)
            {
                self.replace_site(key, site.spec.clone());
            }
        }
    }

    fn remove(&mut self, key: &str) {
        self.faults.remove(key);
        if let Some(route) = self.routes.remove(key) {
            self.index.remove(&route);
            self.touch_sites(&route);
        } else if let Some(site) = self.sites.remove(key) {
            let (listener, name) = (&site.spec.listener, &site.spec.hostname);
            let namesakes = self.sites_by_name.get_mut(listener, name);
            let namesakes = namesakes.expect("every site is listed under its name");
            namesakes.retain(|other| other.key != site.key);
            if namesakes.is_empty() {
                self.sites_by_name.remove(listener, name);
            }
        } else if self.settings.key.as_deref() == Some(key) {
            self.settings = Arc::default();
        } else {
            self.listeners.remove(key);
            self.challenges.remove(key);
        }
    }

    #[cfg(test)]
    pub(crate) fn index(&self) -> &Index {
        &self.index
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.keys().next().is_none()
            && self.index.is_empty()
            && self.sites_by_name.is_empty()
            && self.faults.is_empty()
    }
}

impl<'a> Found<'a> {
    /// How the request's path has matched.
    pub fn matched(self) -> Matched<'a> {
        Matched(self.rule.map(|rule| &rule.path))
    }
}

impl Listener {
    /// The port in clients' URLs.
    pub fn public_port(&self) -> u16 {
        u16::try_from(self.spec.public_port).unwrap_or(u16::MAX)
    }
}

impl Site {
    fn needs_own_handshake(&self) -> bool {
        self.spec.client_authentication.is_some() || self.spec.mode() != SiteMode::Http
    }
}
