//! The proxy's readers of clients' and pods' bytes.

use std::net::SocketAddr;

use fairlead_proxy::codec::{self, Decoded, Start};
use httparse::{EMPTY_HEADER, Status};

use crate::{Outcome, Refusal};

/// The input is a client's side of a connection of HTTP/1.
///
/// # Errors
/// The proxy refuses a request, or the last one is unfinished.
pub fn http_requests(input: &[u8]) -> Outcome {
    let whole = codec::count_requests(&[input]);
    for size in [1, 7] {
        let pieces = Vec::from_iter(input.chunks(size));
        assert_eq!(codec::count_requests(&pieces), whole, "pieces of {size}");
    }
    let (count, is_complete) = whole.map_err(|at| Refusal::new(format!("at byte {at}")))?;
    // If another reader could find other requests, one of them would pass the proxy unseen.
    if let Some(expected) = count_leniently(input) {
        assert_eq!((count, is_complete), (expected, true));
    }
    (is_complete.then_some(())).ok_or_else(|| Refusal::new("it is unfinished"))
}

/// The requests that a server without the proxy's strictness finds, unless it finds something else too.
fn count_leniently(mut rest: &[u8]) -> Option<u64> {
    fn complete<T, E>(parsed: Result<Status<T>, E>) -> Option<T> {
        match parsed.ok()? {
            Status::Complete(value) => Some(value),
            Status::Partial => None,
        }
    }
    let mut count = 0;
    while !rest.is_empty() {
        let mut fields = [EMPTY_HEADER; 32];
        let mut request = httparse::Request::new(&mut fields);
        rest = &rest[complete(request.parse(rest))?..];
        count += 1;
        let value = |name: &str| {
            let mut fields = request.headers.iter();
            let last = fields.rfind(|field| field.name.eq_ignore_ascii_case(name));
            last.map(|field| field.value)
        };
        if value("transfer-encoding").is_none() {
            let length = str::from_utf8(value("content-length").unwrap_or(b"0")).ok()?;
            rest = rest.get(length.parse::<usize>().ok()?..)?;
            continue;
        }
        loop {
            let (line, size) = complete(httparse::parse_chunk_size(rest))?;
            // Like hyper, and unlike httparse, it takes no line feed within a chunk's extension.
            if rest[..line - 1].contains(&b'\n') {
                return None;
            }
            rest = rest[line..].get(usize::try_from(size).ok()?..)?;
            if size == 0 {
                break;
            }
            rest = rest.strip_prefix(b"\r\n")?;
        }
        let mut trailers = [EMPTY_HEADER; 32];
        rest = &rest[complete(httparse::parse_headers(rest, &mut trailers))?.0..];
    }
    Some(count)
}

/// The input is a pod's side of a connection of HTTP/1.
///
/// # Errors
/// The proxy refuses the response.
pub fn http_answer(input: &[u8]) -> Outcome {
    let whole = Decoded::of(&[input]);
    for size in [1, 7] {
        let pieces = Vec::from_iter(input.chunks(size));
        assert_eq!(Decoded::of(&pieces), whole, "pieces of {size}");
    }
    let (is_reusable, rest) = whole.end.ok_or_else(|| Refusal::new("it is malformed"))?;
    assert!(input.ends_with(&rest) && whole.body.len() + rest.len() < input.len());
    if is_reusable {
        // The next response on the connection is another client's, and must not become part of this one.
        let (own, next) = (&input[..input.len() - rest.len()], &b"HTTP/1.1 200 OK"[..]);
        let followed = Decoded::of(&[own, next]);
        assert_eq!(followed.body, whole.body);
        assert_eq!(followed.end, Some((true, next.to_vec())));
    }
    Ok(())
}

/// The input is the start of a connection from a balancer.
///
/// # Errors
/// The header is malformed or unfinished.
pub fn proxy_protocol(input: &[u8]) -> Outcome {
    let (length, source) = match codec::parse_proxy_header(input) {
        Start::Header(length, source) => (length, source),
        other => return Err(Refusal::new(format!("{other:?}"))),
    };
    for end in 0..length {
        assert_eq!(codec::parse_proxy_header(&input[..end]), Start::Incomplete);
    }
    if let Some((source, port)) = source {
        let written = codec::proxy_header(source, SocketAddr::from(([192, 0, 2, 1], port)));
        let expected = Start::Header(written.len(), Some((source, port)));
        assert_eq!(codec::parse_proxy_header(&written), expected);
    }
    Ok(())
}

/// The input is a client's certificate in DER.
///
/// # Errors
/// It is not of X.509 version 1.
pub fn certificate(input: &[u8]) -> Outcome {
    let algorithm = codec::version1_algorithm(input);
    let algorithm = algorithm.ok_or_else(|| Refusal::new("it is not of version 1"))?;
    assert!((0..input.len()).any(|at| input[at..].starts_with(&algorithm)));
    Ok(())
}
