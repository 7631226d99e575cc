//! Sockets, and the system calls that no crate wraps.

use std::{
    io::{self, IoSliceMut},
    net::{IpAddr, SocketAddr, SocketAddrV6},
    os::fd::AsRawFd,
};

use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};

/// No router has forwarded a packet that arrives with this hop limit (RFC 5082).
pub(crate) const HOPS_MAX: u8 = 255;
/// The class CS6, for network control (RFC 4594).
const NETWORK_CONTROL: u32 = 0xc0;

/// `struct tcp_md5sig` of linux/tcp.h.
#[repr(C)]
struct Md5Key {
    address: [u8; 128],
    flags: u8,
    prefix_length: u8,
    length: u16,
    interface: i32,
    key: [u8; libc::TCP_MD5SIG_MAXKEYLEN],
}
const _: () = assert!(size_of::<Md5Key>() == 216);

/// A received datagram.
pub(crate) struct Datagram {
    pub(crate) length: usize,
    /// Whether it arrived with [`HOPS_MAX`].
    pub(crate) is_from_link: bool,
    pub(crate) ipv6_source: Option<SocketAddrV6>,
}

/// A non-blocking socket that sends with the hop limit `hops`.
pub(crate) fn socket(
    is_ipv6: bool,
    kind: Type,
    protocol: Protocol,
    hops: u8,
) -> io::Result<Socket> {
    let domain = if is_ipv6 { Domain::IPV6 } else { Domain::IPV4 };
    let socket = Socket::new(domain, kind, Some(protocol))?;
    socket.set_nonblocking(true)?;
    if is_ipv6 {
        socket.set_unicast_hops_v6(hops.into())?;
        socket.set_tclass_v6(NETWORK_CONTROL)?;
    } else {
        socket.set_ttl_v4(hops.into())?;
        socket.set_tos_v4(NETWORK_CONTROL)?;
    }
    Ok(socket)
}

/// Lets [`receive`] see hop limits.
pub(crate) fn report_hops(socket: &Socket, is_ipv6: bool) -> io::Result<()> {
    if is_ipv6 {
        Ok(setsockopt(socket, sockopt::Ipv6RecvHopLimit, &true)?)
    } else {
        Ok(setsockopt(socket, sockopt::Ipv4RecvTtl, &true)?)
    }
}

pub(crate) fn receive(socket: &Socket, buffer: &mut [u8]) -> io::Result<Datagram> {
    let (mut parts, mut control) = ([IoSliceMut::new(buffer)], nix::cmsg_space!(libc::c_int));
    let message = recvmsg::<SockaddrStorage>(
        socket.as_raw_fd(),
        &mut parts,
        Some(&mut control),
        MsgFlags::empty(),
    )?;
    let is_from_link = message.cmsgs()?.any(|control| {
        matches!(control, ControlMessageOwned::Ipv4Ttl(hops) | ControlMessageOwned::Ipv6HopLimit(hops)
            if hops == i32::from(HOPS_MAX))
    });
    let source = message
        .address
        .as_ref()
        .and_then(SockaddrStorage::as_sockaddr_in6);
    Ok(Datagram {
        length: message.bytes,
        is_from_link,
        ipv6_source: source.map(|source| SocketAddrV6::from(*source)),
    })
}

/// `address` with the scope of `interface`, if it is an IPv6 address and there is one.
pub(crate) fn scoped(
    address: IpAddr,
    port: u16,
    interface: Option<&str>,
) -> io::Result<SocketAddr> {
    match (address, interface) {
        (IpAddr::V6(address), Some(name)) => {
            let index = nix::net::if_::if_nametoindex(name);
            let index =
                index.map_err(|_| io::Error::other(format!("there is no interface {name}")))?;
            Ok(SocketAddrV6::new(address, port, 0, index).into())
        }
        (_, _) => Ok(SocketAddr::new(address, port)),
    }
}

/// Signs the segments to and from `peer` (RFC 2385). `password` has at most 80 bytes.
#[allow(unsafe_code, reason = "neither nix nor socket2 has TCP_MD5SIG")]
pub(crate) fn sign(socket: &Socket, peer: SocketAddr, password: &[u8]) -> io::Result<()> {
    let mut key = Md5Key {
        address: [0; 128],
        flags: 0,
        prefix_length: 0,
        length: password.len() as u16,
        interface: 0,
        key: [0; libc::TCP_MD5SIG_MAXKEYLEN],
    };
    key.key[..password.len()].copy_from_slice(password);
    let peer = SockAddr::from(peer);
    // SAFETY: `peer` holds that many initialised bytes, and outlives the slice.
    let address =
        unsafe { std::slice::from_raw_parts(peer.as_ptr().cast::<u8>(), peer.len() as usize) };
    key.address[..address.len()].copy_from_slice(address);
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_MD5SIG, &key)
}

/// Makes the kernel drop segments that arrive with less than [`HOPS_MAX`], and so have passed a router (RFC 5082).
pub(crate) fn accept_only_link(socket: &Socket, is_ipv6: bool) -> io::Result<()> {
    let (level, name) = match is_ipv6 {
        true => (libc::IPPROTO_IPV6, libc::IPV6_MINHOPCOUNT),
        false => (libc::IPPROTO_IP, libc::IP_MINTTL),
    };
    set_option(socket, level, name, &libc::c_int::from(HOPS_MAX))
}

#[allow(unsafe_code, reason = "neither nix nor socket2 has these options")]
fn set_option<T>(socket: &Socket, level: i32, name: i32, value: &T) -> io::Result<()> {
    let (value, length) = (
        std::ptr::from_ref(value).cast(),
        size_of::<T>() as libc::socklen_t,
    );
    // SAFETY: `value` points to `length` bytes that live for the call, and the kernel only reads them.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, value, length) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Lets this thread run ahead of busy pods, because a late BFD packet takes the node's routes away.
#[allow(unsafe_code, reason = "nix has no setpriority")]
pub(crate) fn hurry() {
    // SAFETY: the call takes only numbers.
    if unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, -15) } < 0 {
        tracing::debug!(error = %io::Error::last_os_error(), "cannot raise the priority");
    }
}
