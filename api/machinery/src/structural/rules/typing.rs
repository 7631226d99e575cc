//! The CEL type of a schema, with the sizes that cost estimates assume.
//!
//! Where a schema sets no limit, a value may be as large as fits into one request.

use std::{collections::BTreeMap, sync::Arc};

use fairlead_cel::{Kind as Cel, Order, Type};

use crate::structural::{Kind, ListType, Structural};

/// The size of a request that upstream's estimates assume.
pub(super) const REQUEST_BYTES: u64 = 3 << 20;
/// What is left of a request inside quotes or brackets.
const CONTENT_BYTES: u64 = REQUEST_BYTES - 2;

pub(super) struct Typed {
    pub(super) ty: Type,
    /// The length of the shortest value in JSON.
    pub(super) bytes_min: u64,
}

impl Typed {
    /// The type of a node, from those of its properties and of its items or values.
    pub(super) fn of<'a>(
        schema: &Structural,
        property: impl Fn(&str) -> Option<&'a Self>,
        members: Option<&Self>,
    ) -> Option<Self> {
        let limits = &schema.constraints;
        if schema.is_int_or_string {
            return Some(Self::new(
                Type::new(Cel::Dyn).sized(text_bytes_max(schema)),
                1,
            ));
        }
        Some(match schema.kind? {
            Kind::Boolean => Self::new(Cel::Bool.into(), 4),
            Kind::Integer => Self::new(Cel::Int.into(), 1),
            Kind::Number => Self::new(Cel::Double.into(), 1),
            Kind::String => Self::of_string(schema),
            Kind::Array => {
                let items = members?;
                let order = match &schema.list_type {
                    ListType::Atomic => Order::Atomic,
                    ListType::Set => Order::Set,
                    ListType::Map(keys) => Order::Map(keys.as_slice().into()),
                };
                let count = limits
                    .max_items
                    .unwrap_or(CONTENT_BYTES / (items.bytes_min + 1));
                let list = Type::new(Cel::List(Arc::new(items.ty.clone()), order));
                Self::new(list.sized(count), 2)
            }
            Kind::Object if is_map(schema) => {
                let values = members?;
                let count =
                    (limits.max_properties).unwrap_or(CONTENT_BYTES / (values.bytes_min + 6));
                Self::new(Type::map(values.ty.clone()).sized(count), 2)
            }
            Kind::Object => Self::of_object(schema, property),
        })
    }

    /// As [`of`](Self::of), without types at hand.
    pub(super) fn of_tree(schema: &Structural) -> Option<Self> {
        let properties: BTreeMap<_, _> = (schema.properties.iter())
            .filter_map(|(name, property)| Some((name.as_str(), Self::of_tree(property)?)))
            .collect();
        let members = schema.members().and_then(Self::of_tree);
        Self::of(schema, |name| properties.get(name), members.as_ref())
    }

    fn new(ty: Type, bytes_min: u64) -> Self {
        Self { ty, bytes_min }
    }

    fn of_string(schema: &Structural) -> Self {
        let limits = &schema.constraints;
        let (kind, size, bytes_min) = match limits.format.as_str() {
            "byte" => (Cel::Bytes, limits.max_length.unwrap_or(CONTENT_BYTES), 2),
            "duration" => (Cel::Duration, 32, 3),
            "date" => (Cel::Timestamp, 12, 12),
            "date-time" => (Cel::Timestamp, 32, 21),
            _ => (Cel::String, text_bytes_max(schema), 2),
        };
        Self::new(Type::new(kind).sized(size), bytes_min)
    }

    fn of_object<'a>(schema: &Structural, property: impl Fn(&str) -> Option<&'a Self>) -> Self {
        let (mut fields, mut bytes_min) = (BTreeMap::new(), 2);
        for (name, member) in &schema.properties {
            let Some(typed) = property(name) else {
                continue;
            };
            fields.insert(name.clone(), typed.ty.clone());
            if member.default.is_none() && schema.constraints.required.contains(name) {
                bytes_min += name.len() as u64 + typed.bytes_min + 4;
            }
        }
        if schema.is_resource {
            let declared = schema.properties.get("metadata");
            let names = ["name", "generateName"];
            let text = |limited: Option<&Structural>| {
                Type::new(Cel::String).sized(limited.map_or(CONTENT_BYTES, text_bytes_max))
            };
            // An embedded resource that declares both names may also expose more of its metadata.
            if !declared
                .is_some_and(|own| names.iter().all(|name| own.properties.contains_key(*name)))
            {
                let limited = |name| declared?.properties.get(name);
                let names = names.map(|name| (name.to_owned(), text(limited(name))));
                fields.insert("metadata".to_owned(), Type::object("object", names));
            }
            for name in ["apiVersion", "kind"] {
                fields.entry(name.to_owned()).or_insert_with(|| text(None));
            }
        }
        Self::new(Type::object("object", fields), bytes_min)
    }
}

/// `additionalProperties: true` has no schema, and does not make a map.
fn is_map(schema: &Structural) -> bool {
    (schema.additional_properties.as_ref()).is_some_and(|values| {
        values.kind.is_some() || values.is_int_or_string || values.preserves_unknown_fields
    })
}

fn text_bytes_max(schema: &Structural) -> u64 {
    let limits = &schema.constraints;
    let allowed = limits.allowed.iter().filter_map(|value| value.as_str());
    // A character has up to four bytes.
    (limits
        .max_length
        .map(|characters| characters.saturating_mul(4)))
    .or_else(|| allowed.map(|text| text.len() as u64).max())
    .unwrap_or(CONTENT_BYTES)
}
