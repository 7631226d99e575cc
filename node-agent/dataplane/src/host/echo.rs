//! Measures paths with ICMP echoes: whether a small packet is answered, and how large one may be.
//!
//! The packets may not be fragmented on their way. If an ICMP error reports a smaller MTU, the kernel fragments the
//! next attempt itself. A size therefore fails only where real traffic is lost without notice.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use fairlead_dataplane_common::{checksum, protocol};

use crate::kernel::raw_socket::RawSocket;

/// The size of a small IP packet.
const SMALL_BYTES: u32 = 64;
/// How often a small and a full packet are sent before they count as lost.
const ATTEMPTS: usize = 4;
/// If full packets are lost, each further round tries this many sizes between the largest that passed and the
/// smallest that did not. Four rounds find the limit of an MTU of 9,000 to the byte.
const SIZES_PER_ROUND: u32 = 12;
const ROUNDS_MAX: usize = 4;
/// How long a round waits for its replies.
const WAIT: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(2);

/// The far end of a path.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    /// With the port 0, and with its interface if it is link-local.
    pub(crate) address: SocketAddr,
    pub(crate) mtu: u32,
}

/// For each target, the size of the largest IP packet that it answers, up to its MTU. The packets leave from this
/// thread's network namespace. The call blocks for at most 6 s.
pub(crate) fn measure(targets: &[Target]) -> io::Result<Vec<Option<u32>>> {
    let has_ipv6 = targets.iter().any(|target| target.address.is_ipv6());
    // The first word of an echo reply is its type and code.
    let v6 = || RawSocket::open(Ipv6Addr::UNSPECIFIED.into(), protocol::ICMPV6, 129 << 8);
    let mut echoes = Echoes {
        v4: RawSocket::open(Ipv4Addr::UNSPECIFIED.into(), protocol::ICMP, 0)?,
        v6: has_ipv6.then(v6).transpose()?,
        identifier: rand::random(),
        targets,
        sent: Vec::new(),
        largest: vec![None; targets.len()],
    };
    for _ in 0..ATTEMPTS {
        echoes.round(|_, largest| Vec::from_iter(largest.is_none().then_some(SMALL_BYTES)));
    }
    for _ in 0..ATTEMPTS {
        echoes.round(|mtu, largest| Vec::from_iter(largest.filter(|it| *it < mtu).map(|_| mtu)));
    }
    let mut steps = 1;
    for _ in 0..ROUNDS_MAX {
        echoes.round(|mtu, largest| largest.map_or_else(Vec::new, |it| sizes(it, mtu, steps)));
        steps *= SIZES_PER_ROUND;
    }
    Ok(echoes.largest)
}

/// The sizes to try above `passed`, after earlier rounds have divided the MTU into `steps`.
fn sizes(passed: u32, mtu: u32, steps: u32) -> Vec<u32> {
    let step = mtu.div_ceil(steps * SIZES_PER_ROUND);
    let sizes = (1..=SIZES_PER_ROUND).map(|count| passed + count * step);
    sizes.filter(|size| *size < mtu).collect()
}

struct Echoes<'a> {
    v4: RawSocket,
    v6: Option<RawSocket>,
    identifier: u16,
    targets: &'a [Target],
    /// The target's index and the size of each request, by sequence number.
    sent: Vec<(usize, u32)>,
    largest: Vec<Option<u32>>,
}

impl Echoes<'_> {
    /// Sends each target the sizes that `choose` gives for its MTU and its largest reply, and waits for the replies.
    fn round(&mut self, choose: impl Fn(u32, Option<u32>) -> Vec<u32>) {
        let first = self.sent.len();
        for (index, target) in self.targets.iter().enumerate() {
            for size in choose(target.mtu, self.largest[index]) {
                self.send(index, size);
                self.receive();
            }
        }
        let deadline = Instant::now() + WAIT;
        let waits = |own: &Self| {
            let mut sent = own.sent[first..].iter();
            sent.any(|(index, size)| own.largest[*index] < Some(*size))
        };
        while waits(self) && Instant::now() < deadline {
            std::thread::sleep(PAUSE);
            self.receive();
        }
    }

    fn send(&mut self, index: usize, size: u32) {
        let to = self.targets[index].address;
        let (socket, kind, header) = match (to.ip(), &self.v6) {
            (IpAddr::V6(_), Some(v6)) => (v6, 128, 40),
            _ => (&self.v4, 8, 20),
        };
        let mut message = vec![kind, 0, 0, 0];
        message.extend(self.identifier.to_be_bytes());
        message.extend((self.sent.len() as u16).to_be_bytes());
        message.resize(size.max(SMALL_BYTES) as usize - header, 0);
        // In IPv6 the kernel replaces it.
        let check = !checksum::sum(&message);
        message[2..4].copy_from_slice(&check.to_ne_bytes());
        self.sent.push((index, size));
        if let Err(error) = socket.send(&message, to) {
            // This counts as a lost packet.
            tracing::debug!(%to, size, %error, "an echo could not be sent");
        }
    }

    fn receive(&mut self) {
        let replies = self.v6.iter().chain([&self.v4]);
        for (from, head) in replies.flat_map(RawSocket::received) {
            let sequence = u16::from_be_bytes([head[6], head[7]]);
            if let Some(&(index, size)) = self.sent.get(usize::from(sequence))
                && head[4..6] == self.identifier.to_be_bytes()
                && from == self.targets[index].address.ip()
            {
                self.largest[index] = self.largest[index].max(Some(size));
            }
        }
    }
}
