//! Small value types that several views share.

use std::fmt;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Map;

/// An agent uses this name for its own node in backends and routes.
pub const LOCAL_NODE: &str = "local";

/// An IP protocol or a network interface: its name if the agent knows one, otherwise its number.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum NameOrNumber {
    /// A name such as `TCP` or `eth0`.
    Name(String),
    /// A protocol number or an interface index.
    Number(u32),
}

impl fmt::Display for NameOrNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => name.fmt(f),
            Self::Number(number) => number.fmt(f),
        }
    }
}

/// A small JSON object that keeps its keys in insertion order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrderedMap<V>(Vec<(String, V)>);

impl<V> OrderedMap<V> {
    /// Looks up the value of `key`.
    pub fn get(&self, key: &str) -> Option<&V> {
        self.iter()
            .find_map(|(name, value)| (name == key).then_some(value))
    }

    /// Iterates over the entries in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &V)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value))
    }
}

impl OrderedMap<u64> {
    /// Adds `count` to the value of `key`. A new key goes last.
    pub fn add(&mut self, key: &str, count: u64) {
        match self.0.iter_mut().find(|(name, _)| name == key) {
            Some((_, sum)) => *sum += count,
            None => self.0.push((key.to_owned(), count)),
        }
    }
}

impl<K: Into<String>, V> FromIterator<(K, V)> for OrderedMap<V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let entries = entries.into_iter();
        Self(entries.map(|(key, value)| (key.into(), value)).collect())
    }
}

impl<V: Serialize> Serialize for OrderedMap<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, V: DeserializeOwned> Deserialize<'de> for OrderedMap<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Map::deserialize(deserializer)?
            .into_iter()
            .map(|(key, value)| Ok((key, V::deserialize(value).map_err(D::Error::custom)?)))
            .collect()
    }
}
