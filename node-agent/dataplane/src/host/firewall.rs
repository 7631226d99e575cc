//! Finds out which packets the host's firewall refuses, whatever program has written its rules.
//!
//! A *knock* is a SYN or an empty datagram that an interface is made to receive. A raw socket sees it only if the
//! firewall has accepted it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

use fairlead_dataplane_common::protocol;

use crate::kernel::netlink::Link;
use crate::kernel::raw_socket::RawSocket;
use crate::kernel::sys::Injector;
use crate::trace::packet::{Packet, SYN};

/// How long the kernel may take for a packet. It usually has finished when the injection returns.
const WAIT: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(10);
/// Linux's default range for clients.
const SOURCE_PORTS: Range<u16> = 32_768..61_000;

/// The first packet of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Knock {
    /// The client.
    pub from: IpAddr,
    /// An address of the node, of the same family, and a port.
    pub to: SocketAddr,
    /// Otherwise it is UDP.
    pub is_tcp: bool,
}

/// The knocks that the firewall refuses, each on its link. Those on a link that is down are left out. The call blocks.
pub(crate) fn refused(
    injector: &Injector,
    knocks: Vec<(Knock, Link)>,
) -> io::Result<Vec<(Knock, Link)>> {
    // One source port serves for a minute, so that the host's connection tracking gets few entries.
    let minutes = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs()
        / 60;
    let port = SOURCE_PORTS.start + (minutes % SOURCE_PORTS.len() as u64) as u16;
    // TCP ignores a segment in a broadcast frame (`tcp_v4_rcv`), so no listener sees it, and nothing is sent back.
    let unseen = round(injector, knocks, port, |_| [0xff; 6])?;
    // Some hosts drop all such frames.
    let port = rand::random_range(SOURCE_PORTS);
    round(injector, unseen, port, |link| link.mac)
}

/// Sends each knock once, and returns those that did not get through.
fn round(
    injector: &Injector,
    mut knocks: Vec<(Knock, Link)>,
    source_port: u16,
    receiver: fn(&Link) -> [u8; 6],
) -> io::Result<Vec<(Knock, Link)>> {
    let (mut sockets, mut unseen) = (BTreeMap::new(), BTreeSet::new());
    for (knock, link) in &knocks {
        let packet = Packet {
            from: SocketAddr::new(knock.from, source_port),
            to: knock.to,
            protocol: match knock.is_tcp {
                true => protocol::TCP,
                false => protocol::UDP,
            },
            flags: SYN,
            vlan: None,
            size: None,
            quic_id: None,
            vpc: 0,
            frame: None,
        };
        let address = knock.to.ip();
        if let Entry::Vacant(vacant) = sockets.entry((address, knock.is_tcp)) {
            match RawSocket::open(address, packet.protocol, source_port) {
                Ok(socket) => vacant.insert(socket),
                // The host has lost the address, which is no firewall's fault.
                Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => continue,
                Err(error) => return Err(error),
            };
        }
        if injector.inject(link.index, &packet.frame(receiver(link)))? {
            unseen.insert(*knock);
        }
        strike_seen(&sockets, &mut unseen);
    }
    let deadline = Instant::now() + WAIT;
    while !unseen.is_empty() && Instant::now() < deadline {
        std::thread::sleep(PAUSE);
        strike_seen(&sockets, &mut unseen);
    }
    knocks.retain(|(knock, _)| unseen.contains(knock));
    Ok(knocks)
}

fn strike_seen(sockets: &BTreeMap<(IpAddr, bool), RawSocket>, unseen: &mut BTreeSet<Knock>) {
    for (&(address, is_tcp), socket) in sockets {
        for (from, head) in socket.received() {
            let to = SocketAddr::new(address, u16::from_be_bytes([head[2], head[3]]));
            unseen.remove(&Knock { from, to, is_tcp });
        }
    }
}
