//! YAML as kubectl reads it, so that a file means the same whoever converts it: anchors, aliases and merge keys
//! are resolved, and plain scalars have the types of YAML 1.1 (`yes` is a boolean, `0644` is octal).
//!
//! Source: `sigs.k8s.io/yaml` and the second version of `go-yaml` behind it.

use std::collections::{HashMap, HashSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use granit_parser::{Event, Options, Parser, ScalarStyle, ScanError, Tag};
use serde_json::{Map, Number, Value};

use crate::path::{Path, shortened};

/// How deep values may be nested. An alias, a merge key and a key that is a collection each add a level.
const DEPTH_MAX: usize = 128;
/// What all aliases together may stand for, in bytes of JSON. No object may be larger.
const ALIASED_BYTES_MAX: usize = 3 * 1024 * 1024;

const CORE: &str = "tag:yaml.org,2002:";

/// Reads the one document of a body. Also lists the paths of the members that were given more than once, of which
/// the last one counts.
pub(super) fn parse(body: &[u8]) -> Result<(Value, Vec<String>), String> {
    read(body).map(|(value, document)| (value, document.duplicates))
}

/// The keys that a body repeats, with their lines, in the words of Go's strict decoder.
pub(super) fn repeated_keys(body: &[u8]) -> Vec<String> {
    read(body)
        .map(|(_, document)| document.repeated_keys)
        .unwrap_or_default()
}

fn read(body: &[u8]) -> Result<(Value, Document<'_>), String> {
    let text = std::str::from_utf8(body).map_err(|error| format!("yaml: {error}"))?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut document = Document::default();
    let mut starts = Vec::new();
    let mut options = Options::default();
    options.set_emit_comments(false);
    for event in Parser::new_from_str_with_options(text, options) {
        let (mut event, span) = event.map_err(|error| told(&error))?;
        // A block scalar that the body ends in has no more line breaks than are there.
        if let Event::Scalar { value, style, .. } = &mut event
            && matches!(
                style,
                ScalarStyle::Literal { .. } | ScalarStyle::Folded { .. }
            )
            && span.end.byte_offset() == Some(text.len())
            && !text.ends_with('\n')
            && value.ends_with('\n')
        {
            value.to_mut().pop();
        }
        let at = document.events.len();
        if let Some(anchor) = event.anchor_id() {
            document.anchors.insert(anchor, at);
        }
        if matches!(event, Event::DocumentStart { .. }) {
            starts.push(at);
        } else if event.is_node()
            || matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. })
        {
            document.events.push((event, span.start.line()));
        }
    }

    let mut found = None;
    let end = document.events.len();
    for at in starts.into_iter().filter(|at| *at < end) {
        let mut next = at;
        let value = document.value(&mut next, &Path::Root(""))?;
        if value.is_null() {
            continue;
        }
        if found.replace(value).is_some() {
            return Err(document.error(at, "a second document: send one object a request"));
        }
    }
    Ok((found.unwrap_or_default(), document))
}

fn told(error: &ScanError) -> String {
    format!("yaml: line {}: {}", error.marker().line(), error.info())
}

/// The events of all documents. A value is built from where it begins, and an alias from where its anchor is.
#[derive(Default)]
struct Document<'a> {
    events: Vec<(Event<'a>, usize)>,
    anchors: HashMap<usize, usize>,
    /// The number of values that are being built.
    depth: usize,
    /// Where the aliases being followed lead to.
    followed: Vec<usize>,
    aliased_bytes: usize,
    duplicates: Vec<String>,
    repeated_keys: Vec<String>,
}

impl<'a> Document<'a> {
    /// The value that begins at `at`, which is moved behind it.
    fn value(&mut self, at: &mut usize, path: &Path<'_>) -> Result<Value, String> {
        if self.depth > DEPTH_MAX {
            return Err(self.error(*at, "values are nested too deeply"));
        }
        if !self.followed.is_empty() {
            self.aliased_bytes += match &self.events[*at].0 {
                Event::Scalar { value: text, .. } => text.len() + 2,
                Event::Alias { .. } => 0,
                _ => 2,
            };
            if self.aliased_bytes > ALIASED_BYTES_MAX {
                return Err(self.error(*at, "document contains excessive aliasing"));
            }
        }
        self.depth += 1;
        let value = self.build(at, path);
        self.depth -= 1;
        value
    }

