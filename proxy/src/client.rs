//! The facts of a client's connection, which all its requests share.
//!
//! `connection` calls `serve::serve` for each request. By then:
//!
//! - the request has exactly one `Host` header. That of HTTP/2's `:authority` or of an absolute URI wins, and
//!   HTTP/1.0 without one has an empty one. The method is not CONNECT;
//! - hop-by-hop headers are gone, but for `TE: trailers` and the `Upgrade` of a proper upgrade. HTTP/2's cookies are joined;
//! - a request without a body has `RequestBody::Empty`.
//!
//! Futures and bodies need not be `Send`. `tokio::task::spawn_local` works.

use std::{
    cell::{Cell, OnceCell, RefCell},
    net::SocketAddr,
    rc::Rc,
    sync::Weak,
};

use fairlead_routing::{Peer, Permit};

use crate::{
    port::Port,
    tls::{ClientAuthority, ClientCertificate},
    upstream::Tunnel,
    worker::Worker,
};

/// A client's connection.
pub(crate) struct Client {
    pub(crate) worker: Rc<Worker>,
    /// `port.listener` is the listener's key.
    pub(crate) port: Rc<Port>,
    /// The socket's peer, or the source in a trusted peer's PROXY header. Never an IPv4-mapped address.
    pub(crate) peer: SocketAddr,
    /// The destination's port in that header, or 0.
    pub(crate) proxied_port: u16,
    pub(crate) tls: Option<Tls>,
    pub(crate) serving: Memo,
    /// The endpoint's connection after it has answered 101. `connection` joins the two.
    pub(crate) upgraded: Cell<Option<Box<Tunnel>>>,
}

/// What a connection's requests leave for each other.
#[derive(Default)]
pub(crate) struct Memo {
    pub(crate) peer: OnceCell<Peer>,
    /// An upgraded request counts as running until its connection ends.
    pub(crate) upgrade_permit: Cell<Option<Permit>>,
}

/// The results of the TLS handshake.
pub(crate) struct Tls {
    /// In lower case. Empty if the client sent none.
    pub(crate) server_name: String,
    pub(crate) certificate: Option<Box<ClientCertificate>>,
    /// The demands on clients' certificates that this client was last found to meet. They can take megabytes, which
    /// must not outlast their site.
    pub(crate) authority: RefCell<Option<Weak<ClientAuthority>>>,
}
