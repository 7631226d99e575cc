//! Functions of lists, and of lists as sets.

use std::cmp::Ordering;

use super::{Function, operators, overloads};
use crate::{
    budget::Meter,
    error::{Outcome, failure},
    types::Order,
    value::{
        List, Text,
        Value::{self, Bool, Int},
        contains, equal, order, position,
    },
};

const SETS: &str = "list:A list:A -> bool";

pub(super) static FUNCTIONS: &[Function] = &[
    overloads!("isSorted", ".list:C -> bool", |meter| [Value::List(list)] => is_sorted(meter, list)),
    overloads!(
        "sum",
        ".list:int -> int; .list:uint -> uint; .list:double -> double; .list:duration -> duration",
        |meter| [Value::List(list)] => sum(meter, list),
    ),
    overloads!("min", ".list:C -> C", |meter|
        [Value::List(list)] => extreme(meter, list, "min", Ordering::Less),
    ),
    overloads!("max", ".list:C -> C", |meter|
        [Value::List(list)] => extreme(meter, list, "max", Ordering::Greater),
    ),
    overloads!("indexOf", ".list:A A -> int", |meter| [Value::List(list), item] => {
        Ok(position(meter, list, item, 0..list.len())?.map_or(Int(-1), Value::count))
    }),
    overloads!("lastIndexOf", ".list:A A -> int", |meter| [Value::List(list), item] => {
        Ok(position(meter, list, item, (0..list.len()).rev())?.map_or(Int(-1), Value::count))
    }),
    overloads!("slice", ".list:A int int -> list:A", |meter|
        [Value::List(list), Int(start), Int(end)] => slice(meter, list, *start, *end),
    ),
    overloads!("flatten", ".list:list:A -> list:A; .list:dyn int -> list:dyn", |meter|
        [Value::List(list)] => List::build(flatten(meter, list, 1)?),
        [Value::List(_), Int(..0)] => Err(failure("level must be non-negative")),
        [Value::List(list), Int(levels)] => List::build(flatten(meter, list, *levels)?),
    ),
    overloads!("reverse", ".list:A -> list:A", |meter|
        [Value::List(list)] => List::build(list.items(meter)?.into_iter().rev().collect()),
    ),
    overloads!("distinct", ".list:A -> list:A", |meter| [Value::List(list)] => distinct(meter, list)),
    overloads!("sort", ".list:C -> list:C", |meter| [Value::List(list)] => {
        let pairs = list.items(meter)?.into_iter().map(|item| (item.clone(), item));
        sort_by_keys(meter, pairs.collect())
    }),
    overloads!("lists.range", "int -> list:int", |meter| [Int(count)] => {
        meter.charge(usize::try_from(*count).unwrap_or(0))?;
        List::build((0..*count).map(Int).collect())
    }),
    overloads!("sets.contains", SETS, |meter|
        [Value::List(a), Value::List(b)] => Ok(Bool(!any_with(meter, b, a, false)?)),
    ),
    overloads!("sets.intersects", SETS, |meter|
        [Value::List(a), Value::List(b)] => any_with(meter, a, b, true).map(Bool),
    ),
    overloads!("sets.equivalent", SETS, |meter| [Value::List(a), Value::List(b)] => {
        Ok(Bool(!any_with(meter, a, b, false)? && !any_with(meter, b, a, false)?))
    }),
];

/// `a + b`. If `a` is a set or a map, an item of `b` replaces the item with the same identity.
pub(super) fn concatenate<'a>(
    meter: &mut Meter<'_>,
    a: &List<'a>,
    b: &List<'a>,
) -> Outcome<Value<'a>> {
    let order = a.order();
    let mut items = a.items(meter)?;
    for item in b.items(meter)? {
        match find_same(meter, &items, &item, order)? {
            Some(index) => items[index] = item,
            None => items.push(item),
        }
    }
    List::build_ordered(items, order)
}