    fn build(&mut self, at: &mut usize, path: &Path<'_>) -> Result<Value, String> {
        let begin = *at;
        *at += 1;
        Ok(match &self.events[begin].0 {
            &Event::Alias {
                anchor_id: anchor, ..
            } => self.follow(anchor, begin, path)?,
            Event::Scalar {
                value: text,
                style,
                tag,
                ..
            } => scalar(text, *style, tag.as_deref()).map_err(|why| self.error(begin, &why))?,
            Event::SequenceStart { .. } => {
                let mut items = Vec::new();
                while !matches!(self.events[*at].0, Event::SequenceEnd { .. }) {
                    items.push(self.value(at, &Path::Index(path, items.len()))?);
                }
                *at += 1;
                Value::Array(items)
            }
            Event::MappingStart { .. } => Value::Object(self.mapping(at, path)?),
            other => unreachable!("{other:?} begins no value"),
        })
    }

    fn follow(&mut self, anchor: usize, alias: usize, path: &Path<'_>) -> Result<Value, String> {
        let mut target = self.anchors[&anchor];
        if self.followed.contains(&target) || self.encloses(target, alias) {
            return Err(self.error(alias, "the value of an anchor contains itself"));
        }
        self.followed.push(target);
        let value = self.value(&mut target, path);
        self.followed.pop();
        value
    }

    /// Whether the value at `begin` is not over yet at `at`.
    fn encloses(&self, begin: usize, at: usize) -> bool {
        let mut open = 0_usize;
        for (event, _) in &self.events[begin..at] {
            match event {
                Event::SequenceStart { .. } | Event::MappingStart { .. } => open += 1,
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => open -= 1,
                _ => {}
            }
            if open == 0 {
                return false;
            }
        }
        true
    }

    fn mapping(&mut self, at: &mut usize, path: &Path<'_>) -> Result<Map<String, Value>, String> {
        let mut members = Map::new();
        let mut merged = HashSet::new();
        while !matches!(self.events[*at].0, Event::MappingEnd { .. }) {
            let begin = *at;
            if is_merge(&self.events[begin].0) {
                *at += 1;
                for (key, value) in self.merged(at, path)? {
                    merged.insert(key.clone());
                    members.insert(key, value);
                }
                continue;
            }
            let key = self.value(at, path)?;
            let key = key_text(key).map_err(|why| self.error(begin, &why))?;
            let below = Path::Field(path, &key);
            let value = self.value(at, &below)?;
            if self.followed.is_empty() && members.contains_key(&key) && !merged.remove(&key) {
                below.report(&mut self.duplicates);
                if self.repeated_keys.len() < self.duplicates.len() {
                    let (line, key) = (self.events[begin].1, shortened(&key));
                    self.repeated_keys
                        .push(format!("line {line}: key {key:?} already set in map"));
                }
            }
            members.insert(key, value);
        }
        *at += 1;
        Ok(members)
    }

    /// What a merge key's value adds: a mapping, or several of which the first one counts.
    fn merged(&mut self, at: &mut usize, path: &Path<'_>) -> Result<Map<String, Value>, String> {
        const WANTED: &str = "map merge requires map or sequence of maps as the value";
        let begin = *at;
        let is_list = matches!(self.events[begin].0, Event::SequenceStart { .. });
        let maps = match self.value(at, path)? {
            Value::Object(members) => return Ok(members),
            Value::Array(maps) if is_list => maps,
            _ => return Err(self.error(begin, WANTED)),
        };
        let mut members = Map::new();
        for map in maps.into_iter().rev() {
            let Value::Object(map) = map else {
                return Err(self.error(begin, WANTED));
            };
            members.extend(map);
        }
        Ok(members)
    }

    fn error(&self, at: usize, why: &str) -> String {
        format!("yaml: line {}: {why}", self.events[at].1)
    }
}

fn is_merge(event: &Event<'_>) -> bool {
    match event {
        Event::Scalar {
            value: text,
            style,
            tag,
            ..
        } => {
            text == "<<"
                && match tag {
                    None => matches!(style, ScalarStyle::Plain { .. }),
                    Some(tag) => core_tag(tag) == Some("merge"),
                }
        }
        _ => false,
    }
}

