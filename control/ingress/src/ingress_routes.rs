//! Adds the [Ingresses that stand for IngressRoutes](fairlead_api::ingress::route) to a cache.

mod hostless;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fairlead_api::{host_rights::HostRights, ingress::route};
use fairlead_objects::{Cache, Object, ObjectName, Others, Table};
use fairlead_store::Key;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use serde_json::Value;

/// It translates only what has changed since the last cache.
#[derive(Default)]
pub(crate) struct IngressRoutes {
    stored: Table<Ingress>,
    others: Others,
    /// The classes that serve IngressRoutes.
    classes: BTreeSet<String>,
    /// The stored Ingresses, and those of `made`.
    all: Table<Ingress>,
    /// Every IngressRoute, with the names of its Ingresses.
    made: BTreeMap<Key, Vec<ObjectName>>,
    /// Those of `made` that may guard any host.
    hostless: BTreeSet<ObjectName>,
    /// The further Ingresses in `all` that follow from those.
    extensions: BTreeSet<ObjectName>,
}

impl IngressRoutes {
    pub(crate) fn complete(
        &mut self,
        cache: &Cache,
        rights: &HostRights,
        have_rights_changed: bool,
    ) -> Cache {
        let serving = cache
            .ingress_classes
            .iter()
            .filter(|class| route::are_served_by(class));
        let name = |class: &Arc<IngressClass>| class.object_name().name;
        let classes = BTreeSet::from_iter(serving.map(name));
        if classes.is_empty() {
            *self = Self::default();
            return cache.clone();
        }
        let is_same = cache.ingresses.is_same(&self.stored);
        for (name, _, ingress) in cache.ingresses.since(&self.stored) {
            self.all.set(name.clone(), ingress.cloned());
        }
        let changed = cache.others.since(&self.others);
        let mut keys = BTreeSet::from_iter(changed.filter(|key| group_of(key).is_some()).cloned());
        if have_rights_changed || classes != self.classes {
            keys.extend(self.made.keys().cloned());
        }
        (self.stored, self.others) = (cache.ingresses.clone(), cache.others.clone());
        self.classes = classes;
        let is_outdated = !is_same || !keys.is_empty();
        for key in keys {
            self.translate(key, rights);
        }
        if is_outdated {
            self.extend_hostless(rights);
        }
        let mut complete = cache.clone();
        complete.ingresses = self.all.clone();
        complete
    }

    fn extend_hostless(&mut self, rights: &HostRights) {
        for name in std::mem::take(&mut self.extensions) {
            self.all.set(name, None);
        }
        let extensions = Vec::from_iter(self.hostless.iter().filter_map(|name| {
            let others = self.all.iter().map(|one| &**one);
            hostless::extension(self.all.get(name)?, others, rights)
        }));
        for ingress in extensions {
            self.extensions.insert(ingress.object_name());
            self.all.set(ingress.object_name(), Some(Arc::new(ingress)));
        }
    }

    fn translate(&mut self, key: Key, rights: &HostRights) {
        for name in self.made.remove(&key).unwrap_or_default() {
            self.hostless.remove(&name);
            self.all.set(name, None);
        }
        let (Some(json), Some(group)) = (self.others.get(&key), group_of(&key)) else {
            return;
        };
        let object: Value = serde_json::from_slice(json).unwrap_or_default();
        let mut names = Vec::new();
        if self.classes.contains(route::class_name(&object)) {
            let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
            for ingress in route::ingresses(group, &object, rights.is_tenant(namespace)) {
                names.push(ingress.object_name());
                if hostless::is_one(&ingress) {
                    self.hostless.insert(ingress.object_name());
                }
                self.all.set(ingress.object_name(), Some(Arc::new(ingress)));
            }
        }
        self.made.insert(key, names);
    }
}

/// `None` unless it is the key of an IngressRoute.
fn group_of(key: &Key) -> Option<&'static str> {
    let mut parts = key.as_str().strip_prefix("/registry/")?.split('/');
    let (group, plural) = (parts.next()?, parts.next()?);
    route::GROUPS
        .into_iter()
        .find(|known| *known == group && plural == route::PLURAL)
}
