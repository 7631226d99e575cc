//! A real server, as its service and its checks see it.

use std::net::IpAddr;

use fairlead_api::balancing::{Forwarding, Tunnel};

use super::statement::Statement;

pub(super) type Method = (Forwarding, Tunnel);

/// A real server, or the sorry server.
pub(super) struct Server<'a> {
    pub(super) line: &'a Statement,
    pub(super) address: IpAddr,
    /// The port on its line, or 0. Checks use it, whatever the method.
    pub(super) written_port: u16,
    /// The port that its packets arrive at, if that is always the same.
    pub(super) port: Option<u16>,
    pub(super) method: Method,
}
