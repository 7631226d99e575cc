//! Arithmetic, comparisons, `in` and `size`.

use jiff::SignedDuration;

use super::{Function, function, lists, no_overload, overloads, time};
use crate::{
    budget::Meter,
    error::{Outcome, failure},
    value::{Value, Value::*, contains, equal, order},
};

const COMPARISON: &str = "C C -> bool; N N -> bool";
const ARITHMETIC: &str = "int int -> int; uint uint -> uint; double double -> double";

pub(super) static FUNCTIONS: &[Function] = &[
    overloads!("!_", "bool -> bool", |_| [Bool(a)] => Ok(Bool(!a))),
    overloads!("-_", "int -> int; double -> double", |_|
        [Int(a)] => int(a.checked_neg()),
        [Double(a)] => Ok(Double(-a)),
    ),
    overloads!("_==_", "A A -> bool", |meter| [a, b] => equal(meter, a, b).map(Bool)),
    overloads!("_!=_", "A A -> bool", |meter| [a, b] => Ok(Bool(!equal(meter, a, b)?))),
    overloads!("_<_", COMPARISON, |meter| [a, b] => Ok(Bool(order(meter, a, b)?.is_lt()))),
    overloads!("_<=_", COMPARISON, |meter| [a, b] => Ok(Bool(order(meter, a, b)?.is_le()))),
    overloads!("_>_", COMPARISON, |meter| [a, b] => Ok(Bool(order(meter, a, b)?.is_gt()))),
    overloads!("_>=_", COMPARISON, |meter| [a, b] => Ok(Bool(order(meter, a, b)?.is_ge()))),
    function(
        "_+_",
        "int int -> int; uint uint -> uint; double double -> double; string string -> string;
         bytes bytes -> bytes; list:A list:A -> list:A; duration duration -> duration;
         timestamp duration -> timestamp; duration timestamp -> timestamp",
        add,
    ),
    overloads!(
        "_-_",
        "int int -> int; uint uint -> uint; double double -> double; duration duration -> duration;
         timestamp duration -> timestamp; timestamp timestamp -> duration",
        |_|
        [Int(a), Int(b)] => int(a.checked_sub(*b)),
        [Uint(a), Uint(b)] => uint(a.checked_sub(*b)),
        [Double(a), Double(b)] => Ok(Double(a - b)),
        [Duration(a), Duration(b)] => duration(a.checked_sub(*b)),
        [Timestamp(a), Duration(b)] => time::timestamp(*a - SignedDuration::from_nanos(*b)),
        [Timestamp(a), Timestamp(b)] => duration((*a - *b).as_nanos().try_into().ok()),
    ),
    overloads!("_*_", ARITHMETIC, |_|
        [Int(a), Int(b)] => int(a.checked_mul(*b)),
        [Uint(a), Uint(b)] => uint(a.checked_mul(*b)),
        [Double(a), Double(b)] => Ok(Double(a * b)),
    ),
    overloads!("_/_", ARITHMETIC, |_|
        [Int(_), Int(0)] | [Uint(_), Uint(0)] => Err(failure("division by zero")),
        [Int(a), Int(b)] => int(a.checked_div(*b)),
        [Uint(a), Uint(b)] => Ok(Uint(a / b)),
        [Double(a), Double(b)] => Ok(Double(a / b)),
    ),
    overloads!("_%_", "int int -> int; uint uint -> uint", |_|
        [Int(_), Int(0)] | [Uint(_), Uint(0)] => Err(failure("modulus by zero")),
        [Int(a), Int(b)] => int(a.checked_rem(*b)),
        [Uint(a), Uint(b)] => Ok(Uint(a % b)),
    ),
    overloads!("@in", "A list:A -> bool; A map:A:B -> bool", |meter|
        [item, List(list)] => contains(meter, list, item).map(Bool),
        [key, Map(map)] => Ok(Bool(map.get(meter, key)?.is_some())),
    ),
    overloads!(
        "size",
        "string -> int; bytes -> int; list:A -> int; map:A:B -> int;
         .string -> int; .bytes -> int; .list:A -> int; .map:A:B -> int",
        |meter|
        [String(text)] => meter.scan(text.len() / 100).map(|()| Value::count(text.chars().count())),
        [Bytes(bytes)] => Ok(Value::count(bytes.len())),
        [List(list)] => Ok(Value::count(list.len())),
        [Map(map)] => Ok(Value::count(map.len())),
    ),
];

pub(super) fn add<'a>(meter: &mut Meter<'_>, operands: &[Value<'a>]) -> Outcome<Value<'a>> {
    meter.scan(operands.iter().map(Value::byte_count).sum())?;
    match operands {
        [Int(a), Int(b)] => int(a.checked_add(*b)),
        [Uint(a), Uint(b)] => uint(a.checked_add(*b)),
        [Double(a), Double(b)] => Ok(Double(a + b)),
        [String(a), String(b)] => Ok(Value::text([&**a, &**b].concat())),
        [Bytes(a), Bytes(b)] => Ok(Bytes([&**a, &**b].concat().into())),
        [List(a), List(b)] => lists::concatenate(meter, a, b),
        [Duration(a), Duration(b)] => duration(a.checked_add(*b)),
        [Timestamp(a), Duration(b)] | [Duration(b), Timestamp(a)] => {
            time::timestamp(*a + SignedDuration::from_nanos(*b))
        }
        _ => no_overload(),
    }
}

pub(super) fn int<'a>(value: Option<i64>) -> Outcome<Value<'a>> {
    value.map(Int).ok_or_else(|| failure("integer overflow"))
}

pub(super) fn uint<'a>(value: Option<u64>) -> Outcome<Value<'a>> {
    value
        .map(Uint)
        .ok_or_else(|| failure("unsigned integer overflow"))
}

fn duration<'a>(nanos: Option<i64>) -> Outcome<Value<'a>> {
    nanos
        .map(Duration)
        .ok_or_else(|| failure("integer overflow"))
}
