//! Follows the Ingresses' claims to hosts, and says which of them do not hold.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    mem,
};

use fairlead_api::{
    host_claims::{self, Claims, Register},
    host_rights::HostRights,
    ingress,
};
use fairlead_objects::ObjectName;
use k8s_openapi::api::networking::v1::Ingress;

/// The claims of the Ingresses of our classes.
#[derive(Default)]
pub(super) struct Ledger {
    /// By class.
    registers: HashMap<String, Register>,
    /// Each with its class.
    ingresses: HashMap<ObjectName, (String, Claims)>,
    /// The classes and hosts whose claims have changed.
    changed: BTreeSet<(String, String)>,
}

/// What has become of one Ingress's claims.
#[derive(Default)]
pub(super) struct Tenure {
    /// When it has claimed each host, in seconds since 1970.
    pub(super) since: BTreeMap<String, i64>,
    /// The hosts that it must not have, each with the reason.
    pub(super) barred: BTreeMap<String, String>,
}

impl Ledger {
    /// Replaces the claims of an Ingress.
    pub(super) fn set(&mut self, name: &ObjectName, object: Option<&Ingress>) {
        let new = object.and_then(|object| {
            let class = ingress::class_name(object)?.to_owned();
            Some((class, host_claims::of(object)))
        });
        if self.ingresses.get(name) == new.as_ref() {
            return;
        }
        if let Some((class, claims)) = self.ingresses.remove(name) {
            let register = self.registers.entry(class.clone()).or_default();
            register.withdraw(&name.namespace, &name.name, &claims);
            if register.is_empty() {
                self.registers.remove(&class);
            }
            self.note(&class, &claims);
        }
        if let Some((class, claims)) = new {
            let register = self.registers.entry(class.clone()).or_default();
            register.enter(&name.namespace, &name.name, &claims);
            self.note(&class, &claims);
            self.ingresses.insert(name.clone(), (class, claims));
        }
    }

    /// The Ingresses for which the changes since the last call bar another host, or bar it for another reason.
    /// `known` returns the reason that an Ingress has for a host so far.
    pub(super) fn take_outdated<'a>(
        &mut self,
        rights: &HostRights,
        known: impl Fn(&ObjectName, &str) -> Option<&'a String>,
    ) -> Vec<ObjectName> {
        let changed = mem::take(&mut self.changed);
        let mut hosts = BTreeSet::new();
        for (class, host) in changed.iter().filter(|_| rights.separates_any()) {
            if let Some(register) = self.registers.get(class) {
                let overlapping = register.overlapping(host).into_iter();
                hosts.extend(overlapping.map(|host| (class, host)));
            }
        }
        let mut outdated = Vec::new();
        for (class, host) in hosts {
            let register = &self.registers[class];
            for (namespace, claims) in register.holders(host) {
                let obstacle = register.obstacle(rights, namespace, host);
                let names = claims.keys().map(|name| ObjectName::new(namespace, name));
                outdated.extend(names.filter(|name| known(name, host) != obstacle.as_ref()));
            }
        }
        outdated
    }

    pub(super) fn tenure(&self, name: &ObjectName, rights: &HostRights) -> Tenure {
        let mut tenure = Tenure::default();
        if let Some((class, claims)) = self.ingresses.get(name) {
            for (host, claim) in claims {
                tenure.since.insert(host.clone(), claim.since);
                if let Some(why) = self.registers[class].obstacle(rights, &name.namespace, host) {
                    tenure.barred.insert(host.clone(), why);
                }
            }
        }
        tenure
    }

    /// The Ingresses whose claims to `host` hold, each with the claim's time. They are those of `class` if it has any, and
    /// else those of the first class by name that has.
    pub(super) fn holders(
        &self,
        class: &str,
        host: &str,
        rights: &HostRights,
    ) -> Vec<(i64, ObjectName)> {
        let with_host =
            (self.registers.iter()).filter(|(_, register)| !register.holders(host).is_empty());
        let Some((_, register)) = with_host.min_by_key(|&(name, _)| (name != class, name)) else {
            return Vec::new();
        };
        let mut holders = Vec::new();
        for (namespace, claims) in register.holders(host) {
            if register.obstacle(rights, namespace, host).is_none() {
                let named = claims
                    .iter()
                    .map(|(name, claim)| (claim.since, ObjectName::new(namespace, name)));
                holders.extend(named);
            }
        }
        holders
    }

    fn note(&mut self, class: &str, claims: &Claims) {
        let hosts = claims.keys().map(|host| (class.to_owned(), host.clone()));
        self.changed.extend(hosts);
    }
}
