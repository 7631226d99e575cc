//! SYN cookies (RFC 4987 §3.6): the sequence number of a SYN-ACK holds all that is kept of its SYN.
//!
//! ```text
//! 31                      8 7      6 5    4 3      1    0
//! │ SipHash-1-3            │ period │ MSS  │ scale  │ SACK │
//! ```
//!
//! The hash covers the client's address, port and first sequence number, the options, and the whole period. It leaves
//! out the destination, because the pod that checks it sees its own address there. So a cookie proves only that the
//! client receives at its address. Nodes and pods of different versions must agree on all of this.

use crate::{Address, hash};

/// The name of the program in a pod.
pub const PROGRAM: &str = "tc_accept";
/// The name of that program's constant for the [`key`].
pub const KEY: &str = "COOKIE_KEY";
/// The number of a helper that does not exist. The loader replaces its call by one of `bpf_sk_assign_tcp_reqsk`.
pub const ASSIGN_PLACEHOLDER: u32 = 0x7fa1_ead0;
/// The window scale that a SYN-ACK announces. It allows 8 MiB.
pub const WINDOW_SCALE: u8 = 7;

/// The periods, of 69 seconds, by which a cookie may seem to come from the future. Nodes' TAI clocks differ by 37
/// seconds if only some know the leap seconds.
const PERIODS_AHEAD: u32 = 1;
const OPTION_BITS: u32 = 6;
const PERIOD_MASK: u32 = 3;
/// The window scales by their codes, one byte each. Code 0 means none.
const SCALES: u64 = u64::from_le_bytes([0, 0, 4, 6, 7, 8, 9, 10]);
/// The segment sizes by their codes, 16 bits each.
const SEGMENT_SIZES: u64 = 536 | 1_220 << 16 | 1_360 << 32 | 1_440 << 48;

/// The key of cookies. It follows from the seed, the one secret that all nodes of a cluster share.
#[inline(always)]
pub const fn key(seed: &[u64; 2]) -> [u64; 2] {
    [hash::mix(!seed[0]), hash::mix(!seed[1])]
}

/// The period that contains this time of `CLOCK_TAI`.
#[inline(always)]
pub const fn period(tai_ns: u64) -> u32 {
    (tai_ns >> 36) as u32
}

/// The options of a SYN, rounded down to what a cookie can hold. The default is a SYN without options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options(pub u32);

impl Options {
    /// Adds the client's maximum segment size.
    #[inline(always)]
    #[must_use]
    pub const fn with_segment_size(self, bytes: u16) -> Self {
        let code = (bytes >= 1_220) as u32 + (bytes >= 1_360) as u32 + (bytes >= 1_440) as u32;
        Self(self.0 & !0x30 | code << 4)
    }

    /// Adds the client's window scale. A lower scale only makes its window seem smaller.
    #[inline(always)]
    #[must_use]
    pub const fn with_scale(self, scale: u8) -> Self {
        /// The code of each scale, four bits each.
        const CODES: u64 = 0x7777_7765_4322_1111;
        let scale = if scale < 15 { scale } else { 15 };
        Self(self.0 & !0xe | ((CODES >> (4 * scale)) as u32 & 7) << 1)
    }

    /// Adds that the client permits SACK.
    #[inline(always)]
    #[must_use]
    pub const fn with_sack(self) -> Self {
        Self(self.0 | 1)
    }

    /// The client's maximum segment size, in bytes.
    #[inline(always)]
    pub const fn segment_size(self) -> u16 {
        (SEGMENT_SIZES >> (self.0 & 0x30)) as u16
    }

    /// The client's window scale, if it sent one.
    #[inline(always)]
    pub const fn scale(self) -> Option<u8> {
        match self.0 >> 1 & 7 {
            0 => None,
            code => Some((SCALES >> (8 * code)) as u8),
        }
    }

    /// Whether the client permits SACK.
    #[inline(always)]
    pub const fn has_sack(self) -> bool {
        self.0 & 1 != 0
    }
}

/// The client's side of a handshake.
#[derive(Clone, Copy, Debug)]
pub struct Syn {
    /// The client's address.
    pub address: Address,
    /// The client's port.
    pub port_be: u16,
    /// The SYN's sequence number, in host order.
    pub sequence: u32,
}

impl Syn {
    /// The cookie for this SYN in `period`.
    #[inline(always)]
    pub fn cookie(&self, key: &[u64; 2], period: u32, options: Options) -> u32 {
        let plain = (period & PERIOD_MASK) << OPTION_BITS | options.0;
        let rest = u64::from(period) << 24 | u64::from(plain) << 16 | u64::from(self.port_be);
        let pair = |high: u32, low: u32| u64::from(high) << 32 | u64::from(low);
        let [first, second, third, fourth] = self.address.words;
        let mut hash = SipHash::new(key);
        hash.add(pair(fourth, self.sequence));
        let mut length = 15;
        if !self.address.is_v4() {
            hash.add(pair(first, second));
            hash.add(pair(0, third));
            length = 31;
        }
        (hash.finish(length, rest) as u32) << 8 | plain
    }

