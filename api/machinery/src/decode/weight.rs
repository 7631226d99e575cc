//! Estimates the memory that a document takes while it is decoded and handled, without decoding it.
//!
//! Its size says little: two bytes of protobuf make a struct, and a few aliases make a million values.

use std::collections::HashMap;

use granit_parser::{Event, Options, Parser};
use serde::de::IgnoredAny;

/// A string, a number, a list or a struct, with its defaults and its copies.
pub const VALUE_BYTES: usize = 512;
/// How often a write holds each byte of text.
const TEXT_COPIES: usize = 4;
/// A heavier body is refused. The largest CustomResourceDefinitions weigh about a quarter of it.
pub const BYTES_MAX: usize = 128 << 20;

/// The weight of JSON, which need not be valid.
pub fn of_json(text: &[u8]) -> usize {
    let (mut values, mut is_quoted, mut is_escaped) = (1, false, false);
    for &byte in text {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_quoted,
            b'"' => is_quoted = !is_quoted,
            b',' | b'[' | b'{' if !is_quoted => values += 1,
            _ => {}
        }
    }
    of(values, text.len())
}

/// The weight of YAML with its aliases resolved. An apply's body is tried as JSON first, so that counts too.
pub fn of_yaml(body: &[u8]) -> usize {
    let is_json = || serde_json::from_slice::<IgnoredAny>(body).is_ok();
    match str::from_utf8(body) {
        Ok(text) if !is_json() => of_events(text).max(of_json(body)),
        Ok(_) | Err(_) => of_json(body),
    }
}

/// The weight of a protobuf envelope, up to its first fault.
pub fn of_protobuf(body: &[u8]) -> usize {
    of(super::protobuf::count(body), body.len())
}

fn of(values: usize, text_bytes: usize) -> usize {
    values * VALUE_BYTES + text_bytes * TEXT_COPIES
}

fn of_events(text: &str) -> usize {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut options = Options::default();
    options.set_emit_comments(false);
    let mut total = 0;
    let mut anchors: HashMap<usize, usize> = HashMap::new();
    // The anchor of each open collection, and the total before it.
    let mut open: Vec<(Option<usize>, usize)> = Vec::new();
    for event in Parser::new_from_str_with_options(text, options) {
        let Ok((event, _)) = event else {
            break;
        };
        match &event {
            Event::Alias {
                anchor_id: anchor, ..
            } => total += anchors.get(anchor).copied().unwrap_or(VALUE_BYTES),
            Event::Scalar { value: text, .. } => {
                let weight = of(1, text.len());
                anchors.extend(event.anchor_id().map(|anchor| (anchor, weight)));
                total += weight;
            }
            Event::SequenceStart { .. } | Event::MappingStart { .. } => {
                open.push((event.anchor_id(), total));
                total += VALUE_BYTES;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                if let Some((Some(anchor), before)) = open.pop() {
                    anchors.insert(anchor, total - before);
                }
            }
            _ => {}
        }
        if total > BYTES_MAX {
            break;
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weight_follows_the_values_and_not_the_size() {
        let values = |weight: usize| weight / VALUE_BYTES;
        assert_eq!(values(of_json(br#"{"a":[1,2],"b":"\",[{"}"#)), 5);
        assert_eq!(values(of_yaml(b"- &a [1, 2]\n- *a\n- *a")), 10);

        // A Pod whose spec has three empty containers.
        let pod = b"k8s\0\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x08\x12\x06\x12\x00\x12\x00\x12\x00";
        assert_eq!(values(of_protobuf(pod)), 4);
    }
}
