//! The members' names. Each is a record in the replicated state, so a dead member keeps its name.
//!
//! A record outlives its member. An id that has a record and is not in the membership was removed, and may not return.

use std::sync::Arc;

use fairlead_types::Revision;
use serde::Deserialize;

use crate::{Entry, Expect, Key, MemberId, Op, RevisionedBytes, Transaction, published::Published};

/// Reads the names that this member has applied.
#[derive(Clone, Debug)]
pub(crate) struct Names(pub(crate) Arc<Published>);

#[derive(Deserialize)]
struct Record {
    name: String,
}

impl Names {
    /// A member's name, or its id if it has recorded none.
    pub(crate) fn of(&self, id: MemberId) -> String {
        self.recorded(id).unwrap_or_else(|| id.to_string())
    }

    pub(crate) fn recorded(&self, id: MemberId) -> Option<String> {
        let snapshot = self.0.snapshot();
        let record: Record = serde_json::from_slice(&snapshot.get(&key(id))?.value).ok()?;
        Some(record.name)
    }
}

pub(crate) fn key(id: MemberId) -> Key {
    Key::raw(format!("/members/{id}"))
}

/// Records a member's name.
pub(crate) fn put(id: MemberId, name: &str) -> Transaction {
    let op = Op::Put {
        key: key(id),
        expect: Expect::Any,
        value: value(name),
        index: Arc::default(),
    };
    Transaction {
        checks: Vec::new(),
        ops: vec![op],
    }
}

/// The record of a member that has recorded no name itself.
pub(crate) fn unnamed(id: MemberId, revision: Revision) -> Entry {
    Entry {
        key: key(id),
        revision,
        value: value(&id.to_string()).stamp(revision),
        index: Arc::default(),
    }
}

fn value(name: &str) -> RevisionedBytes {
    let name = serde_json::Value::from(name);
    RevisionedBytes {
        head: format!(r#"{{"version":1,"name":{name},"revision":"#).into(),
        tail: "}".into(),
    }
}
