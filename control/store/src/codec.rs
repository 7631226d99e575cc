//! Encodes commands, log records, snapshots and messages between members with postcard, a compact positional format.
//! Each file starts with a version, so a changed layout is detected and not misread.

use std::io;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

/// Encodes one value.
pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    postcard::to_vec(value)
        .expect("every encoded type has a length known up front and no fallible field")
        .into()
}

/// Appends one value to a buffer.
pub(crate) fn encode_onto<T: Serialize>(value: &T, buffer: &mut Vec<u8>) {
    postcard::to_extend(value, buffer)
        .expect("every encoded type has a length known up front and no fallible field");
}

/// Decodes a value that takes up all of `bytes`.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let (value, rest) = decode_first(bytes)?;
    if rest.is_empty() {
        Ok(value)
    } else {
        Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{} bytes follow the value", rest.len()),
        ))
    }
}

/// Decodes the first value in `bytes` and returns what follows it.
pub(crate) fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<(T, &[u8])> {
    postcard::take_from_bytes(bytes).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use fairlead_types::Index;

    use super::*;

    #[test]
    fn index_is_stored_as_two_sorted_maps() {
        let labels = BTreeMap::from([("tier", ""), ("app", "wéb")]);
        let stored = encode(&(labels, BTreeMap::from([("metadata.name", "a")])));
        let index: Index = decode(&stored).unwrap();
        assert_eq!(index.labels.get("app"), Some("wéb"));
        assert_eq!(index.fields.get("metadata.name"), Some("a"));
        assert_eq!(encode(&index), stored);
    }
}
