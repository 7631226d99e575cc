//! An alias stands for a whole host, so every Ingress of its namespace with that host has it too.
//!
//! Otherwise a wider path would get, at the alias, the requests that another Ingress guards.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use fairlead_api::ingress::{Key, Options};
use fairlead_objects::ObjectName;
use k8s_openapi::api::networking::v1::Ingress;

use super::{claims::Tenure, host::HostName};

/// An Ingress has no budget for the copies of even half as many, and says so.
const INHERITED_MAX: usize = 1 << 15;

/// By namespace, and by the name of the Ingress that declares them.
#[derive(Default)]
pub(super) struct Aliases(HashMap<String, BTreeMap<String, Declared>>);

#[derive(PartialEq)]
pub(super) struct Declared {
    original: HostName,
    /// Each with the time of its claim.
    names: Vec<(String, i64)>,
}

/// An alias that an Ingress gets from another.
pub(super) struct Inherited<'a> {
    pub(super) original: &'a str,
    pub(super) name: &'a str,
    /// When the other has claimed it, in seconds since 1970.
    pub(super) since: i64,
}

impl Declared {
    /// Those of an Ingress's aliases that its namespace may use.
    pub(super) fn of(
        ingress: &Ingress,
        class: &str,
        tenure: impl FnOnce() -> Tenure,
    ) -> Option<Self> {
        let mut annotations = ingress.metadata.annotations.iter().flatten();
        annotations.find(|(name, _)| name.ends_with("/server-alias"))?;
        let (options, _) = Options::read(ingress.metadata.namespace.as_deref()?, ingress);
        let (hosts, tenure) = (hosts_of(ingress), tenure());
        let names = options.list(Key::ServerAlias)?.iter();
        let names = names
            .filter(|name| !hosts.contains(name.as_str()) && !tenure.barred.contains_key(*name));
        let names = names.filter_map(|name| Some((name.clone(), *tenure.since.get(name)?)));
        Some(Self {
            original: HostName::new(class, hosts.first()?),
            names: names.collect(),
        })
    }
}

impl Aliases {
    /// Returns whether those of the Ingress have changed.
    pub(super) fn set(&mut self, ingress: &ObjectName, declared: Option<Declared>) -> bool {
        let known = self
            .0
            .get(&ingress.namespace)
            .and_then(|all| all.get(&ingress.name));
        if known == declared.as_ref() {
            return false;
        }
        let all = self.0.entry(ingress.namespace.clone()).or_default();
        all.remove(&ingress.name);
        all.extend(declared.map(|declared| (ingress.name.clone(), declared)));
        if all.is_empty() {
            self.0.remove(&ingress.namespace);
        }
        true
    }

    pub(super) fn inherited_by(&self, ingress: &Ingress, class: &str) -> Vec<Inherited<'_>> {
        let own = ObjectName::of(&ingress.metadata);
        let Some(all) = self.0.get(&own.namespace) else {
            return Vec::new();
        };
        let (hosts, mut inherited) = (hosts_of(ingress), Vec::new());
        for (other, Declared { original, names }) in all {
            if *other != own.name
                && original.class == class
                && hosts.contains(original.host.as_str())
            {
                let names = names.iter().take(INHERITED_MAX - inherited.len());
                inherited.extend(names.map(|(name, since)| Inherited {
                    original: &original.host,
                    name,
                    since: *since,
                }));
            }
        }
        inherited
    }
}

fn hosts_of(ingress: &Ingress) -> BTreeSet<&str> {
    let rules = ingress.spec.iter().flat_map(|spec| &spec.rules).flatten();
    let hosts = rules.filter_map(|rule| rule.host.as_deref());
    hosts.filter(|host| !host.is_empty()).collect()
}
