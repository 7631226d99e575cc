//! Whose certificates count: the cluster's authorities and their rotation, the holder of each node's name, and the
//! TLS side of a member's ports, which ends a connection when its certificate stops counting.
//!
//! Refuses to know: what a holder may do, HTTP, where a member's files lie.

#![forbid(unsafe_code)]

mod gate;
pub mod nodes;
mod record;
pub mod rotation;
mod trust;

pub use gate::{Caller, Claim, Claimed, Connection, Gate, Holder, Inbox};
pub use trust::{Phase, Signers, Trust};

/// Why the credentials were not read or changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store has no leader, or another write came first. Trying again may help.
    #[error(transparent)]
    Store(#[from] fairlead_store::CommitError),
    /// A record is of a later version, or damaged.
    #[error("{0} is in a format that this version cannot read: upgrade this member")]
    Format(String),
    /// A certificate could not be made.
    #[error(transparent)]
    Certificate(#[from] fairlead_pki::Error),
    /// A join asks for the name of a Node.
    #[error(
        "a node named {0} exists already: choose another name, or delete that Node. To let this machine take its place, use a token from \
         `fairlead-control token create --node {0}`"
    )]
    Taken(String),
    /// The certificate is of a deleted Node.
    #[error(
        "node {0} was deleted, which has ended its certificate: to bring the machine back, run `fairlead-agent \
         rejoin` with a new token"
    )]
    Deleted(String),
    /// The certificate is of an earlier holder of the name.
    #[error("another machine has joined as node {0}, which has ended this certificate")]
    Replaced(String),
}
