//! Reads the server id in a QUIC packet's destination connection id.
//!
//! The formats are the unencrypted one of QUIC-LB (draft-ietf-quic-load-balancers), the three of
//! Katran, and that of Microsoft's library. The first three bits of a connection id are enough to
//! tell where the server id is.

/// The bytes of a datagram that are read. Every QUIC packet with a routable connection id is longer.
pub const START_BYTES: usize = 16;

/// RFC 9369 §3.1.
const VERSION_2: u32 = 0x6b33_43cf;

/// The key of `quic_servers`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServerKey {
    /// `ServiceId`.
    pub service: u32,
    /// Zero.
    pub padding: u32,
    /// The server id, as a number.
    pub server_id: u64,
}
map_struct!(ServerKey, 16);

impl ServerKey {
    /// The key of a server id in the service with this id.
    #[inline(always)]
    pub const fn new(service: u32, server_id: u64) -> Self {
        Self {
            service,
            padding: 0,
            server_id,
        }
    }
}

/// The backend that has a server id.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerEntry {
    /// `BackendId`. If the slot holds another, the entry is stale.
    pub backend: u32,
    /// The backend's slot.
    pub slot: u32,
}
map_struct!(ServerEntry, 8);

/// What a packet says about its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// An Initial or 0-RTT packet, whose connection id the client may have chosen.
    Undecided,
    /// The connection id has none of the service's formats.
    Unroutable,
    /// The connection id holds this server id.
    Server(u64),
}

/// A service's formats. For each value of a connection id's first three bits, four bits give the
/// bytes of the server id that follows the first byte. 0 means that there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout(pub u32);

impl Layout {
    /// In place of a length: the 16 bits that follow the first two, as in Katran's version 1.
    const AFTER_TWO_BITS: u32 = 0xf;
    /// In place of a length: four bytes, of which the lowest comes first.
    const LITTLE_ENDIAN: u32 = 0xe;

    /// Katran's first two bits are its version. The versions 2 and 3 have ids of three and four bytes.
    pub const KATRAN: Self = Self(0x4433_ff00);
    /// The first byte is random. The library copies its server id from memory, so the byte order is that of x86 and Arm.
    pub const MSQUIC: Self = Self(0xeeee_eeee);

    /// QUIC-LB with these lengths of server ids, by config id. Each is at most 8.
    pub fn of_configs(lengths: [u8; 7]) -> Self {
        let lengths = lengths.into_iter().rev();
        Self(lengths.fold(0, |all, length| all << 4 | u32::from(length)))
    }

    /// Reads the first [`START_BYTES`] of a datagram, given as two big-endian numbers.
    #[inline(always)]
    pub const fn read(self, high: u64, low: u64) -> Destination {
        // A short header has the connection id at byte 1, and does not give its length (RFC 8999 §5.2).
        let (mut first, mut rest, mut length) = (high >> 48, high << 16 | low >> 48, 0xff);
        if high >> 63 != 0 {
            // Version 2 numbers the types differently (RFC 9369 §3.2). Private versions keep those of version 1.
            let handshake = 2 + ((high >> 24) as u32 == VERSION_2) as u64;
            if high >> 60 & 3 != handshake {
                return Destination::Undecided;
            }
            (first, rest, length) = (high >> 8, high << 56 | low >> 8, (high >> 16) as u32 & 0xff);
        }
        match self.0 >> (4 * (first as u32 >> 5 & 7)) & 0xf {
            Self::AFTER_TWO_BITS if length > 2 => {
                Destination::Server((first & 0x3f) << 10 | rest >> 54)
            }
            Self::LITTLE_ENDIAN if length > 4 => {
                Destination::Server(((rest >> 32) as u32).swap_bytes() as u64)
            }
            bytes @ 1..=8 if length > bytes => Destination::Server(rest >> (64 - 8 * bytes)),
            _ => Destination::Unroutable,
        }
    }

