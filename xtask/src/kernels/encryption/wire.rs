//! An eavesdropper on the switch between the nodes.

use std::collections::BTreeMap;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread;

use anyhow::{Context, Result};
use nix::libc::PACKET_OUTGOING;
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, recvfrom, sendto,
    setsockopt, socket, sockopt,
};
use nix::sys::time::TimeVal;
use testbed::NetNs;
use testbed::traffic::MARKER;

/// The MAC address of the switch itself, which is also the outside: the client, the gateway and the control plane.
pub(super) const OUTSIDE_MAC: &str = "02:02:02:02:02:02";
const OUTSIDE: [u8; 6] = [2; 6];

/// The paths of the outside client have names that begin with this. Only its own frames may show them.
const CLIENT: &str = "client";

/// It holds minutes of the traffic, so a busy machine loses no frame.
const BUFFER_BYTES: usize = 256 << 20;

/// The frames of a stretch of time.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// The number of frames with readable payload, by the name of its path.
    pub(super) readable: BTreeMap<String, u64>,
    /// The number of WireGuard's datagrams.
    pub(super) encrypted: u64,
    /// The number of other TCP and UDP packets between the nodes, by protocol and port.
    pub(super) plain: BTreeMap<String, u64>,
    /// One readable frame of each path and direction, with the port of the switch by which it left.
    samples: BTreeMap<(String, usize), (Vec<u8>, LinkAddr)>,
}

/// A capture, which ends when dropped.
pub(super) struct Capture {
    socket: OwnedFd,
    seen: Mutex<Seen>,
}

impl Capture {
    /// Listens on all interfaces of the namespace.
    pub(super) fn start(netns: &NetNs) -> Result<Arc<Self>> {
        let (family, flags) = (AddressFamily::Packet, SockFlag::SOCK_CLOEXEC);
        let socket = netns.run(|| socket(family, SockType::Raw, flags, SockProtocol::EthAll))?;
        let socket = socket.context("open a packet socket")?;
        setsockopt(&socket, sockopt::RcvBufForce, &BUFFER_BYTES)?;
        setsockopt(&socket, sockopt::ReceiveTimeout, &TimeVal::new(1, 0))?;
        let seen = Mutex::default();
        let capture = Arc::new(Self { socket, seen });
        let weak = Arc::downgrade(&capture);
        thread::spawn(move || listen(&weak));
        Ok(capture)
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("nobody panics")
    }

    /// Returns the frames so far, and starts anew.
    pub(super) fn take(&self) -> Seen {
        std::mem::take(&mut *self.seen())
    }

    /// Delivers the samples to their nodes again.
    pub(super) fn replay(&self, seen: &Seen) -> Result<()> {
        for (frame, port) in seen.samples.values() {
            sendto(self.socket.as_raw_fd(), frame, port, MsgFlags::empty())
                .context("replay a frame")?;
        }
        Ok(())
    }
}

fn listen(capture: &Weak<Capture>) {
    let mut buffer = vec![0; 1 << 16];
    while let Some(capture) = capture.upgrade() {
        let received = recvfrom::<LinkAddr>(capture.socket.as_raw_fd(), &mut buffer);
        if let Ok((length, Some(port))) = received {
            capture.seen().count(&buffer[..length], port);
        }
    }
}

impl Seen {
    fn count(&mut self, frame: &[u8], port: LinkAddr) {
        let is_outside = frame.chunks(6).take(2).any(|mac| mac == OUTSIDE);
        let is_loopback = frame.starts_with(&[0; 6]);
        let path = path_of(frame).filter(|path| !(is_outside && path.starts_with(CLIENT)));
        // A frame is seen as it enters the switch, and again as it leaves.
        if port.pkttype() == PACKET_OUTGOING {
            if let Some(path) = path {
                self.samples
                    .insert((path, port.ifindex()), (frame.to_vec(), port));
            }
            return;
        }
        if let Some(path) = path {
            *self.readable.entry(path).or_default() += 1;
        }
        match transport_of(frame).filter(|_| !is_outside && !is_loopback) {
            Some(("udp", 6447 | 6448)) => self.encrypted += 1,
            // The agents' probes of each other's uplinks go to the discard port, and carry nothing.
            Some(("udp", 9)) | None => {}
            Some(("udp", 4789)) if is_source_probe(frame) => {}
            Some((protocol, port)) => {
                *self.plain.entry(format!("{protocol} {port}")).or_default() += 1;
            }
        }
    }
}

/// Whether a datagram is a source probe: 24 bytes that begin with its magic number. Those travel in plain.
fn is_source_probe(frame: &[u8]) -> bool {
    let payload = frame.last_chunk::<24>().filter(|_| frame.len() <= 86);
    payload.is_some_and(|payload| payload.starts_with(&[0xf2, 0x1e, 0xad]))
}

/// The name behind the first whole marker.
fn path_of(frame: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(frame);
    let (name, _) = text.split_once(MARKER)?.1.split_once(';')?;
    Some(name.to_owned())
}

/// The protocol and the lower port of a TCP or UDP packet, unless it is a later fragment.
fn transport_of(frame: &[u8]) -> Option<(&'static str, u16)> {
    let word = |at: usize| Some(u16::from_be_bytes(frame.get(at..at + 2)?.try_into().ok()?));
    let (protocol, at) = match word(12)? {
        0x0800 if word(20)? & 0x1fff == 0 => (*frame.get(23)?, 34),
        0x86dd => (*frame.get(20)?, 54),
        _ => return None,
    };
    let protocol = match protocol {
        6 => "tcp",
        17 => "udp",
        _ => return None,
    };
    Some((protocol, word(at)?.min(word(at + 2)?)))
}
