//! Turns a response into facts that can be compared one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use anyhow::Result;
use regex_automata::meta::Regex;
use serde_json::Value;

/// Values by their paths, such as `1.status.phase`.
pub(crate) type Facts = BTreeMap<String, String>;

/// Replaces what differs from run to run.
pub(crate) struct Noise(Vec<(Regex, String)>);

impl Noise {
    pub(crate) fn new(rules: &[(String, String)]) -> Result<Self> {
        let compile = |(pattern, to): &(String, String)| {
            Ok((Regex::new(&format!("(?m){pattern}"))?, to.clone()))
        };
        Ok(Self(rules.iter().map(compile).collect::<Result<_>>()?))
    }

    /// If a path occurs with several values, its fact lists them all.
    pub(crate) fn facts(&self, response: &Value) -> Facts {
        let mut text = lines(response);
        for (pattern, replacement) in &self.0 {
            let (mut replaced, mut end) = (String::new(), 0);
            for found in pattern.captures_iter(&text) {
                let span = found.get_match().expect("it has matched").span();
                replaced.push_str(&text[end..span.start]);
                found.interpolate_string_into(&text, replacement, &mut replaced);
                end = span.end;
            }
            text = replaced + &text[end..];
        }
        let mut values = BTreeMap::<_, BTreeSet<_>>::new();
        for (path, value) in text.lines().filter_map(|line| line.split_once(" = ")) {
            values.entry(path).or_default().insert(value);
        }
        let join = |(path, all): (&str, _)| (path.to_owned(), Vec::from_iter(all).join(" ¦ "));
        values.into_iter().map(join).collect()
    }
}

/// One line `path = value` for each leaf. A list's objects go by their name or type, or else by their index.
pub(crate) fn lines(value: &Value) -> String {
    let mut text = String::new();
    add_lines("", value, &mut text);
    text
}

fn add_lines(path: &str, value: &Value, text: &mut String) {
    let below = |key: &str| format!("{path}{}{key}", if path.is_empty() { "" } else { "." });
    let leaf = match value {
        Value::Object(members) if !members.is_empty() => {
            for (key, member) in members {
                add_lines(&below(key), member, text);
            }
            return;
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            let mut keys = Vec::new();
            for (index, item) in items.iter().enumerate() {
                let key = item["name"].as_str().or(item["type"].as_str());
                keys.push(key.map_or_else(|| index.to_string(), str::to_owned));
                add_lines(&below(&keys[index]), item, text);
            }
            keys.join(" ")
        }
        Value::String(one) if !one.is_empty() && !one.contains(['\n', '\r']) => one.clone(),
        other => other.to_string(),
    };
    writeln!(text, "{path} = {leaf}").expect("a string takes all");
}

/// Whether `pattern`, of the form `CASE FACT`, covers this fact. `*` stands for any text, and a combination counts as
/// each of its parts.
pub(crate) fn covers(pattern: &str, case: &str, fact: &str) -> bool {
    let (cases, facts) = pattern.split_once(' ').unwrap_or((pattern, "*"));
    case.split('+').any(|part| matches(cases, part)) && matches(facts, fact)
}

fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    text.strip_prefix(start).is_some_and(|text| {
        let mut ends = (0..=text.len()).filter_map(|at| text.get(at..));
        rest.is_empty() || ends.any(|end| matches(rest, end))
    })
}

/// The facts in which two responses differ, with both values.
pub(crate) fn differences<'a>(
    left: &'a Facts,
    right: &'a Facts,
) -> impl Iterator<Item = (&'a str, [&'a str; 2])> {
    let only_right = right.keys().filter(|path| !left.contains_key(*path));
    let paths = left.keys().chain(only_right);
    let both = paths.map(move |path| {
        let values = [left, right].map(|facts| facts.get(path).map_or(ABSENT, String::as_str));
        (path.as_str(), values)
    });
    both.filter(|(_, [left, right])| left != right)
}

/// The value of a fact that only the other response has.
pub(crate) const ABSENT: &str = "(absent)";
