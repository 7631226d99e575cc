//! The values of an expression's variables.

use serde_json::Value as Json;

use crate::{
    authorizer::Authorizer,
    types::{DYN, Type},
};

/// Binds names to borrowed JSON. Binding costs nothing, however large the value is.
#[derive(Clone, Default)]
pub struct Variables<'a> {
    pub(crate) values: Vec<(&'a str, &'a Json, &'a Type)>,
    pub(crate) authorizer: Option<&'a dyn Authorizer>,
}

impl<'a> Variables<'a> {
    /// No variables.
    pub fn new() -> Self {
        Self::default()
    }

    /// Binds `name` to plain JSON: objects are maps, and whole numbers are `int`.
    #[must_use]
    pub fn bind(self, name: &'a str, value: &'a Json) -> Self {
        self.bind_as(name, value, &DYN)
    }

    /// Binds `name` to JSON that is read as `ty`: timestamps, bytes, escaped field names, sets.
    #[must_use]
    pub fn bind_as(mut self, name: &'a str, value: &'a Json, ty: &'a Type) -> Self {
        self.values.retain(|(bound, ..)| *bound != name);
        self.values.push((name, value, ty));
        self
    }

    /// Binds `authorizer`.
    #[must_use]
    pub fn authorizer(mut self, authorizer: &'a dyn Authorizer) -> Self {
        self.authorizer = Some(authorizer);
        self
    }
}
