//! Sets of paths into an object, and their JSON form `FieldsV1`.

use std::{collections::BTreeMap, fmt};

use serde::de::{Error, MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::path::shortened;

/// A set of paths, as a tree. An edge is a *step*: `f:name` for a member of an object, `k:{"name":"a"}` for an
/// item of a list map, or `v:"a"` for an item of a set. No child is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldSet {
    /// Whether the path to this node is itself in the set.
    pub(super) is_member: bool,
    children: BTreeMap<String, FieldSet>,
}

/// The step to a member of an object.
pub(super) fn field_step(name: &str) -> String {
    let mut step = String::with_capacity(name.len() + 2);
    step.push_str("f:");
    step.push_str(name);
    step
}

/// A step as messages show it: `.name`, `[port=80,protocol="TCP"]` or `[="a"]`.
pub(super) fn display_step(step: &str) -> String {
    match step.split_at(2) {
        ("f:", name) => format!(".{name}"),
        ("k:", json) => {
            let keys: BTreeMap<String, Value> = serde_json::from_str(json).unwrap_or_default();
            let keys: Vec<_> = keys
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            format!("[{}]", keys.join(","))
        }
        (_, json) => format!("[={json}]"),
    }
}

impl FieldSet {
    pub(super) fn leaf() -> Self {
        Self {
            is_member: true,
            children: BTreeMap::new(),
        }
    }

    /// The set of these members of one object.
    pub(super) fn of_fields(names: &[&str]) -> Self {
        let children = names
            .iter()
            .map(|name| (field_step(name), Self::leaf()))
            .collect();
        Self {
            is_member: false,
            children,
        }
    }

    /// Moves all paths below the member `name`.
    pub(super) fn below(self, name: &str) -> Self {
        let mut parent = Self::default();
        parent.insert(field_step(name), self);
        parent
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_member && self.children.is_empty()
    }

    pub(super) fn child(&self, step: &str) -> Option<&Self> {
        self.children.get(step)
    }

    pub(super) fn insert(&mut self, step: String, child: Self) {
        if !child.is_empty() {
            self.children.insert(step, child);
        }
    }

    /// Removes the paths that begin with the member `name`, and returns them.
    pub(super) fn split_off(&mut self, name: &str) -> Self {
        let children = self
            .children
            .remove_entry(&field_step(name))
            .into_iter()
            .collect();
        Self {
            is_member: false,
            children,
        }
    }

    /// The paths that begin with the members of `path`. `*` stands for any step.
    pub(super) fn matching(&self, path: &[&str]) -> Self {
        let Some((first, rest)) = path.split_first() else {
            return self.clone();
        };
        let mut found = Self::default();
        for (step, child) in &self.children {
            if *first == "*" || *step == field_step(first) {
                found.insert(step.clone(), child.matching(rest));
            }
        }
        found
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.is_member |= other.is_member;
        if self.children.is_empty() {
            self.children = other.children;
            return;
        }
        for (step, child) in other.children {
            self.children.entry(step).or_default().extend(child);
        }
    }

    /// Removes every path at or below a leaf of `other`.
    pub(super) fn cut(&mut self, other: &Self) {
        for (step, theirs) in &other.children {
            let Some(ours) = self.children.get_mut(step) else {
                continue;
            };
            ours.cut(theirs);
            if theirs.children.is_empty() || ours.is_empty() {
                self.children.remove(step);
            }
        }
    }

    /// The leaves of this set at or below which `other` has a path.
    pub(super) fn leaves_in(&self, other: &Self) -> Self {
        let mut shared = Self::default();
        for (step, ours) in &self.children {
            match other.child(step) {
                Some(_) if ours.children.is_empty() => shared.insert(step.clone(), Self::leaf()),
                Some(theirs) => shared.insert(step.clone(), ours.leaves_in(theirs)),
                None => {}
            }
        }
        shared
    }

    /// The number of steps in the longest path.
    pub(super) fn depth(&self) -> usize {
        self.children
            .values()
            .map(|child| child.depth() + 1)
            .max()
            .unwrap_or(0)
    }

    /// The number of paths.
    pub(super) fn count(&self) -> usize {
        let children = self.children.values();
        children
            .map(|child| usize::from(child.is_member) + child.count())
            .sum()
    }

    /// Up to `count` paths as messages show them. At each level, the paths that end there come first.
    pub(super) fn first_paths(&self, count: usize) -> Vec<String> {
        let show = |step: &str| shortened(&display_step(step)).into_owned();
        let ends = self.children.iter().filter(|(_, child)| child.is_member);
        let mut paths: Vec<_> = ends.take(count).map(|(step, _)| show(step)).collect();
        for (step, child) in &self.children {
            let (step, rests) = (show(step), child.first_paths(count - paths.len()));
            paths.extend(rests.iter().map(|rest| format!("{step}{rest}")));
        }
        paths
    }

    #[cfg(test)]
    pub(super) fn paths(&self) -> Vec<String> {
        self.first_paths(usize::MAX)
    }
}

impl Serialize for FieldSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if self.is_member && !self.children.is_empty() {
            map.serialize_entry(".", &Self::leaf())?;
        }
        for (step, child) in &self.children {
            map.serialize_entry(step, child)?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for FieldSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(FieldsV1)
    }
}

struct FieldsV1;

impl<'de> Visitor<'de> for FieldsV1 {
    type Value = FieldSet;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a FieldsV1 object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<FieldSet, A::Error> {
        let mut set = FieldSet::default();
        while let Some((step, mut child)) = map.next_entry::<String, FieldSet>()? {
            child.is_member |= child.children.is_empty();
            match step.as_bytes() {
                b"." => set.is_member = true,
                // Steps are compared as text, and Go escapes more characters than serde_json.
                [b'k' | b'v', b':', json @ ..] if json.contains(&b'\\') => {
                    let value: Value = serde_json::from_slice(json).map_err(A::Error::custom)?;
                    set.insert(format!("{}{value}", &step[..2]), child);
                }
                [b'f' | b'k' | b'v', b':', ..] => set.insert(step, child),
                _ => return Err(A::Error::custom(format!("unknown path element {step:?}"))),
            }
        }
        Ok(set)
    }
}
