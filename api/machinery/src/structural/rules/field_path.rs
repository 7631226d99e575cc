//! A rule's `fieldPath`, such as `.limits['example.com/gpu']`.

use crate::structural::{Path, Structural};

/// The path of an error, if `relative` leads from `schema` at `from` to one of its fields.
pub(super) fn resolve(schema: &Structural, from: String, relative: &str) -> Option<String> {
    let (mut schema, mut path, mut rest) = (schema, from, relative);
    while !rest.is_empty() {
        let name;
        (name, rest) = step(rest)?;
        let parent = Path::Root(&path);
        path = match schema.properties.contains_key(&name) {
            true => Path::Field(&parent, &name).to_string(),
            false => Path::Key(&parent, &name).to_string(),
        };
        schema = schema.member(&name)?;
    }
    Some(path)
}

/// Splits `.name` or `['name']` off the front.
fn step(text: &str) -> Option<(String, &str)> {
    if let Some(rest) = text.strip_prefix('.') {
        let (name, rest) = rest.split_at(rest.find(['.', '[', ']']).unwrap_or(rest.len()));
        return (!name.is_empty()).then(|| (name.to_owned(), rest));
    }
    let (mut name, mut characters) = (String::new(), text.strip_prefix("['")?.chars());
    loop {
        name.push(match characters.next()? {
            '\'' => return Some((name, characters.as_str().strip_prefix(']')?)),
            '\\' => {
                char::from(b"\x07\x08\x0c\n\r\t\x0b'\\"["abfnrtv'\\".find(characters.next()?)?])
            }
            plain => plain,
        });
    }
}
