//! The facts of a schema that ownership depends on, for built-in types and OpenAPI schemas alike.

use serde_json::{Map, Value};

use crate::resource::{Resource, Schema};
use crate::schema::{Field, ListType, Shape, Type, drop_zero_fraction, type_named};

/// A position in a schema. It says how the value there divides into parts with separate owners.
#[derive(Clone, Copy)]
pub(super) enum Layout<'a> {
    /// The value is owned and replaced as a whole.
    Atomic,
    Struct(&'static Type),
    /// A built-in map with values of this shape.
    Map(&'static Shape),
    /// A built-in list map with its keys and its items' shape. A set has no keys.
    List(&'static [&'static str], &'static Shape),
    /// An OpenAPI schema. Where it is null, objects divide by member and lists are atomic.
    Custom(&'a Value),
    /// The OpenAPI schema of a whole object, which implies `apiVersion`, `kind` and `metadata`.
    CustomObject(&'a Value),
}

/// The relation between a member and its object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// A struct that Go holds by value. It exists whenever its parent does.
    Embedded,
    /// Any other field that the schema names.
    Field,
    /// An entry of a map.
    Entry,
    /// The schema does not allow the member.
    Unknown,
}

/// The rule that identifies the items of a list map or a set.
pub(super) struct Items<'a> {
    list: Layout<'a>,
    /// The layout of each item.
    pub(super) layout: Layout<'a>,
    /// The key fields in alphabetical order; none for a set.
    pub(super) keys: Vec<&'a str>,
}

impl<'a> Layout<'a> {
    pub(super) fn of(resource: &'a Resource) -> Self {
        match &resource.schema {
            Schema::Builtin(kind) => Self::Struct(kind),
            Schema::OpenApi(schema) => Self::CustomObject(schema),
        }
    }

    /// Whether an object here divides by member.
    pub(super) fn has_members(self) -> bool {
        !matches!(self, Self::Atomic | Self::List(..))
    }

    /// Whether this is a built-in map or list, for which empty and absent mean the same.
    pub(super) fn is_collection(self) -> bool {
        matches!(self, Self::Map(_) | Self::List(..))
    }

    /// Whether applying `value` here says nothing. Templates often leave `labels:` or `env: []` behind.
    pub(super) fn ignores(self, value: &Value) -> bool {
        match (self, value) {
            (Self::Struct(_) | Self::Map(_) | Self::List(..), Value::Null) => true,
            (Self::Map(_), Value::Object(members)) => members.is_empty(),
            (Self::List(..), Value::Array(items)) => items.is_empty(),
            _ => false,
        }
    }

    pub(super) fn member(self, name: &str) -> (Self, Role) {
        match (self, name) {
            (Self::Atomic | Self::List(..), _) => (Self::Atomic, Role::Unknown),
            (Self::Struct(kind), _) => kind
                .field(name)
                .map_or((Self::Atomic, Role::Unknown), Self::of_field),
            (Self::Map(values), _) => (Self::of_shape(values), Role::Entry),
            (Self::CustomObject(_), "apiVersion" | "kind") => (Self::Atomic, Role::Field),
            (Self::CustomObject(_), "metadata") => {
                (Self::of_struct("meta.v1.ObjectMeta"), Role::Embedded)
            }
            (Self::Custom(schema) | Self::CustomObject(schema), _) => {
                Self::of_property(schema, name)
            }
        }
    }

    /// `None` if a list here is atomic.
    pub(super) fn items(self) -> Option<Items<'a>> {
        let (layout, mut keys) = match self {
            Self::List([], _) => (Self::Atomic, Vec::new()),
            Self::List(keys, item) => (Self::of_shape(item), keys.to_vec()),
            Self::Custom(schema) if schema["x-kubernetes-list-type"] == "set" => {
                (Self::Atomic, Vec::new())
            }
            Self::Custom(schema) => {
                let keys = schema["x-kubernetes-list-map-keys"].as_array()?;
                (
                    Self::of_schema(&schema["items"]),
                    keys.iter().filter_map(Value::as_str).collect(),
                )
            }
            Self::Atomic | Self::Struct(_) | Self::Map(_) | Self::CustomObject(_) => return None,
        };
        keys.sort_unstable();
        Some(Items {
            list: self,
            layout,
            keys,
        })
    }

    fn of_field(field: &'static Field) -> (Self, Role) {
        let layout = match (&field.shape, &field.list) {
            _ if field.atomic => Self::Atomic,
            (Shape::List(item), Some(ListType::Map(keys))) => Self::List(keys, item),
            (Shape::List(item), Some(ListType::Set)) => Self::List(&[], item),
            (shape, _) => Self::of_shape(shape),
        };
        let is_embedded = matches!(layout, Self::Struct(_)) && !field.pointer;
        (
            layout,
            if is_embedded {
                Role::Embedded
            } else {
                Role::Field
            },
        )
    }

    fn of_shape(shape: &'static Shape) -> Self {
        match shape {
            Shape::Scalar(_) | Shape::List(_) => Self::Atomic,
            Shape::Map(values) => Self::Map(values),
            Shape::Struct(name) => Self::of_struct(name),
        }
    }

    fn of_struct(name: &str) -> Self {
        type_named(name)
            .filter(|kind| !kind.atomic)
            .map_or(Self::Atomic, Self::Struct)
    }

    fn of_property(schema: &'a Value, name: &str) -> (Self, Role) {
        let (properties, others) = (&schema["properties"], &schema["additionalProperties"]);
        if let Some(property) = properties.get(name) {
            return (Self::of_schema(property), Role::Field);
        }
        let is_open = properties.is_null()
            || !matches!(others, Value::Null | Value::Bool(false))
            || schema["x-kubernetes-preserve-unknown-fields"] == true;
        (
            Self::of_schema(others),
            if is_open { Role::Entry } else { Role::Unknown },
        )
    }

    fn of_schema(schema: &'a Value) -> Self {
        if schema["x-kubernetes-map-type"] == "atomic" {
            Self::Atomic
        } else if schema["x-kubernetes-embedded-resource"] == true {
            Self::CustomObject(schema)
        } else {
            Self::Custom(schema)
        }
    }
}

impl Items<'_> {
    /// The step from the list to this item.
    pub(super) fn step(&self, item: &Value) -> String {
        if self.keys.is_empty() {
            let mut item = item.clone();
            item.sort_all_objects();
            drop_zero_fractions(&mut item);
            return format!("v:{item}");
        }
        let keys: Map<_, _> = self
            .keys
            .iter()
            .filter_map(|&name| Some((name.to_owned(), self.key(item, name)?)))
            .collect();
        format!("k:{}", Value::Object(keys))
    }

    /// The value that a key field has after defaulting.
    pub(super) fn key(&self, item: &Value, name: &str) -> Option<Value> {
        let given = item.get(name).filter(|value| !value.is_null());
        let default = match self.list {
            Layout::List(_, shape) if given.is_none_or(|value| value == "") => shape
                .innermost_struct()?
                .field(name)?
                .default
                .map(Value::from),
            Layout::Custom(schema) if given.is_none() => {
                schema["items"]["properties"][name].get("default").cloned()
            }
            _ => None,
        };
        let mut key = default.or_else(|| given.cloned())?;
        drop_zero_fraction(&mut key);
        Some(key)
    }
}

/// A configuration's `2.0` is stored as `2`, and must identify that item.
fn drop_zero_fractions(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(drop_zero_fractions),
        Value::Object(members) => members.values_mut().for_each(drop_zero_fractions),
        scalar => drop_zero_fraction(scalar),
    }
}
