//! The messages between the agent and the speaker, and from a speaker to its successor.
//!
//! Either side may be of another release, so fields may be added, but nothing else may change.

use bytes::Bytes;
use fairlead_proto_bgp::{PeerStatus, Route, Settings, Status};
use prost::Message;

/// Field 3 is the supervisor's.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Request {
    #[prost(message, optional, tag = "1")]
    pub(crate) settings: Option<Settings>,
    #[prost(bool, tag = "2")]
    pub(crate) wants_status: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Reply {
    #[prost(message, optional, tag = "1")]
    pub(crate) status: Option<Status>,
}

/// A speaker's state. A successor gets all of it, but the file has neither `settings` nor sessions.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Saved {
    #[prost(message, optional, tag = "1")]
    pub(crate) settings: Option<Settings>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) peers: Vec<SavedPeer>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedPeer {
    /// The name, the counters, the times and the last error.
    #[prost(message, required, tag = "1")]
    pub(crate) history: PeerStatus,
    /// The ends of the last connection, such as `[fe80::1%2]:179`.
    #[prost(string, tag = "2")]
    pub(crate) local: String,
    #[prost(string, tag = "3")]
    pub(crate) remote: String,
    /// Only a session that is up.
    #[prost(message, optional, tag = "4")]
    pub(crate) bfd: Option<SavedBfd>,
    /// Only an established session. Its socket follows the message.
    #[prost(message, optional, tag = "5")]
    pub(crate) session: Option<SavedSession>,
    /// Whether BGP is down, and BFD has not recovered from a failure.
    #[prost(bool, tag = "6")]
    pub(crate) awaits_bfd: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct SavedBfd {
    #[prost(fixed32, tag = "1")]
    pub(crate) mine: u32,
    #[prost(fixed32, tag = "2")]
    pub(crate) yours: u32,
    /// RFC 5881 §4: a session keeps its source port.
    #[prost(uint32, tag = "3")]
    pub(crate) port: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SavedSession {
    /// The router's OPEN message.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) open: Bytes,
    /// Read, but not yet a whole message.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) input: Bytes,
    /// Not yet written.
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) output: Bytes,
    #[prost(message, repeated, tag = "4")]
    pub(crate) sent: Vec<Route>,
}