    /// [`Self::read`] for a whole datagram.
    pub fn read_datagram(self, datagram: &[u8]) -> Destination {
        let Some(start) = datagram.first_chunk::<START_BYTES>() else {
            return Destination::Unroutable;
        };
        let start = u128::from_be_bytes(*start);
        self.read((start >> 64) as u64, start as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::Destination::{Server, Undecided, Unroutable};
    use super::*;

    fn read(layout: Layout, header: &[u8], id: &[u8]) -> Destination {
        layout.read_datagram(&[header, id, &[0xee; 20]].concat())
    }

    fn long(first: u8, version: u32, id: &[u8]) -> Vec<u8> {
        [&[first], &version.to_be_bytes()[..], &[id.len() as u8]].concat()
    }

    #[test]
    fn short_and_handshake_packets_give_their_server_id() {
        let lb = Layout::of_configs([3, 5, 0, 1, 0, 0, 8]);
        let cases: [(Layout, &[u8], Destination); 14] = [
            // The draft's first unencrypted test vector.
            (
                lb,
                &[0x07, 0xc4, 0x60, 0x5e, 0x45, 0x04, 0xcc, 0x4f],
                Server(0xc4_605e),
            ),
            // The config and the server id of its second.
            (
                lb,
                &[0x2a, 0x35, 0x0d, 0x28, 0xb4, 0x20, 1, 2, 3, 4, 5],
                Server(0x35_0d28_b420),
            ),
            (lb, &[0x7f, 0x81, 1, 2, 3, 4], Server(0x81)),
            (
                lb,
                &[0xc0, 0xf1, 2, 3, 4, 5, 6, 7, 8, 1, 2, 3, 4],
                Server(0xf102_0304_0506_0708),
            ),
            (lb, &[0x47, 1, 2, 3, 4, 5, 6, 7], Unroutable),
            (lb, &[0xe7, 1, 2, 3, 4, 5, 6, 7], Unroutable),
            (Layout::KATRAN, &[0x3f, 1, 2, 3, 4, 5, 6, 7], Unroutable),
            (
                Layout::KATRAN,
                &[0x41, 0x02, 0xff, 3, 4, 5, 6, 7],
                Server(0x040b),
            ),
            (
                Layout::KATRAN,
                &[0x7f, 0xff, 0xc0, 3, 4, 5, 6, 7],
                Server(0xffff),
            ),
            (
                Layout::KATRAN,
                &[0x80, 1, 2, 3, 4, 5, 6, 7],
                Server(0x01_0203),
            ),
            (
                Layout::KATRAN,
                &[0xbf, 1, 2, 3, 4, 5, 6, 7],
                Server(0x01_0203),
            ),
            (
                Layout::KATRAN,
                &[0xff, 0xf1, 2, 3, 4, 5, 6, 7],
                Server(0xf102_0304),
            ),
            (Layout::MSQUIC, &[0x00, 42, 0, 0, 0, 5, 6, 7, 8], Server(42)),
            (
                Layout::MSQUIC,
                &[0xff, 1, 2, 3, 0xf4, 5, 6, 7, 8],
                Server(0xf403_0201),
            ),
        ];
        for (layout, id, expected) in cases {
            for header in [vec![0x41], vec![0x3f], long(0xe0, 1, id)] {
                assert_eq!(read(layout, &header, id), expected, "{header:x?} {id:x?}");
            }
        }
    }

    #[test]
    fn only_a_versions_handshake_type_is_routed() {
        let id = [0x80, 0, 0, 9, 4, 5, 6, 7];
        for (version, handshake) in [(1, 0xe3), (VERSION_2, 0xf3), (0xface_b002, 0xe3)] {
            for first in [0xc3, 0xd3, 0xe3, 0xf3] {
                let expected = if first == handshake {
                    Server(9)
                } else {
                    Undecided
                };
                let found = read(Layout::KATRAN, &long(first, version, &id), &id);
                assert_eq!(found, expected, "{version:x} {first:x}");
            }
        }
    }

    #[test]
    fn connection_id_or_datagram_that_is_too_short_is_unroutable() {
        for id in [&[][..], &[0x80, 0, 0], &[0x40, 0]] {
            assert_eq!(read(Layout::KATRAN, &long(0xe0, 1, id), id), Unroutable);
        }
        assert_eq!(Layout::KATRAN.read_datagram(&[0x41; 15]), Unroutable);
    }
}
