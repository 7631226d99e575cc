//! The replicated store: openraft over a write-ahead log, a multi-version map in memory, watches.
//!
//! A [`Store`] is one member of the cluster. Every member answers reads from its own memory:
//! [`Store::snapshot`] with what it has applied, [`Store::linearizable`] after asking the leader
//! how far that must be. Writes are [`Transaction`]s; a follower hands them to the leader, and each
//! is applied once however often it is sent. [`Store::watch`] follows the mutations of a prefix in
//! the order of revisions.
//!
//! ```text
//! Store ─ commit ─▶ consensus ─▶ openraft ─▶ log (fsync) ─▶ machine ─▶ state ─▶ published
//!       ◀ snapshot, watch ──────────────────────────────────────────────────────────┘
//! ```
//!
//! No type of openraft is public. `state` is a pure function of the commands applied to it,
//! so it is the same on every member.
//!
//! Refuses to know: JSON, HTTP, what an object means.

#![forbid(unsafe_code)]

mod bulk;
mod codec;
mod config;
mod consensus;
mod crowd;
mod data_dir;
mod encryption;
mod error;
mod key;
mod log;
mod member;
mod merging;
mod metrics;
mod names;
mod namespace_sizes;
mod pauses;
mod peer_service;
mod proposals;
mod published;
mod raft;
mod raft_types;
mod read_index;
mod restore;
mod ring;
mod snapshot;
mod snapshots;
mod sole_member;
mod state;
mod store;
mod survivor;
mod transaction;
mod trimming;
mod value;
mod watch;

pub use bulk::{BulkFile, discard};
pub use config::{Config, Limits, Timing, Tls};
pub use crowd::{Crowd, WaitPolicy};
pub use encryption::{HEADER_BYTES as SEAL_HEADER_BYTES, Keys, Seal};
pub use error::{JoinError, OpenError, RevisionError, WatchError};
pub use fairlead_types::RevisionedBytes;
pub use key::Key;
pub use member::{
    ChangeError, Description, Leadership, Member, MemberId, NamedMember, NewcomerCheck, Reply,
    VitalsSource,
};
pub use merging::Merge;
pub use pauses::{Pause, Pauses};
pub use peer_service::{Peeked, Service as RaftService};
pub use restore::{lock_data, restore};
pub use snapshot::Snapshot;
pub use store::Store;
pub use survivor::Survivor;
pub use transaction::{Check, CommitError, Committed, Expect, Op, Transaction};
pub use value::{Entry, Event};
pub use watch::Watch;
