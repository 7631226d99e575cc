//! Reads `fields.txt`.

use std::collections::{BTreeMap, BTreeSet};

const CLASSES: [&str; 4] = ["plain", "identity", "dialled", "shared"];

pub(super) struct Table {
    /// The section for each name in a heading. A section is named by the first.
    pub(super) sections: BTreeMap<String, String>,
    /// By section and path: the pin, if the entry covers a subtree.
    pub(super) entries: BTreeMap<(String, String), Option<String>>,
}

impl Table {
    pub(super) fn parse(text: &str) -> Self {
        let (mut sections, mut entries) = (BTreeMap::new(), BTreeMap::new());
        let (mut rules, mut used) = (BTreeSet::new(), BTreeSet::new());
        let mut section = "";
        // Comments begin with `#`, and a rule's text continues on indented lines.
        for line in text.lines().filter(|line| !line.starts_with(['#', ' '])) {
            let words = Vec::from_iter(line.trim_matches(['[', ']']).split_whitespace());
            match words.as_slice() {
                [] => {}
                [first, ..] if line.starts_with('[') => {
                    section = *first;
                    sections.extend(words.iter().map(|it| (it.to_string(), section.to_owned())));
                }
                ["rule", name, class, path, ..] => {
                    assert!(CLASSES.contains(class), "{line}: no such class");
                    assert!(super::root().join(path).exists(), "{line}: no such file");
                    assert!(rules.insert(*name), "{line}: the rule is there twice");
                }
                [named, fields @ ..] => {
                    used.extend(named.split('+'));
                    let mut prefix = "";
                    for field in fields {
                        if field.ends_with('.') {
                            prefix = *field;
                            continue;
                        }
                        let (name, pin) = match field.split_once('{') {
                            Some((name, pin)) => (name, Some(pin.replace('}', ""))),
                            None => (*field, None),
                        };
                        let key = (section.to_owned(), format!("{prefix}{name}"));
                        let is_new = entries.insert(key, pin).is_none();
                        assert!(is_new, "[{section}] {prefix}{name} is there twice");
                    }
                }
            }
        }
        let odd = Vec::from_iter(rules.symmetric_difference(&used));
        assert!(odd.is_empty(), "undefined or unused rules: {odd:?}");
        Self { sections, entries }
    }
}
