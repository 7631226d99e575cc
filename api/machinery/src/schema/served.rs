//! Clients get every object with the keys that Go would write: an unset time or list is `null`, a struct is always
//! there, and an optional zero is not.
//!
//! The store holds other spellings too, because a controller must read back what it has written, and because earlier
//! releases wrote them. One pass over the stored bytes finds the differences. They are kept beside the object, so every
//! further list and watch only copies.
//!
//! Source: `omitempty` and `omitzero` in Go's `encoding/json`. Kubernetes stores protobuf, which turns an empty list
//! into none.

use std::{borrow::Cow, ops::Range};

use fairlead_syntax::quantity::Quantity;
use fairlead_types::{Index, Revision, Splice};
use serde_json::Value;

use super::members::{self, zero};
use super::normalize::ZERO_TIME;
use super::spelling::is_go_struct;
use super::{Field, Scalar, Shape, Type};

/// Stored in Go's form already. It is large, and holds unions, which are no structs in JSON.
const SCHEMA: &str = "apiextensions.v1.JSONSchemaProps";

/// An object's compact JSON, and the changes that give it Go's form.
#[derive(Clone, Debug)]
pub struct Served<'a> {
    json: &'a [u8],
    splices: Cow<'a, [Splice]>,
}

impl<'a> Served<'a> {
    /// Any compact JSON of `kind`. Without a `kind` it stays as it is.
    pub fn new(kind: Option<&Type>, json: &'a [u8]) -> Self {
        let splices = kind.map(|kind| splices(kind, json)).unwrap_or_default();
        Self {
            json,
            splices: splices.into(),
        }
    }

    /// As [`new`](Self::new), for a stored object with this index and revision. Only the first call reads the JSON.
    pub fn stored(
        kind: Option<&Type>,
        json: &'a [u8],
        index: &'a Index,
        revision: Revision,
    ) -> Self {
        let splices = kind.map(|kind| index.served.get(revision, || splices(kind, json)));
        Self {
            json,
            splices: splices.unwrap_or_default(),
        }
    }

    /// An upper bound for its length in bytes.
    pub fn bytes_max(&self) -> usize {
        let added = self.splices.iter().map(|splice| splice.text.len());
        self.json.len() + added.sum::<usize>()
    }

    /// The JSON in Go's form. It is borrowed if it had that form.
    pub fn to_bytes(&self) -> Cow<'a, [u8]> {
        if self.splices.is_empty() {
            return self.json.into();
        }
        let mut bytes = Vec::with_capacity(self.bytes_max());
        self.append_to(&mut bytes);
        bytes.into()
    }

    /// Appends the JSON in Go's form.
    pub fn append_to(&self, out: &mut Vec<u8>) {
        self.append_from(0, out);
    }

    /// As [`append_to`](Self::append_to), but leaves out `members` if the object begins with them. They end with a comma.
    pub fn append_without(&self, members: &[u8], out: &mut Vec<u8>) {
        let end = 1 + members.len();
        let is_unchanged = self
            .splices
            .first()
            .is_none_or(|first| first.range.start >= end);
        if is_unchanged && self.json.get(1..end) == Some(members) {
            out.push(b'{');
            self.append_from(end, out);
        } else {
            self.append_to(out);
        }
    }

    fn append_from(&self, mut at: usize, out: &mut Vec<u8>) {
        for splice in self.splices.iter() {
            out.extend_from_slice(&self.json[at..splice.range.start]);
            out.extend_from_slice(splice.text.as_bytes());
            at = splice.range.end;
        }
        out.extend_from_slice(&self.json[at..]);
    }
}

/// A decoded object of `kind` in Go's form. Without a `kind` it stays as it is.
pub fn as_served(kind: Option<&Type>, object: Value) -> Value {
    if kind.is_none() {
        return object;
    }
    let json = object.to_string();
    match Served::new(kind, json.as_bytes()).to_bytes() {
        Cow::Borrowed(_) => object,
        Cow::Owned(changed) => serde_json::from_slice(&changed).unwrap_or(object),
    }
}

/// The changes, in the order of their positions. There are none for what is not compact JSON.
fn splices(kind: &Type, json: &[u8]) -> Vec<Splice> {
    let mut walk = Walk {
        json,
        at: 0,
        splices: Vec::new(),
    };
    match walk.value(&Shape::Struct(kind.name)) {
        Some(()) => walk.splices,
        None => Vec::new(),
    }
}

/// Each method reads one part of the JSON, and returns `None` if that is malformed.
struct Walk<'a> {
    json: &'a [u8],
    at: usize,
    splices: Vec<Splice>,
}

impl<'a> Walk<'a> {
    fn value(&mut self, shape: &Shape) -> Option<()> {
        match (shape, self.peek()?) {
            (Shape::Struct(name), b'{') if *name != SCHEMA => self.structure(name),
            (Shape::List(inner), b'[') => self.items(b']', inner),
            (Shape::Map(inner), b'{') => self.items(b'}', inner),
            (Shape::Scalar(Scalar::Quantity), b'"') => self.quantity(),
            _ => self.skip(),
        }
    }

