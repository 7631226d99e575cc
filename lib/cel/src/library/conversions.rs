//! Conversions between the standard types.

use jiff::SignedDuration;

use super::{
    Function, no_overload,
    operators::{int, uint},
    overloads, time,
};
use crate::{
    budget::Meter,
    error::{Outcome, failure},
    value::Value::{self, Bool, Bytes, Double, Duration, Int, Timestamp, Uint},
};

/// 2⁶³, the first double that is no `int`.
const INT_END: f64 = 9_223_372_036_854_775_808.0;

pub(super) static FUNCTIONS: &[Function] = &[
    overloads!("dyn", "A -> dyn", |_| [value] => Ok(value.clone())),
    overloads!("type", "A -> type", |_| [value] => Ok(Value::Type(value.type_name()))),
    overloads!("int", "N -> int; string -> int; timestamp -> int; duration -> int", |meter|
        [Int(value) | Duration(value)] => Ok(Int(*value)),
        [Uint(value)] => int((*value).try_into().ok()),
        [Double(value)] => int((value.abs() < INT_END).then_some(*value as i64)),
        [Timestamp(since)] => Ok(Int(since.as_secs() - i64::from(since.subsec_nanos() < 0))),
        [Value::String(text)] => parse(meter, text, "int", |text| text.parse().ok().map(Int)),
    ),
    overloads!("uint", "N -> uint; string -> uint", |meter|
        [Uint(value)] => Ok(Uint(*value)),
        [Int(value)] => uint((*value).try_into().ok()),
        [Double(value)] => uint((0.0..INT_END * 2.0).contains(value).then_some(*value as u64)),
        [Value::String(text)] => parse(meter, text, "uint", |text| text.parse().ok().map(Uint)),
    ),
    overloads!("double", "N -> double; string -> double", |meter|
        [Double(value)] => Ok(Double(*value)),
        [Int(value)] => Ok(Double(*value as f64)),
        [Uint(value)] => Ok(Double(*value as f64)),
        [Value::String(text)] => parse(meter, text, "double", |text| text.parse().ok().map(Double)),
    ),
    overloads!("bool", "bool -> bool; string -> bool", |meter|
        [Bool(value)] => Ok(Bool(*value)),
        [Value::String(text)] => parse(meter, text, "bool", |text| match text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(Bool(true)),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(Bool(false)),
            _ => None,
        }),
    ),
    overloads!("bytes", "bytes -> bytes; string -> bytes", |meter|
        [bytes @ Bytes(_)] => Ok(bytes.clone()),
        [Value::String(text)] => meter.scan(text.len()).map(|()| Bytes(text.as_bytes().into())),
    ),
    overloads!("string", "C -> string; ip -> string; cidr -> string", |meter|
        [text @ Value::String(_)] => Ok(text.clone()),
        [value] => to_text(meter, value).map(Value::text),
    ),
    overloads!("duration", "duration -> duration; string -> duration; int -> duration", |meter|
        [Duration(nanos) | Int(nanos)] => Ok(Duration(*nanos)),
        [Value::String(text)] => parse(meter, text, "google.protobuf.Duration", |text| {
            time::parse_duration(text).map(Duration)
        }),
    ),
    overloads!("timestamp", "timestamp -> timestamp; string -> timestamp; int -> timestamp", |meter|
        [Timestamp(since)] => Ok(Timestamp(*since)),
        [Int(seconds)] => time::timestamp(SignedDuration::from_secs(*seconds)),
        [Value::String(text)] => parse(meter, text, "google.protobuf.Timestamp", |text| {
            time::parse_timestamp(text).map(Timestamp)
        }),
    ),
];

fn parse<'a>(
    meter: &mut Meter<'_>,
    text: &str,
    target: &str,
    read: fn(&str) -> Option<Value<'a>>,
) -> Outcome<Value<'a>> {
    meter.scan(text.len())?;
    read(text).ok_or_else(|| failure(format!("type conversion error from 'string' to '{target}'")))
}

/// What `string()` returns.
pub(super) fn to_text(meter: &mut Meter<'_>, value: &Value<'_>) -> Outcome<String> {
    meter.scan(value.byte_count())?;
    Ok(match value {
        Value::String(text) => (**text).to_owned(),
        Bool(value) => value.to_string(),
        Int(value) => value.to_string(),
        Uint(value) => value.to_string(),
        Double(value) => shortest(*value),
        Bytes(bytes) => String::from_utf8(bytes.to_vec())
            .map_err(|_| failure("invalid UTF-8 in bytes, cannot convert to string"))?,
        Duration(nanos) => time::format_duration(*nanos),
        Timestamp(since) => time::format_timestamp(*since)?,
        Value::Ip(address) => address.to_string(),
        Value::Cidr(address, length) => format!("{address}/{length}"),
        _ => return no_overload(),
    })
}

/// Go's `%g`.
fn shortest(value: f64) -> String {
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    if value == 0.0 || value.is_nan() || (1e-4..1e6).contains(&value.abs()) {
        return value.to_string();
    }
    with_signed_exponent(&format!("{value:e}"))
}

/// Turns Rust's `1e6` into Go's `1e+06`.
pub(super) fn with_signed_exponent(number: &str) -> String {
    let parts = number.split_once('e');
    match parts.and_then(|(digits, power)| Some((digits, power.parse::<i32>().ok()?))) {
        Some((digits, power)) => format!("{digits}e{power:+03}"),
        None => number.to_owned(),
    }
}