    /// The options in `cookie`, if it was made for this SYN at most two periods before `now`.
    #[inline(always)]
    pub fn verify(&self, key: &[u64; 2], now: u32, cookie: u32) -> Option<Options> {
        let latest = now.wrapping_add(PERIODS_AHEAD);
        let period = latest.wrapping_sub(latest.wrapping_sub(cookie >> OPTION_BITS) & PERIOD_MASK);
        let options = Options(cookie & ((1 << OPTION_BITS) - 1));
        (self.cookie(key, period, options) == cookie).then_some(options)
    }
}

/// SipHash-1-3 of whole words and seven more bytes.
struct SipHash([u64; 4]);

impl SipHash {
    #[inline(always)]
    const fn new(key: &[u64; 2]) -> Self {
        Self([
            key[0] ^ u64::from_be_bytes(*b"somepseu"),
            key[1] ^ u64::from_be_bytes(*b"dorandom"),
            key[0] ^ u64::from_be_bytes(*b"lygenera"),
            key[1] ^ u64::from_be_bytes(*b"tedbytes"),
        ])
    }

    #[inline(always)]
    const fn add(&mut self, word: u64) {
        self.0[3] ^= word;
        self.round();
        self.0[0] ^= word;
    }

    /// The hash of a message of `length` bytes that ends in the seven bytes of `rest`.
    #[inline(always)]
    const fn finish(mut self, length: u64, rest: u64) -> u64 {
        self.add(length << 56 | rest);
        self.0[2] ^= 0xff;
        self.round();
        self.round();
        self.round();
        self.0[0] ^ self.0[1] ^ self.0[2] ^ self.0[3]
    }

    #[inline(always)]
    const fn round(&mut self) {
        let [mut v0, mut v1, mut v2, mut v3] = self.0;
        v0 = v0.wrapping_add(v1);
        v2 = v2.wrapping_add(v3);
        v1 = v1.rotate_left(13) ^ v0;
        v3 = v3.rotate_left(16) ^ v2;
        v2 = v2.wrapping_add(v1);
        v0 = v0.rotate_left(32).wrapping_add(v3);
        self.0 = [
            v0,
            v1.rotate_left(17) ^ v2,
            v2.rotate_left(32),
            v3.rotate_left(21) ^ v0,
        ];
    }
}

#[cfg(test)]
mod tests {
    use core::net::IpAddr;

    use super::*;

    const SECRET: [u64; 2] = key(&[1, 2]);

    fn syn(address: &str, port_be: u16, sequence: u32) -> Syn {
        let address = address.parse::<IpAddr>().unwrap().into();
        Syn {
            address,
            port_be,
            sequence,
        }
    }

    #[test]
    fn hash_agrees_with_the_siphash_1_3_of_python() {
        for (length, expected) in [(15, 0xf30e_b725_bb91_c9ea), (31, 0x1697_3944_3111_d49b)] {
            let bytes = Vec::from_iter((0..length).chain([0]));
            let (rest, words) = bytes.as_chunks().0.split_last().unwrap();
            let mut hash = SipHash::new(&[0, 0]);
            for word in words {
                hash.add(u64::from_le_bytes(*word));
            }
            assert_eq!(
                hash.finish(length.into(), u64::from_le_bytes(*rest)),
                expected
            );
        }
    }

    #[test]
    fn cookie_holds_for_its_own_syn_and_four_periods() {
        let options = Options::default().with_scale(7).with_sack();
        for (own, other) in [("192.0.2.1", "192.0.2.2"), ("2001:db8::1", "2001:db9::1")] {
            let cookie = syn(own, 5, 9).cookie(&SECRET, 100, options);
            let holds = |now: &u32| syn(own, 5, 9).verify(&SECRET, *now, cookie) == Some(options);
            assert!((90..120).filter(holds).eq(99..=102));
            for stranger in [syn(other, 5, 9), syn(own, 6, 9), syn(own, 5, 10)] {
                assert_eq!(stranger.verify(&SECRET, 100, cookie), None);
            }
            for bit in 0..32 {
                assert_eq!(syn(own, 5, 9).verify(&SECRET, 100, cookie ^ 1 << bit), None);
            }
            assert_eq!(syn(own, 5, 9).verify(&key(&[1, 3]), 100, cookie), None);
        }
    }

    #[test]
    fn options_are_rounded_down() {
        let none = Options::default();
        assert_eq!(
            (none.segment_size(), none.scale(), none.has_sack()),
            (536, None, false)
        );
        let sizes = [536, 1_219, 1_220, 1_400, 1_440, 8_960];
        let kept = sizes.map(|bytes| none.with_segment_size(bytes).segment_size());
        assert_eq!(kept, [536, 536, 1_220, 1_360, 1_440, 1_440]);
        let scales = [0, 3, 4, 5, 6, 7, 8, 9, 10, 14, 255];
        let kept = scales.map(|scale| none.with_scale(scale).scale().unwrap());
        assert_eq!(kept, [0, 0, 4, 4, 6, 7, 8, 9, 10, 10, 10]);
    }
}
