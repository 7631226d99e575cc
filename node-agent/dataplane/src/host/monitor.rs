//! Watches all changes to the host's network, like `ip monitor`.
//!
//! Reports only the kind of a change; callers query the kernel for details. This keeps parsing
//! small, and lets callers treat a burst of messages or a lost message like a single one.

use std::collections::BTreeSet;
use std::io;

use rtnetlink::MulticastGroup;
use rtnetlink::sys::{AsyncSocket, AsyncSocketExt, SocketAddr, TokioSocket};

use crate::kernel::netlink::ROUTE_PROTOCOL;

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    /// An interface was added or removed, or its state, address or MTU changed.
    Link,
    /// An address of this host.
    Address,
    /// A route that the agent has made.
    OwnRoute,
    /// Any other route.
    Route,
    /// A routing rule.
    Rule,
    /// A neighbour entry was removed from the interface with this index.
    NeighbourGone(u32),
    /// A forwarding or reverse-path filter setting.
    Setting,
    /// Changes came faster than they were read: anything may have changed.
    Anything,
}

impl Change {
    /// Whether the host may now route differently. The agent's own routes lead only to pods.
    pub(crate) fn concerns_routes(&self) -> bool {
        match self {
            Self::Link | Self::Address | Self::Route | Self::Rule | Self::Anything => true,
            Self::NeighbourGone(_) | Self::OwnRoute | Self::Setting => false,
        }
    }
}

/// A socket that receives the changes of the network namespace in which it was opened.
pub(crate) struct Monitor {
    socket: TokioSocket,
    buffer: Vec<u8>,
}

const GROUPS: [MulticastGroup; 10] = [
    MulticastGroup::Link,
    MulticastGroup::Neigh,
    MulticastGroup::Ipv4Ifaddr,
    MulticastGroup::Ipv6Ifaddr,
    MulticastGroup::Ipv4Route,
    MulticastGroup::Ipv6Route,
    MulticastGroup::Ipv4Rule,
    MulticastGroup::Ipv6Rule,
    MulticastGroup::Ipv4Netconf,
    MulticastGroup::Ipv6Netconf,
];

/// The receive buffer's size in bytes: `NLMSG_GOODSIZE` (linux/netlink.h) plus a margin.
const MESSAGES_MAX: usize = 32 << 10;

impl Monitor {
    pub(crate) fn open() -> io::Result<Self> {
        let socket = TokioSocket::new(libc::NETLINK_ROUTE)?;
        let groups = GROUPS.map(|group| 1 << (group as u32 - 1));
        let groups = groups.into_iter().fold(0, |all, group: u32| all | group);
        socket.socket_ref().bind(&SocketAddr::new(0, groups))?;
        Ok(Self {
            socket,
            buffer: vec![0; MESSAGES_MAX],
        })
    }

