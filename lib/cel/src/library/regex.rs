//! `matches`, `find` and `findAll`.

use std::sync::Arc;

use super::{Function, no_overload, overloads, strings};
use crate::{
    budget::Meter,
    error::{Outcome, failure},
    pattern::Pattern,
    value::Value::{self, Bool, String as Text},
};

/// What compiling a pattern that is no literal costs: for each byte of its source, and in all if
/// it fails. A pattern that compiles also costs one unit for 100 bytes of its automaton.
const SOURCE_BYTE_UNITS: usize = 2;
const FAILURE_UNITS: usize = 50_000;

pub(super) static FUNCTIONS: &[Function] = &[
    overloads!("matches", "string string -> bool; .string string -> bool", |meter|
        [Text(text), pattern] => Ok(Bool(prepare(meter, text, pattern)?.is_match(text))),
    ),
    overloads!("find", ".string string -> string", |meter| [Text(text), pattern] => {
        let found = prepare(meter, text, pattern)?.find_all(text).next();
        Ok(Value::text(found.and_then(|found| text.get(found)).unwrap_or_default()))
    }),
    overloads!(
        "findAll",
        ".string string -> list:string; .string string int -> list:string",
        |meter| [Text(text), pattern, rest @ ..] => {
            find_all(meter, text, pattern, strings::limit(rest)?)
        }
    ),
];

/// Compiles the pattern unless it is a literal, and charges for one search of `text`.
fn prepare(meter: &mut Meter<'_>, text: &str, pattern: &Value<'_>) -> Outcome<Arc<Pattern>> {
    let pattern = match pattern {
        Value::Pattern(pattern) => Arc::clone(pattern),
        Text(source) => {
            meter.charge(source.len() * SOURCE_BYTE_UNITS)?;
            let compiled = Pattern::compile(source);
            let size = compiled.as_ref().map(Pattern::bytes);
            meter.charge(size.map_or(FAILURE_UNITS, |bytes| bytes / 100))?;
            Arc::new(compiled.map_err(failure)?)
        }
        _ => return no_overload(),
    };
    meter.scan((text.len() + 1).saturating_mul(pattern.source().len().div_ceil(4)))?;
    Ok(pattern)
}

fn find_all<'a>(
    meter: &mut Meter<'_>,
    text: &str,
    pattern: &Value<'_>,
    limit: usize,
) -> Outcome<Value<'a>> {
    let pattern = prepare(meter, text, pattern)?;
    let mut pieces = Vec::new();
    for found in pattern.find_all(text).take(limit) {
        // In the worst case, each search reads the whole rest of the text.
        meter.scan(1 + (text.len() - found.start) / 1000)?;
        pieces.extend(text.get(found));
    }
    strings::list_of(meter, pieces)
}
