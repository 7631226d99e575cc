//! The report of the program `ingress-load`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use testbed::traffic::MixedReport;

/// How a client uses its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConnectionKind {
    /// One request of HTTP/1.1 on each.
    Short,
    /// The same over TLS, with a full handshake.
    ShortTls,
    /// Requests of HTTP/1.1, until a response has `Connection: close`.
    Kept,
    /// The same over TLS.
    KeptTls,
    /// Unary calls of gRPC over TLS, until GOAWAY.
    Grpc,
    /// Messages over TLS, until the pod's close frame.
    WebSocket,
}

/// The outcomes of a load's requests. A call and a message each count as a request.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct IngressReport {
    /// The requests and their failures.
    pub total: MixedReport,
    /// How many got the right response.
    pub answered: BTreeMap<ConnectionKind, u64>,
    /// How often the other side ended a kept connection in order.
    pub goodbyes: BTreeMap<ConnectionKind, u64>,
    /// How many different certificates the handshakes showed.
    pub certificates: usize,
}
