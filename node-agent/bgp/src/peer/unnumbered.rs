//! Finds the router of an unnumbered link by neighbour discovery (RFC 4861), and lets it find this node.

use std::{
    io,
    net::{Ipv6Addr, SocketAddrV6},
    os::fd::{AsFd, BorrowedFd},
};

use socket2::{Protocol, Socket, Type};

use super::READS_MAX;
use crate::sys;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ALL_ROUTERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 2);
/// The kernel fills in the checksums.
const SOLICITATION: [u8; 8] = [133, 0, 0, 0, 0, 0, 0, 0];
/// Its lifetime is 0, so nobody takes this node for a default router.
const ADVERTISEMENT: [u8; 16] = [134, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

pub(super) struct Discovery(Socket);

impl Discovery {
    /// Asks for the router's advertisement, and sends ours. FRR refuses connections until it has seen one.
    pub(super) fn start(interface: &str) -> io::Result<Self> {
        let socket = sys::socket(true, Type::RAW, Protocol::ICMPV6, sys::HOPS_MAX)?;
        socket.bind_device(Some(interface.as_bytes()))?;
        socket.set_multicast_hops_v6(sys::HOPS_MAX.into())?;
        socket.set_multicast_loop_v6(false)?;
        sys::report_hops(&socket, true)?;
        // Without this option, FRR finds no MAC address for the next hop of IPv4 routes.
        let option = mac_address(interface)
            .map(|mac| [&[1, 1][..], &mac[..]].concat())
            .unwrap_or_default();
        for (message, group) in [
            (&ADVERTISEMENT[..], ALL_NODES),
            (&SOLICITATION[..], ALL_ROUTERS),
        ] {
            let group = sys::scoped(group.into(), 0, Some(interface))?;
            socket.send_to(&[message, &option[..]].concat(), &group.into())?;
        }
        Ok(Self(socket))
    }

    /// The router whose advertisement has arrived since the last call.
    pub(super) fn heard(&self) -> Option<SocketAddrV6> {
        let mut buffer = [0; ADVERTISEMENT.len()];
        let read = || {
            let datagram = sys::receive(&self.0, &mut buffer).ok()?;
            let is_advertisement =
                datagram.length == buffer.len() && buffer[..2] == ADVERTISEMENT[..2];
            let source = datagram
                .ipv6_source
                .filter(|source| source.ip().is_unicast_link_local());
            Some(source.filter(|_| is_advertisement && datagram.is_from_link))
        };
        std::iter::from_fn(read).take(READS_MAX).flatten().last()
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

fn mac_address(interface: &str) -> Option<[u8; 6]> {
    let all = nix::ifaddrs::getifaddrs().ok()?;
    all.filter(|entry| entry.interface_name == interface)
        .find_map(|entry| entry.address?.as_link_addr()?.addr())
}
