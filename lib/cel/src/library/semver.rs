//! Semantic versions.

use std::{cmp::Ordering, rc::Rc};

use semver::Version;

use super::{Function, no_overload, operators::int, overloads};
use crate::{
    budget::Meter,
    error::{Outcome, failure},
    value::Value::{self, Bool, Int, Semver, String as Text},
};

const TEST: &str = ".semver semver -> bool";
const PART: &str = ".semver -> int";

pub(super) static FUNCTIONS: &[Function] = &[
    overloads!("semver", "string -> semver; string bool -> semver", |meter|
        [Text(text), rest @ ..] => Ok(Semver(Rc::new(parse(meter, text, rest)?.map_err(failure)?))),
    ),
    overloads!("isSemver", "string -> bool; string bool -> bool", |meter|
        [Text(text), rest @ ..] => Ok(Bool(parse(meter, text, rest)?.is_ok())),
    ),
    overloads!("isGreaterThan", TEST, |meter|
        [Semver(a), Semver(b)] => Ok(Bool(compare(meter, a, b)?.is_gt())),
    ),
    overloads!("isLessThan", TEST, |meter|
        [Semver(a), Semver(b)] => Ok(Bool(compare(meter, a, b)?.is_lt())),
    ),
    overloads!("compareTo", ".semver semver -> int", |meter|
        [Semver(a), Semver(b)] => Ok(Int(compare(meter, a, b)? as i64)),
    ),
    overloads!("major", PART, |_| [Semver(version)] => int(version.major.try_into().ok())),
    overloads!("minor", PART, |_| [Semver(version)] => int(version.minor.try_into().ok())),
    overloads!("patch", PART, |_| [Semver(version)] => int(version.patch.try_into().ok())),
];

fn compare(meter: &mut Meter<'_>, a: &Version, b: &Version) -> Outcome<Ordering> {
    meter
        .scan(a.pre.len() + b.pre.len())
        .map(|()| a.cmp_precedence(b))
}

/// The inner error says why the text is no version.
fn parse(
    meter: &mut Meter<'_>,
    text: &str,
    rest: &[Value<'_>],
) -> Outcome<Result<Version, String>> {
    meter.scan(text.len())?;
    let parsed = match rest {
        [] | [Bool(false)] => Version::parse(text),
        [Bool(true)] => Version::parse(&normalize(text)),
        _ => return no_overload(),
    };
    Ok(parsed.map_err(|error| error.to_string()))
}

/// Drops a `v` and leading zeros, and adds a missing minor or patch number.
fn normalize(text: &str) -> String {
    let without_zeros = |part: &str| match part.trim_start_matches('0') {
        rest if rest.starts_with(|c: char| c.is_ascii_digit()) || rest == part => rest.to_owned(),
        rest => format!("0{rest}"),
    };
    let parts = text.strip_prefix('v').unwrap_or(text).splitn(3, '.');
    let mut parts: Vec<_> = parts.map(without_zeros).collect();
    parts.resize(3, "0".to_owned());
    parts.join(".")
}
