//! The schema of a custom kind, compiled from the `openAPIV3Schema` of its definition.
//!
//! A *structural* schema gives every field one type, outside of `allOf`, `anyOf`, `oneOf` and `not`. Code can
//! therefore walk an object and its schema side by side: [`Structural::member`] and [`Structural::items`] lead
//! to the children.
//!
//! Source: KEP-2335, and `k8s.io/apiextensions-apiserver/pkg/apiserver/schema` for rules and messages.

mod check;
mod constraints;
mod defaults;
mod formats;
mod prune;
mod publish;
mod rules;
#[cfg(test)]
mod tests;
mod validate;

use std::collections::BTreeMap;

use fairlead_cel::Patterns;
use serde_json::{Map, Value};

pub use check::check;
pub use constraints::Constraints;
pub(crate) use publish::{Dialect, publish};
pub use rules::Rules;

pub use crate::path::Path;
use crate::status::FieldError;

/// How deep a schema or a custom object may nest, in levels of JSON. A stored object must stay within the
/// parser's 128 levels, also inside a list or a review.
pub const DEPTH_MAX: usize = 100;

/// The members that every object of the API has, whatever its schema says.
const RESOURCE_MEMBERS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// One node of a schema.
#[derive(Debug, Default)]
pub struct Structural {
    /// `None` for an int-or-string, for a value of any type, and inside `allOf` and its relatives.
    pub kind: Option<Kind>,
    /// Whether `null` is a value. Otherwise it means the same as an absent field.
    pub nullable: bool,
    /// The value of an absent field.
    pub default: Option<Value>,
    /// The named members of an object.
    pub properties: BTreeMap<String, Structural>,
    /// The schema of all other members, if the object is a map.
    pub additional_properties: Option<Box<Structural>>,
    /// The schema of a list's items.
    pub items: Option<Box<Structural>>,
    /// `x-kubernetes-list-type`.
    pub list_type: ListType,
    /// `x-kubernetes-map-type: atomic`.
    pub is_atomic_map: bool,
    /// `x-kubernetes-preserve-unknown-fields`.
    pub preserves_unknown_fields: bool,
    /// Whether this is the root or an `x-kubernetes-embedded-resource`. Both imply `apiVersion`, `kind` and
    /// `metadata`.
    pub is_resource: bool,
    /// `x-kubernetes-int-or-string`.
    pub is_int_or_string: bool,
    /// The items of `x-kubernetes-validations`, as written.
    pub rules: Vec<Value>,
    /// The limits on the value.
    pub constraints: Box<Constraints>,
}

/// The `type` of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A list.
    Array,
    /// True or false.
    Boolean,
    /// A whole number.
    Integer,
    /// Any number.
    Number,
    /// A struct or a map.
    Object,
    /// Text.
    String,
}

/// How the items of a list are identified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ListType {
    /// They have no identity.
    #[default]
    Atomic,
    /// By their values.
    Set,
    /// By the values of these members.
    Map(Vec<String>),
}

impl Kind {
    const ALL: [Self; 6] = [
        Self::Array,
        Self::Boolean,
        Self::Integer,
        Self::Number,
        Self::Object,
        Self::String,
    ];

    /// The name in a schema.
    pub fn name(self) -> &'static str {
        match self {
            Self::Array => "array",
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Object => "object",
            Self::String => "string",
        }
    }

    /// The narrowest type of a value; `None` for `null`.
    fn of(value: &Value) -> Option<Self> {
        Some(match value {
            Value::Null => return None,
            Value::Bool(_) => Self::Boolean,
            Value::Number(number) if number.is_i64() => Self::Integer,
            Value::Number(_) => Self::Number,
            Value::String(_) => Self::String,
            Value::Array(_) => Self::Array,
            Value::Object(_) => Self::Object,
        })
    }
}

impl Structural {
    /// Compiles the schema of a whole object. It should have passed the validation of its definition; parts that
    /// would not pass are left out.
    pub fn compile(schema: &Value) -> Self {
        Self::compile_with(schema, &Patterns::of_stored())
    }

    /// As [`Self::compile`], with the patterns of the whole definition.
    pub fn compile_with(schema: &Value, patterns: &Patterns) -> Self {
        Self {
            is_resource: true,
            ..Self::node(schema, patterns)
        }
    }

