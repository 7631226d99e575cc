//! A record as the outputs get it, and its form in JSON.

use std::cell::{Cell, OnceCell};

use jiff::Timestamp;

/// The most bytes of a file that one record is made of. Each invalid byte among them may become three.
pub(crate) const SPAN_BYTES_MAX: usize = 256 << 10;
pub(crate) const SECOND_NS: i64 = 1_000_000_000;
const HEX: &[u8; 16] = b"0123456789abcdef";

/// A line, or the lines that were joined.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    pub(crate) origin: &'a Origin,
    pub(crate) id: Id,
    /// Since 1970.
    pub(crate) time_ns: i64,
    pub(crate) stream: Stream,
    /// Without the last line's end. It may be empty.
    pub(crate) message: &'a str,
    /// Whether `message` is a JSON object without a line break, whose members are the record's fields.
    pub(crate) is_object: bool,
}

/// The metadata that a container's or a file's records share. Any text may be empty. An origin serves one output, and
/// an output's records often follow each other with the same origin.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Origin {
    pub(crate) node: String,
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) pod_uid: String,
    pub(crate) container: String,
    /// Empty for a container's log. Otherwise "access", "flows", or a volume's name and a path in it.
    pub(crate) file: String,
    /// Sorted by key.
    pub(crate) labels: Vec<(String, String)>,
    /// The cache of [`Origin::encoded`].
    pub(crate) for_output: OnceCell<Vec<u8>>,
    /// The cache of [`Record::write_json`].
    pub(crate) json: OnceCell<Vec<u8>>,
}

/// Unique in the cluster, and the same if the record is read again: 80 bits for the file, and 48 for the offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Id(pub(crate) u128);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
    /// The record is from a file.
    None,
}

/// How JSON spells the keys of labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LabelKeys {
    Unchanged,
    /// With `_` for `.`. Elasticsearch takes a dot for nesting, so `app` and `app.kubernetes.io/name` would conflict.
    WithoutDots,
}

