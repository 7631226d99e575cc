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
/// A response counts against its socket's buffer while it waits in the queue of a pod with a limit on bandwidth, which
/// may take minutes. One such queue can fill a buffer of the default size, and then no client gets a response. With this
/// size, the queues overflow first. The kernel sets no memory aside for it.
const SEND_BUFFER_BYTES: usize = 512 << 20;

/// A process shares its port with its predecessor until that one ends. The kernel allows this only for sockets that one
/// user has made, and the predecessor's are root's. These sockets are therefore made before the process gives up root.
pub(crate) struct Port {
    at: SocketAddr,
    udp: OwnedFd,
    tcp: OwnedFd,
}

impl Port {
    /// # Errors
    /// The kernel lacks the address's family.
    pub(crate) fn new(at: SocketAddr) -> io::Result<Self> {
        let udp = shared(at, SockType::Datagram)?;
        // Without `CAP_NET_ADMIN`, the sysctl `net.core.wmem_max` caps the size.
        if setsockopt(&udp, sockopt::SndBufForce, &SEND_BUFFER_BYTES).is_err() {
            setsockopt(&udp, sockopt::SndBuf, &SEND_BUFFER_BYTES)?;
        }
        Ok(Self {
            at,
            udp,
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

#[cfg(test)]
mod tests {
    use nix::sys::socket::getsockopt;

    use super::*;

    #[test]
    fn responses_get_the_largest_buffer_that_is_permitted() {
        let at = SocketAddr::from(([127, 0, 0, 1], 0));
        let other = shared(at, SockType::Datagram).unwrap();
        setsockopt(&other, sockopt::SndBuf, &SEND_BUFFER_BYTES).unwrap();
        let capped = getsockopt(&other, sockopt::SndBuf).unwrap();
        let may_force = setsockopt(&other, sockopt::SndBufForce, &SEND_BUFFER_BYTES).is_ok();
        let least = if may_force { SEND_BUFFER_BYTES } else { capped };

        let port = Port::new(at).unwrap();

        assert!(getsockopt(&port.udp, sockopt::SndBuf).unwrap() >= least);
    }
}
