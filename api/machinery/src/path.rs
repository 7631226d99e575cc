//! The position of a field, for messages.

use std::{borrow::Cow, fmt};

/// A response names this many unknown fields, and as many duplicate ones. Upstream also stops at 100.
pub const REPORTED_FIELDS_MAX: usize = 100;
/// Messages cut a longer name. Otherwise one long key would be repeated for every value below it.
const NAME_BYTES_MAX: usize = 512;

/// The position of a value or a schema. It becomes text only if an error needs it.
#[derive(Clone, Copy, Debug)]
pub enum Path<'a> {
    /// A path that is text already; empty for the object itself.
    Root(&'a str),
    /// `parent.name`.
    Field(&'a Path<'a>, &'a str),
    /// `parent[name]`.
    Key(&'a Path<'a>, &'a str),
    /// `parent[0]`.
    Index(&'a Path<'a>, usize),
}

impl Path<'_> {
    /// Whether this is the object itself.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Root(""))
    }

    /// Adds this path to a list of unknown or duplicate fields, unless the list is full.
    pub(crate) fn report(&self, paths: &mut Vec<String>) {
        if paths.len() < REPORTED_FIELDS_MAX {
            paths.push(self.to_string());
        }
    }

    /// `parent.name` as text.
    pub fn child(&self, name: &str) -> String {
        Path::Field(self, name).to_string()
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root(text) => f.write_str(text),
            Self::Field(parent, name) if parent.is_empty() => f.write_str(&shortened(name)),
            Self::Field(parent, name) => write!(f, "{parent}.{}", shortened(name)),
            Self::Key(parent, name) => write!(f, "{parent}[{}]", shortened(name)),
            Self::Index(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

/// A name as a path in a message shows it.
pub(crate) fn shortened(name: &str) -> Cow<'_, str> {
    if name.len() <= NAME_BYTES_MAX {
        return name.into();
    }
    format!("{}...", &name[..name.floor_char_boundary(NAME_BYTES_MAX)]).into()
}