/// JSON has text for keys only.
fn key_text(key: Value) -> Result<String, String> {
    match key {
        Value::String(text) => Ok(text),
        Value::Bool(_) | Value::Number(_) => Ok(key.to_string()),
        Value::Null => Err("a key is missing, or null".to_owned()),
        Value::Array(_) | Value::Object(_) => Err(format!("invalid map key: {key}")),
    }
}

/// `str` of `!!str`; `None` for tags that are somebody's own.
fn core_tag(tag: &Tag) -> Option<&str> {
    if tag.handle() == CORE {
        Some(tag.suffix())
    } else {
        tag.suffix().strip_prefix(CORE)
    }
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, String> {
    let Some(tag) = tag else {
        return match style {
            ScalarStyle::Plain { .. } => plain(text),
            _ => Ok(text.into()),
        };
    };
    let value = match core_tag(tag) {
        Some("binary") => {
            let compact: String = text.split_whitespace().collect();
            let bytes = STANDARD
                .decode(compact)
                .map_err(|_| "!!binary value contains invalid base64 data")?;
            let text = String::from_utf8(bytes)
                .map_err(|_| "!!binary value is not text, which is all that JSON can hold")?;
            return Ok(text.into());
        }
        Some("int" | "float" | "bool" | "null") => plain(text)?,
        _ => return Ok(text.into()),
    };
    let fits = match core_tag(tag) {
        Some("int") => value.is_i64() || value.is_u64(),
        Some("float") => value.is_number(),
        Some("bool") => value.is_boolean(),
        _ => value.is_null(),
    };
    if fits {
        Ok(value)
    } else {
        Err(format!("cannot decode `{text}` as a !!{}", tag.suffix()))
    }
}

/// The value of a scalar without quotes.
fn plain(text: &str) -> Result<Value, String> {
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            true.into()
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            false.into()
        }
        ".nan" | ".NaN" | ".NAN" | ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF"
        | "-.inf" | "-.Inf" | "-.INF" => return Err(format!("JSON has no number for {text}")),
        _ => number(text).map_or_else(|| text.into(), Value::Number),
    })
}

fn number(text: &str) -> Option<Number> {
    if !text.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '+' | '-' | '.')) {
        return None;
    }
    let text = text.replace('_', "");
    integer(&text).or_else(|| decimal(&text))
}

/// With the prefixes of Go's literals: a leading 0 is octal.
fn integer(text: &str) -> Option<Number> {
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = digits.to_ascii_lowercase();
    let (radix, digits) = match lower.get(..2) {
        Some("0x") => (16, &lower[2..]),
        Some("0o") => (8, &lower[2..]),
        Some("0b") => (2, &lower[2..]),
        Some(two) if two.starts_with('0') => (8, &lower[1..]),
        _ => (10, &lower[..]),
    };
    if !digits.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return None;
    }
    let number = u64::from_str_radix(digits, radix).ok()?;
    if is_negative {
        0_i64.checked_sub_unsigned(number).map(Number::from)
    } else {
        Some(number.into())
    }
}

