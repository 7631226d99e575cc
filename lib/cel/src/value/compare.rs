//! Equality and order. Numbers compare by value, whatever their types.

use std::cmp::Ordering;

use super::{List, Map, Value};
use crate::{
    budget::Meter,
    error::{EvalError, Outcome, failure},
    types::Order,
};

/// `a == b`. Values of unrelated types are unequal.
pub(crate) fn equal<'a>(meter: &mut Meter<'_>, a: &Value<'a>, b: &Value<'a>) -> Outcome<bool> {
    meter.scan(1)?;
    Ok(match (a, b) {
        (Value::Null, Value::Null) | (Value::Optional(None), Value::Optional(None)) => true,
        (Value::Optional(Some(a)), Value::Optional(Some(b))) => equal(meter, a, b)?,
        (Value::List(a), Value::List(b)) => equal_lists(meter, a, b)?,
        (Value::Map(a), Value::Map(b)) => equal_maps(meter, a, b)?,
        (Value::Type(a), Value::Type(b)) => a == b,
        (Value::Quantity(a), Value::Quantity(b)) => a == b,
        (Value::Ip(a), Value::Ip(b)) => a == b,
        (Value::Cidr(a, m), Value::Cidr(b, n)) => (a, m) == (b, n),
        (Value::Format(a), Value::Format(b)) => a.name == b.name,
        (Value::Url(a), Value::Url(b)) => {
            meter.scan(a.length / 10)?;
            a == b
        }
        (Value::Semver(a), Value::Semver(b)) => {
            meter.scan(a.pre.len())?;
            a.cmp_precedence(b).is_eq()
        }
        _ => {
            meter.scan(a.byte_count().min(b.byte_count()) / 10)?;
            a.partial_order(b) == Some(Some(Ordering::Equal))
        }
    })
}

/// How `a` relates to `b`, for `<` and sorting.
pub(crate) fn order(meter: &mut Meter<'_>, a: &Value<'_>, b: &Value<'_>) -> Outcome<Ordering> {
    meter.scan(1 + a.byte_count().min(b.byte_count()) / 10)?;
    a.partial_order(b)
        .ok_or(EvalError::NoSuchOverload)?
        .ok_or_else(|| failure("NaN values cannot be ordered"))
}

/// The first of `indexes` at which `list` holds `wanted`.
pub(crate) fn position<'a>(
    meter: &mut Meter<'_>,
    list: &List<'a>,
    wanted: &Value<'a>,
    indexes: impl IntoIterator<Item = usize>,
) -> Outcome<Option<usize>> {
    for index in indexes {
        let item = list.get(meter, index)?;
        if equal(meter, &item, wanted)? {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// `wanted in list`.
pub(crate) fn contains<'a>(
    meter: &mut Meter<'_>,
    list: &List<'a>,
    wanted: &Value<'a>,
) -> Outcome<bool> {
    Ok(position(meter, list, wanted, 0..list.len())?.is_some())
}

impl Value<'_> {
    /// `None` if the types have no order, `Some(None)` for NaN.
    pub(crate) fn partial_order(&self, other: &Value<'_>) -> Option<Option<Ordering>> {
        Some(Some(match (self, other) {
            (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
            (Value::Int(a), Value::Int(b)) | (Value::Duration(a), Value::Duration(b)) => a.cmp(b),
            (Value::Uint(a), Value::Uint(b)) => a.cmp(b),
            (Value::Int(a), Value::Uint(b)) => i128::from(*a).cmp(&i128::from(*b)),
            (Value::Uint(a), Value::Int(b)) => i128::from(*a).cmp(&i128::from(*b)),
            (Value::String(a), Value::String(b)) => a.as_bytes().cmp(b.as_bytes()),
            (Value::Bytes(a), Value::Bytes(b)) => a.cmp(b),
            (Value::Timestamp(a), Value::Timestamp(b)) => a.cmp(b),
            _ => return Some(double(self)?.partial_cmp(&double(other)?)),
        }))
    }
}

fn double(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Int(value) => Some(*value as f64),
        Value::Uint(value) => Some(*value as f64),
        Value::Double(value) => Some(*value),
        _ => None,
    }
}

fn equal_lists<'a>(meter: &mut Meter<'_>, a: &List<'a>, b: &List<'a>) -> Outcome<bool> {
    if a.len() != b.len() {
        return Ok(false);
    }
    let ordered = matches!(a.order(), Order::Atomic);
    for index in 0..a.len() {
        let item = a.get(meter, index)?;
        // The search starts at the same index, so that lists in the same order take linear time.
        let indices = (index..b.len()).chain(0..index);
        let indices = indices.take(if ordered { 1 } else { b.len() });
        if position(meter, b, &item, indices)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn equal_maps<'a>(meter: &mut Meter<'_>, a: &Map<'a>, b: &Map<'a>) -> Outcome<bool> {
    if a.len() != b.len() {
        return Ok(false);
    }
    for (key, value) in a.entries(meter)? {
        match b.get_stored(meter, &key)? {
            Some(other) if equal(meter, &value, &other)? => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}
