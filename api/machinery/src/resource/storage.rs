//! How a version of a kind relates to the version in the store. [`conversion`](crate::conversion) acts on it.

use std::sync::Arc;

use fairlead_types::Index;
use serde_json::Value;

use super::{Lazy, Resource};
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
    /// All its versions.
    pub versions: Vec<Version>,
    /// `spec.conversion.webhook`. Without one, a conversion changes only `apiVersion`.
    pub webhook: Option<Value>,
    /// Whether the server brings the definition along. It is not in the store, and a stored one replaces it.
    pub is_preinstalled: bool,
}

/// One version of a custom kind, served or not.
pub struct Version {
    /// `example.com/v1`.
    pub api_version: String,
    /// The compiled `openAPIV3Schema`.
    pub schema: Lazy<Structural>,
    /// Changes whenever objects that were written before need pruning, defaults or a new index.
    pub stamp: String,
}

impl CustomKind {
    fn version(&self, api_version: &str) -> Option<&Version> {
        self.versions
            .iter()
            .find(|version| version.api_version == api_version)
    }

    pub(crate) fn schema_of(&self, object: &Value) -> Option<&Structural> {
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

    /// The name of the stored CustomResourceDefinition that defines this kind, and that its objects cannot outlive.
    pub fn stored_definition(&self) -> Option<&str> {
        let kind = self.custom().filter(|kind| !kind.is_preinstalled)?;
        Some(&kind.name)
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

    pub(crate) fn converter(&self) -> Option<&Converter> {
        Some(&self.storage.as_ref()?.converter)
    }

    fn stamp(&self) -> Option<&str> {
        Some(&self.custom()?.version(&self.api_version())?.stamp)
    }
}
