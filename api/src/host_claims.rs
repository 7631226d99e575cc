//! Which namespace has claimed a host first.
//!
//! An Ingress claims its hosts at its creation. If another namespace already has a claim that overlaps, the API server
//! records in the Ingress when the claim was made, and whether the writer was allowed to share the host. Admission and
//! the compiler both decide by a [`Register`] of these claims.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::Ingress;
use serde::{Deserialize, Serialize};

use crate::{
    host_grant,
    host_rights::{HostRights, Right},
    ingress::{Key, Options},
};

/// The annotation of an Ingress that holds its recorded [`Claim`]s, as JSON by host. Only the API server writes it.
pub const ANNOTATION: &str = "fairlead.io/host-claims";

/// One Ingress's claim to one host.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Claim {
    /// Seconds since 1970.
    pub since: i64,
    /// Whether it holds beside the earlier claims of other namespaces.
    pub shared: bool,
}

/// The claims of one Ingress, by host. The rules without a host have the empty one.
pub type Claims = BTreeMap<String, Claim>;

/// The hosts that an Ingress asks for, each with a field that names it. A canary asks for none, because it only takes
/// a share within its own namespace.
pub fn hosts(ingress: &Ingress) -> BTreeMap<String, String> {
    let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
    let (options, _) = Options::read(namespace, ingress);
    let mut hosts = BTreeMap::new();
    let Some(spec) = ingress
        .spec
        .as_ref()
        .filter(|_| !options.is_on(Key::Canary))
    else {
        return hosts;
    };
    for (at, rule) in spec.rules.iter().flatten().enumerate() {
        let host = hosts.entry(rule.host.clone().unwrap_or_default());
        host.or_insert_with(|| format!("spec.rules[{at}].host"));
    }
    if hosts.is_empty() && spec.default_backend.is_some() {
        hosts.insert(String::new(), "spec.defaultBackend".to_owned());
    }
    let mut further = Vec::new();
    if options.is_on(Key::WwwRedirect) {
        let twins = hosts.keys().filter_map(|host| www_twin(host));
        further.extend(twins.map(|twin| (twin, Key::WwwRedirect)));
    }
    if hosts.keys().any(|host| !host.is_empty()) {
        let aliases = options.list(Key::ServerAlias).unwrap_or_default().iter();
        further.extend(aliases.map(|alias| (alias.clone(), Key::ServerAlias)));
    }
    for (host, key) in further {
        hosts.entry(host).or_insert_with(|| key.field());
    }
    hosts
}

/// The name with `www.`, or without it if it has that. A wildcard and the empty host have none.
pub fn www_twin(host: &str) -> Option<String> {
    match host.strip_prefix("www.") {
        Some(bare) => Some(bare.to_owned()),
        None => (!host.is_empty() && !host.starts_with('*')).then(|| format!("www.{host}")),
    }
}

/// The claims in an Ingress's [`ANNOTATION`].
pub fn recorded(ingress: &Ingress) -> Claims {
    let annotations = ingress.metadata.annotations.as_ref();
    let text = annotations.and_then(|all| all.get(ANNOTATION));
    let claims = text.and_then(|text| serde_json::from_str(text).ok());
    claims.unwrap_or_default()
}

/// All claims of an Ingress.
pub fn of(ingress: &Ingress) -> Claims {
    let created = ingress.metadata.creation_timestamp.as_ref();
    let plain = Claim {
        since: created.map_or(0, |time| time.0.as_second()),
        shared: false,
    };
    let recorded = recorded(ingress);
    let claims = hosts(ingress).into_keys().map(|host| {
        let claim = recorded.get(&host).copied().unwrap_or(plain);
        (host, claim)
    });
    claims.collect()
}

/// The domain of the wildcard that stands for `host`, or of `host` if that is a wildcard.
pub fn domain(host: &str) -> &str {
    host.split_once('.').map_or("", |(_, domain)| domain)
}

/// The claims to one host, by namespace and by the Ingress's name.
type Holders = BTreeMap<String, BTreeMap<String, Claim>>;

/// The claims of the Ingresses of one class, by [`domain`] and by host.
#[derive(Default)]
pub struct Register(BTreeMap<String, BTreeMap<String, Holders>>);

/// The earliest claim of another namespace to an overlapping host: its time, the namespace and the host.
type Rival<'a> = (i64, &'a str, &'a str);

impl Register {
    /// Whether it has no claim.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the claims of an Ingress.
    pub fn enter(&mut self, namespace: &str, name: &str, claims: &Claims) {
        for (host, claim) in claims {
            let hosts = self.0.entry(domain(host).to_owned()).or_default();
            let holders = hosts.entry(host.clone()).or_default();
            let own = holders.entry(namespace.to_owned()).or_default();
            own.insert(name.to_owned(), *claim);
        }
    }

    /// Undoes [`enter`](Self::enter).
    pub fn withdraw(&mut self, namespace: &str, name: &str, claims: &Claims) {
        for host in claims.keys() {
            let Some(hosts) = self.0.get_mut(domain(host)) else {
                continue;
            };
            let holders = hosts.entry(host.clone()).or_default();
            let own = holders.entry(namespace.to_owned()).or_default();
            own.remove(name);
            if own.is_empty() {
                holders.remove(namespace);
            }
            if holders.is_empty() {
                hosts.remove(host);
            }
            if hosts.is_empty() {
                self.0.remove(domain(host));
            }
        }
    }

