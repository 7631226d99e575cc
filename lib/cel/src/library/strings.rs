//! Functions of strings. Indexes count characters, not bytes.

use super::{Function, no_overload, overloads};
use crate::{
    budget::Meter,
    error::{Outcome, failure},
    value::{
        List,
        Value::{self, Bool, Int, String as Text},
    },
};

const TEST: &str = ".string string -> bool";
const REWRITE: &str = ".string -> string";
const SEARCH: &str = ".string string -> int; .string string int -> int";

pub(super) static FUNCTIONS: &[Function] = &[
    overloads!("contains", TEST, |meter| [Text(text), Text(part)] => {
        meter.scan(text.len()).map(|()| Bool(text.contains(&**part)))
    }),
    overloads!("startsWith", TEST, |meter| [Text(text), Text(part)] => {
        meter.scan(part.len()).map(|()| Bool(text.starts_with(&**part)))
    }),
    overloads!("endsWith", TEST, |meter| [Text(text), Text(part)] => {
        meter.scan(part.len()).map(|()| Bool(text.ends_with(&**part)))
    }),
    overloads!("lowerAscii", REWRITE, |meter|
        [Text(text)] => rewrite(meter, text, str::to_ascii_lowercase),
    ),
    overloads!("upperAscii", REWRITE, |meter|
        [Text(text)] => rewrite(meter, text, str::to_ascii_uppercase),
    ),
    overloads!("trim", REWRITE, |meter|
        [Text(text)] => rewrite(meter, text, |text| text.trim().to_owned()),
    ),
    overloads!("strings.quote", "string -> string", |meter|
        [Text(text)] => rewrite(meter, text, quote),
    ),
    overloads!("jsonpatch.escapeKey", "string -> string", |meter|
        [Text(text)] => rewrite(meter, text, |key| key.replace('~', "~0").replace('/', "~1")),
    ),
    overloads!("charAt", ".string int -> string", |meter| [Text(text), Int(index)] => {
        let rest = &text[offset(meter, text, *index)?..];
        Ok(Value::text(rest.chars().take(1).collect::<String>()))
    }),
    overloads!("indexOf", SEARCH, |meter|
        [Text(text), Text(part)] => index_of(meter, text, part, 0),
        [Text(text), Text(part), Int(from)] => index_of(meter, text, part, *from),
    ),
    overloads!("lastIndexOf", SEARCH, |meter|
        [Text(text), Text(part)] => last_index_of(meter, text, part, None),
        [Text(text), Text(part), Int(from)] => last_index_of(meter, text, part, Some(*from)),
    ),
    overloads!("substring", ".string int -> string; .string int int -> string", |meter|
        [Text(text), Int(start)] => substring(meter, text, *start, None),
        [Text(text), Int(start), Int(end)] => substring(meter, text, *start, Some(*end)),
    ),
    overloads!(
        "replace",
        ".string string string -> string; .string string string int -> string",
        |meter| [Text(text), Text(old), Text(new), rest @ ..] => {
            meter.scan(text.len() * 2)?;
            let count = text.matches(&**old).take(limit(rest)?).count();
            meter.scan(count.saturating_mul(new.len()))?;
            Ok(Value::text(text.replacen(&**old, new, count)))
        }
    ),
    overloads!("split", ".string string -> list:string; .string string int -> list:string", |meter|
        [Text(text), Text(separator), rest @ ..] => split(meter, text, separator, limit(rest)?),
    ),
    overloads!("join", ".list:string -> string; .list:string string -> string", |meter|
        [Value::List(list)] => join(meter, list, ""),
        [Value::List(list), Text(separator)] => join(meter, list, separator),
    ),
];

/// An optional last argument that limits a count. A negative one means no limit.
pub(super) fn limit(rest: &[Value<'_>]) -> Outcome<usize> {
    match rest {
        [] => Ok(usize::MAX),
        [Int(limit)] => Ok(usize::try_from(*limit).unwrap_or(usize::MAX)),
        _ => no_overload(),
    }
}

/// A list of copies of `pieces`.
pub(super) fn list_of<'a, 't>(
    meter: &mut Meter<'_>,
    pieces: impl IntoIterator<Item = &'t str>,
) -> Outcome<Value<'a>> {
    let copy = |piece: &str| meter.scan(5).map(|()| Value::text(piece));
    List::build(pieces.into_iter().map(copy).collect::<Outcome<_>>()?)
}

