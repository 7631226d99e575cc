//! Normalises an object by the table alone, for kinds that the control plane never reads as Rust types.

use jiff::Timestamp;
use serde_json::{Map, Value};

use super::{Scalar, Shape, Type, type_named};
use crate::metadata;

/// The object as Go would write it after reading it: without unknown fields, nulls and optional zeros.
/// Its values must have passed [`check`](super::check).
pub fn reduce(kind: &Type, value: &Value) -> Value {
    if let Some(field) = kind.variant(value) {
        return reduce_value(&field.shape, value);
    }
    let mut members = Map::new();
    for field in kind.json_fields() {
        let Some(name) = field.name else { continue };
        let is_text_or_number = matches!(field.shape, Shape::Scalar(_)) && !field.pointer;
        if value[name].is_null() && !(field.always && is_text_or_number) {
            continue;
        }
        let member = reduce_value(&field.shape, &value[name]);
        let is_zero = match &member {
            Value::Null => continue,
            Value::Object(entries) => matches!(field.shape, Shape::Map(_)) && entries.is_empty(),
            Value::Array(items) => items.is_empty(),
            scalar => scalar == "" || scalar == 0 || scalar == false,
        };
        if field.pointer || field.always || !is_zero {
            members.insert(name.to_owned(), member);
        }
    }
    Value::Object(members)
}

/// Writes a whole number without a fraction, as Go does: `5.0` becomes `5`.
pub(crate) fn drop_zero_fraction(value: &mut Value) {
    // Above this, a float no longer holds every whole number.
    const EXACT_MAX: f64 = (1_u64 << 53) as f64;
    if let Some(number) = value.as_f64()
        && value.is_f64()
        && number.fract() == 0.0
        && number.abs() <= EXACT_MAX
    {
        *value = (number as i64).into();
    }
}

fn reduce_value(shape: &Shape, value: &Value) -> Value {
    match shape {
        Shape::Struct(name) => type_named(name).map_or(Value::Null, |kind| reduce(kind, value)),
        Shape::List(inner) => {
            let items = value.as_array().into_iter().flatten();
            items.map(|item| reduce_value(inner, item)).collect()
        }
        Shape::Map(inner) => {
            let entries = value.as_object().into_iter().flatten();
            let entries = entries.map(|(key, entry)| (key.clone(), reduce_value(inner, entry)));
            Value::Object(entries.collect())
        }
        Shape::Scalar(scalar) => reduce_scalar(*scalar, value),
    }
}

fn reduce_scalar(scalar: Scalar, value: &Value) -> Value {
    let time = || value.as_str()?.parse::<Timestamp>().ok();
    match (scalar, value) {
        (Scalar::String | Scalar::Bytes, Value::Null) => "".into(),
        (Scalar::Bool, Value::Null) => false.into(),
        (Scalar::Int32 | Scalar::Int64, Value::Null) => 0.into(),
        (Scalar::Time, _) => time().map(metadata::timestamp).into(),
        (Scalar::MicroTime, _) => time()
            .map(|time| time.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string())
            .into(),
        _ => {
            let mut value = value.clone();
            drop_zero_fraction(&mut value);
            value
        }
    }
}