    /// The schema of an object's member.
    pub fn member(&self, name: &str) -> Option<&Self> {
        let named = self.properties.get(name);
        named.or(self.additional_properties.as_deref())
    }

    /// The schema of the field at a path such as `.spec.colour`.
    pub fn field(&self, path: &str) -> Result<&Self, String> {
        if path.contains(['[', ']']) {
            return Err("array notation is not allowed".to_owned());
        }
        let Some(names) = path.strip_prefix('.') else {
            let first = path.split('.').next().unwrap_or_default();
            return Err(format!("expected [ or . but got: {first}"));
        };
        let found = names.split('.').try_fold(self, Self::member);
        found.ok_or_else(|| "does not refer to a valid field".to_owned())
    }

    /// What identifies an item of this list, if the list is a set or a map.
    pub fn identity(&self, item: &Value) -> Option<Value> {
        let mut identity = match &self.list_type {
            ListType::Atomic => return None,
            ListType::Set => item.clone(),
            ListType::Map(keys) => {
                let member = |key: &String| Some((key.clone(), item.get(key)?.clone()));
                Value::Object(keys.iter().filter_map(member).collect())
            }
        };
        identity.sort_all_objects();
        Some(identity)
    }

    /// For each item of a list, its earlier form in `old`. Only the items of a list map have one.
    pub fn earlier_items<'a>(
        &self,
        items: &[Value],
        old: Option<&'a Value>,
    ) -> Vec<Option<&'a Value>> {
        let (ListType::Map(_), Some(Value::Array(old))) = (&self.list_type, old) else {
            return vec![None; items.len()];
        };
        let key = |item: &Value| self.identity(item).map(|identity| identity.to_string());
        let by_key: BTreeMap<_, _> = old.iter().map(|item| (key(item), item)).collect();
        let earlier = |item| by_key.get(&key(item)).copied();
        items.iter().map(earlier).collect()
    }

    fn node(schema: &Value, patterns: &Patterns) -> Self {
        let flag = |name: &str| schema[name] == true;
        let boxed = |schema: &Value| Box::new(Self::node(schema, patterns));
        Self {
            kind: Kind::ALL
                .into_iter()
                .find(|kind| schema["type"] == kind.name()),
            // `additionalProperties: true` is a node too, and admits any value.
            nullable: flag("nullable") || schema.is_boolean(),
            default: schema.get("default").cloned(),
            additional_properties: schema.get("additionalProperties").map(boxed),
            items: schema.get("items").map(boxed),
            properties: members(&schema["properties"])
                .map(|(name, member)| (name.clone(), Self::node(member, patterns)))
                .collect(),
            list_type: match schema["x-kubernetes-list-type"].as_str() {
                Some("set") => ListType::Set,
                Some("map") => ListType::Map(texts(&schema["x-kubernetes-list-map-keys"])),
                _ => ListType::Atomic,
            },
            is_atomic_map: schema["x-kubernetes-map-type"] == "atomic",
            preserves_unknown_fields: flag("x-kubernetes-preserve-unknown-fields"),
            is_resource: flag("x-kubernetes-embedded-resource"),
            is_int_or_string: flag("x-kubernetes-int-or-string"),
            rules: items(&schema["x-kubernetes-validations"]).to_vec(),
            constraints: Box::new(Constraints::compile(schema, patterns)),
        }
    }
}

/// Whether a value has more than `levels` levels of objects and lists.
pub fn is_deeper_than(value: &Value, levels: usize) -> bool {
    let is_deep = |child: &Value| is_deeper_than(child, levels - 1);
    match value {
        Value::Object(members) => levels == 0 || members.values().any(is_deep),
        Value::Array(items) => levels == 0 || items.iter().any(is_deep),
        _ => false,
    }
}

/// The error for a field that exceeds [`DEPTH_MAX`].
pub fn too_deep(field: &str) -> FieldError {
    FieldError::forbidden(
        field,
        &format!("must not be nested more than {DEPTH_MAX} levels deep"),
    )
}

/// The strings of a list.
pub fn texts(list: &Value) -> Vec<String> {
    let texts = items(list).iter().filter_map(Value::as_str);
    texts.map(str::to_owned).collect()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flat_map(Map::iter)
}
