//! Optional values. `or`, `orValue`, `optMap` and `?.` are not here: they evaluate lazily.

use jiff::SignedDuration;

use super::{Function, overloads, time};
use crate::{
    budget::Meter,
    error::{Outcome, failure},
    value::{
        List,
        Value::{self, Bool, Optional},
    },
};

pub(super) static FUNCTIONS: &[Function] = &[
    overloads!("optional.none", "-> optional:A", |_| [] => Ok(Value::NONE)),
    overloads!("optional.of", "A -> optional:A", |_| [value] => Value::optional(Some(value.clone()))),
    overloads!("optional.ofNonZeroValue", "A -> optional:A", |_|
        [value] => Value::optional((!is_zero(value)).then(|| value.clone())),
    ),
    overloads!("hasValue", ".optional:A -> bool", |_| [Optional(value)] => Ok(Bool(value.is_some()))),
    overloads!("value", ".optional:A -> A", |_|
        [Optional(Some(value))] => Ok(Value::clone(value)),
        [Optional(None)] => Err(failure("optional.none() dereference")),
    ),
    overloads!("first", ".list:A -> optional:A", |meter|
        [Value::List(list)] => item(meter, list, (0..list.len()).next()),
    ),
    overloads!("last", ".list:A -> optional:A", |meter|
        [Value::List(list)] => item(meter, list, list.len().checked_sub(1)),
    ),
    overloads!("optional.unwrap", "list:optional:A -> list:A", |meter|
        [Value::List(list)] => present(meter, list),
    ),
    overloads!("unwrapOpt", ".list:optional:A -> list:A", |meter|
        [Value::List(list)] => present(meter, list),
    ),
];

fn item<'a>(meter: &mut Meter<'_>, list: &List<'a>, index: Option<usize>) -> Outcome<Value<'a>> {
    Value::optional(index.map(|index| list.get(meter, index)).transpose()?)
}

fn present<'a>(meter: &mut Meter<'_>, list: &List<'a>) -> Outcome<Value<'a>> {
    let items = list.items(meter)?;
    let values = items
        .iter()
        .filter_map(|item| item.as_optional().transpose());
    List::build(values.collect::<Outcome<_>>()?)
}

fn is_zero(value: &Value<'_>) -> bool {
    match value {
        Value::Null | Bool(false) | Value::Int(0) | Value::Uint(0) | Value::Duration(0) => true,
        Value::Timestamp(since) => *since == SignedDuration::from_secs(*time::SECONDS.start()),
        Value::Double(value) => *value == 0.0,
        Value::String(_) | Value::Bytes(_) => value.byte_count() == 0,
        Value::List(list) => list.len() == 0,
        Value::Map(map) => map.len() == 0,
        _ => false,
    }
}
