//! The TCP connection of a session.

use std::{
    io::{self, Read, Write},
    net::{IpAddr, SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use socket2::{Protocol, Type};

use super::READS_MAX;
use crate::{
    config::{Router, Terms, is_link_local},
    session::Session,
    sys,
};

/// A router that takes no byte for this long loses its session, since it may be missing withdrawals (RFC 9687).
const SEND_WAIT: Duration = Duration::from_secs(480);

/// Begins to connect.
pub(super) fn dial(terms: &Terms, router: SocketAddr) -> io::Result<TcpStream> {
    let socket = sys::socket(router.is_ipv6(), Type::STREAM, Protocol::TCP, hops(terms))?;
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_user_timeout(Some(SEND_WAIT))?;
    if terms.has_ttl_security {
        sys::accept_only_link(&socket, router.is_ipv6())?;
    }
    if !terms.password.is_empty() {
        sys::sign(&socket, router, &terms.password)?;
    }
    if let Some(source) = terms.source {
        // A link-local source shares the router's scope.
        let mut local = if is_link_local(source) {
            router
        } else {
            SocketAddr::new(source, 0)
        };
        local.set_ip(source);
        local.set_port(0);
        let unusable =
            |error| io::Error::other(format!("the source {source} is unusable: {error}"));
        socket.bind(&local.into()).map_err(unusable)?;
    }
    match socket.connect(&router.into()) {
        Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
        Ok(()) | Err(_) => Ok(socket.into()),
    }
}

fn hops(terms: &Terms) -> u8 {
    if terms.is_multihop || terms.has_ttl_security || terms.is_internal() {
        sys::HOPS_MAX
    } else {
        1
    }
}

/// The end of an error about a router that is not reached. It is empty unless a setting about hops could help.
pub(super) fn advice_on_hops(terms: &Terms) -> &'static str {
    match (hops(terms), &terms.router) {
        _ if terms.has_ttl_security => {
            "; with TTL security, it must be one hop away and send with a TTL of 255"
        }
        (1, Router::Address(_, None)) => {
            "; if it demands a TTL of 255, switch TTL security on; if it is more than one hop away, set multihop"
        }
        (1, _) => "; if it demands a TTL of 255, switch TTL security on",
        _ => "",
    }
}

/// The address that [`dial`] would connect from. `None` without a route.
pub(super) fn source(terms: &Terms, router: SocketAddr) -> Option<IpAddr> {
    terms.source.or_else(|| {
        // Connecting a socket for datagrams sends nothing.
        let socket = sys::socket(router.is_ipv6(), Type::DGRAM, Protocol::UDP, 1).ok()?;
        socket.connect(&router.into()).ok()?;
        Some(socket.local_addr().ok()?.as_socket()?.ip())
    })
}

pub(super) fn is_connected(stream: &TcpStream) -> io::Result<bool> {
    stream
        .take_error()?
        .map_or_else(|| Ok(stream.peer_addr().is_ok()), Err)
}

/// Reads, acts on the timers, and writes.
///
/// # Errors
/// The session is over, for the reason in this sentence.
pub(super) fn exchange(
    mut stream: &TcpStream,
    session: &mut Session,
    now: Instant,
) -> Result<(), String> {
    let broken = |error: io::Error| format!("the connection broke: {error}");
    let mut buffer = [0; 4_096];
    for _ in 0..READS_MAX {
        match stream.read(&mut buffer) {
            Ok(0) => {
                return Err(
                    "the router closed the connection: check that it has this node as a neighbour"
                        .to_owned(),
                );
            }
            Ok(count) => session.receive(&buffer[..count], now)?,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) => return Err(broken(error)),
        }
    }
    session.tick(now)?;
    flush(stream, session).map_err(broken)
}

/// Writes as much as the socket takes.
pub(super) fn flush(mut stream: &TcpStream, session: &mut Session) -> io::Result<()> {
    while !session.pending().is_empty() {
        match stream.write(session.pending()) {
            Ok(count) => session.wrote(count),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
