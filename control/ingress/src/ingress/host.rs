//! One host of a class: the Ingresses that name it, and who wins where they disagree.

use std::{collections::BTreeMap, sync::Arc};

use fairlead_api::ingress::{Key, Path, Snippet};
use fairlead_objects::ObjectName;
use fairlead_proto_proxy::{
    Attachment, ClientAuthentication, Filters, Item, Origin, Redirect, Route, Site, SiteMode,
    item::Value,
};

use super::{
    class::{HTTP, HTTPS},
    extent,
    lookup::Certificates,
    reading::{Age, Rank, Reading, Rule},
    routes::is_challenge,
};
use crate::{IngressServiceName, Source, draft::Held, keys, part::Part};

#[derive(Clone, Eq, Hash, PartialEq)]
pub(super) struct HostName {
    pub(super) class: String,
    /// Empty for the rules without a host.
    pub(super) host: String,
}

#[derive(Default)]
pub(super) struct Host {
    /// The canaries that name it, with or without a path.
    canaries: usize,
    /// Its Ingresses but the canaries, in the order in which they have claimed it.
    members: BTreeMap<Age, Arc<Reading>>,
    paths: BTreeMap<Path, Claims>,
    pub(super) terms: Terms,
    pub(super) held: Held,
}

/// The rules for one path, the winner first. The number is a rule's index among its Ingress's rules for the host.
type Claims = BTreeMap<(Rank, Age, usize), Arc<Reading>>;

/// The settings for all Ingresses of a host, each with the Ingress that decided it.
#[derive(Default, PartialEq)]
pub(super) struct Terms {
    /// The namespace of the first claim.
    pub(super) owner: String,
    /// The Secrets.
    pub(super) certificates: Option<(ObjectName, Vec<ObjectName>)>,
    pub(super) clients: Option<(ObjectName, ClientAuthentication)>,
    pub(super) passthrough: Option<ObjectName>,
    /// By namespace: its oldest Ingress whose `server-snippet` is not honoured.
    closers: BTreeMap<String, ObjectName>,
    /// By namespace: its Ingress that asks for client certificates, if the host does not check those.
    unchecked: BTreeMap<String, ObjectName>,
    /// By namespace: its only Ingress, if the `server-snippet` of that changes paths. nginx would move requests between
    /// it and the others that heed the snippet, so those are not served.
    rewriters: BTreeMap<String, ObjectName>,
    /// By namespace: its oldest `server-snippet` with an effect on routes.
    snippets: BTreeMap<String, Arc<Snippet>>,
}

/// A rule, with its Ingress.
#[derive(Clone, Copy)]
pub(super) struct Claim<'a> {
    pub(super) reading: &'a Reading,
    pub(super) rule: &'a Rule,
}

impl HostName {
    pub(super) fn new(class: &str, host: &str) -> Self {
        Self {
            class: class.to_owned(),
            host: host.to_owned(),
        }
    }

    /// Attaches a route to the host's site at `port`.
    pub(super) fn attachment(&self, port: u16) -> Attachment {
        Attachment {
            site: keys::site(&self.ingress_service(), port, &self.host),
            hostnames: Vec::new(),
        }
    }

    fn ingress_service(&self) -> IngressServiceName {
        IngressServiceName::Class(self.class.clone())
    }
}

impl Terms {
    /// Whether the host admits the same clients as `asked`. The error page decides nothing about who is served, so the
    /// Ingresses of a host may differ in it.
    pub(super) fn checks(&self, asked: &ClientAuthentication) -> bool {
        self.clients.as_ref().is_some_and(|(_, settled)| {
            let with_settled_page = || ClientAuthentication {
                error_page: settled.error_page.clone(),
                ..asked.clone()
            };
            asked == settled || with_settled_page() == *settled
        })
    }

    /// The Ingress because of which plain HTTP must not reach a backend.
    pub(super) fn insists_on_tls(&self) -> Option<&ObjectName> {
        let required = self.clients.as_ref().filter(|(_, check)| !check.optional);
        self.passthrough.as_ref().or(required.map(|(name, _)| name))
    }
}

impl Host {
    pub(super) fn enter(&mut self, name: &str, reading: &Arc<Reading>) {
        let age = reading.age_of_rules(name);
        if reading.is_canary() {
            self.canaries += 1;
        } else {
            self.members
                .insert(reading.age_at(name), Arc::clone(reading));
        }
        for (index, rule) in reading.hosts[name].rules.iter().enumerate() {
            let claims = self.paths.entry(rule.path.clone()).or_default();
            claims.insert((rule.rank, age.clone(), index), Arc::clone(reading));
        }
    }

    pub(super) fn withdraw(&mut self, name: &str, reading: &Reading) {
        let age = reading.age_of_rules(name);
        self.members.remove(&reading.age_at(name));
        self.canaries -= usize::from(reading.is_canary());
        for (index, rule) in reading.hosts[name].rules.iter().enumerate() {
            let claims = self.paths.get_mut(&rule.path).expect("it was entered");
            claims.remove(&(rule.rank, age.clone(), index));
            if claims.is_empty() {
                self.paths.remove(&rule.path);
            }
        }
    }