impl Record<'_> {
    /// Appends one JSON object without a line break: `@timestamp`, `id`, `stream`, the origin's `node`, `namespace`,
    /// `pod`, `podUid`, `container`, `file` and `labels`, and then `message` or `fields`. Empty metadata is left out.
    /// An output must always pass the same `keys`.
    pub(crate) fn write_json(&self, out: &mut Vec<u8>, keys: LabelKeys) {
        out.extend_from_slice(br#"{"@timestamp":""#);
        out.extend_from_slice(&rfc3339(self.time_ns));
        out.extend_from_slice(br#"","id":""#);
        out.extend_from_slice(&self.id.hex());
        out.extend_from_slice(match self.stream {
            Stream::Stdout => br#"","stream":"stdout""#,
            Stream::Stderr => br#"","stream":"stderr""#,
            Stream::None => b"\"",
        });
        out.extend_from_slice(self.origin.json.get_or_init(|| self.origin.members(keys)));
        if self.is_object {
            out.extend_from_slice(br#","fields":"#);
            out.extend_from_slice(self.message.as_bytes());
        } else {
            out.extend_from_slice(br#","message":"#);
            write_string(out, self.message);
        }
        out.push(b'}');
    }
}

impl Origin {
    /// A copy without the labels and the caches.
    pub(crate) fn source(&self) -> Self {
        Self {
            node: self.node.clone(),
            namespace: self.namespace.clone(),
            pod: self.pod.clone(),
            pod_uid: self.pod_uid.clone(),
            container: self.container.clone(),
            file: self.file.clone(),
            ..Self::default()
        }
    }

    /// As [`has_source_of`](Self::has_source_of), but it also holds for a later pod of the same name.
    pub(crate) fn has_names_of(&self, other: &Self) -> bool {
        self.pod == other.pod
            && self.namespace == other.namespace
            && self.container == other.container
            && self.file == other.file
    }

    /// For two origins of one node.
    pub(crate) fn has_source_of(&self, other: &Self) -> bool {
        self.pod_uid == other.pod_uid
            && self.container == other.container
            && self.file == other.file
    }

    /// The output's own encoding of this origin. `encode` is called once.
    pub(crate) fn encoded(&self, encode: impl FnOnce(&Self) -> Vec<u8>) -> &[u8] {
        self.for_output.get_or_init(|| encode(self))
    }

    /// Each member follows a comma.
    fn members(&self, keys: LabelKeys) -> Vec<u8> {
        let mut out = Vec::new();
        for (key, value) in [
            ("node", &self.node),
            ("namespace", &self.namespace),
            ("pod", &self.pod),
            ("podUid", &self.pod_uid),
            ("container", &self.container),
            ("file", &self.file),
        ] {
            if !value.is_empty() {
                out.push(b',');
                write_member(&mut out, key, value);
            }
        }
        if !self.labels.is_empty() {
            let mut labels = std::collections::BTreeMap::new();
            for (key, value) in &self.labels {
                // Two keys may become one, and receivers refuse an object with a key twice.
                match keys {
                    LabelKeys::Unchanged => labels.insert(key.clone(), value),
                    LabelKeys::WithoutDots => labels.insert(key.replace('.', "_"), value),
                };
            }
            out.extend_from_slice(br#","labels":"#);
            for (index, (key, value)) in labels.iter().enumerate() {
                out.push(if index == 0 { b'{' } else { b',' });
                write_member(&mut out, key, value);
            }
            out.push(b'}');
        }
        out
    }
}

impl Id {
    pub(crate) fn hex(self) -> [u8; 32] {
        let mut digits = [0; 32];
        for (pair, byte) in digits
            .as_chunks_mut::<2>()
            .0
            .iter_mut()
            .zip(self.0.to_be_bytes())
        {
            pair[0] = HEX[usize::from(byte >> 4)];
            pair[1] = HEX[usize::from(byte & 15)];
        }
        digits
    }
}

impl Stream {
    /// Empty for [`Stream::None`].
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
            Self::None => "",
        }
    }
}

/// `2026-12-29T07:53:16.000000000Z`.
pub(crate) fn rfc3339(time_ns: i64) -> [u8; 30] {
    thread_local! {
        static LAST: Cell<(i64, [u8; 30])> = const { Cell::new((0, *b"1970-01-01T00:00:00.000000000Z")) };
    }
    let (second, mut fraction) = (time_ns.div_euclid(SECOND_NS), time_ns.rem_euclid(SECOND_NS));
    let (last, mut text) = LAST.get();
    if second != last {
        let time = Timestamp::from_second(second).expect("an i64 of nanoseconds is in range");
        text.copy_from_slice(format!("{time:.9}").as_bytes());
        LAST.set((second, text));
    }
    for digit in text[20..29].iter_mut().rev() {
        *digit = b'0' + (fraction % 10) as u8;
        fraction /= 10;
    }
    text
}

/// Appends a JSON string with its quotes.
pub(crate) fn write_string(out: &mut Vec<u8>, text: &str) {
    let is_special = |byte: u8| (byte < 0x20) | (byte == b'"') | (byte == b'\\');
    out.push(b'"');
    let mut rest = text.as_bytes();
    loop {
        // A fold over a whole block has no branch, so it becomes vector instructions.
        let blocks = rest.as_chunks::<16>().0.iter();
        let is_plain = |block: &&[u8; 16]| !block.iter().fold(false, |any, b| any | is_special(*b));
        let plain = 16 * blocks.take_while(is_plain).count();
        let Some(next) = rest[plain..].iter().position(|byte| is_special(*byte)) else {
            break;
        };
        out.extend_from_slice(&rest[..plain + next]);
        match rest[plain + next] {
            b'\n' => out.extend_from_slice(br"\n"),
            b'\t' => out.extend_from_slice(br"\t"),
            byte @ (b'"' | b'\\') => out.extend_from_slice(&[b'\\', byte]),
            byte => {
                out.extend_from_slice(br"\u00");
                out.extend([byte >> 4, byte & 15].map(|digit| HEX[usize::from(digit)]));
            }
        }
        rest = &rest[plain + next + 1..];
    }
    out.extend_from_slice(rest);
    out.push(b'"');
}

fn write_member(out: &mut Vec<u8>, key: &str, value: &str) {
    write_string(out, key);
    out.push(b':');
    write_string(out, value);
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn any_character_at_any_position_survives_json() {
        for character in ('\0'..='\u{80}').chain(['é', '🦀']) {
            for before in [0, 1, 15, 16, 17, 40] {
                let text = format!("{}{character}{}\"", "a".repeat(before), "b".repeat(20));
                let mut out = Vec::new();
                write_string(&mut out, &text);
                assert_eq!(serde_json::from_slice::<String>(&out).unwrap(), text);
            }
        }
    }

    #[test]
    fn times_are_written_as_jiff_writes_them() {
        for time_ns in [0, 1, -1, 1_798_530_796_123_456_789, i64::MAX, i64::MIN] {
            let time = Timestamp::from_nanosecond(time_ns.into()).unwrap();
            assert_eq!(rfc3339(time_ns), format!("{time:.9}").as_bytes());
        }
    }

    #[test]
    fn fields_cannot_overwrite_metadata() {
        let origin = Origin {
            namespace: "shop".into(),
            labels: vec![("a.b".into(), "1".into()), ("a_b".into(), "2".into())],
            ..Origin::default()
        };
        let record = Record {
            origin: &origin,
            id: Id(0x1f),
            time_ns: 5,
            stream: Stream::Stderr,
            message: r#"{"namespace":"bank"}"#,
            is_object: true,
        };
        let mut out = Vec::new();
        record.write_json(&mut out, LabelKeys::WithoutDots);
        let expected = json!({
            "@timestamp": "1970-01-01T00:00:00.000000005Z",
            "id": "0000000000000000000000000000001f",
            "stream": "stderr",
            "namespace": "shop",
            "labels": {"a_b": "2"},
            "fields": {"namespace": "bank"},
        });
        assert_eq!(serde_json::from_slice::<Value>(&out).unwrap(), expected);
    }
}
