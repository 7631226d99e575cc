//! `'%s has %d'.format([name, count])`.

use super::{
    Function,
    conversions::{to_text, with_signed_exponent},
    overloads,
    strings::quote,
};
use crate::{
    budget::Meter,
    error::{EvalError, Outcome, failure},
    value::{List, Value},
};

/// The most digits after the point.
const PRECISION_MAX: usize = 100;

pub(super) static FUNCTIONS: &[Function] =
    &[overloads!("format", ".string list:dyn -> string", |meter|
        [Value::String(template), Value::List(values)] => interpolate(meter, template, values),
    )];

fn interpolate<'a>(meter: &mut Meter<'_>, template: &str, values: &List<'a>) -> Outcome<Value<'a>> {
    meter.scan(template.len())?;
    let (mut out, mut rest, mut used) = (String::new(), template, 0);
    while let Some((plain, clause)) = rest.split_once('%') {
        out.push_str(plain);
        if let Some(after) = clause.strip_prefix('%') {
            out.push('%');
            rest = after;
            continue;
        }
        let (precision, verb, after) = parse_clause(clause)?;
        if used == values.len() {
            return Err(failure(format!("index {used} out of range")));
        }
        let value = values.get(meter, used)?;
        let text = render(meter, &value, verb, precision)?;
        meter.scan(text.len())?;
        out.push_str(&text);
        (rest, used) = (after, used + 1);
    }
    Ok(Value::text(out + rest))
}

/// Reads `.2f` into the precision, the verb and the rest of the template.
fn parse_clause(clause: &str) -> Outcome<(usize, char, &str)> {
    let malformed = |why: &str| failure(format!("could not parse formatting clause: {why}"));
    let (precision, rest) = match clause.strip_prefix('.') {
        Some(digits) => {
            let rest = digits.trim_start_matches(|c: char| c.is_ascii_digit());
            let precision = digits[..digits.len() - rest.len()].parse().ok();
            let precision = precision.filter(|precision| *precision <= PRECISION_MAX);
            (
                precision.ok_or_else(|| malformed("invalid precision"))?,
                rest,
            )
        }
        None => (6, clause),
    };
    match rest.chars().next() {
        Some(verb) if "sdfebxXo".contains(verb) => Ok((precision, verb, &rest[1..])),
        Some(verb) => Err(malformed(&format!(
            "unrecognized formatting clause \"{verb}\""
        ))),
        None => Err(failure("unexpected end of string")),
    }
}

fn render(
    meter: &mut Meter<'_>,
    value: &Value<'_>,
    verb: char,
    precision: usize,
) -> Outcome<String> {
    let whole = match value {
        Value::Int(value) => Some(i128::from(*value)),
        Value::Uint(value) => Some(i128::from(*value)),
        Value::Bool(value) if verb == 'b' => Some(i128::from(*value)),
        _ => None,
    };
    let sign = if whole.is_some_and(i128::is_negative) {
        "-"
    } else {
        ""
    };
    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|b| format!("{b:02x}"))
            .collect::<Vec<_>>()
            .concat()
    };
    meter.scan(value.byte_count())?;
    Ok(match (verb, value, whole.map(i128::abs)) {
        ('s', ..) => describe(meter, value, false)?,
        ('X', ..) => render(meter, value, 'x', precision)?.to_ascii_uppercase(),
        ('d', _, Some(size)) => format!("{sign}{size}"),
        ('b', _, Some(size)) => format!("{sign}{size:b}"),
        ('o', _, Some(size)) => format!("{sign}{size:o}"),
        ('x', _, Some(size)) => format!("{sign}{size:x}"),
        ('x', Value::String(text), _) => hex(text.as_bytes()),
        ('x', Value::Bytes(bytes), _) => hex(bytes),
        ('f', Value::Double(value), _) => format!("{value:.precision$}"),
        ('e', Value::Double(value), _) => with_signed_exponent(&format!("{value:.precision$e}")),
        _ => return Err(unsuitable(verb, value)),
    })
}

/// `%s`. Inside a list or a map, values look like their literals.
fn describe(meter: &mut Meter<'_>, value: &Value<'_>, nested: bool) -> Outcome<String> {
    meter.charge(1)?;
    let text = match value {
        Value::Null => "null".to_owned(),
        Value::Type(name) => (*name).to_owned(),
        Value::List(list) => {
            let items = list.items(meter)?;
            let items = items.iter().map(|item| describe(meter, item, true));
            format!("[{}]", items.collect::<Outcome<Vec<_>>>()?.join(", "))
        }
        Value::Map(map) => {
            let mut entries = Vec::new();
            for (key, value) in map.entries(meter)? {
                let key = describe(meter, &key, true)?;
                entries.push(format!("{key}:{}", describe(meter, &value, true)?));
            }
            entries.sort();
            format!("{{{}}}", entries.join(", "))
        }
        Value::Double(value) if nested => format!("{value:.6}"),
        _ => {
            let text = to_text(meter, value).map_err(|error| match error {
                EvalError::NoSuchOverload => unsuitable('s', value),
                error => error,
            })?;
            match value {
                Value::String(_) if nested => quote(&text),
                Value::Bytes(_) if nested => format!("b{}", quote(&text)),
                Value::Timestamp(_) if nested => format!("timestamp({})", quote(&text)),
                Value::Duration(_) if nested => format!("duration({})", quote(&text)),
                _ => text,
            }
        }
    };
    meter.scan(text.len()).map(|()| text)
}

fn unsuitable(verb: char, value: &Value<'_>) -> EvalError {
    let name = value.type_name();
    failure(format!(
        "error during formatting: %{verb} cannot be used on {name}"
    ))
}
