//! A [`Located`] value with its Rust type. The checks of our own kinds reach fields only through it, with
//! [`at!`](fairlead_api::field::at), so neither the values that they read nor the paths in their errors can differ from the type.

use fairlead_api::field::{Location, Typed, Within};
use serde_json::Value;

use super::located::Located;

/// A part of an object that holds a `T`, unless it is absent.
pub(super) type Part<'a, T> = Typed<Located<'a>, T>;

impl Location for Located<'_> {
    fn member(&self, name: &str) -> Self {
        self.get(name)
    }
}

impl<'a> Within<'a> for Located<'a> {
    fn root(object: &'a Value) -> Self {
        Self::root(object)
    }

    fn value(&self) -> &'a Value {
        self.value
    }

    fn items(&self) -> Vec<Self> {
        self.items()
    }
}

/// Those of these fields that are present.
pub(super) fn given<'a>(fields: impl IntoIterator<Item = Located<'a>>) -> Vec<Located<'a>> {
    fields.into_iter().filter(Located::is_set).collect()
}

/// A field's own name, without the path to it.
pub(super) fn name<'a>(field: &'a Located<'_>) -> &'a str {
    field.path.rsplit('.').next().unwrap_or_default()
}

/// `a, b`: the fields' own names.
pub(super) fn listed(fields: &[Located<'_>]) -> String {
    Vec::from_iter(fields.iter().map(name)).join(", ")
}