fn find_same<'a>(
    meter: &mut Meter<'_>,
    items: &[Value<'a>],
    wanted: &Value<'a>,
    order: &'a Order,
) -> Outcome<Option<usize>> {
    for (index, item) in items.iter().enumerate() {
        let same = match order {
            Order::Atomic => break,
            Order::Set => equal(meter, item, wanted)?,
            Order::Map(keys) => same_keys(meter, item, wanted, keys)?,
        };
        if same {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

fn same_keys<'a>(
    meter: &mut Meter<'_>,
    a: &Value<'a>,
    b: &Value<'a>,
    keys: &'a [String],
) -> Outcome<bool> {
    meter.scan(1)?;
    let (Value::Map(a), Value::Map(b)) = (a, b) else {
        return Ok(false);
    };
    for key in keys {
        let key = Value::String(Text::Borrowed(key));
        let a = a.get_stored(meter, &key)?.unwrap_or(Value::Null);
        let b = b.get_stored(meter, &key)?.unwrap_or(Value::Null);
        if !equal(meter, &a, &b)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The second values of `pairs`, in the order of the first.
pub(crate) fn sort_by_keys<'a>(
    meter: &mut Meter<'_>,
    mut pairs: Vec<(Value<'a>, Value<'a>)>,
) -> Outcome<Value<'a>> {
    let rounds = pairs.len().checked_ilog2().unwrap_or(0) as usize + 1;
    for (key, _) in &pairs {
        if key.type_name() != pairs[0].0.type_name() {
            return Err(failure("list elements must have the same type"));
        }
        meter.scan(rounds * (2 + key.byte_count() / 10))?;
        order(meter, key, key).map_err(|error| match error.is_fatal() {
            true => error,
            false => failure("list elements must be comparable"),
        })?;
    }
    // The keys have one type and none is NaN, so their order is total.
    pairs.sort_by(|(a, _), (b, _)| a.partial_order(b).flatten().unwrap_or(Ordering::Equal));
    List::build(pairs.into_iter().map(|(_, item)| item).collect())
}

fn is_sorted<'a>(meter: &mut Meter<'_>, list: &List<'a>) -> Outcome<Value<'a>> {
    for pair in list.items(meter)?.windows(2) {
        if order(meter, &pair[0], &pair[1])?.is_gt() {
            return Ok(Bool(false));
        }
    }
    Ok(Bool(true))
}

fn sum<'a>(meter: &mut Meter<'_>, list: &List<'a>) -> Outcome<Value<'a>> {
    let mut items = list.items(meter)?.into_iter();
    match items.next() {
        None => Ok(list.zero()),
        Some(first @ (Int(_) | Value::Uint(_) | Value::Double(_) | Value::Duration(_))) => {
            items.try_fold(first, |total, item| operators::add(meter, &[total, item]))
        }
        Some(_) => super::no_overload(),
    }
}

fn extreme<'a>(
    meter: &mut Meter<'_>,
    list: &List<'a>,
    name: &str,
    better: Ordering,
) -> Outcome<Value<'a>> {
    let mut items = list.items(meter)?.into_iter();
    let empty = || failure(format!("{name} called on empty list"));
    let first = items.next().ok_or_else(empty)?;
    items.try_fold(first, |best, item| {
        Ok(if order(meter, &item, &best)? == better {
            item
        } else {
            best
        })
    })
}

fn slice<'a>(meter: &mut Meter<'_>, list: &List<'a>, start: i64, end: i64) -> Outcome<Value<'a>> {
    let why = match (usize::try_from(start), usize::try_from(end)) {
        (Ok(start), Ok(end)) if start <= end && end <= list.len() => {
            meter.scan((end - start) * 3)?;
            let items = (start..end).map(|index| list.get(meter, index));
            return List::build(items.collect::<Outcome<_>>()?);
        }
        (Err(_), _) | (_, Err(_)) => "negative indexes not supported".to_owned(),
        _ if start > end => "start index must be less than or equal to end index".to_owned(),
        _ => format!("list is length {}", list.len()),
    };
    Err(failure(format!("cannot slice({start}, {end}), {why}")))
}

fn flatten<'a>(meter: &mut Meter<'_>, list: &List<'a>, levels: i64) -> Outcome<Vec<Value<'a>>> {
    let mut flat = Vec::new();
    for item in list.items(meter)? {
        match item {
            Value::List(inner) if levels > 0 => flat.extend(flatten(meter, &inner, levels - 1)?),
            item => flat.push(item),
        }
    }
    Ok(flat)
}

fn distinct<'a>(meter: &mut Meter<'_>, list: &List<'a>) -> Outcome<Value<'a>> {
    let mut kept = Vec::new();
    for (index, item) in list.items(meter)?.into_iter().enumerate() {
        if position(meter, list, &item, 0..index)?.is_none() {
            kept.push(item);
        }
    }
    List::build(kept)
}

/// Whether any item of `items` is in `set`, or with `present` false, is missing from it.
fn any_with<'a>(
    meter: &mut Meter<'_>,
    items: &List<'a>,
    set: &List<'a>,
    present: bool,
) -> Outcome<bool> {
    for index in 0..items.len() {
        let item = items.get(meter, index)?;
        if contains(meter, set, &item)? == present {
            return Ok(true);
        }
    }
    Ok(false)
}
