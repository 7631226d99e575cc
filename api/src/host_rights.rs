//! Which namespace may use which host, as far as the Namespaces' labels and grants decide that.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::{
    host_grant::{self, ANNOTATION, ANY, HostGrant},
    tenancy::{self, SEPARATION, SETTINGS_NAMESPACE, TENANT},
};

/// A namespace whose JSON has none of these texts adds nothing to the [`HostRights`].
pub const KEYS: [&str; 3] = [ANNOTATION, TENANT, SEPARATION];

/// The grants of all namespaces, and which of them are separated.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct HostRights {
    is_strict: bool,
    tenants: BTreeSet<String>,
    /// The namespaces that have each entry.
    grants: BTreeMap<String, BTreeSet<String>>,
    /// For each wildcard with entries below it, the namespaces that have all of those. The empty host is above all entries.
    below: BTreeMap<String, BTreeSet<String>>,
}

/// What the grants say about one namespace and one host.
#[derive(Debug, Eq, PartialEq)]
pub enum Right {
    /// The namespace may use the host, whoever else does.
    Granted,
    /// No grant names the host, so the first claim decides.
    Open,
    /// The namespace must not use the host. The text says why, and what to do.
    Denied(String),
}

impl HostRights {
    /// Reads the metadata of Namespaces.
    pub fn of<'a>(namespaces: impl IntoIterator<Item = &'a ObjectMeta>) -> Self {
        let mut rights = Self::default();
        for metadata in namespaces {
            let name = metadata.name.as_deref().unwrap_or_default();
            let label = |key: &str| metadata.labels.as_ref()?.get(key).map(String::as_str);
            if name == SETTINGS_NAMESPACE {
                rights.is_strict = tenancy::is_separated(None, label(SEPARATION));
            }
            if tenancy::is_tenant(label(TENANT)) {
                rights.tenants.insert(name.to_owned());
            }
            let annotations = metadata.annotations.as_ref();
            if let Some(text) = annotations.and_then(|all| all.get(ANNOTATION)) {
                for entry in HostGrant::of_valid_entries(text).entries() {
                    let holders = rights.grants.entry(entry.clone()).or_default();
                    holders.insert(name.to_owned());
                }
            }
        }
        for (entry, holders) in rights.grants.iter().filter(|(entry, _)| *entry != ANY) {
            for wider in host_grant::wildcards_above(entry).chain([String::new()]) {
                let common = rights.below.entry(wider).or_insert_with(|| holders.clone());
                common.retain(|namespace| holders.contains(namespace));
            }
        }
        rights
    }

    /// Whether the namespace is a tenant's.
    pub fn is_tenant(&self, namespace: &str) -> bool {
        self.tenants.contains(namespace)
    }

    /// Whether two namespaces differ, and at least one of them is [separated](tenancy::is_separated).
    pub fn are_apart(&self, first: &str, second: &str) -> bool {
        first != second && (self.is_strict || self.is_tenant(first) || self.is_tenant(second))
    }

    /// Whether any two namespaces may be [apart](Self::are_apart).
    pub fn separates_any(&self) -> bool {
        self.is_strict || !self.tenants.is_empty()
    }

    /// Whether a first claim of one of these namespaces keeps the other from a host.
    pub fn are_rivals(&self, first: &str, second: &str) -> bool {
        self.are_apart(first, second) && !(self.has_any(first) && self.has_any(second))
    }

    /// The narrowest entry that stands for `host` decides. `host` may be a wildcard, or empty for all hosts.
    pub fn right(&self, namespace: &str, host: &str) -> Right {
        if self.grants.is_empty() && self.tenants.is_empty() {
            return Right::Open;
        }
        let mut entries = iter::once(host.to_owned()).chain(host_grant::wildcards_above(host));
        let why = match entries.find_map(|entry| self.grants.get(&entry)) {
            Some(holders) if !holders.contains(namespace) => "is granted to another namespace",
            None if self.is_tenant(namespace) && !self.has_any(namespace) => {
                "is not granted to this tenant"
            }
            _ if self.is_too_wide(namespace, host) => {
                let what = if host.is_empty() {
                    "a rule without a host"
                } else {
                    host
                };
                return Right::Denied(format!(
                    "{what} covers a host that is granted to another namespace; name each of your hosts instead"
                ));
            }
            Some(_) => return Right::Granted,
            None => return Right::Open,
        };
        let grant = format!(
            "ask an administrator to add it to the annotation {ANNOTATION} of the namespace {namespace}"
        );
        Right::Denied(match host {
            "" => format!(
                "a tenant must name a host; name one that the annotation {ANNOTATION} of the namespace {namespace} grants"
            ),
            _ => format!("{host} {why}; use another host, or {grant}"),
        })
    }

    /// Whether `host` is a wildcard above a host that is granted only to other namespaces.
    pub fn covers_others(&self, namespace: &str, host: &str) -> bool {
        let holders = self.below.get(host);
        holders.is_some_and(|holders| !holders.contains(namespace))
    }

    /// A wildcard gets the requests that no narrower rule takes, so a tenant's must not cover another's grant.
    fn is_too_wide(&self, namespace: &str, host: &str) -> bool {
        self.is_tenant(namespace) && self.covers_others(namespace, host)
    }

    fn has_any(&self, namespace: &str) -> bool {
        let holders = self.grants.get(ANY);
        holders.is_some_and(|holders| holders.contains(namespace))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;

    /// Each namespace has a name, whether it is a tenant's, and its grant.
    pub(crate) fn rights(separation: &str, namespaces: &[(&str, bool, &str)]) -> HostRights {
        let system = json!({"name": SETTINGS_NAMESPACE, "labels": {SEPARATION: separation}});
        let others = namespaces.iter().map(|(name, is_tenant, grant)| {
            json!({"name": name, "labels": {TENANT: is_tenant.to_string()}, "annotations": {ANNOTATION: grant}})
        });
        let all = others.chain([system]);
        let all: Vec<ObjectMeta> = all
            .map(|one| serde_json::from_value(one).unwrap())
            .collect();
        HostRights::of(&all)
    }

    #[test]
    fn the_narrowest_grant_decides_and_a_tenant_needs_one() {
        let namespaces = [
            ("wide", false, "*.example"),
            ("red", true, "*.red.example,both.example"),
            ("blue", true, "both.example"),
            ("free", true, "*"),
            ("pay", true, "pay.deep.apps.test"),
            ("apps", true, "*.apps.test,a.own.apps.test"),
        ];
        let rights = rights("tenants", &namespaces);
        for (namespace, host, expected) in [
            ("wide", "a.example", "Granted"),
            ("wide", "a.red.example", "Denied"),
            ("wide", "both.example", "Denied"),
            ("wide", "a.test", "Open"),
            ("red", "a.b.red.example", "Granted"),
            ("red", "*.red.example", "Granted"),
            ("red", "both.example", "Granted"),
            ("blue", "both.example", "Granted"),
            ("blue", "*.example", "Denied"),
            ("blue", "a.test", "Denied"),
            ("blue", "", "Denied"),
            ("free", "", "Denied"),
            ("free", "*.test", "Denied"),
            ("free", "*.free.test", "Open"),
            ("apps", "*.apps.test", "Denied"),
            ("apps", "*.deep.apps.test", "Denied"),
            ("apps", "*.own.apps.test", "Granted"),
            ("apps", "a.deep.apps.test", "Granted"),
            ("wide", "*.example", "Granted"),
            ("free", "a.example", "Denied"),
            ("plain", "a.example", "Denied"),
            ("plain", "", "Open"),
        ] {
            let right = format!("{:?}", rights.right(namespace, host));
            assert!(right.starts_with(expected), "{namespace} {host}: {right}");
        }
    }
}