    /// Waits for a change, and returns it with all that are queued. The result is never empty.
    pub(crate) async fn next(&mut self) -> io::Result<BTreeSet<Change>> {
        let mut found = BTreeSet::new();
        loop {
            let received = if found.is_empty() {
                self.socket.recv(&mut self.buffer).await
            } else {
                let socket = self.socket.socket_ref();
                socket.recv(&mut self.buffer, libc::MSG_DONTWAIT)
            };
            match received {
                Ok(length) => found.extend(changes(&self.buffer[..length])),
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {
                    found.insert(Change::Anything);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(found),
                Err(error) => return Err(error),
            }
        }
    }
}

/// Bytes of a message's header: `struct nlmsghdr` of linux/netlink.h.
const HEADER: usize = 16;

/// Parses the changes in one datagram.
fn changes(mut messages: &[u8]) -> BTreeSet<Change> {
    let mut found = BTreeSet::new();
    while let Some((header, _)) = messages.split_at_checked(HEADER) {
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let kind = u16::from_ne_bytes([header[4], header[5]]);
        let Some(content) = messages.get(HEADER..length) else {
            break;
        };
        found.extend(change(kind, content));
        // Messages are aligned to four bytes.
        messages = messages
            .get(length.next_multiple_of(4)..)
            .unwrap_or_default();
    }
    found
}

/// Classifies a message of type `kind`. linux/rtnetlink.h and linux/neighbour.h define the types
/// and payloads.
fn change(kind: u16, content: &[u8]) -> Option<Change> {
    /// `offsetof(struct rtmsg, rtm_protocol)`.
    const PROTOCOL: usize = 5;
    /// `offsetof(struct ndmsg, ndm_ifindex)`.
    const INTERFACE: usize = 4;
    match kind {
        libc::RTM_NEWLINK | libc::RTM_DELLINK => Some(Change::Link),
        libc::RTM_NEWADDR | libc::RTM_DELADDR => Some(Change::Address),
        libc::RTM_NEWROUTE | libc::RTM_DELROUTE => {
            let is_own = content.get(PROTOCOL) == Some(&u8::from(ROUTE_PROTOCOL));
            Some(if is_own {
                Change::OwnRoute
            } else {
                Change::Route
            })
        }
        libc::RTM_NEWRULE | libc::RTM_DELRULE => Some(Change::Rule),
        libc::RTM_DELNEIGH => {
            let interface = content.get(INTERFACE..INTERFACE + 4)?;
            let interface = interface.try_into().expect("four bytes are four bytes");
            Some(Change::NeighbourGone(u32::from_ne_bytes(interface)))
        }
        RTM_NEWNETCONF | RTM_DELNETCONF => Some(Change::Setting),
        _ => None,
    }
}

/// The message type for changed interface settings (linux/rtnetlink.h).
const RTM_NEWNETCONF: u16 = 80;
const RTM_DELNETCONF: u16 = 81;

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: u16, content: &[u8]) -> Vec<u8> {
        let length = (HEADER + content.len()) as u32;
        let mut bytes = length.to_ne_bytes().to_vec();
        bytes.extend(kind.to_ne_bytes());
        bytes.resize(HEADER, 0);
        bytes.extend(content);
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    }

    #[test]
    fn each_kind_of_message_tells_its_change() {
        let route = |protocol| [2, 32, 0, 0, 254, protocol, 0, 1, 0, 0, 0, 0];
        let neighbour = [2, 0, 0, 0, 7, 0, 0, 0, 0x80, 0, 0, 1];
        let cases: [(u16, &[u8], Option<Change>); 8] = [
            (libc::RTM_NEWLINK, &[0; 16], Some(Change::Link)),
            (libc::RTM_DELADDR, &[0; 8], Some(Change::Address)),
            (libc::RTM_DELROUTE, &route(0xfa), Some(Change::OwnRoute)),
            (libc::RTM_NEWROUTE, &route(2), Some(Change::Route)),
            (
                libc::RTM_DELNEIGH,
                &neighbour,
                Some(Change::NeighbourGone(7)),
            ),
            (libc::RTM_NEWNEIGH, &neighbour, None),
            (RTM_NEWNETCONF, &[2, 0, 0, 0], Some(Change::Setting)),
            (libc::RTM_NEWROUTE, &[], Some(Change::Route)),
        ];
        for (kind, content, expected) in cases {
            let expected: BTreeSet<Change> = expected.into_iter().collect();
            assert_eq!(changes(&message(kind, content)), expected, "{kind}");
        }
    }

    #[tokio::test]
    async fn burst_of_changes_is_reported_once() {
        if testbed::skip_without_root() {
            return;
        }
        let host = testbed::NetNs::unique("burst").unwrap();
        let runtime = tokio::runtime::Handle::current();
        let open = || runtime.block_on(async { Monitor::open() });
        let mut monitor = host.run(open).unwrap().unwrap();
        host.ip("rule add priority 7 table 7").unwrap();
        host.ip("link set lo up mtu 2000").unwrap();
        host.ip("address add 192.0.2.1/32 dev lo").unwrap();
        let all = BTreeSet::from([Change::Rule, Change::Link, Change::Address]);
        assert!(monitor.next().await.unwrap().is_superset(&all));
    }

    #[test]
    fn all_messages_of_a_datagram_are_read() {
        let mut datagram = message(libc::RTM_NEWLINK, &[0; 17]);
        datagram.extend(message(libc::RTM_NEWADDR, &[0; 8]));
        let both = BTreeSet::from([Change::Link, Change::Address]);
        assert_eq!(changes(&datagram), both);
        datagram.truncate(datagram.len() - 1);
        assert_eq!(
            changes(&datagram),
            BTreeSet::from([Change::Link]),
            "cut off"
        );
        assert_eq!(changes(&[]), BTreeSet::new());
    }
}
