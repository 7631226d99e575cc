//! A standalone file in the making. Each value knows its statement, so that the agent's own check
//! can decide what to leave out, and the note can name the input's line.

use std::{fmt::Display, net::IpAddr, path::Path};

use anyhow::bail;

use super::statement::Statement;
use crate::{check::check, compile::try_plan, file::File};

const ADD_FAMILY: &str = "add one to --address";

#[derive(Clone)]
pub(super) struct Item<'a> {
    origin: &'a Statement,
    /// Whether the enclosing map is wrong without this item, or with an empty list in its place.
    is_essential: bool,
    value: Value<'a>,
}

#[derive(Clone)]
enum Value<'a> {
    /// As YAML spells it.
    Scalar(String),
    List(Vec<Item<'a>>),
    Map(Vec<(&'static str, Item<'a>)>),
}

impl<'a> Item<'a> {
    fn new(origin: &'a Statement, value: Value<'a>) -> Self {
        Self {
            origin,
            is_essential: false,
            value,
        }
    }

    /// A number or a word that needs no quotes.
    pub(super) fn plain(origin: &'a Statement, value: impl Display) -> Self {
        Self::new(origin, Value::Scalar(value.to_string()))
    }

    /// Any text.
    pub(super) fn text(origin: &'a Statement, text: &str) -> Self {
        let escape = |c: char| match c {
            '"' | '\\' => format!("\\{c}"),
            ' '..='~' => c.to_string(),
            _ => format!("\\U{:08x}", u32::from(c)),
        };
        let escaped: String = text.chars().map(escape).collect();
        Self::plain(origin, format!("\"{escaped}\""))
    }

