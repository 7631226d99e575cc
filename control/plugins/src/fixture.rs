//! A store in memory, for the tests of the plugins.

use fairlead_api::{
    Revision, metadata, patch,
    resource::{Resource, Schema},
    state::{State, Stored},
    tenancy::{SEPARATION, SETTINGS_NAMESPACE, STRICT, TENANT, TrustLevel},
};
use fairlead_rules::kinds;
use serde_json::{Value, json};

use crate::{Remarks, Write};

pub(crate) const NOW: &str = "2026-01-01T00:10:00Z";

/// Objects by plural and name. All namespaced ones are in `shop`.
#[derive(Default)]
pub(crate) struct World(Vec<(String, String, Vec<u8>)>);

impl World {
    /// A world in which `shop` has this trust level.
    pub(crate) fn of(trust_level: TrustLevel) -> Self {
        let (namespace, labels) = match trust_level {
            TrustLevel::Trusted => ("shop", json!({})),
            TrustLevel::Separated => (SETTINGS_NAMESPACE, json!({SEPARATION: STRICT})),
            // Pod Security would refuse the plain pods of the tests.
            TrustLevel::Tenant => (
                "shop",
                json!({TENANT: "true", "pod-security.kubernetes.io/enforce": "privileged"}),
            ),
        };
        let object = json!({"metadata": {"labels": labels}});
        Self::default().with("namespaces", namespace, object)
    }

    pub(crate) fn with(mut self, plural: &str, name: &str, mut object: Value) -> Self {
        metadata::set(&mut object, "name", Some(name.into()));
        let value = object.to_string().into_bytes();
        self.0.push((plural.to_owned(), name.to_owned(), value));
        self
    }

    /// A write of the object `x`.
    pub(crate) fn write<'a>(&'a self, resource: &'a Resource, old: Option<&'a Value>) -> Write<'a> {
        Write {
            state: self,
            resource,
            namespace: resource.is_namespaced().then_some("shop"),
            name: "x",
            old,
            section: None,
            now: NOW.parse().unwrap(),
        }
    }

    /// Mutates and validates, and checks that a second mutation changes nothing. An error is its reason.
    pub(crate) fn admit(
        &self,
        resource: &Resource,
        old: Option<&Value>,
        mut object: Value,
    ) -> Result<(Value, Remarks), String> {
        let write = self.write(resource, old);
        crate::mutate(&write, &mut object).map_err(|status| reason(&status.message))?;
        let mut again = object.clone();
        crate::mutate(&write, &mut again).unwrap();
        assert_eq!(again, object);
        let remarks = crate::validate(&write, &object).map_err(|status| reason(&status.message))?;
        Ok((object, remarks))
    }

    /// The admitted form of a new [`pod`].
    pub(crate) fn create_pod(&self, spec: Value) -> Result<Value, String> {
        Ok(self.admit(&kinds::POD, None, pod(spec))?.0)
    }
}

/// A message without the name of the object.
pub(crate) fn reason(message: &str) -> String {
    message.split_once(": ").unwrap().1.to_owned()
}

/// A pod with defaults. It has the container `a`, unless `spec` lists others.
pub(crate) fn pod(spec: Value) -> Value {
    let plain =
        json!({"metadata": {"name": "x"}, "spec": {"containers": [{"name": "a", "image": "b"}]}});
    let mut pod = patch::merge(&plain, &json!({"spec": spec})).unwrap();
    (kinds::POD.default)(&mut pod);
    pod
}

/// The spec of a pod whose one container has these resources.
pub(crate) fn needing(resources: Value) -> Value {
    json!({"containers": [{"name": "a", "image": "b", "resources": resources}]})
}

/// A namespaced kind without rules of its own.
pub(crate) fn kind(group: &str, plural: &str) -> Resource {
    let schema = Schema::OpenApi(json!({}).into());
    Resource::new(kinds::plain(group, "v1", "Thing", plural, schema))
}

fn stored(entry: &(String, String, Vec<u8>)) -> Stored<'_> {
    Stored {
        value: &entry.2,
        revision: Revision(7),
    }
}

impl State for World {
    fn object(&self, _: &str, plural: &str, _: Option<&str>, name: &str) -> Option<Stored<'_>> {
        let mut entries = self.0.iter();
        let found = entries.find(|entry| entry.0 == plural && entry.1 == name);
        found.map(stored)
    }

    fn objects(
        &self,
        _: &str,
        plural: &str,
        _: Option<&str>,
    ) -> Box<dyn Iterator<Item = Stored<'_>> + '_> {
        let plural = plural.to_owned();
        let entries = self.0.iter().filter(move |entry| entry.0 == plural);
        Box::new(entries.map(stored))
    }

    fn record(&self, _: &str) -> Option<Stored<'_>> {
        None
    }
}
