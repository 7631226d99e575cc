//! Sends raw frames and IP packets through a packet socket (packet(7)).

#![allow(
    unsafe_code,
    reason = "no safe call makes the link-layer address that sendto(2) wants"
)]

use std::io;
use std::mem;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

/// `PACKET_QDISC_BYPASS` of `linux/if_packet.h`.
const QDISC_BYPASS: libc::c_int = 20;

/// Sends frames in the network namespace it was opened in, and receives none.
#[derive(Debug)]
pub struct PacketSocket(OwnedFd);

impl PacketSocket {
    /// Opens the socket. Requires `CAP_NET_RAW`.
    pub fn open() -> io::Result<Self> {
        open(libc::SOCK_RAW).map(Self)
    }

    /// Sends a frame, including its Ethernet header, on the interface with this index.
    pub fn send(&self, interface: u32, frame: &[u8]) -> io::Result<()> {
        send(&self.0, &address(interface), frame)
    }
}

/// Like [`PacketSocket`], for IP packets. The kernel adds the link's header, if the link has one. The
/// packets pass neither the host's firewall nor the programs of the interface.
#[derive(Debug)]
pub struct IpSocket(OwnedFd);

impl IpSocket {
    /// Opens the socket. Requires `CAP_NET_RAW`.
    pub fn open() -> io::Result<Self> {
        let socket = open(libc::SOCK_DGRAM)?;
        let on: libc::c_int = 1;
        // SAFETY: the pointer is valid for the given length throughout the call.
        let done = unsafe {
            libc::setsockopt(
                socket.as_raw_fd(),
                libc::SOL_PACKET,
                QDISC_BYPASS,
                (&raw const on).cast(),
                mem::size_of::<libc::c_int>() as libc::socklen_t,
            )
        };
        if done < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Self(socket))
    }

    /// Sends a packet of either family to the next hop `mac`, on the interface with this index.
    pub fn send(&self, interface: u32, mac: [u8; 6], packet: &[u8]) -> io::Result<()> {
        let ethertype = match packet.first().map(|first| first >> 4) {
            Some(6) => libc::ETH_P_IPV6,
            _ => libc::ETH_P_IP,
        };
        let mut to = address(interface);
        to.sll_protocol = (ethertype as u16).to_be();
        to.sll_halen = 6;
        to.sll_addr[..6].copy_from_slice(&mac);
        send(&self.0, &to, packet)
    }
}

fn open(kind: libc::c_int) -> io::Result<OwnedFd> {
    let kind = kind | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
    // No protocol: nothing is received.
    // SAFETY: the call takes no pointers.
    let fd = unsafe { libc::socket(libc::AF_PACKET, kind, 0) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

fn address(interface: u32) -> libc::sockaddr_ll {
    // SAFETY: all fields are integers, so zero is valid.
    let mut to: libc::sockaddr_ll = unsafe { mem::zeroed() };
    to.sll_family = libc::AF_PACKET as libc::c_ushort;
    to.sll_ifindex = interface.cast_signed();
    to
}

fn send(socket: &OwnedFd, to: &libc::sockaddr_ll, bytes: &[u8]) -> io::Result<()> {
    // SAFETY: both pointers are valid for the given lengths throughout the call.
    let sent = unsafe {
        libc::sendto(
            socket.as_raw_fd(),
            bytes.as_ptr().cast(),
            bytes.len(),
            0,
            std::ptr::from_ref(to).cast(),
            mem::size_of::<libc::sockaddr_ll>() as libc::socklen_t,
        )
    };
    if sent < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
