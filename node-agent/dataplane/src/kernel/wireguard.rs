//! Configures the kernel's WireGuard devices through generic netlink. linux/wireguard.h defines the messages.

use std::io;
use std::iter;
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};

use fairlead_plan::desired::PublicKey;
use fairlead_plan::encryption::{Peer, PeerChange, Peers};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};

use super::messages;

/// The start of the names of the agent's own devices. The generation follows.
pub(crate) const PREFIX: &str = "flwg";

/// `struct genlmsghdr` for each command: the command, the version, and two reserved bytes.
const GET_FAMILY: [u8; 4] = [libc::CTRL_CMD_GETFAMILY as u8, 1, 0, 0];
const GET_DEVICE: [u8; 4] = [0, 1, 0, 0];
const SET_DEVICE: [u8; 4] = [1, 1, 0, 0];

const DEVICE_IFINDEX: u16 = 1;
const DEVICE_PRIVATE_KEY: u16 = 3;
const DEVICE_PUBLIC_KEY: u16 = 4;
const DEVICE_LISTEN_PORT: u16 = 6;
const DEVICE_PEERS: u16 = 8;

const PEER_PUBLIC_KEY: u16 = 1;
const PEER_FLAGS: u16 = 3;
const PEER_ENDPOINT: u16 = 4;
const PEER_KEEPALIVE: u16 = 5;
const PEER_LAST_HANDSHAKE: u16 = 6;
const PEER_TX_BYTES: u16 = 8;
const PEER_ALLOWED_IPS: u16 = 9;
/// Values of [`PEER_FLAGS`].
const REMOVE_ME: u32 = 1;
const REPLACE_ALLOWED_IPS: u32 = 2;

const IP_FAMILY: u16 = 1;
const IP_ADDRESS: u16 = 2;
const IP_PREFIX: u16 = 3;

/// `NLA_F_NESTED`.
const NESTED: u16 = 1 << 15;

/// The interval of a greeting's keepalives. The first one leaves at once.
const KEEPALIVE_SECONDS: u16 = 25;
/// Peers in one message. An attribute's length has 16 bits.
const PEERS_AT_ONCE: usize = 128;

/// A device as the kernel holds it, without its private key.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Device {
    pub(crate) public_key: Option<PublicKey>,
    pub(crate) port: u16,
    pub(crate) peers: Peers,
}

/// A blocking socket for the devices of one network namespace.
pub(crate) struct WireGuard {
    socket: OwnedFd,
    family: u16,
}

impl WireGuard {
    /// Opens the socket in this thread's network namespace.
    pub(crate) fn open() -> io::Result<Self> {
        let (kind, flags) = (SockType::Raw, SockFlag::SOCK_CLOEXEC);
        let socket = socket(
            AddressFamily::Netlink,
            kind,
            flags,
            SockProtocol::NetlinkGeneric,
        )?;
        let name = attribute(libc::CTRL_ATTR_FAMILY_NAME as u16, b"wireguard\0");
        let (request, mut family) = ((libc::GENL_ID_CTRL as u16, libc::NLM_F_ACK), None);
        messages::ask(
            socket.as_fd(),
            request,
            &[&GET_FAMILY[..], &name].concat(),
            |reply| {
                let id = find(content(reply), libc::CTRL_ATTR_FAMILY_ID as u16);
                family = id.and_then(|id| id.try_into().ok()).map(u16::from_ne_bytes);
            },
        )?;
        let family = family.ok_or(io::ErrorKind::Unsupported)?;
        Ok(Self { socket, family })
    }

    pub(crate) fn device(&self, ifindex: u32) -> io::Result<Device> {
        let which = attribute(DEVICE_IFINDEX, &ifindex.to_ne_bytes());
        let request = [&GET_DEVICE[..], &which].concat();
        let mut device = Device::default();
        let kind = (self.family, libc::NLM_F_DUMP);
        messages::ask(self.socket.as_fd(), kind, &request, |reply| {
            device.read(content(reply))
        })?;
        Ok(device)
    }

    /// Gives a device a new private key. Only the kernel keeps it.
    pub(crate) fn make_key(&self, ifindex: u32) -> io::Result<()> {
        self.set(
            ifindex,
            &attribute(DEVICE_PRIVATE_KEY, &rand::random::<[u8; 32]>()),
        )
    }

    pub(crate) fn listen(&self, ifindex: u32, port: u16) -> io::Result<()> {
        self.set(ifindex, &attribute(DEVICE_LISTEN_PORT, &port.to_ne_bytes()))
    }

    /// Changes a device's peers, which all listen at `port`.
    pub(crate) fn change_peers(
        &self,
        ifindex: u32,
        port: u16,
        changes: &[PeerChange],
    ) -> io::Result<()> {
        for some in changes.chunks(PEERS_AT_ONCE) {
            let peers = Vec::from_iter(some.iter().flat_map(|change| peer(change, port)));
            self.set(ifindex, &attribute(NESTED | DEVICE_PEERS, &peers))?;
        }
        Ok(())
    }

    fn set(&self, ifindex: u32, attributes: &[u8]) -> io::Result<()> {
        let which = attribute(DEVICE_IFINDEX, &ifindex.to_ne_bytes());
        let request = [&SET_DEVICE[..], &which, attributes].concat();
        messages::ask(
            self.socket.as_fd(),
            (self.family, libc::NLM_F_ACK),
            &request,
            |_| {},
        )
    }
}

