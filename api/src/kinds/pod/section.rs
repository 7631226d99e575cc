//! The parts of a pod's spec that have their own subresource, and so their own permission.

use serde_json::Value;

use super::{ephemeral, resize, validation};
use crate::status::FieldError;

/// Fields of a pod's spec that only a subresource can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// `spec.ephemeralContainers`.
    EphemeralContainers,
    /// `resources` and `resizePolicy` of the containers and init containers.
    Resize,
}

impl Section {
    /// The name of its subresource.
    pub fn name(self) -> &'static str {
        match self {
            Self::EphemeralContainers => "ephemeralcontainers",
            Self::Resize => "resize",
        }
    }

    /// Returns `current` with this section of `proposed`.
    pub fn merge(self, current: &Value, proposed: &Value) -> Value {
        let mut next = current.clone();
        let (from, to) = (&proposed["spec"], &mut next["spec"]);
        match self {
            Self::EphemeralContainers => copy_member(from, to, ephemeral::LIST),
            Self::Resize => resize::merge(from, to),
        }
        next
    }

    /// Checks a result of [`Self::merge`]. It replaces the kind's own validation.
    pub fn validate(self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = validation::content(new, Some(old));
        errors.extend(match self {
            Self::EphemeralContainers => ephemeral::update(&new["spec"], &old["spec"]),
            Self::Resize => resize::update(new, old),
        });
        errors
    }

    /// The paths of its fields. `*` stands for every item of a list.
    pub(crate) fn paths(self) -> &'static [&'static [&'static str]] {
        match self {
            Self::EphemeralContainers => &[&["spec", ephemeral::LIST]],
            Self::Resize => &[
                &["spec", "containers", "*", "resources"],
                &["spec", "containers", "*", "resizePolicy"],
                &["spec", "initContainers", "*", "resources"],
                &["spec", "initContainers", "*", "resizePolicy"],
            ],
        }
    }
}

pub(super) fn copy_member(from: &Value, to: &mut Value, key: &str) {
    let Some(members) = to.as_object_mut() else {
        return;
    };
    match from.get(key) {
        Some(value) => members.insert(key.to_owned(), value.clone()),
        None => members.shift_remove(key),
    };
}
