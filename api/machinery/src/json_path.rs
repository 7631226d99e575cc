//! The JSONPath of printer columns, in kubectl's dialect: `.status.conditions[?(@.type=="Ready")].status`.

use std::cmp::Ordering;

use serde_json::Value;

/// A longer path does not parse.
const STEPS_MAX: usize = 64;
/// Each step keeps this many matches. Without a limit, repeated `..` would multiply them.
const MATCHES_MAX: usize = 10_000;

/// A parsed path.
#[derive(Debug)]
pub struct JsonPath(Vec<Step>);

#[derive(Debug)]
enum Step {
    /// `.name` or `['name']`.
    Member(String),
    /// `[0]`; a negative index counts from the end.
    Index(i64),
    /// `[1:3]`.
    Slice(Option<i64>, Option<i64>),
    /// `[0,2]`.
    Union(Vec<Step>),
    /// `.*` or `[*]`.
    Children,
    /// `..`: the value and everything below it.
    Descendants,
    /// `[?(@.a=="b")]`, or `[?(@.a)]` for items that have the field.
    Filter(JsonPath, Option<Comparison>),
}

#[derive(Debug)]
struct Comparison {
    /// The orders of field and literal that match.
    accepted: &'static [Ordering],
    literal: Value,
}

impl JsonPath {
    /// `None` if the path is malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let (mut steps, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            if steps.len() == STEPS_MAX {
                return None;
            }
            if let Some(after) = rest.strip_prefix("[?(") {
                let (condition, after) = after.split_once(")]")?;
                steps.push(filter(condition)?);
                rest = after;
            } else if let Some(after) = rest.strip_prefix('[') {
                let (inner, after) = after.split_once(']')?;
                let parts = inner.split(',').map(|part| subscript(part.trim()));
                steps.push(Step::Union(parts.collect::<Option<_>>()?));
                rest = after;
            } else if rest.starts_with("..") {
                steps.push(Step::Descendants);
                rest = &rest[1..];
            } else {
                let (name, after) = member_name(rest.strip_prefix('.')?);
                match name.as_str() {
                    "" => {}
                    "*" => steps.push(Step::Children),
                    _ => steps.push(Step::Member(name)),
                }
                rest = after;
            }
        }
        Some(Self(steps))
    }

    /// The first value that the path leads to.
    pub fn first<'a>(&self, root: &'a Value) -> Option<&'a Value> {
        let mut matches = vec![root];
        for step in &self.0 {
            let mut next = Vec::new();
            for value in matches {
                step.apply(value, &mut next);
            }
            matches = next;
        }
        matches.first().copied()
    }
}

impl Step {
    fn apply<'a>(&self, value: &'a Value, out: &mut Vec<&'a Value>) {
        if out.len() >= MATCHES_MAX {
            return;
        }
        let items = value.as_array().map_or(&[][..], Vec::as_slice);
        let position = |index: i64| {
            let base = if index < 0 { items.len() as i64 } else { 0 };
            usize::try_from(base + index).ok()
        };
        let members = value.as_object().into_iter().flat_map(|map| map.values());
        let children = members.chain(items);
        match self {
            Self::Member(name) => out.extend(value.get(name)),
            Self::Index(index) => out.extend(position(*index).and_then(|index| items.get(index))),
            Self::Slice(start, end) => {
                let start = start.and_then(position).unwrap_or(0);
                let end = end.and_then(position).unwrap_or(items.len());
                out.extend(items.iter().take(end).skip(start));
            }
            Self::Union(steps) => steps.iter().for_each(|step| step.apply(value, out)),
            Self::Children => out.extend(children),
            Self::Descendants => {
                out.push(value);
                children.for_each(|child| self.apply(child, out));
            }
            Self::Filter(path, comparison) => out.extend(items.iter().filter(|item| {
                let holds = |found| comparison.as_ref().is_none_or(|test| test.holds(found));
                path.first(item).is_some_and(holds)
            })),
        }
    }
}