    pub(super) fn address(origin: &'a Statement, address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::plain(origin, address),
            IpAddr::V6(_) => Self::text(origin, &address.to_string()),
        }
    }

    pub(super) fn list(origin: &'a Statement, items: impl IntoIterator<Item = Self>) -> Self {
        Self::new(origin, Value::List(items.into_iter().collect()))
    }

    pub(super) fn map(origin: &'a Statement) -> Self {
        Self::new(origin, Value::Map(Vec::new()))
    }

    pub(super) fn essential(mut self) -> Self {
        self.is_essential = true;
        self
    }

    /// Adds a key to a map, or replaces it.
    pub(super) fn set(&mut self, key: &'static str, item: Self) {
        if let Value::Map(entries) = &mut self.value {
            entries.retain(|(other, _)| *other != key);
            entries.push((key, item));
        }
    }

    /// Adds a list to a map, unless it is empty.
    pub(super) fn set_list(&mut self, key: &'static str, items: impl IntoIterator<Item = Self>) {
        let items: Vec<_> = items.into_iter().collect();
        if !items.is_empty() {
            self.set(key, Self::list(self.origin, items));
        }
    }

    /// Appends to the list that these keys of nested maps lead to.
    pub(super) fn push_at(&mut self, keys: &[&str], item: Self) {
        match (&mut self.value, keys) {
            (Value::List(items), []) => items.push(item),
            (Value::Map(entries), [key, rest @ ..]) => {
                if let Some((_, inner)) = entries.iter_mut().find(|(other, _)| other == key) {
                    inner.push_at(rest, item);
                }
            }
            _ => {}
        }
    }

    pub(super) fn with(mut self, key: &'static str, item: Self) -> Self {
        self.set(key, item);
        self
    }

    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        let Value::Map(entries) = &self.value else {
            return None;
        };
        let entry = entries.iter().find(|(other, _)| *other == key);
        entry.map(|(_, item)| item)
    }

    /// The items of the list at `key`.
    pub(super) fn entries(&self, key: &str) -> &[Self] {
        match self.get(key).map(|item| &item.value) {
            Some(Value::List(items)) => items,
            _ => &[],
        }
    }

    /// The addresses in the list or the map at `key`, without their prefix lengths.
    pub(super) fn addresses(&self, key: &str) -> Vec<IpAddr> {
        let parse = |item: &Self| {
            let text = item.get("address").unwrap_or(item).inline();
            text.trim_matches('"').split('/').next()?.parse().ok()
        };
        let all = self.entries(key).iter().chain(self.get(key));
        all.filter_map(parse).collect()
    }

    /// Removes values from a whole file until the agent accepts it, and notes each one. Returns the
    /// file that is left.
    ///
    /// # Errors
    /// The fault is in `node`, which comes from the flags, or belongs to no field.
    pub(super) fn repair(&mut self) -> anyhow::Result<File> {
        let path = Path::new("the imported file");
        loop {
            let file = File::parse(path, &self.yaml());
            let invalid = match file.and_then(|file| check(path, &file).map(|()| file)) {
                Ok(file) => return try_plan(path, &file).map(|()| file),
                Err(invalid) => invalid,
            };
            let steps = invalid.field.split(['.', '[', ']']);
            let steps: Vec<_> = steps.filter(|step| !step.is_empty()).collect();
            let keys = steps.iter().filter(|step| step.parse::<usize>().is_err());
            let key = keys.copied().next_back().unwrap_or_default();
            // The importer's user sets that field by a flag.
            let problem = invalid
                .problem
                .replace("see node.other_address", ADD_FAMILY);
            let reason = format!("`{key}`: {problem}");
            match steps[..] {
                ["node", ..] => bail!("{}: {}; see --address", invalid.field, invalid.problem),
                ["services" | "failover", _, ..] if !self.remove(&steps, &reason) => {}
                _ => bail!("{invalid}"),
            }
        }
    }

    /// Removes the item at `steps`. Returns true, and changes nothing, if this item must go instead.
    fn remove(&mut self, steps: &[&str], reason: &str) -> bool {
        let Some((step, rest)) = steps.split_first() else {
            return true;
        };
        let removed = match &mut self.value {
            Value::Scalar(_) => return true,
            Value::List(items) => {
                let Some(index) = step.parse::<usize>().ok().filter(|at| *at < items.len()) else {
                    return true;
                };
                if !items[index].remove(rest, reason) {
                    return false;
                }
                if self.is_essential && items.len() == 1 {
                    return true;
                }
                items.remove(index)
            }
            Value::Map(entries) => {
                let Some(index) = entries.iter().position(|(key, _)| key == step) else {
                    return true;
                };
                if !entries[index].1.remove(rest, reason) {
                    return false;
                }
                if entries[index].1.is_essential {
                    return true;
                }
                entries.remove(index).1
            }
        };
        removed.blame(reason);
        false
    }

    /// Notes the loss at this item's statement. The root has no line, so its parts are blamed.
    fn blame(&self, reason: &str) {
        match &self.value {
            Value::List(items) if self.origin.words.is_empty() => {
                items.iter().for_each(|item| item.blame(reason));
            }
            Value::Map(entries) if self.origin.words.is_empty() => {
                entries.iter().for_each(|(_, item)| item.blame(reason));
            }
            _ => self.origin.lose_part(reason),
        }
    }

    /// This item in YAML's flow style.
    pub(super) fn inline(&self) -> String {
        match &self.value {
            Value::Scalar(text) => text.clone(),
            Value::List(items) => {
                let items: Vec<_> = items.iter().map(Self::inline).collect();
                format!("[{}]", items.join(", "))
            }
            Value::Map(entries) => {
                let entry = |(key, item): &(&str, Self)| format!("{key}: {}", item.inline());
                let entries: Vec<_> = entries.iter().map(entry).collect();
                format!("{{{}}}", entries.join(", "))
            }
        }
    }

    /// This map in YAML's block style.
    pub(super) fn yaml(&self) -> String {
        self.lines().join("\n") + "\n"
    }

    fn lines(&self) -> Vec<String> {
        let Value::Map(entries) = &self.value else {
            return vec![self.inline()];
        };
        let mut lines = Vec::new();
        for (key, item) in entries {
            let nested = item.nested_lines();
            if nested.is_empty() {
                lines.push(format!("{key}: {}", item.inline()));
            } else {
                lines.push(format!("{key}:"));
                lines.extend(nested.iter().map(|line| format!("  {line}")));
            }
        }
        lines
    }

    /// The lines below this item's key. There are none if it fits behind the key.
    fn nested_lines(&self) -> Vec<String> {
        let is_scalar = |item: &Self| matches!(item.value, Value::Scalar(_));
        let items = match &self.value {
            Value::Map(_) => return self.lines(),
            Value::List(items) if !items.iter().all(is_scalar) => items,
            Value::List(_) | Value::Scalar(_) => return Vec::new(),
        };
        let mut lines = Vec::new();
        for item in items {
            let own = match &item.value {
                Value::Map(entries) if !entries.iter().all(|(_, one)| is_scalar(one)) => {
                    item.lines()
                }
                _ => vec![item.inline()],
            };
            let marks = ["- "].into_iter().chain(std::iter::repeat("  "));
            lines.extend(marks.zip(own).map(|(mark, line)| format!("{mark}{line}")));
        }
        lines
    }
}

/// The value that occurs most often, and of those the first.
pub(super) fn commonest<T: PartialEq>(values: &[T]) -> Option<&T> {
    let count = |value: &&T| values.iter().filter(|other| other == value).count();
    values.iter().rev().max_by_key(count)
}
