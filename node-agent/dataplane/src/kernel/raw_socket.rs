//! Raw IP sockets (raw(7)). They get a copy of each packet that the host's firewall has accepted.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use socket2::{Domain, Protocol, SockFilter, Socket, Type};

/// The bytes of a transport header that a reader gets.
const HEAD: usize = 8;

/// A socket that never blocks.
pub(crate) struct RawSocket {
    /// The standard library's calls for datagrams work on any socket.
    socket: UdpSocket,
    /// Where the transport header begins. Only IPv4 delivers the IP header too.
    offset: usize,
    first_word: u16,
}

impl RawSocket {
    /// Opens the socket in this thread's network namespace. It receives the packets of `protocol` for `address` whose
    /// transport header begins with `first_word`: a source port, or ICMP's type and code.
    pub(crate) fn open(address: IpAddr, protocol: u8, first_word: u16) -> io::Result<Self> {
        let address = SocketAddr::new(address, 0);
        let protocol = Protocol::from(i32::from(protocol));
        let socket = Socket::new(Domain::for_address(address), Type::RAW, Some(protocol))?;
        let offset = if address.is_ipv4() { 20 } else { 0 };
        // Load the word, compare it, and keep all or nothing. Other traffic would fill the socket's buffer.
        socket.attach_filter(&[
            SockFilter::new(0x28, 0, 0, offset as u32),
            SockFilter::new(0x15, 0, 1, first_word.into()),
            SockFilter::new(0x06, 0, 0, u32::MAX),
            SockFilter::new(0x06, 0, 0, 0),
        ])?;
        socket.bind(&address.into())?;
        socket.set_nonblocking(true)?;
        Ok(Self {
            socket: socket.into(),
            offset,
            first_word,
        })
    }

    /// Sends a transport header with its payload. The port of `to` must be 0.
    pub(crate) fn send(&self, message: &[u8], to: SocketAddr) -> io::Result<()> {
        self.socket.send_to(message, to).map(drop)
    }

    /// The sender and the start of the transport header of each packet that waits.
    pub(crate) fn received(&self) -> impl Iterator<Item = (IpAddr, [u8; HEAD])> {
        let packets = std::iter::from_fn(|| {
            let mut packet = [0; 20 + HEAD];
            let (_, sender) = self.socket.recv_from(&mut packet).ok()?;
            let head: [u8; HEAD] = *packet[self.offset..].first_chunk()?;
            Some((sender.ip(), head))
        });
        // A packet may have arrived before the filter.
        packets.filter(|(_, head)| head[..2] == self.first_word.to_be_bytes())
    }
}