fn decimal(text: &str) -> Option<Number> {
    let is_written_so = text
        .bytes()
        .all(|byte| byte.is_ascii_digit() || matches!(byte, b'.' | b'e' | b'E' | b'+' | b'-'));
    let number: f64 = is_written_so.then(|| text.parse().ok())??;
    // As Go writes them: `1e3` is 1000, which a field for integers takes.
    let whole = format!("{number:.0}").parse::<i64>().ok();
    match whole {
        Some(whole) if number.fract() == 0.0 => Some(whole.into()),
        _ => Number::from_f64(number),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(text: &str, expect: Value) {
        assert_eq!(parse(text.as_bytes()), Ok((expect, Vec::new())), "{text}");
    }

    fn refused(text: &str, why: &str) {
        let told = parse(text.as_bytes()).expect_err("refused");
        assert!(told.contains(why), "{told}");
    }

    #[test]
    fn merge_keys_and_aliases_are_resolved() {
        check(
            "base: &base {team: shop, tier: web}\nown:\n  <<: *base\n  tier: api\n",
            json!({"base": {"team": "shop", "tier": "web"}, "own": {"team": "shop", "tier": "api"}}),
        );
        check(
            "- &a {x: 1, y: [1]}\n- &b {x: 2, z: 3}\n- <<: [*a, *b]\n- *a\n",
            json!([{"x": 1, "true": [1]}, {"x": 2, "z": 3}, {"x": 1, "z": 3, "true": [1]}, {"x": 1, "true": [1]}]),
        );
        check(
            "a: &a\n  <<: {x: 1}\n  \"<<\": text\nb: {<<: *a}",
            json!({"a": {"x": 1, "<<": "text"}, "b": {"x": 1, "<<": "text"}}),
        );
        refused("a: &a [1]\nb: {<<: *a}", "line 2: map merge requires map");
    }

    #[test]
    fn plain_scalars_have_the_types_kubectl_gives_them() {
        for (text, expect) in [
            ("yes", json!(true)),
            ("Off", json!(false)),
            ("'yes'", json!("yes")),
            ("0644", json!(420)),
            ("0o17", json!(15)),
            ("-0x1F", json!(-31)),
            ("1_000", json!(1000)),
            ("089", json!(89)),
            ("1e3", json!(1000)),
            (".5", json!(0.5)),
            ("1.10", json!(1.1)),
            ("18446744073709551615", json!(u64::MAX)),
            ("2026-12-23", json!("2026-12-23")),
            ("1.2.3", json!("1.2.3")),
            ("10.0.0.0/8", json!("10.0.0.0/8")),
            ("-", json!([null])),
            ("~", Value::Null),
            ("!!str 5", json!("5")),
            ("!!int '5'", json!(5)),
            ("!!binary aGk=", json!("hi")),
            ("!mine 5", json!("5")),
            ("|\n  5", json!("5")),
            ("|\n  5\n", json!("5\n")),
        ] {
            check(text, expect);
        }
        refused("!!int x", "cannot decode `x` as a !!int");
        refused(".inf", "JSON has no number for .inf");
        check(
            "8080: http\non: push\n",
            json!({"8080": "http", "true": "push"}),
        );
    }

    #[test]
    fn member_given_twice_is_told_by_its_path() {
        let (value, duplicates) = parse(b"a:\n- b: 1\n  b: 2\n").expect("decoded");
        assert_eq!(value, json!({"a": [{"b": 2}]}));
        assert_eq!(duplicates, ["a[0].b"]);
    }

    #[test]
    fn body_holds_one_document() {
        check("---\na: 1\n---\n", json!({"a": 1}));
        check("# nothing\n", Value::Null);
        refused("a: 1\n---\nb: 1\n", "line 3: a second document");
    }

    #[test]
    fn bomb_of_aliases_is_refused_at_once() {
        let mut laughs = "a0: &a0 [lol, lol, lol, lol, lol, lol, lol, lol, lol]\n".to_owned();
        for level in 1..12 {
            let below = vec![format!("*a{}", level - 1); 9].join(", ");
            laughs.push_str(&format!("a{level}: &a{level} [{below}]\n"));
        }
        refused(&laughs, "excessive aliasing");

        let mut chain = "- &a0 [x]\n".to_owned();
        for level in 1..5000 {
            chain.push_str(&format!("- &a{level} [*a{}]\n", level - 1));
        }
        refused(&chain, "nested too deeply");
        refused(&"[".repeat(100_000), "yaml: line 1");
        refused("a: &a [1, *a]", "contains itself");
        refused("a: *nobody", "unknown anchor");
    }

    #[test]
    fn merge_keys_count_as_levels() {
        let (open, close) = ("{<<: ".repeat(200), "}".repeat(200));
        let mut chain = "- &a0 {}\n".to_owned();
        for level in 1..120 {
            chain.push_str(&format!("- &a{level} {open}*a{}{close}\n", level - 1));
        }
        refused(&chain, "nested too deeply");
    }

    #[test]
    fn aliased_number_counts_with_all_its_digits() {
        let text = format!("[&a {}{}]", "0".repeat(100_000), ", *a".repeat(40));
        refused(&text, "excessive aliasing");
    }
}