impl Device {
    /// Adds one message of a dump. A peer may continue in the next message.
    fn read(&mut self, message: &[u8]) {
        for (kind, value) in attributes(message) {
            match kind {
                DEVICE_PUBLIC_KEY => self.public_key = value.try_into().ok(),
                DEVICE_LISTEN_PORT => self.port = value.try_into().map_or(0, u16::from_ne_bytes),
                DEVICE_PEERS => {
                    for (_, peer) in attributes(value) {
                        let key = find(peer, PEER_PUBLIC_KEY).and_then(|key| key.try_into().ok());
                        if let Some(key) = key {
                            read_peer(self.peers.entry(key).or_default(), peer);
                        }
                    }
                }
                // The private key, and settings that the agent leaves alone.
                _ => {}
            }
        }
    }
}

fn read_peer(peer: &mut Peer, message: &[u8]) {
    for (kind, value) in attributes(message) {
        let is_set = value.iter().any(|byte| *byte != 0);
        match kind {
            PEER_KEEPALIVE => peer.greets = is_set,
            PEER_LAST_HANDSHAKE => peer.has_answered = is_set,
            PEER_TX_BYTES => peer.was_called = is_set,
            PEER_ALLOWED_IPS => {
                let first = attributes(value).next();
                let address = first.and_then(|(_, allowed)| find(allowed, IP_ADDRESS));
                peer.address = address.and_then(ip).or(peer.address);
            }
            // The endpoint follows the peer's packets, so it is not compared.
            _ => {}
        }
    }
}

fn ip(octets: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
        .ok()
}

/// One element of [`DEVICE_PEERS`].
fn peer(change: &PeerChange, port: u16) -> Vec<u8> {
    let parts = match *change {
        PeerChange::Remove(key) => vec![
            attribute(PEER_PUBLIC_KEY, &key),
            attribute(PEER_FLAGS, &REMOVE_ME.to_ne_bytes()),
        ],
        PeerChange::Set {
            key,
            address,
            greets,
        } => {
            let (family, octets) = match address {
                IpAddr::V4(address) => (libc::AF_INET, address.octets().to_vec()),
                IpAddr::V6(address) => (libc::AF_INET6, address.octets().to_vec()),
            };
            let (family, port) = ((family as u16).to_ne_bytes(), port.to_be_bytes());
            // `struct sockaddr_in` ends in padding. `struct sockaddr_in6` has a flow label and a scope.
            let endpoint = match address {
                IpAddr::V4(_) => [&family[..], &port, &octets, &[0; 8]].concat(),
                IpAddr::V6(_) => [&family[..], &port, &[0; 4], &octets, &[0; 4]].concat(),
            };
            let allowed = [
                attribute(IP_FAMILY, &family),
                attribute(IP_ADDRESS, &octets),
                attribute(IP_PREFIX, &[8 * octets.len() as u8]),
            ];
            let keepalive = if greets { KEEPALIVE_SECONDS } else { 0 };
            vec![
                attribute(PEER_PUBLIC_KEY, &key),
                attribute(PEER_FLAGS, &REPLACE_ALLOWED_IPS.to_ne_bytes()),
                attribute(PEER_ENDPOINT, &endpoint),
                attribute(PEER_KEEPALIVE, &keepalive.to_ne_bytes()),
                attribute(
                    NESTED | PEER_ALLOWED_IPS,
                    &attribute(NESTED, &allowed.concat()),
                ),
            ]
        }
    };
    attribute(NESTED, &parts.concat())
}

/// A `struct nlattr` with its value and padding.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = (4 + value.len()) as u16;
    let mut bytes = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// The attributes of a message, behind its `struct genlmsghdr`.
fn content(message: &[u8]) -> &[u8] {
    message.get(GET_DEVICE.len()..).unwrap_or_default()
}

/// The kind and the value of each attribute.
fn attributes(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(*rest.first_chunk()?));
        let value = rest.get(4..length)?;
        let kind = u16::from_ne_bytes([rest[2], rest[3]]) & !NESTED;
        rest = &rest[length.next_multiple_of(4).min(rest.len())..];
        Some((kind, value))
    })
}

fn find(message: &[u8], wanted: u16) -> Option<&[u8]> {
    attributes(message).find_map(|(kind, value)| (kind == wanted).then_some(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_of_a_dump_are_gathered_from_all_its_messages() {
        let mut device = Device::default();
        let addresses = ["192.0.2.1", "2001:db8::1"].map(|text| text.parse::<IpAddr>().unwrap());
        for (key, address) in [[1; 32], [2; 32]].into_iter().zip(addresses) {
            let change = PeerChange::Set {
                key,
                address,
                greets: true,
            };
            device.read(&attribute(NESTED | DEVICE_PEERS, &peer(&change, 6447)));
        }
        // The second peer goes on, with nothing but its key and a handshake.
        let rest = [
            attribute(PEER_PUBLIC_KEY, &[2; 32]),
            attribute(PEER_LAST_HANDSHAKE, &[1; 16]),
        ];
        device.read(&attribute(
            NESTED | DEVICE_PEERS,
            &attribute(NESTED, &rest.concat()),
        ));
        let peers = device.peers.values();
        let read = peers.map(|peer| (peer.address, peer.greets, peer.has_answered));
        let expected = [
            (Some(addresses[0]), true, false),
            (Some(addresses[1]), true, true),
        ];
        assert_eq!(Vec::from_iter(read), expected);
    }
}
