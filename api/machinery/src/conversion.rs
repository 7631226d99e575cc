//! Several served versions of one stored kind.
//!
//! Each version is a [`Resource`] of its own, and all of them share the keys of the *storage version*. The API
//! server converts an object to the request's version when it reads it, and to the storage version when it
//! writes it. The rules between those two steps see one version only.

mod review;

use serde_json::Value;

pub use review::REVIEW_VERSIONS;

use crate::resource::{Converter, Resource};
use crate::status::Status;

/// Objects on their way to one version. If [`request`](Self::request) returns a review, send it and pass the
/// reply to [`accept`](Self::accept). Then call [`finish`](Self::finish).
pub struct Conversion<'a> {
    target: &'a Resource,
    objects: Vec<Value>,
    /// The positions of the objects that only the webhook can convert.
    pending: Vec<usize>,
    /// Whether the objects will be stored.
    is_write: bool,
}

impl<'a> Conversion<'a> {
    /// From stored objects of any version to `resource`. An object that is older than its version's schema is
    /// pruned and defaulted first.
    pub fn from_stored(resource: &'a Resource, mut objects: Vec<Value>) -> Self {
        for object in &mut objects {
            if let Some(schema) = resource.custom().and_then(|kind| kind.schema_of(object)) {
                schema.prune(object);
                schema.fill_defaults(object);
            }
        }
        Self::begin(resource.stored(), resource, objects)
    }

    /// From an object of `resource` to the storage version.
    pub fn to_stored(resource: &'a Resource, object: Value) -> Self {
        Self {
            is_write: true,
            ..Self::between(resource, resource.stored(), object)
        }
    }

    /// From an object of `source` to another version of the same kind.
    pub fn between(source: &Resource, target: &'a Resource, object: Value) -> Self {
        Self::begin(source, target, vec![object])
    }

    fn begin(source: &Resource, target: &'a Resource, mut objects: Vec<Value>) -> Self {
        let (api_version, mut pending) = (target.api_version(), Vec::new());
        for (position, object) in objects.iter_mut().enumerate() {
            if object["apiVersion"] == api_version {
                continue;
            }
            if target.custom().is_some_and(|kind| kind.webhook.is_some()) {
                pending.push(position);
                continue;
            }
            object["apiVersion"] = api_version.as_str().into();
            if let Some(Converter::Builtin { to_stored, .. }) = source.converter() {
                to_stored(object);
            }
            if let Some(Converter::Builtin { from_stored, .. }) = target.converter() {
                from_stored(object);
            }
        }
        Self {
            target,
            objects,
            pending,
            is_write: false,
        }
    }

    /// The converted objects, in their order.
    ///
    /// # Errors
    /// 500 if the result of a built-in conversion does not fit its type.
    pub fn finish(mut self) -> Result<Vec<Value>, Status> {
        let target = self.target;
        for object in &mut self.objects {
            match target.custom().and_then(|kind| kind.schema_of(object)) {
                Some(schema) => drop(schema.prune(object)),
                None => {
                    *object = (target.normalize)(object).map_err(|error| {
                        Status::internal(format!(
                            "cannot convert to {}: {error}",
                            target.api_version()
                        ))
                    })?;
                }
            }
            if self.is_write {
                (target.default)(object);
            }
        }
        Ok(self.objects)
    }
}
