//! The names that an expression may use.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    Patterns,
    library::access::AUTHORIZER,
    types::{Kind, Object, Type},
};

/// The variable whose members are a session's definitions.
pub(crate) const DEFINITIONS: &str = "variables";

/// The variables of an expression, with their types. Clones share their [`Patterns`].
#[derive(Clone, Debug, Default)]
pub struct Declarations {
    pub(crate) variables: BTreeMap<String, Type>,
    pub(crate) patch_literals: bool,
    pub(crate) patterns: Patterns,
    pub(crate) bindings: bool,
}

impl Declarations {
    /// Declares a variable, or changes its type.
    #[must_use]
    pub fn variable(mut self, name: &str, ty: impl Into<Type>) -> Self {
        self.variables.insert(name.to_owned(), ty.into());
        self
    }

    /// Declares `authorizer`, which [`crate::Variables::authorizer`] binds.
    #[must_use]
    pub fn authorizer(self) -> Self {
        self.variable("authorizer", Kind::Opaque(AUTHORIZER))
    }

    /// Removes a variable.
    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        self.variables.remove(name);
        self
    }

    /// Declares `variables`, the holder of the definitions that a [`crate::Session`] will get.
    #[must_use]
    pub fn definitions(self) -> Self {
        self.variable(DEFINITIONS, Type::object("kubernetes.variables", []))
    }

    /// Declares `variables.NAME`, after [`Self::definitions`].
    #[must_use]
    pub fn definition(mut self, name: &str, ty: Type) -> Self {
        match self.variables.remove(DEFINITIONS) {
            Some(holder) => self.variable(DEFINITIONS, holder.with_property(name, ty)),
            None => self,
        }
    }

    /// Allows the literals of mutations: `Object{…}`, `Object.spec{…}` and `JSONPatch{…}`.
    #[must_use]
    pub fn patch_literals(mut self) -> Self {
        self.patch_literals = true;
        self
    }

    /// Compiles literal regular expressions with those of the rest of an object.
    #[must_use]
    pub fn patterns(mut self, patterns: &Patterns) -> Self {
        self.patterns = patterns.clone();
        self
    }

    /// Allows the macro `cel.bind(name, value, body)`, which only the selectors of devices have.
    #[must_use]
    pub fn bindings(mut self) -> Self {
        self.bindings = true;
        self
    }

    /// The type of the literal `name{…}`, if it is allowed.
    pub fn literal(&self, name: &str) -> Option<Type> {
        if !self.patch_literals {
            return None;
        }
        if name == "JSONPatch" {
            let texts = ["op", "path", "from"].map(|field| (field, Kind::String));
            let fields = texts.into_iter().chain([("value", Kind::Dyn)]);
            let fields = fields.map(|(field, kind)| (field.to_owned(), kind.into()));
            return Some(Type::object(name, fields));
        }
        (name == "Object" || name.starts_with("Object.")).then(|| {
            Type::new(Kind::Object(Arc::new(Object {
                name: name.to_owned(),
                fields: BTreeMap::new(),
                open: true,
            })))
        })
    }
}
