//! HAProxy's PROXY protocol, which names the client at the start of a connection.

use std::net::{IpAddr, SocketAddr};

const V1_SIGNATURE: &[u8] = b"PROXY ";
const V1_BYTES_MAX: usize = 107;
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const V2_HEAD_BYTES: usize = 16;
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;
const V2_TCP4: u8 = 0x11;
const V2_TCP6: u8 = 0x21;

/// A header's source, and its destination's port. That port is 0 if it is unreadable.
pub(crate) type Proxied = (SocketAddr, u16);

/// The meaning of a connection's first bytes.
#[derive(Debug, PartialEq, Eq)]
pub enum Start {
    /// More bytes must decide.
    Incomplete,
    /// It begins as a header, and is none.
    Malformed,
    /// A header of this length, which is 0 if there is none. A balancer's own connections have no source.
    Header(usize, Option<Proxied>),
}

/// Reads version 1 or 2.
pub fn parse(bytes: &[u8]) -> Start {
    let may_be = |signature: &[u8]| bytes.iter().zip(signature).all(|(a, b)| a == b);
    if may_be(V1_SIGNATURE) {
        let line = &bytes[..bytes.len().min(V1_BYTES_MAX)];
        match memchr::memmem::find(line, b"\r\n") {
            Some(end) => v1_source(&line[..end])
                .map_or(Start::Malformed, |source| Start::Header(end + 2, source)),
            None if line.len() == V1_BYTES_MAX => Start::Malformed,
            None => Start::Incomplete,
        }
    } else if may_be(V2_SIGNATURE) {
        parse_v2(bytes).unwrap_or(Start::Incomplete)
    } else {
        Start::Header(0, None)
    }
}

/// A header of version 2.
pub fn header(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let v6 = |address| match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    };
    let (family, addresses) = match (source.ip(), destination.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => (V2_TCP4, [from.octets(), to.octets()].concat()),
        (from, to) => (V2_TCP6, [v6(from), v6(to)].concat()),
    };
    let ports = [source.port(), destination.port()].map(u16::to_be_bytes);
    let head = [V2_PROXY, family, 0, addresses.len() as u8 + 4];
    [V2_SIGNATURE, &head, &addresses, ports.as_flattened()].concat()
}

fn v1_source(line: &[u8]) -> Option<Option<Proxied>> {
    match str::from_utf8(line).ok()?.split(' ').collect::<Vec<_>>()[..] {
        [_, "UNKNOWN", ..] => Some(None),
        [_, "TCP4" | "TCP6", source, _, port, destination_port] => {
            let source = source.parse::<IpAddr>().ok()?.to_canonical();
            let source = SocketAddr::new(source, port.parse().ok()?);
            Some(Some((source, destination_port.parse().unwrap_or(0))))
        }
        _ => None,
    }
}

/// `None` while the header is incomplete.
fn parse_v2(bytes: &[u8]) -> Option<Start> {
    let [.., command, family, high, low] = *bytes.first_chunk::<V2_HEAD_BYTES>()?;
    let length = V2_HEAD_BYTES + usize::from(u16::from_be_bytes([high, low]));
    let rest = bytes.get(V2_HEAD_BYTES..length)?;
    let source = match (command, family) {
        (V2_PROXY, V2_TCP4) => v2_source::<4>(rest),
        (V2_PROXY, V2_TCP6) => v2_source::<16>(rest),
        (V2_PROXY | V2_LOCAL, _) => return Some(Start::Header(length, None)),
        _ => None,
    };
    Some(source.map_or(Start::Malformed, |s| Start::Header(length, Some(s))))
}

fn v2_source<const N: usize>(addresses: &[u8]) -> Option<Proxied>
where
    IpAddr: From<[u8; N]>,
{
    let source = IpAddr::from(*addresses.first_chunk::<N>()?).to_canonical();
    let [high, low, destination_port @ ..] = *addresses.get(2 * N..)?.first_chunk::<4>()?;
    let source = SocketAddr::new(source, u16::from_be_bytes([high, low]));
    Some((source, u16::from_be_bytes(destination_port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_bytes_are_a_header_something_else_or_malformed() {
        let source = |text: &str| Some((text.parse().unwrap(), 80));
        let v2 = |rest: &[u8]| [V2_SIGNATURE, rest].concat();
        for (bytes, expected) in [
            (&b"POST / HTTP/1.1"[..], Start::Header(0, None)),
            (b"\x16\x03", Start::Header(0, None)),
            (b"PRO", Start::Incomplete),
            (b"PROXY UNKNOWN\r\nGET", Start::Header(15, None)),
            (
                b"PROXY TCP4 192.0.2.1 192.0.2.2 5 80\r\n",
                Start::Header(37, source("192.0.2.1:5")),
            ),
            (b"PROXY TCP4 nobody 192.0.2.2 5 80\r\n", Start::Malformed),
            (&[V1_SIGNATURE, &[b'x'; 101]].concat(), Start::Malformed),
            (&v2(b"\x20\0\0\0GET"), Start::Header(16, None)),
            (&v2(b"\x21\x11\0\x01x"), Start::Malformed),
            (&v2(b"\x31\x11\0\0"), Start::Malformed),
        ] {
            assert_eq!(parse(bytes), expected, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn written_header_is_read_back_only_when_whole() {
        let [v4, v6]: [SocketAddr; 2] =
            ["192.0.2.1:5", "[2001:db8::1]:6"].map(|text| text.parse().unwrap());
        assert_eq!(
            header(v4, v4)[12..],
            *b"\x21\x11\0\x0c\xc0\0\x02\x01\xc0\0\x02\x01\0\x05\0\x05"
        );
        for (source, destination) in [(v4, v4), (v6, v6), (v4, v6)] {
            let bytes = header(source, destination);
            let proxied = Some((source, destination.port()));
            assert_eq!(parse(&bytes), Start::Header(bytes.len(), proxied));
            assert!((0..bytes.len()).all(|end| parse(&bytes[..end]) == Start::Incomplete));
        }
    }
}
