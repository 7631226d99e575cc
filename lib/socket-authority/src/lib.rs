//! Replaces `:authority` in a client's HTTP/2 frames.
//!
//! A Go program that dials a socket by its bare path sends that path as the authority. dcgm-exporter and kubelet do. gRPC for
//! Python and C++ sends it with `%2F` for each slash. Go's servers accept both, but the crate `h2` resets each such request.
//!
//! No header is decoded. The new value is no longer than the old one, so the server's table of headers holds at least
//! the entries of the client's, under the same indexes (RFC 7541, sections 2.3.3 and 4.4).

#![forbid(unsafe_code)]

use std::io;
use std::ops::Range;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// RFC 9113, section 3.4.
const PREFACE_BYTES: usize = 24;
/// A client may send no more unless the server allows it (section 4.2).
const FRAME_BYTES_MAX: usize = 16 << 10;
/// A type of frame, and two of its flags (section 6.2).
const HEADERS: u8 = 0x1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// The index of `:authority` in HPACK's static table.
const AUTHORITY: usize = 1;
/// The same name as a string with its length: plain, and in Huffman's code. gRPC for Python and C++ spells it out.
const AUTHORITY_NAMES: [&[u8]; 2] = [b"\x0a:authority", b"\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];
/// A string of one byte, after its length.
const REPLACEMENT: [u8; 2] = [1, b'x'];

/// Copies a client's side of a connection, until that ends or fails.
///
/// # Errors
/// Either side has ended, or a frame is too long.
pub async fn copy_fixed(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut preface = [0; PREFACE_BYTES];
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;
    loop {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(io::Error::other("a frame is too long"));
        }
        let mut payload = vec![0; length];
        from.read_exact(&mut payload).await?;
        if head[3] == HEADERS {
            fix(&mut payload, head[4]);
            head[..3].copy_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
        }
        to.write_all(&head).await?;
        to.write_all(&payload).await?;
    }
}

fn fix(payload: &mut Vec<u8>, flags: u8) {
    let start = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
    if let Some(value) = find(payload, start).filter(|value| value.len() >= REPLACEMENT.len()) {
        payload.splice(value, REPLACEMENT);
    }
}

/// The position of the authority's literal value in a block of headers (RFC 7541, section 6).
fn find(block: &[u8], mut at: usize) -> Option<Range<usize>> {
    loop {
        let (prefix_bits, is_literal) = match *block.get(at)? {
            0x80.. => (7, false),
            0x40..0x80 => (6, true),
            0x20..0x40 => (5, false),
            0..0x20 => (4, true),
        };
        let index = integer(block, &mut at, prefix_bits)?;
        if !is_literal {
            continue;
        }
        let is_authority = if index == 0 {
            AUTHORITY_NAMES.contains(&&block[string(block, &mut at)?])
        } else {
            index == AUTHORITY
        };
        let value = string(block, &mut at)?;
        if is_authority {
            return Some(value);
        }
    }
}

/// Section 5.2. Returns the position of the string with its length.
fn string(block: &[u8], at: &mut usize) -> Option<Range<usize>> {
    let start = *at;
    let length = integer(block, at, 7)?;
    *at += length;
    (*at <= block.len()).then_some(start..*at)
}

/// Section 5.1.
fn integer(block: &[u8], at: &mut usize, prefix_bits: u32) -> Option<usize> {
    let mut next = || {
        *at += 1;
        block.get(*at - 1).copied().map(usize::from)
    };
    let mask = (1 << prefix_bits) - 1;
    let mut value = next()? & mask;
    if value < mask {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_literal_authority_is_replaced() {
        let long = [&[0x41, 0x7f, 3][..], &[b'/'; 130]].concat();
        let cases: [(u8, &[u8], &[u8]); 9] = [
            // Names that are spelt out.
            (
                0,
                b"\x40\x05:path\x02/a\x40\x0a:authority\x05b%2Fc\x83",
                b"\x40\x05:path\x02/a\x40\x0a:authority\x01x\x83",
            ),
            (
                0,
                b"\x00\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x02/b",
                b"\x00\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x01x",
            ),
            (
                0,
                b"\x83\x44\x02/a\x41\x02/b\x86",
                b"\x83\x44\x02/a\x41\x01x\x86",
            ),
            // A new size of the table, a literal name, and a value in Huffman's code.
            (
                0,
                b"\x3f\xe1\x1f\x00\x01\x41\x01\x41\x01\x82ab",
                b"\x3f\xe1\x1f\x00\x01\x41\x01\x41\x01\x01x",
            ),
            (0, &long, b"\x41\x01x"),
            (
                PADDED | PRIORITY,
                b"\x01AAAAA\x41\x02/b\0",
                b"\x01AAAAA\x41\x01x\0",
            ),
            (0, b"\x83\xbe", b"\x83\xbe"),
            (0, b"\x41\x00", b"\x41\x00"),
            (0, b"\x41\x09cut", b"\x41\x09cut"),
        ];
        for (flags, sent, expected) in cases {
            let mut payload = sent.to_vec();
            fix(&mut payload, flags);
            assert_eq!(payload, expected, "{sent:x?}");
        }
    }
}