impl Comparison {
    fn holds(&self, found: &Value) -> bool {
        let order = match (found, &self.literal) {
            (Value::String(found), Value::String(literal)) => Some(found.cmp(literal)),
            (Value::Bool(found), Value::Bool(literal)) => Some(found.cmp(literal)),
            (Value::Number(found), Value::Number(literal)) => {
                found.as_f64().partial_cmp(&literal.as_f64())
            }
            _ => None,
        };
        order.is_some_and(|order| self.accepted.contains(&order))
    }
}

/// Splits off a name. A backslash makes the next character part of it.
fn member_name(text: &str) -> (String, &str) {
    let (mut name, mut characters) = (String::new(), text.char_indices());
    while let Some((at, character)) = characters.next() {
        match character {
            '.' | '[' => return (name, &text[at..]),
            '\\' => name.extend(characters.next().map(|(_, escaped)| escaped)),
            other => name.push(other),
        }
    }
    (name, "")
}

fn subscript(text: &str) -> Option<Step> {
    if let Some(name) = unquoted(text) {
        return Some(Step::Member(name.replace('\\', "")));
    }
    let bound = |text: &str| (!text.is_empty()).then(|| text.parse()).transpose().ok();
    match text.split_once(':') {
        Some((start, end)) => Some(Step::Slice(bound(start)?, bound(end)?)),
        None if text == "*" => Some(Step::Children),
        None => text.parse().ok().map(Step::Index),
    }
}

fn filter(condition: &str) -> Option<Step> {
    use Ordering::{Equal, Greater, Less};
    const OPERATOR: [char; 4] = ['=', '!', '<', '>'];
    let (path, rest) = condition.split_at(condition.find(OPERATOR).unwrap_or(condition.len()));
    // A filter runs once for each item, so its own path must be cheap.
    if path.contains("..") || path.contains('?') {
        return None;
    }
    let path = JsonPath::parse(path.trim().strip_prefix('@')?)?;
    let literal = rest.trim_start_matches(OPERATOR);
    let accepted: &[Ordering] = match &rest[..rest.len() - literal.len()] {
        "" => return Some(Step::Filter(path, None)),
        "==" => &[Equal],
        "!=" => &[Less, Greater],
        "<" => &[Less],
        "<=" => &[Less, Equal],
        ">" => &[Greater],
        ">=" => &[Greater, Equal],
        _ => return None,
    };
    let literal = match unquoted(literal.trim()) {
        Some(text) => text.into(),
        None => serde_json::from_str(literal).ok()?,
    };
    Some(Step::Filter(path, Some(Comparison { accepted, literal })))
}

fn unquoted(text: &str) -> Option<&str> {
    let inside = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    inside('\'').or_else(|| inside('"'))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn paths_lead_to_their_first_match() {
        let object = json!({
            "labels": {"a.io/b": 1},
            "list": [{"type": "A", "n": 2}, {"type": "B", "n": 3, "on": true}],
        });
        for (path, expected) in [
            (r".labels.a\.io/b", Some(1)),
            (r".labels['a\.io/b']", Some(1)),
            (".labels.*", Some(1)),
            (".list[0].n", Some(2)),
            (".list[-1].n", Some(3)),
            (".list[-1:].n", Some(3)),
            (".list[*].n", Some(2)),
            (".list[7,1].n", Some(3)),
            (r#".list[?(@.type=="B")].n"#, Some(3)),
            (".list[?(@.type != 'A')].n", Some(3)),
            (".list[?(@.n>2)].n", Some(3)),
            (".list[?(@.on)].n", Some(3)),
            ("..n", Some(2)),
            (".list[?(@.type=='C')].n", None),
            (".missing.n", None),
        ] {
            let found = JsonPath::parse(path).unwrap().first(&object);
            assert_eq!(found.and_then(Value::as_i64), expected, "{path}");
        }
        for path in [".a[", ".a[b]", ".a[?(@.b=1)]", "a"] {
            assert!(JsonPath::parse(path).is_none(), "{path}");
        }
    }
}