    pub(super) fn needs_sites(&self) -> bool {
        self.members.values().any(|reading| !reading.is_removed)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.canaries == 0
    }

    /// The Ingresses that have a rule for `path`.
    pub(super) fn claimants<'a>(
        &'a self,
        path: &Path,
    ) -> impl Iterator<Item = &'a ObjectName> + use<'a> {
        let claims = self.paths.get(path).into_iter().flatten();
        claims.map(|(_, reading)| reading.name())
    }

    /// All its Ingresses, some of them more than once.
    pub(super) fn claimants_of_any_path(&self) -> impl Iterator<Item = &ObjectName> {
        let of_paths = self.paths.values().flat_map(BTreeMap::values);
        let all = self.members.values().chain(of_paths);
        all.map(|reading| reading.name())
    }

    /// Whether the host belongs to another namespace. The rules without a host belong to nobody.
    pub(super) fn is_guest(&self, name: &str, reading: &Reading) -> bool {
        !name.is_empty() && reading.name().namespace != self.terms.owner
    }

    /// The Ingress because of whose `server-snippet` this one must not be served.
    pub(super) fn closer(&self, name: &str, reading: &Reading) -> Option<&ObjectName> {
        self.heeded(name, reading).find_map(|namespace| {
            let rewriter = self.terms.rewriters.get(namespace);
            let other = rewriter.filter(|one| *one != reading.name() && !reading.is_canary());
            self.terms.closers.get(namespace).or(other)
        })
    }

    /// The Ingress because of whose check of client certificates this one must not be served.
    pub(super) fn unchecked(&self, name: &str, reading: &Reading) -> Option<&ObjectName> {
        let mut namespaces = self.heeded(name, reading);
        namespaces.find_map(|namespace| self.terms.unchecked.get(namespace))
    }

    /// Whether the `server-snippet` of `ingress` changes paths.
    pub(super) fn is_rewriter(&self, ingress: &ObjectName) -> bool {
        self.terms.rewriters.get(&ingress.namespace) == Some(ingress)
    }

    /// The host's `server-snippet` for the routes of an Ingress, and that Ingress's own.
    pub(super) fn snippets<'a>(&'a self, name: &str, reading: &'a Reading) -> Vec<&'a Snippet> {
        let of_host = self
            .heeded(name, reading)
            .find_map(|namespace| self.terms.snippets.get(namespace));
        let own = reading
            .options
            .snippet(Key::ServerSnippet)
            .filter(|own| Some(*own) != of_host);
        of_host.into_iter().chain(own).map(Arc::as_ref).collect()
    }

    /// The namespaces whose snippets and guards hold for an Ingress: its own, and the owner's. A guest can so stop no other namespace.
    fn heeded<'a>(
        &'a self,
        name: &str,
        reading: &'a Reading,
    ) -> impl Iterator<Item = &'a String> + use<'a> {
        let owner = self.is_guest(name, reading).then_some(&self.terms.owner);
        owner.into_iter().chain([&reading.name().namespace])
    }

    /// Whether a guest asks for ACME challenges, with which it could get the host's certificate.
    pub(super) fn is_trespass(&self, name: &str, reading: &Reading, path: &Path) -> bool {
        self.is_guest(name, reading) && extent::is_within_challenges(path)
    }

    /// The rule that gets the requests for `path`.
    pub(super) fn winner<'a>(&'a self, name: &str, path: &Path) -> Option<Claim<'a>> {
        let mut claims = self.paths.get(path)?.iter();
        let ((rank, _, index), reading) =
            claims.find(|(_, reading)| !self.is_trespass(name, reading, path))?;
        let rule = &reading.hosts[name].rules[*index];
        (*rank < Rank::Route).then_some(Claim { reading, rule })
    }

    /// The canary that takes a share from `winner`: the oldest that may.
    pub(super) fn canary<'a>(&'a self, name: &str, winner: Claim<'_>) -> Option<Claim<'a>> {
        let first = (Rank::Canary, (i64::MIN, ObjectName::default()), 0);
        let mut canaries = self.paths.get(&winner.rule.path)?.range(first..);
        canaries.find_map(|((_, _, index), reading)| {
            let may = !reading.is_refused
                && reading.has_capacity_in(winner.reading)
                && reading.name().namespace == winner.reading.name().namespace
                && (reading.options.guard_missing_in(&winner.reading.options)).is_none();
            let rule = &reading.hosts[name].rules[*index];
            may.then_some(Claim { reading, rule })
        })
    }

    /// Decides the terms anew, and returns whether they changed.
    ///
    /// Only the owner's namespace can ask for client certificates, and only the oldest Ingress for a passthrough. A
    /// newcomer could otherwise lock the clients of the others out.
    pub(super) fn settle(&mut self, name: &str) -> bool {
        let mut terms = Terms::default();
        if let Some(oldest) = self.members.values().next() {
            terms.owner.clone_from(&oldest.name().namespace);
            terms.passthrough = oldest.passthrough(name).map(|_| oldest.name().clone());
            let is_foreign = |reading: &Reading| reading.name().namespace != terms.owner;
            let offers = self.members.values().filter_map(|reading| {
                let secrets = reading.hosts[name].certificates.as_ref()?;
                Some((reading, secrets))
            });
            let certificates = offers
                .min_by_key(|(reading, secrets)| {
                    let is_unlisted = reading.hosts[name].is_unlisted;
                    (is_unlisted, is_foreign(reading), secrets.is_empty())
                })
                .map(|(reading, secrets)| (reading.name().clone(), secrets.clone()));
            terms.certificates = certificates;
        }
        if terms.passthrough.is_none() {
            self.settle_clients(name, &mut terms);
        }
        let mut counts = BTreeMap::<&str, usize>::new();
        for reading in self.members.values() {
            let serves = !reading.hosts[name].rules.iter().all(is_challenge);
            *counts.entry(&reading.name().namespace).or_default() += usize::from(serves);
        }
        for reading in self.members.values().rev() {
            let (ingress, snippet) = (reading.name(), reading.options.snippet(Key::ServerSnippet));
            let changes_paths =
                !reading.closes_hosts && snippet.is_some_and(|one| one.changes_paths());
            if changes_paths {
                terms
                    .rewriters
                    .insert(ingress.namespace.clone(), ingress.clone());
            }
            if reading.closes_hosts || (changes_paths && counts[ingress.namespace.as_str()] > 1) {
                terms
                    .closers
                    .insert(ingress.namespace.clone(), ingress.clone());
            } else if let Some(snippet) =
                snippet.filter(|one| one.response_headers.len() + one.rewrites.len() > 0)
            {
                terms
                    .snippets
                    .insert(ingress.namespace.clone(), Arc::clone(snippet));
            }
        }
        let has_changed = terms != self.terms;
        self.terms = terms;
        has_changed
    }

    /// Each namespace's oldest Ingress that restricts clients speaks for it. If the host cannot check what that one asks
    /// for, the namespace's paths close, and with the owner's all others.
    fn settle_clients(&self, name: &str, terms: &mut Terms) {
        let members = || self.members.values();
        let restricting = members().filter(|reading| reading.restricts_clients());
        // Such an Ingress names no authority, so any other check satisfies it.
        let vague = members().filter(|reading| reading.options.is_on(Key::AuthTlsVerify));
        let mut speakers = BTreeMap::new();
        for reading in restricting.chain(vague) {
            speakers.entry(&reading.name().namespace).or_insert(reading);
        }
        let owners = speakers.get(&terms.owner).filter(|_| !name.is_empty());
        terms.clients = owners.and_then(|one| Some((one.name().clone(), one.clients.clone()?)));
        for (namespace, reading) in speakers {
            if !reading
                .clients
                .as_ref()
                .is_some_and(|own| terms.checks(own))
            {
                terms
                    .unchecked
                    .insert(namespace.clone(), reading.name().clone());
            }
        }
    }

    /// Its two sites, and what they refer to.
    pub(super) fn sites(
        &self,
        name: &HostName,
        default: Option<&Arc<Item>>,
        certificates: &Certificates,
    ) -> Part {
        let (ingress_service, mut part) = (name.ingress_service(), Part::default());
        let site = |port| Site {
            listener: keys::listener(&ingress_service, port),
            hostname: name.host.clone(),
            ..Site::default()
        };
        let mut secure = site(HTTPS);
        if self.terms.passthrough.is_some() {
            secure.set_mode(SiteMode::Passthrough);
        } else {
            let secrets = self.terms.certificates.iter().flat_map(|(_, all)| all);
            let own = secrets.filter_map(|secret| certificates[secret].as_ref().ok());
            for item in default.into_iter().chain(own) {
                secure.certificates.push(part.add_item(Arc::clone(item)));
            }
            secure.client_authentication = self.terms.clients.clone().map(|(_, check)| check);
        }
        for (port, site) in [(HTTP, site(HTTP)), (HTTPS, secure)] {
            part.add(
                keys::site(&ingress_service, port, &name.host),
                Value::Site(site),
            );
        }
        if let Some(ingress) = self.terms.insists_on_tls() {
            let source = Source {
                kind: "IngressClass",
                name: ObjectName::cluster(&name.class),
            };
            let route = Value::Route(redirect_to_tls(name, ingress));
            part.add(keys::route(&source, &name.host), route);
        }
        part
    }
}

/// `Guards::https_port` would not do: it believes a trusted peer that has ended TLS itself.
fn redirect_to_tls(name: &HostName, ingress: &ObjectName) -> Route {
    let redirect = Redirect {
        status: 308,
        scheme: "https".to_owned(),
        ..Redirect::default()
    };
    Route {
        origin: Some(origin(ingress, name.host.clone())),
        attachments: vec![name.attachment(HTTP)],
        filters: Some(Filters {
            redirect: Some(redirect),
            ..Filters::default()
        }),
        ..Route::default()
    }
}

pub(super) fn origin(ingress: &ObjectName, rule: String) -> Origin {
    Origin {
        kind: "Ingress".to_owned(),
        namespace: ingress.namespace.clone(),
        name: ingress.name.clone(),
        rule,
    }
}
