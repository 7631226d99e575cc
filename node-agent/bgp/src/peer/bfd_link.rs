//! The sockets of a BFD session (RFC 5881, RFC 5883).

use std::{
    io,
    net::SocketAddr,
    os::fd::{AsFd, BorrowedFd},
    time::Instant,
};

use socket2::{Protocol, SockAddr, Socket, Type};

use super::{Ends, READS_MAX};
use crate::{
    bfd::{Bfd, Failure, Packet, Timers},
    protocol::SavedBfd,
    sys,
};

const SINGLE_HOP_PORT: u16 = 3_784;
const MULTIHOP_PORT: u16 = 4_784;
const SOURCE_PORT_MIN: u16 = 49_152;

pub(super) struct BfdLink {
    pub(super) bfd: Bfd,
    incoming: Socket,
    outgoing: Socket,
    source_port: u16,
    router: SockAddr,
    is_multihop: bool,
}

impl BfdLink {
    /// Continues `saved`, if given.
    pub(super) fn open(
        ends: Ends,
        is_multihop: bool,
        timers: Timers,
        saved: Option<SavedBfd>,
        now: Instant,
    ) -> io::Result<Self> {
        let port = if is_multihop {
            MULTIHOP_PORT
        } else {
            SINGLE_HOP_PORT
        };
        let is_ipv6 = ends.local.is_ipv6();
        let bound = |port: u16| {
            let socket = sys::socket(is_ipv6, Type::DGRAM, Protocol::UDP, sys::HOPS_MAX)?;
            socket.set_reuse_address(true)?;
            socket.bind(&at_port(ends.local, port))?;
            io::Result::Ok(socket)
        };
        // Connected to port 0, a socket gets the datagrams from every port of this router, and from no other.
        let incoming = bound(port)?;
        incoming.connect(&at_port(ends.remote, 0))?;
        sys::report_hops(&incoming, is_ipv6)?;
        let kept = saved.and_then(|saved| u16::try_from(saved.port).ok());
        let random = std::iter::repeat_with(|| fastrand::u16(SOURCE_PORT_MIN..)).take(16);
        let mut ports = kept.into_iter().chain(random);
        let free = ports.find_map(|port| Some((bound(port).ok()?, port)));
        let (outgoing, source_port) = free.ok_or(io::ErrorKind::AddrInUse)?;
        let bfd = match saved {
            Some(saved) => Bfd::resume(timers, (saved.mine, saved.yours), now),
            None => Bfd::new(timers, fastrand::u32(1..)),
        };
        Ok(Self {
            bfd,
            incoming,
            outgoing,
            source_port,
            router: at_port(ends.remote, port),
            is_multihop,
        })
    }

    /// Reads before it looks at the clock, so that a stall of this process is not blamed on the router.
    pub(super) fn work(&mut self, now: Instant) -> Result<(), Failure> {
        let (mut buffer, mut outcome) = ([0; 256], Ok(()));
        for _ in 0..READS_MAX {
            let Ok(datagram) = sys::receive(&self.incoming, &mut buffer) else {
                break;
            };
            if (self.is_multihop || datagram.is_from_link)
                && let Some(packet) = Packet::decode(&buffer[..datagram.length])
            {
                outcome = outcome.and(self.bfd.receive(&packet, now));
            }
        }
        outcome = outcome.and(self.bfd.tick(now));
        while let Some(packet) = self.bfd.transmit(now, fastrand::u32(..)) {
            self.send(&packet);
        }
        outcome
    }

    pub(super) fn save(&self) -> Option<SavedBfd> {
        let (mine, yours) = self.bfd.discriminators()?;
        Some(SavedBfd {
            mine,
            yours,
            port: self.source_port.into(),
        })
    }

    /// Tells the router that the coming silence is no failure.
    pub(super) fn close(self) {
        // Nothing acknowledges this packet, so the router gets several.
        for _ in 0..3 {
            self.send(&self.bfd.farewell());
        }
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.incoming.as_fd()
    }

    fn send(&self, packet: &Packet) {
        let _counts_as_lost = self.outgoing.send_to(&packet.encode(), &self.router);
    }
}

fn at_port(mut address: SocketAddr, port: u16) -> SockAddr {
    address.set_port(port);
    address.into()
}