pub(super) fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for c in text.chars() {
        match "\x07\x08\x0c\n\r\t\x0b\\\"".find(c) {
            Some(index) => quoted.extend(['\\', char::from(b"abfnrtv\\\""[index])]),
            None => quoted.push(c),
        }
    }
    quoted + "\""
}

fn rewrite<'a>(meter: &mut Meter<'_>, text: &str, with: fn(&str) -> String) -> Outcome<Value<'a>> {
    meter.scan(text.len()).map(|()| Value::text(with(text)))
}

/// The byte at which the character `index` starts. The end of the text is a valid position.
fn offset(meter: &mut Meter<'_>, text: &str, index: i64) -> Outcome<usize> {
    let out_of_range = || failure(format!("index out of range: {index}"));
    let index = usize::try_from(index).map_err(|_| out_of_range())?;
    meter.scan(index.min(text.len()))?;
    let mut starts = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    starts.nth(index).ok_or_else(out_of_range)
}

fn index<'a>(text: &str, found: Option<usize>) -> Value<'a> {
    found.map_or(Int(-1), |at| Value::count(text[..at].chars().count()))
}

fn index_of<'a>(meter: &mut Meter<'_>, text: &str, part: &str, from: i64) -> Outcome<Value<'a>> {
    meter.scan(text.len())?;
    let Ok(start) = offset(meter, text, from) else {
        return beyond(meter, text, from);
    };
    Ok(index(text, text[start..].find(part).map(|at| start + at)))
}

fn last_index_of<'a>(
    meter: &mut Meter<'_>,
    text: &str,
    part: &str,
    from: Option<i64>,
) -> Outcome<Value<'a>> {
    meter.scan(text.len())?;
    let end = match from.map(|from| (from, offset(meter, text, from))) {
        None => text.len(),
        Some((_, Ok(start))) => text.floor_char_boundary(start + part.len()),
        Some((from, Err(_))) => return beyond(meter, text, from),
    };
    Ok(index(text, text[..end].rfind(part)))
}

/// A search that starts after the end finds nothing; one that starts before the text fails.
fn beyond<'a>(meter: &mut Meter<'_>, text: &str, from: i64) -> Outcome<Value<'a>> {
    match offset(meter, text, from) {
        Err(error) if from < 0 || error.is_fatal() => Err(error),
        _ => Ok(Int(-1)),
    }
}

fn substring<'a>(
    meter: &mut Meter<'_>,
    text: &str,
    start: i64,
    end: Option<i64>,
) -> Outcome<Value<'a>> {
    if let Some(end) = end.filter(|end| *end < start) {
        return Err(failure(format!(
            "invalid substring range. start: {start}, end: {end}"
        )));
    }
    let start = offset(meter, text, start)?;
    let end = end.map_or(Ok(text.len()), |end| offset(meter, text, end))?;
    rewrite(meter, &text[start..end], str::to_owned)
}

fn split<'a>(
    meter: &mut Meter<'_>,
    text: &str,
    separator: &str,
    limit: usize,
) -> Outcome<Value<'a>> {
    meter.scan(text.len())?;
    if !separator.is_empty() {
        return list_of(meter, text.splitn(limit, separator));
    }
    let characters = text.char_indices().take(limit).enumerate();
    let pieces = characters.map(|(count, (at, c))| match count + 1 == limit {
        true => &text[at..],
        false => &text[at..at + c.len_utf8()],
    });
    list_of(meter, pieces)
}

fn join<'a>(meter: &mut Meter<'_>, list: &List<'a>, separator: &str) -> Outcome<Value<'a>> {
    let mut joined = String::new();
    for index in 0..list.len() {
        let item = list.get(meter, index)?;
        let Text(text) = &item else {
            return Err(failure(format!("join: invalid input: {}", item.describe())));
        };
        meter.scan(separator.len() + text.len())?;
        joined.push_str(if index == 0 { "" } else { separator });
        joined.push_str(text);
    }
    Ok(Value::text(joined))
}
