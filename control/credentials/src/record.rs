//! The form of this crate's records in the store: JSON with a `version`. Their keys do not begin with `/registry/`, so
//! no request to the API reaches them.

use std::sync::Arc;

use fairlead_store::{Entry, Expect, Key, Op, RevisionedBytes, Transaction};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::Error;

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    #[serde(flatten)]
    content: T,
}

pub(crate) fn encode(content: &impl Serialize) -> String {
    let version = VERSION;
    serde_json::to_string(&Versioned { version, content }).expect("a record has only text as keys")
}

/// `source` names the record in the error.
pub(crate) fn decode<T: DeserializeOwned>(json: &[u8], source: &str) -> Result<T, Error> {
    match serde_json::from_slice(json) {
        Ok(Versioned {
            version: VERSION,
            content,
        }) => Ok(content),
        Ok(_) | Err(_) => Err(Error::Format(source.to_owned())),
    }
}

pub(crate) fn read<T: DeserializeOwned>(entry: Option<&Entry>) -> Result<Option<T>, Error> {
    let decoded = entry.map(|entry| decode(&entry.value, entry.key.as_str()));
    decoded.transpose()
}

/// Writes `content`, unless the record has changed since it was `read`.
pub(crate) fn replace(key: Key, read: Option<&Entry>, content: &impl Serialize) -> Transaction {
    let op = Op::Put {
        key,
        expect: read.map_or(Expect::Absent, |entry| Expect::Revision(entry.revision)),
        value: RevisionedBytes {
            head: r#"{"revision":"#.into(),
            tail: format!(",{}", &encode(content)[1..]).into(),
        },
        index: Arc::default(),
    };
    Transaction {
        checks: Vec::new(),
        ops: vec![op],
    }
}
