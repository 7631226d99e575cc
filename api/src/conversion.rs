//! Several served versions of one stored kind.
//!
//! Each version is a [`Resource`] of its own, and all of them share the keys of the *storage version*. The API
//! server converts an object to the request's version when it reads it, and to the storage version when it
//! writes it. The rules between those two steps see one version only.

mod review;

use std::sync::Arc;

use serde_json::Value;

use crate::Index;
use crate::resource::Resource;
use crate::status::Status;
use crate::structural::Structural;

/// The field of an [`Index`] that says by which schema its object was pruned and defaulted. No selector can
/// name it.
const STAMP: &str = "=schema";

/// How a version relates to what the store holds.
pub struct Storage {
    /// The version in which objects are written; `None` if it is this one.
    pub version: Option<Resource>,
    /// How objects change between versions.
    pub converter: Converter,
}

/// How objects change between versions.
pub enum Converter {
    /// By functions. Each gets an object that has the new `apiVersion` already.
    Builtin {
        /// From this version to the storage version.
        to_stored: fn(&mut Value),
        /// From the storage version to this one.
        from_stored: fn(&mut Value),
    },
    /// As a CustomResourceDefinition says.
    Custom(Arc<CustomKind>),
}

/// What the versions of a custom kind share.
pub struct CustomKind {
    /// The name of its definition.
    pub name: String,
    pub(crate) versions: Vec<Version>,
    /// `spec.conversion.webhook`. Without one, a conversion changes only `apiVersion`.
    pub(crate) webhook: Option<Value>,
}

/// One version of a custom kind, served or not.
pub(crate) struct Version {
    pub(crate) api_version: String,
    pub(crate) schema: Arc<Structural>,
    /// Changes whenever objects that were written before need pruning, defaults or a new index.
    pub(crate) stamp: String,
}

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

impl CustomKind {
    fn version(&self, api_version: &str) -> Option<&Version> {
        self.versions
            .iter()
            .find(|version| version.api_version == api_version)
    }

    fn schema_of(&self, object: &Value) -> Option<&Structural> {
        Some(&self.version(object["apiVersion"].as_str()?)?.schema)
    }
}

impl Resource {
    /// The version in which objects of this kind are written. Its group and plural are part of their keys.
    pub fn stored(&self) -> &Self {
        let version = self.storage.as_ref().and_then(|own| own.version.as_ref());
        version.unwrap_or(self)
    }

    /// Set if a CustomResourceDefinition defines this kind.
    pub fn custom(&self) -> Option<&CustomKind> {
        match self.converter()? {
            Converter::Custom(kind) => Some(kind),
            Converter::Builtin { .. } => None,
        }
    }

    /// A test of whether the stored bytes and the index of an object can be served in this version as they are.
    pub fn serves_unchanged(&self) -> impl Fn(&Index) -> bool {
        let stamp = self.stamp();
        move |index| self.storage.is_none() || (stamp.is_some() && stamp == index.fields.get(STAMP))
    }

    /// Records in an object's index that the object is pruned and defaulted for this version.
    pub fn mark_current(&self, index: &mut Index) {
        if let Some(stamp) = self.stamp() {
            index.fields = index.fields.iter().chain([(STAMP, stamp)]).collect();
        }
    }

    fn converter(&self) -> Option<&Converter> {
        Some(&self.storage.as_ref()?.converter)
    }

    fn stamp(&self) -> Option<&str> {
        Some(&self.custom()?.version(&self.api_version())?.stamp)
    }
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
