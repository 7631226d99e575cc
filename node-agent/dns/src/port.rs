//! The sockets at one address, before they are bound.

use std::{
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
    os::fd::{AsRawFd, OwnedFd},
};

use nix::{
    errno::Errno,
    sys::socket::{
        AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, bind, listen, setsockopt,
        socket, sockopt,
    },
};

const CONNECTIONS_WAITING: i32 = 256;

/// A process shares its port with its predecessor until that one ends. The kernel allows this only for sockets that one
/// user has made, and earlier releases answer as root. These sockets are therefore made before the process gives up root.
pub(crate) struct Port {
    at: SocketAddr,
    udp: OwnedFd,
    tcp: OwnedFd,
}

impl Port {
    /// # Errors
    /// The kernel lacks the address's family.
    pub(crate) fn new(at: SocketAddr) -> io::Result<Self> {
        Ok(Self {
            at,
            udp: shared(at, SockType::Datagram)?,
            tcp: shared(at, SockType::Stream)?,
        })
    }

    /// Returns the sockets, which do not block. It may be called again after a failure.
    ///
    /// # Errors
    /// The address is not this node's, or somebody else has the port.
    pub(crate) fn bind(&self) -> io::Result<(UdpSocket, TcpListener)> {
        for socket in [&self.tcp, &self.udp] {
            match bind(socket.as_raw_fd(), &SockaddrStorage::from(self.at)) {
                // An earlier call has bound it.
                Ok(()) | Err(Errno::EINVAL) => {}
                Err(error) => return Err(error.into()),
            }
        }
        listen(&self.tcp, Backlog::new(CONNECTIONS_WAITING)?)?;
        Ok((self.udp.try_clone()?.into(), self.tcp.try_clone()?.into()))
    }
}

fn shared(at: SocketAddr, kind: SockType) -> io::Result<OwnedFd> {
    let family = match at {
        SocketAddr::V4(_) => AddressFamily::Inet,
        SocketAddr::V6(_) => AddressFamily::Inet6,
    };
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let opened = socket(family, kind, flags, None)?;
    setsockopt(&opened, sockopt::ReuseAddr, &true)?;
    setsockopt(&opened, sockopt::ReusePort, &true)?;
    if at.is_ipv6() {
        setsockopt(&opened, sockopt::Ipv6V6Only, &true)?;
    }
    Ok(opened)
}
