//! Tells the start of an HTTP/1 head that can wait outside hyper, whose buffers would be most of a slow sender's memory.

use std::mem::MaybeUninit;

use httparse::{Request, Status};

/// hyper takes a longer one as it comes. This bounds the cost of parsing the same bytes again for each piece.
const BYTES_MAX: usize = 4 << 10;
/// As in hyper.
const FIELDS_MAX: usize = 100;

/// `bytes` follow a whole request, or are a connection's first. Malformed ones are not partial, so they get their 400 at once.
pub(super) fn is_partial(bytes: &[u8]) -> bool {
    // Empty lines do not begin the time for a head.
    let may_be = !matches!(bytes, [] | [b'\r' | b'\n', ..] | [.., b'\n', b'\r', b'\n'])
        && bytes.len() < BYTES_MAX
        && !memchr::memchr_iter(b'\n', bytes).any(|at| bytes[at..].starts_with(b"\n\r\n"));
    may_be && {
        let mut fields = [const { MaybeUninit::uninit() }; FIELDS_MAX];
        Request::new(&mut []).parse_with_uninit_headers(bytes, &mut fields) == Ok(Status::Partial)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_short_start_of_a_valid_head_is_partial() {
        let head = "POST / HTTP/1.1\r\nHost: a\r\n\r\n";
        assert!((1..head.len()).all(|count| is_partial(&head.as_bytes()[..count])));
        let (with_body, long) = (
            format!("{head}x"),
            format!("GET /{}", "a".repeat(BYTES_MAX)),
        );
        for other in [
            "",
            "\r\n",
            "\x16\x03\x01",
            "GET / HTTP/1.1\n\n",
            head,
            &with_body,
            &long,
        ] {
            assert!(!is_partial(other.as_bytes()), "{other}");
        }
    }
}
