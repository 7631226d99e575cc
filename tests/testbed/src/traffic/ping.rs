use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrStorage, recvfrom, sendto,
    setsockopt, socket, sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike};
use serde::{Deserialize, Serialize};

/// Bytes of an echo's header (RFC 792, RFC 4443 §4.1).
const HEADER: usize = 8;
/// Bytes of the IPv4 header that the kernel hands out with a message; that of IPv6 it keeps.
const IPV4_HEADER: usize = 20;

/// An ICMP echo request, and whoever answers it. Needs root.
#[derive(Clone, Debug)]
pub struct Ping {
    /// Whom to ask.
    pub target: IpAddr,
    /// How long the reply may take.
    pub timeout: Duration,
}

/// The reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pong {
    /// Who sent it.
    pub from: IpAddr,
}

impl Ping {
    /// Sends it and waits for the reply.
    ///
    /// # Errors
    /// None came in time.
    pub fn run(&self) -> io::Result<Pong> {
        let (family, protocol, kinds, skipped) = match self.target {
            IpAddr::V4(_) => (AddressFamily::Inet, SockProtocol::Icmp, (8, 0), IPV4_HEADER),
            IpAddr::V6(_) => (AddressFamily::Inet6, SockProtocol::IcmpV6, (128, 129), 0),
        };
        let (request, reply) = kinds;
        let socket = socket(family, SockType::Raw, SockFlag::empty(), protocol)?;
        let identifier = (std::process::id() as u16).to_be_bytes();
        let mut message = [0; HEADER];
        message[0] = request;
        message[4..6].copy_from_slice(&identifier);
        // The kernel fills in ICMPv6's, which covers the addresses.
        let sum = checksum(&message);
        message[2..4].copy_from_slice(&sum);
        let target = SockaddrStorage::from(SocketAddr::new(self.target, 0));
        sendto(socket.as_raw_fd(), &message, &target, MsgFlags::empty())?;
        let began = Instant::now();
        loop {
            let left = self.timeout.saturating_sub(began.elapsed());
            if left.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }
            // Not 0, which would be for ever.
            let time_limit = TimeVal::milliseconds(left.as_millis() as i64 + 1);
            setsockopt(&socket, sockopt::ReceiveTimeout, &time_limit)?;
            let mut buffer = [0; 2048];
            let (size, from) = recvfrom::<SockaddrStorage>(socket.as_raw_fd(), &mut buffer)?;
            let heard = buffer[..size].get(skipped..).unwrap_or_default();
            if heard.len() < HEADER || heard[0] != reply || heard[4..6] != identifier {
                continue;
            }
            let from = from.and_then(|from| address(&from));
            return from
                .map(|from| Pong { from })
                .ok_or_else(|| ErrorKind::InvalidData.into());
        }
    }
}

fn address(from: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = from.as_sockaddr_in().map(|from| from.ip().into());
    v4.or_else(|| from.as_sockaddr_in6().map(|from| from.ip().into()))
}

/// RFC 1071, of an even number of bytes.
fn checksum(message: &[u8]) -> [u8; 2] {
    let words = message.as_chunks().0.iter();
    let sum: u32 = words.map(|word| u32::from(u16::from_be_bytes(*word))).sum();
    let folded = (sum & 0xffff) + (sum >> 16);
    (!(folded as u16)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_host_answers_itself_over_both_families() {
        if crate::skip_without_root() {
            return;
        }
        for target in ["127.0.0.1", "::1"] {
            let target = target.parse().expect("an address");
            let timeout = Duration::from_secs(5);
            let pong = Ping { target, timeout }.run().expect("an answer");
            assert_eq!(pong.from, target);
        }
    }
}