    fn structure(&mut self, type_name: &str) -> Option<()> {
        let members = members::of(type_name);
        let (mut seen, mut is_empty) = (0_u128, true);
        self.at += 1;
        while self.peek()? != b'}' {
            let start = self.at;
            let has_comma = self.take(b',');
            let key = self.key()?;
            let index = members.iter().position(|it| it.name.as_bytes() == key);
            seen |= index.map_or(0, |index| 1 << index);
            let field = index.map(|index| members[index].field);
            let unset = field.filter(|field| is_unset(field, &self.json[self.at..]));
            if unset.is_some_and(|field| !is_written_unset(field)) {
                self.skip()?;
                self.replace(start..self.at, "");
                continue;
            }
            if has_comma && is_empty {
                self.replace(start..start + 1, "");
            }
            is_empty = false;
            match (unset, field) {
                (Some(field), _) => {
                    let value = self.at;
                    self.skip()?;
                    self.replace(value..self.at, &unset_value(field));
                }
                (None, Some(field)) => self.value(&field.shape)?,
                (None, None) => self.skip()?,
            }
        }
        let missing = unset_members(type_name, seen);
        if !missing.is_empty() {
            self.replace(self.at..self.at, &missing[usize::from(is_empty)..]);
        }
        self.at += 1;
        Some(())
    }

    /// The items of a list, or the entries of a map.
    fn items(&mut self, end: u8, shape: &Shape) -> Option<()> {
        self.at += 1;
        while !self.take(end) {
            self.take(b',');
            if end == b'}' {
                self.key()?;
            }
            self.value(shape)?;
        }
        Some(())
    }

    /// Go writes `2048Ki` as `2Mi`.
    fn quantity(&mut self) -> Option<()> {
        let start = self.at + 1;
        let text = str::from_utf8(self.string()?).ok()?;
        if let Ok(quantity) = Quantity::parse(text) {
            self.replace(start..self.at - 1, &quantity.to_string());
        }
        Some(())
    }

    /// Passes over one value of any type.
    fn skip(&mut self) -> Option<()> {
        let (start, mut depth) = (self.at, 0_usize);
        loop {
            match self.peek()? {
                b',' | b'}' | b']' if depth == 0 => return (self.at > start).then_some(()),
                b'"' => {
                    self.string()?;
                    continue;
                }
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                _ => {}
            }
            self.at += 1;
        }
    }

    fn key(&mut self) -> Option<&'a [u8]> {
        let key = self.string()?;
        self.take(b':').then_some(key)
    }

    /// The bytes between the quotes, with their escapes.
    fn string(&mut self) -> Option<&'a [u8]> {
        self.take(b'"').then_some(())?;
        let start = self.at;
        loop {
            let rest = self.json.get(self.at..)?;
            self.at += rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
            if self.take(b'"') {
                return self.json.get(start..self.at - 1);
            }
            self.at += 2;
        }
    }

    fn peek(&self) -> Option<u8> {
        self.json.get(self.at).copied()
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn replace(&mut self, range: Range<usize>, text: &str) {
        if self.json[range.clone()] != *text.as_bytes() {
            let text = text.into();
            self.splices.push(Splice { range, text });
        }
    }
}

/// Whether `json` begins with a value that Go cannot tell from an absent one.
fn is_unset(field: &Field, json: &[u8]) -> bool {
    let is = |literal: &str| {
        let rest = json.strip_prefix(literal.as_bytes());
        matches!(rest, Some([b',' | b'}', ..]))
    };
    is("null")
        || match field.shape {
            Shape::Scalar(Scalar::Time) => {
                json.get(1..=ZERO_TIME.len()) == Some(ZERO_TIME.as_bytes())
            }
            _ if field.pointer => false,
            Shape::Scalar(Scalar::String | Scalar::Bytes) => is("\"\""),
            Shape::Scalar(Scalar::Bool) => is("false"),
            Shape::Scalar(Scalar::Int32 | Scalar::Int64 | Scalar::Float64) => is("0"),
            Shape::List(_) => is("[]"),
            Shape::Map(_) => is("{}"),
            Shape::Scalar(_) | Shape::Struct(_) => false,
        }
}

/// Whether Go writes the key of a field that has no value.
fn is_written_unset(field: &Field) -> bool {
    if field.pointer {
        return field.nullable;
    }
    let is_null_struct = matches!(
        field.shape,
        Shape::Scalar(Scalar::Time | Scalar::MicroTime | Scalar::Raw)
    );
    !field.omits_zero && (field.always || is_null_struct || is_go_struct(&field.shape))
}

/// What Go writes for such a field.
fn unset_value(field: &Field) -> String {
    match field.shape {
        _ if field.pointer => "null".to_owned(),
        Shape::List(_) | Shape::Map(_) | Shape::Scalar(Scalar::Bytes) => "null".to_owned(),
        Shape::Struct(name) => format!("{{{}}}", unset_members(name, 0).trim_start_matches(',')),
        Shape::Scalar(_) => zero(&field.shape).to_string(),
    }
}

/// What Go writes for a type's members whose bits are not in `seen`. Each begins with a comma.
fn unset_members(type_name: &str, seen: u128) -> String {
    let mut text = String::new();
    for (index, member) in members::of(type_name).iter().enumerate() {
        if seen & (1 << index) == 0 && is_written_unset(member.field) {
            text.extend([",\"", member.name, "\":", &unset_value(member.field)]);
        }
    }
    text
}

#[cfg(test)]
mod tests;
