//! The name patterns of the node's egress rules.

use std::collections::{BTreeMap, HashMap};

use hickory_proto::rr::Name;

/// Finds the ids of the patterns that match a name.
#[derive(Debug, Default)]
pub(super) struct Patterns {
    exact: HashMap<String, u64>,
    /// By the text after the star: `.example.com`.
    wildcards: HashMap<String, u64>,
    texts: HashMap<u64, String>,
}

impl Patterns {
    /// `ids` holds patterns in lower case and without a final dot.
    pub(super) fn new(ids: &BTreeMap<String, u64>) -> Self {
        let mut patterns = Self::default();
        for (text, &id) in ids {
            match text.strip_prefix('*') {
                Some(suffix) => patterns.wildcards.insert(suffix.to_owned(), id),
                None => patterns.exact.insert(text.clone(), id),
            };
            patterns.texts.insert(id, text.clone());
        }
        patterns
    }

    pub(super) fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.texts.contains_key(&id)
    }

    /// The text of each pattern, by its id.
    pub(super) fn texts(&self) -> &HashMap<u64, String> {
        &self.texts
    }

    /// The patterns that match a name's [`spelling`], the most specific first. `*.` stands for one or more labels.
    pub(super) fn matching(&self, name: &str) -> Vec<u64> {
        let suffixes = name.match_indices('.').map(|(at, _)| &name[at..]);
        let wildcards = suffixes.filter_map(|suffix| self.wildcards.get(suffix));
        let exact = self.exact.get(name).into_iter();
        exact.chain(wildcards).copied().collect()
    }
}

/// A name as patterns spell it. A label may hold any byte, even a dot. Bytes that no pattern has become `?`.
pub(super) fn spelling(name: &Name) -> String {
    let mut text = String::new();
    for label in name.iter() {
        if !text.is_empty() {
            text.push('.');
        }
        text.extend(label.iter().map(|byte| match byte.to_ascii_lowercase() {
            plain @ (b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_') => char::from(plain),
            _ => '?',
        }));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_labels_in_any_case() {
        let texts = ["api.example.com", "*.example.com", "*.eu.example.com"];
        let ids = texts.map(str::to_owned).into_iter().zip(1..);
        let patterns = Patterns::new(&ids.collect());
        let cases: &[(&[&str], &[u64])] = &[
            (&["api", "example", "com"], &[1, 2]),
            (&["API", "Example", "cOm"], &[1, 2]),
            (&["v2", "api", "example", "com"], &[2]),
            (&["a", "b", "eu", "example", "com"], &[3, 2]),
            (&["eu", "example", "com"], &[2]),
            (&["*", "example", "com"], &[2]),
            (&["example", "com"], &[]),
            (&["badexample", "com"], &[]),
            (&["api.example", "com"], &[]),
            (&["api", "example", "com", "example", "org"], &[]),
            (&[], &[]),
        ];
        for (labels, expected) in cases {
            let name = Name::from_labels(labels.iter().map(|label| label.as_bytes())).unwrap();
            assert_eq!(patterns.matching(&spelling(&name)), *expected, "{labels:?}");
        }
    }
}
