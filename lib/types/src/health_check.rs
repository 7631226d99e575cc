//! The requests of health checks, and the replies that they expect. A `body` is a regular expression
//! that must match somewhere in the reply's bytes.

/// A GET request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct HttpCheck {
    /// Whether the connection uses TLS.
    pub is_tls: bool,
    /// The request's path, such as "/healthz".
    pub path: String,
    /// The Host header and TLS server name. `None` for the server's address.
    pub host: Option<String>,
    /// The ranges of successful statuses, both ends included. Empty for 2xx and 3xx.
    pub statuses: Vec<(u16, u16)>,
    /// The pattern of the reply's body.
    pub body: Option<String>,
}

/// A datagram.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct UdpCheck {
    /// The payload.
    pub send: Vec<u8>,
    /// The pattern of the reply. With `None`, silence is a success too.
    pub body: Option<String>,
}

/// A DNS question over UDP.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DnsCheck {
    /// The domain name.
    pub name: String,
    /// The record type, such as "SOA".
    pub record: String,
    /// The pattern of any one answer's data, as a zone file writes it.
    pub body: Option<String>,
}

/// A program that runs on the balancer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ScriptCheck {
    /// The program and its arguments. `{address}` and `{port}` stand for the server's.
    pub command: Vec<String>,
    /// The user who runs it. `None` for the agent's own.
    pub user: Option<String>,
}
