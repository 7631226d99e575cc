//! The input of every plugin.

use fairlead_api::{
    metadata, object,
    resource::{Resource, Section},
    state::{State, Stored},
    status::Status,
    tenancy::TrustLevel,
};
use jiff::Timestamp;
use serde_json::Value;

/// One create or update.
#[derive(Clone, Copy)]
pub struct Write<'a> {
    /// The revision of the store that the write is based on.
    pub state: &'a dyn State,
    /// The object's kind.
    pub resource: &'a Resource,
    /// The object's namespace; `None` for a cluster-scoped kind.
    pub namespace: Option<&'a str>,
    /// The object's name.
    pub name: &'a str,
    /// The stored object; `None` on create.
    pub old: Option<&'a Value>,
    /// The section of a pod's spec that an update is limited to.
    pub section: Option<Section>,
    /// The time of the write.
    pub now: Timestamp,
}

/// The group and the plural of a resource.
pub(crate) type Kind<'a> = (&'a str, &'a str);

impl Write<'_> {
    pub(crate) fn kind(&self) -> Kind<'_> {
        let stored = self.resource.stored();
        (&stored.group, &stored.plural)
    }

    /// Which rules for tenants hold in the object's namespace.
    pub(crate) fn trust_level(&self) -> TrustLevel {
        TrustLevel::of(self.state, self.namespace.unwrap_or_default())
    }

    /// One object of another kind.
    pub(crate) fn get(&self, kind: Kind<'_>, namespace: Option<&str>, name: &str) -> Option<Value> {
        decode(self.state.object(kind.0, kind.1, namespace, name)?)
    }

    /// The objects of another kind, in the order of their names.
    pub(crate) fn list(&self, kind: Kind<'_>, namespace: Option<&str>) -> Vec<Value> {
        let stored = self.state.objects(kind.0, kind.1, namespace);
        stored.filter_map(decode).collect()
    }

    /// The object's name in a refusal. A generated name appears without its random suffix, so that a controller's
    /// failure reads the same at every attempt.
    pub(crate) fn lasting_name<'a>(&'a self, object: &'a Value) -> &'a str {
        let prefix = metadata::text(object, "generateName").filter(|_| self.old.is_none());
        prefix.unwrap_or(self.name)
    }

    pub(crate) fn forbidden(&self, object: &Value, why: &str) -> Status {
        self.resource
            .forbidden_because(self.lasting_name(object), why)
    }
}

/// A stored object without its `managedFields`.
pub(crate) fn decode(stored: Stored<'_>) -> Option<Value> {
    serde_json::from_slice(&object::without_managed_fields(stored.value)).ok()
}
