//! Writes our kinds in the form of the machinery's table of types.

use super::model::{CONDITION, Field, Kind, Shape, Struct};

const PACKAGE: &str = "fairlead.v1alpha1";
const METADATA: &str = " 0 - meta.v1.TypeMeta\n 0 metadata meta.v1.ObjectMeta\n";

pub(super) fn text(kinds: &[Kind], command: &str) -> String {
    let mut entries = Vec::new();
    for kind in kinds {
        let head = format!("{}\n{METADATA}", explained(&kind.description));
        add(&kind.object, &head, &mut entries);
    }
    let entries = String::from_iter(entries.into_iter().map(|(_, entry)| entry));
    format!(
        "# Generated from the Rust types in api/src/. Do not edit it: run `{command}`.\n\
         # The types of net.fairlead.io, in the form of types.txt. `kubectl explain` prints the text after \" # \".\n\
         {entries}"
    )
}

/// Adds the name and the entry of a type, and then those of its fields' types. `head` follows the name.
fn add<'a>(given: &'a Struct, head: &str, entries: &mut Vec<(&'a str, String)>) {
    let name = given.name.as_str();
    let lines = String::from_iter(given.fields.iter().map(line));
    let entry = format!("{PACKAGE}.{name}{head}{lines}");
    if let Some((_, known)) = entries.iter().find(|(known, _)| *known == name) {
        assert!(*known == entry, "two types are named {name}: rename one");
        return;
    }
    entries.push((name, entry));
    for field in &given.fields {
        if let Some(inner) = field.shape.innermost_struct() {
            add(inner, "\n", entries);
        }
    }
}

fn line(field: &Field) -> String {
    let required = if field.is_required { " !" } else { "" };
    let marks: &str = match (&field.shape, &field.key) {
        (Shape::List(_), Some(key)) => &format!(" l=map:{key}"),
        (Shape::List(item), None) if matches!(**item, Shape::Upstream(CONDITION)) => {
            " p=merge k=type l=map:type"
        }
        (Shape::List(_), None) => " l=atomic",
        (Shape::Map(_), _) => " m=atomic",
        // As in Go, absent bytes and empty ones are the same.
        (Shape::Scalar("bytes"), _) => "",
        _ if field.is_option => " ?",
        _ => "",
    };
    let (name, shape) = (&field.name, spelled(&field.shape));
    let description = explained(&field.description);
    format!(" 0 {name} {shape}{required}{marks}{description}\n")
}

fn spelled(shape: &Shape) -> String {
    match shape {
        Shape::Scalar(name) | Shape::Upstream(name) => (*name).to_owned(),
        Shape::Struct(inner) => format!("{PACKAGE}.{}", inner.name),
        Shape::List(item) => format!("[]{}", spelled(item)),
        Shape::Map(value) => format!("{{}}{}", spelled(value)),
    }
}

/// `kubectl explain` prints plain text, so Markdown's code gets quotes.
fn explained(description: &str) -> String {
    format!(" # {}", description.replace('`', "\""))
}
