//! Turns frames into records, and hands them to an output.

use std::borrow::Cow;

use fairlead_proto_follower::JsonLines;
use jiff::Timestamp;
use memchr::memmem::Finder;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::{
    dropping::Dropping,
    framing::Frame,
    output::Output,
    record::{Id, Origin, Record},
};

/// An output while its batch is filled.
pub(crate) struct Batch<'a> {
    output: &'a mut dyn Output,
    dropping: &'a Dropping,
    finds_fields: bool,
    /// The time of lines that have none.
    now_ns: i64,
    pub(crate) records: u64,
    pub(crate) dropped: u64,
    pub(crate) oldest_ns: i64,
}

/// Admits the JSON lines of one namespace.
pub(crate) struct Filter<'a> {
    pointers: &'a [String],
    created_unix_seconds: i64,
    namespace: &'a str,
    finder: Finder<'a>,
}

impl<'a> Batch<'a> {
    pub(crate) fn new(
        output: &'a mut dyn Output,
        dropping: &'a Dropping,
        finds_fields: bool,
        now_ns: i64,
    ) -> Self {
        Self {
            output,
            dropping,
            finds_fields,
            now_ns,
            records: 0,
            dropped: 0,
            oldest_ns: now_ns,
        }
    }

    pub(crate) fn has_capacity(&self) -> bool {
        self.records == 0 || !self.output.is_full()
    }

    /// Returns whether it has capacity for another record.
    pub(crate) fn push(&mut self, origin: &Origin, id: Id, frame: &Frame<'_>) -> bool {
        if self.dropping.drops(frame.text) {
            self.dropped += 1;
            return true;
        }
        // The strict check is several times faster.
        let message = str::from_utf8(frame.text)
            .map_or_else(|_| String::from_utf8_lossy(frame.text), Cow::Borrowed);
        let time_ns = frame.time_ns.unwrap_or(self.now_ns);
        self.output.push(&Record {
            origin,
            id,
            time_ns,
            stream: frame.stream,
            message: &message,
            is_object: self.finds_fields && is_object(&message),
        });
        self.records += 1;
        self.oldest_ns = self.oldest_ns.min(time_ns);
        self.has_capacity()
    }
}

impl<'a> Filter<'a> {
    /// None if all lines are wanted.
    pub(crate) fn new(lines: &'a JsonLines, namespace: &'a str) -> Option<Self> {
        (!lines.namespace_pointers.is_empty()).then(|| Self {
            pointers: &lines.namespace_pointers,
            created_unix_seconds: lines.namespace_created_unix_seconds,
            namespace,
            finder: Finder::new(namespace),
        })
    }

    /// A client can put the namespace's name into a path or a header, so finding it only spares the parsing of others.
    pub(crate) fn admits(&self, line: &[u8]) -> bool {
        let is_own = |value: Value| {
            let mut found = self.pointers.iter().filter_map(|at| value.pointer(at));
            found.any(|found| found.as_str() == Some(self.namespace))
                && self.begins_after_creation(&value)
        };
        !self.namespace.is_empty()
            && self.finder.find(line).is_some()
            && serde_json::from_slice(line).is_ok_and(is_own)
    }

    /// An earlier line may be that of a deleted namespace of the same name. A flow record begins at `since`.
    fn begins_after_creation(&self, line: &Value) -> bool {
        let start = line["since"].as_str().or(line["time"].as_str());
        self.created_unix_seconds == 0
            || start
                .and_then(|start| start.parse::<Timestamp>().ok())
                .is_some_and(|start| start.as_second() > self.created_unix_seconds)
    }
}

fn is_object(text: &str) -> bool {
    matches!(text.as_bytes(), [b'{', .., b'}'])
        && memchr::memchr2(b'\n', b'\r', text.as_bytes()).is_none()
        && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_whole_object_on_one_line_has_fields() {
        assert!(is_object(r#"{"a":[1,{"b":null}]}"#));
        for text in ["", "[1]", "{a}", "{}{}", "{\r}", r#"{},"pod":{}"#] {
            assert!(!is_object(text), "{text}");
        }
    }

    #[test]
    fn source_saved_without_a_creation_admits_old_lines() {
        let lines: JsonLines = prost::Message::decode(&b"\x1a\x0a/namespace"[..]).unwrap();
        let filter = Filter::new(&lines, "shop").unwrap();
        assert!(filter.admits(br#"{"time":"1970-01-01T00:00:00Z","namespace":"shop"}"#));
    }

    #[test]
    fn filter_looks_only_where_its_pointers_lead() {
        let lines = JsonLines {
            namespace_pointers: vec!["/namespace".into(), "/to/namespace".into()],
            ..JsonLines::default()
        };
        let filter = Filter::new(&lines, "shop").unwrap();
        for (line, expected) in [
            (r#"{"namespace":"shop"}"#, true),
            (r#"{"namespace":"bank","to":{"namespace":"shop"}}"#, true),
            (r#"{"namespace":"shop2"}"#, false),
            (
                r#"{"path":"\"namespace\":\"shop\"","namespace":"bank"}"#,
                false,
            ),
            (r#"{"namespace":"shop""#, false),
        ] {
            assert_eq!(filter.admits(line.as_bytes()), expected, "{line}");
        }
        let nameless = Filter::new(&lines, "").unwrap();
        assert!(!nameless.admits(br#"{"namespace":""}"#));
    }
}