    /// The claimed hosts that have a name in common with `host`. An Ingress's wildcard stands for one label.
    pub fn overlapping(&self, host: &str) -> Vec<&str> {
        let Some(hosts) = self.0.get(domain(host)) else {
            return Vec::new();
        };
        if host.starts_with('*') {
            return hosts.keys().map(String::as_str).collect();
        }
        let names = [host.to_owned(), format!("*.{}", domain(host))];
        let found = names.iter().filter_map(|name| hosts.get_key_value(name));
        found.map(|(name, _)| name.as_str()).collect()
    }

    /// The namespaces that claim exactly `host`, each with its claims by the Ingress's name.
    pub fn holders(&self, host: &str) -> Vec<(&str, &BTreeMap<String, Claim>)> {
        let holders = self.0.get(domain(host)).and_then(|hosts| hosts.get(host));
        let holders = holders.into_iter().flatten();
        holders.map(|(name, all)| (name.as_str(), all)).collect()
    }

    /// Why the claims of `namespace` to `host` do not hold, and what to do. `None` if they hold.
    pub fn obstacle(&self, rights: &HostRights, namespace: &str, host: &str) -> Option<String> {
        match rights.right(namespace, host) {
            Right::Granted => None,
            Right::Denied(why) => Some(why),
            Right::Open if !rights.separates_any() => None,
            Right::Open => {
                let rivals = self.rivals(rights, namespace, host).into_iter();
                let rivals = rivals.filter(|(_, other, _)| rights.are_rivals(namespace, other));
                let first = rivals.min()?;
                (!self.holds_against(first, namespace, host)).then(|| taken(host, first))
            }
        }
    }

    /// Decides on a new claim of `namespace`, and returns what must be recorded of it. `may_write` says whether the
    /// writer may create Ingresses in a namespace. The second value is the [obstacle](Self::obstacle) that the claim
    /// would meet.
    pub fn admit(
        &self,
        rights: &HostRights,
        (namespace, host): (&str, &str),
        now: i64,
        may_write: impl Fn(&str) -> bool,
    ) -> (Option<Claim>, Option<String>) {
        let rivals = self.rivals(rights, namespace, host);
        let closed = rivals.iter().copied();
        let closed = closed.filter(|(_, other, _)| !may_write(other));
        let first = closed.clone().min();
        let shared = first.is_none_or(|first| self.holds_against(first, namespace, host));
        let obstacle = match rights.right(namespace, host) {
            Right::Granted => None,
            Right::Denied(why) => Some(why),
            Right::Open => {
                let apart = closed.filter(|(_, other, _)| rights.are_rivals(namespace, other));
                let first = apart.min();
                let first = first.filter(|first| !self.holds_against(*first, namespace, host));
                first.map(|first| taken(host, first))
            }
        };
        // Times have whole seconds, and the members' clocks differ.
        let (mut since, mut is_contested) = (now, false);
        for one in self.overlapping(host) {
            for (holder, claims) in self.holders(one) {
                is_contested |= holder != namespace;
                let later = claims.values().map(|claim| claim.since.saturating_add(1));
                since = later.fold(since, i64::max);
            }
        }
        let shared = shared && obstacle.is_none() && !rivals.is_empty();
        (is_contested.then_some(Claim { since, shared }), obstacle)
    }

    /// The other namespaces whose claims overlap with `host`, unless a grant denies them.
    fn rivals(&self, rights: &HostRights, namespace: &str, host: &str) -> Vec<Rival<'_>> {
        let mut rivals = Vec::new();
        for one in self.overlapping(host) {
            for (holder, claims) in self.holders(one) {
                if holder != namespace && !matches!(rights.right(holder, one), Right::Denied(_)) {
                    let since = claims.values().map(|claim| claim.since).min();
                    rivals.extend(since.map(|since| (since, holder, one)));
                }
            }
        }
        rivals
    }

    /// Whether `namespace` has a claim to `host` that is shared, or that comes before `rival`.
    fn holds_against(&self, (since, other, _): Rival<'_>, namespace: &str, host: &str) -> bool {
        let holders = self.0.get(domain(host)).and_then(|hosts| hosts.get(host));
        let own = holders.and_then(|holders| holders.get(namespace));
        let mut own = own.into_iter().flat_map(BTreeMap::values);
        own.any(|claim| claim.shared || (claim.since, namespace) < (since, other))
    }
}

fn taken(host: &str, (_, owner, owned): Rival<'_>) -> String {
    let share = format!("have somebody create the Ingress who may do so in {owner} too");
    let grant = format!(
        "{share}, or ask an administrator to grant the host by the annotation {} of the namespaces",
        host_grant::ANNOTATION
    );
    match host {
        "" => format!(
            "the rules without a host belong to the namespace {owner}; name a host, or {share}"
        ),
        _ if host == owned => {
            format!("{host} belongs to the namespace {owner}; use another host, {grant}")
        }
        _ => format!(
            "{host} overlaps with {owned} of the namespace {owner}; use another host, {grant}"
        ),
    }
}
