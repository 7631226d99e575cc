//! The parts of a ConfigMap or a Secret that pods can read.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};

/// The entries of a ConfigMap or a Secret, in one buffer. Maps of many small strings would take ten times their JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectContent {
    pub(crate) uid: Option<String>,
    /// Each key, followed by its value.
    bytes: Box<[u8]>,
    /// In the order of the keys.
    spans: Box<[Span]>,
}

/// Where an entry is in the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    key_start: u32,
    value_start: u32,
    end: u32,
}

impl From<ConfigMap> for ObjectContent {
    fn from(object: ConfigMap) -> Self {
        Self::new(object.metadata.uid, object.data, object.binary_data)
    }
}

impl From<Secret> for ObjectContent {
    fn from(object: Secret) -> Self {
        Self::new(object.metadata.uid, object.string_data, object.data)
    }
}

impl ObjectContent {
    /// The API server lets no key be in both maps.
    fn new(
        uid: Option<String>,
        text: Option<BTreeMap<String, String>>,
        binary: Option<BTreeMap<String, ByteString>>,
    ) -> Self {
        let (text, binary) = (text.into_iter().flatten(), binary.into_iter().flatten());
        let text = text.map(|(key, value)| (key, value.into_bytes()));
        let binary = binary.map(|(key, value)| (key, value.0));
        let sorted: BTreeMap<String, Vec<u8>> = binary.chain(text).collect();
        let offset = |at: usize| u32::try_from(at).expect("an object fits into one message");
        let (mut bytes, mut spans) = (Vec::<u8>::new(), Vec::with_capacity(sorted.len()));
        for (key, value) in sorted {
            let start = bytes.len();
            bytes.extend_from_slice(key.as_bytes());
            bytes.extend_from_slice(&value);
            spans.push(Span {
                key_start: offset(start),
                value_start: offset(start + key.len()),
                end: offset(bytes.len()),
            });
        }
        Self {
            uid,
            bytes: bytes.into_boxed_slice(),
            spans: spans.into_boxed_slice(),
        }
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&[u8]> {
        let found = self.spans.binary_search_by(|span| self.key(*span).cmp(key));
        Some(self.value(self.spans[found.ok()?]))
    }

    pub(crate) fn entries(&self) -> BTreeMap<&str, &[u8]> {
        let spans = self.spans.iter();
        spans
            .map(|span| (self.key(*span), self.value(*span)))
            .collect()
    }

    fn key(&self, span: Span) -> &str {
        let key = &self.bytes[span.key_start as usize..span.value_start as usize];
        str::from_utf8(key).expect("it was copied from a string")
    }

    fn value(&self, span: Span) -> &[u8] {
        &self.bytes[span.value_start as usize..span.end as usize]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn small_entries_take_less_than_twice_their_json() {
        let data = BTreeMap::from_iter((0..1000).map(|index| (index.to_string(), "")));
        let sent = json!({"metadata": {}, "data": data, "binaryData": {"5a": "/w=="}});
        let sent_bytes = sent.to_string().len();
        let content = ObjectContent::from(serde_json::from_value::<ConfigMap>(sent).unwrap());
        assert!(content.bytes.len() + size_of_val(&*content.spans) < 2 * sent_bytes);
        assert_eq!(content.entries().len(), 1001);
        assert_eq!(content.get("5a"), Some(&[0xff_u8][..]));
        assert!(content.get("999").is_some_and(<[u8]>::is_empty));
        assert_eq!(content.get("1000"), None);
    }
}
