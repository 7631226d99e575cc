//! The TCP connection of a session.

use std::{
    io::{self, Read, Write},
    net::{IpAddr, SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use socket2::{Protocol, TcpKeepalive, Type};

use super::READS_MAX;
use crate::{
    config::{Router, Terms, is_link_local},
    session::Session,
    sys,
};

/// A router that takes no byte for this long loses its session, since it may be missing withdrawals (RFC 9687).
const SEND_WAIT: Duration = Duration::from_secs(480);
/// A router may choose the hold time 0, and then only these probes notice its loss. The connection ends if one is
/// answered by a reset, or none for [`SEND_WAIT`].
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(30));

/// Begins to connect.
pub(super) fn dial(terms: &Terms, router: SocketAddr) -> io::Result<TcpStream> {
    let socket = sys::socket(router.is_ipv6(), Type::STREAM, Protocol::TCP, hops(terms))?;
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_user_timeout(Some(SEND_WAIT))?;
    socket.set_tcp_keepalive(&KEEPALIVE)?;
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

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use bytes::Bytes;
    use fairlead_proto_bgp::Peer;
    use socket2::SockRef;

    use super::*;
    use crate::Config;

    #[test]
    fn silent_connection_is_probed_before_it_is_given_up() {
        let router = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let peer = Peer {
            address: Bytes::from_static(&[192, 0, 2, 1]),
            local_as: 64_513,
            ..Peer::default()
        };
        let config = Config::new(&peer, &[Bytes::from_static(&[192, 0, 2, 2])]).unwrap();
        let stream = dial(&config.terms, router.local_addr().unwrap()).unwrap();
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert!(socket.tcp_keepalive_time().unwrap() < SEND_WAIT);
    }
}
