//! Follows HTTP/1 requests on the wire, to refuse those that could be read in two ways.
//!
//! hyper accepts bare line feeds, and silently drops a `Content-Length` beside a `Transfer-Encoding`, so its parsed
//! requests show neither. A balancer in front of the proxy may read such a request differently (RFC 9112 §11.2).

/// The kept start of a line has this length. A longer `Content-Length` or `Transfer-Encoding` is refused.
const LINE_BYTES_KEPT: usize = 48;
/// hyper refuses these in a query. Scripts send them, as in `?query=up{job="a"}>0`, and other proxies pass them.
const UNESCAPED: [u8; 3] = *b"\"<>";

pub(super) struct Framing {
    part: Part,
    /// The start of the current line.
    line: [u8; LINE_BYTES_KEPT],
    line_length: usize,
    /// Whether the current line ends with a carriage return so far.
    is_after_return: bool,
    /// Whether the current line is a request's first, and has had a `?`.
    is_in_query: bool,
    /// The complete heads so far.
    heads: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    RequestLine,
    /// With the body that the fields so far announce.
    Fields(Option<Length>),
    /// With the bytes that are left.
    Body(u64),
    ChunkSize,
    Chunk(u64),
    ChunkEnd,
    Trailers,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Length {
    Exact(u64),
    Chunked,
}

/// The offset of the line feed that ends the offending line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refused(pub(super) usize);

impl Framing {
    pub(super) fn new() -> Self {
        Self {
            part: Part::RequestLine,
            line: [0; LINE_BYTES_KEPT],
            line_length: 0,
            is_after_return: false,
            is_in_query: false,
            heads: 0,
        }
    }

    pub(super) fn heads(&self) -> u64 {
        self.heads
    }

    /// Whether the bytes so far are whole requests.
    pub(super) fn is_between_requests(&self) -> bool {
        self.part == Part::RequestLine && self.line_length == 0
    }

    pub(super) fn is_in_head(&self) -> bool {
        matches!(self.part, Part::RequestLine | Part::Fields(_)) && !self.is_between_requests()
    }

    /// Takes the connection's next bytes. It must not be called after a refusal.
    fn scan(&mut self, bytes: &[u8]) -> Result<(), Refused> {
        self.advance(bytes, false).map(drop)
    }

    /// As [`scan`](Self::scan), but stops before a character of a query that needs [`escape_line`]. Returns how many bytes
    /// it has taken.
    pub(super) fn scan_escaped(&mut self, bytes: &[u8]) -> Result<usize, Refused> {
        self.advance(bytes, true)
    }

    fn advance(&mut self, bytes: &[u8], needs_escapes: bool) -> Result<usize, Refused> {
        let mut at = 0;
        while let rest @ [_, ..] = &bytes[at..] {
            if let Part::Body(left) | Part::Chunk(left) = &mut self.part {
                let taken = (*left).min(rest.len() as u64);
                *left -= taken;
                at += taken as usize;
                self.part = match self.part {
                    Part::Body(0) => Part::RequestLine,
                    Part::Chunk(0) => Part::ChunkEnd,
                    unfinished => unfinished,
                };
                continue;
            }
            let end = memchr::memchr(b'\n', rest);
            if needs_escapes
                && self.part == Part::RequestLine
                && let Some(count) = self.find_unescaped(&rest[..end.unwrap_or(rest.len())])
            {
                self.extend_line(&rest[..count]);
                return Ok(at + count);
            }
            let Some(end) = end else {
                self.extend_line(rest);
                break;
            };
            self.extend_line(&rest[..end]);
            self.part = self.after_line().ok_or(Refused(at + end))?;
            (self.line_length, self.is_after_return, self.is_in_query) = (0, false, false);
            at += end + 1;
        }
        Ok(bytes.len())
    }

    /// `piece` continues a request's first line.
    fn find_unescaped(&mut self, piece: &[u8]) -> Option<usize> {
        let start = match self.is_in_query {
            true => 0,
            false => memchr::memchr(b'?', piece)?,
        };
        self.is_in_query = true;
        let [first, second, third] = UNESCAPED;
        Some(start + memchr::memchr3(first, second, third, &piece[start..])?)
    }

    fn extend_line(&mut self, bytes: &[u8]) {
        if let Some(space) = self.line.get_mut(self.line_length..) {
            let count = space.len().min(bytes.len());
            space[..count].copy_from_slice(&bytes[..count]);
        }
        self.line_length += bytes.len();
        if let Some(&last) = bytes.last() {
            self.is_after_return = last == b'\r';
        }
    }

    /// The part that follows the current line, unless the line is refused.
    fn after_line(&mut self) -> Option<Part> {
        if !self.is_after_return {
            return None;
        }
        let is_whole = self.line_length <= LINE_BYTES_KEPT;
        let line = &self.line[..(self.line_length - 1).min(LINE_BYTES_KEPT)];
        Some(match (self.part, line) {
            // RFC 9112 §2.2 lets an empty line precede a request.
            (Part::RequestLine | Part::Trailers, []) => Part::RequestLine,
            (Part::RequestLine, _) => Part::Fields(None),
            (Part::Fields(length), []) => {
                self.heads += 1;
                match length {
                    None | Some(Length::Exact(0)) => Part::RequestLine,
                    Some(Length::Exact(bytes)) => Part::Body(bytes),
                    Some(Length::Chunked) => Part::ChunkSize,
                }
            }
            // A folded line.
            (Part::Fields(_) | Part::Trailers, [b' ' | b'\t', ..]) => return None,
            (Part::Fields(earlier), _) => {
                let length = if let Some(value) = value_of(line, b"content-length:") {
                    Length::Exact(number(value, 10)?)
                } else if let Some(value) = value_of(line, b"transfer-encoding:") {
                    (value.eq_ignore_ascii_case(b"chunked")).then_some(Length::Chunked)?
                } else {
                    return Some(self.part);
                };
                (is_whole && earlier.is_none()).then_some(Part::Fields(Some(length)))?
            }
            (Part::ChunkSize, _) => {
                let extension = memchr::memchr(b';', line);
                let size = &line[..extension.or(is_whole.then_some(line.len()))?];
                match number(size.trim_ascii_end(), 16)? {
                    0 => Part::Trailers,
                    bytes => Part::Chunk(bytes),
                }
            }
            (Part::ChunkEnd, []) => Part::ChunkSize,
            (Part::Trailers, _) => Part::Trailers,
            (Part::ChunkEnd | Part::Body(_) | Part::Chunk(_), _) => return None,
        })
    }
}

/// `bytes`, in whose first line the characters that hyper refuses in a query are escaped.
pub(super) fn escape_line(bytes: &[u8]) -> Vec<u8> {
    let (line, rest) = bytes.split_at(memchr::memchr(b'\n', bytes).unwrap_or(bytes.len()));
    let digit = |value: u8| b"0123456789ABCDEF"[usize::from(value)];
    let mut escaped = Vec::with_capacity(bytes.len());
    for &byte in line {
        match UNESCAPED.contains(&byte) {
            true => escaped.extend([b'%', digit(byte >> 4), digit(byte & 15)]),
            false => escaped.push(byte),
        }
    }
    escaped.extend_from_slice(rest);
    escaped
}

/// The requests whose heads are complete in `pieces`, and whether the last piece ends between two requests.
///
/// # Errors
/// The offset of the refused byte.
pub fn count_requests(pieces: &[&[u8]]) -> Result<(u64, bool), usize> {
    let (mut framing, mut offset) = (Framing::new(), 0);
    for piece in pieces {
        framing.scan(piece).map_err(|Refused(at)| offset + at)?;
        offset += piece.len();
    }
    Ok((framing.heads(), framing.is_between_requests()))
}

fn value_of<'a>(line: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let (start, value) = line.split_at_checked(name.len())?;
    start.eq_ignore_ascii_case(name).then(|| value.trim_ascii())
}

/// Unlike `from_str_radix`, it takes no sign.
fn number(digits: &[u8], radix: u32) -> Option<u64> {
    digits.first()?;
    digits.iter().try_fold(0_u64, |sum, &digit| {
        let digit = char::from(digit).to_digit(radix)?;
        sum.checked_mul(radix.into())?.checked_add(digit.into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::check_any_split;

    const CHUNKED: &str = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";

    /// The number of requests, or the text from the refused byte on. It is the same however the text is cut.
    fn scan(text: &str) -> Result<u64, &str> {
        let in_pieces = |size: usize| {
            let mut framing = Framing::new();
            for (index, piece) in text.as_bytes().chunks(size).enumerate() {
                (framing.scan(piece)).map_err(|Refused(at)| &text[index * size + at..])?;
            }
            assert!(framing.is_between_requests(), "{text:?}");
            Ok(framing.heads())
        };
        let whole = in_pieces(text.len());
        (1..text.len()).for_each(|size| assert_eq!(in_pieces(size), whole, "{size}: {text:?}"));
        whole
    }

    #[test]
    fn unambiguous_requests_are_counted() {
        let long = "x".repeat(100);
        for text in [
            "\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n",
            &format!("GET /{long} HTTP/1.1\r\nContent-Length-{long}: {long}\r\n\r\n"),
            "POST / HTTP/1.1\r\ncontent-LENGTH:\t5 \r\n\r\n\n\n \n\n",
            "POST / HTTP/1.1\r\nContent-Length: 0\r\n\r\n",
            &format!("{CHUNKED}A;{long}\r\n\n23456789\n\r\n1 \r\n\r\r\n0\r\nSum: 1\r\n\r\n"),
        ] {
            assert_eq!(scan(&text.repeat(2)), Ok(2), "{text:?}");
        }
    }

    #[test]
    fn damaged_requests_are_the_same_in_any_pieces() {
        let samples = [
            "|GET / HTTP/1.1|Host: a||",
            "POST / HTTP/1.1|Content-Length: 5||a|b\n",
            "POST / HTTP/1.1|Content-Length: 000000000000000000000000000001||a",
            &format!("{CHUNKED}1;a=b|a|A|0123456789|0|Sum: 1||"),
        ];
        let results = check_any_split(&samples, |pieces| {
            let (mut framing, mut offset) = (Framing::new(), 0);
            for piece in pieces {
                if let Err(Refused(at)) = framing.scan(piece) {
                    return Err((framing.heads(), offset + at));
                }
                offset += piece.len();
            }
            Ok((
                framing.heads(),
                framing.is_in_head(),
                framing.is_between_requests(),
            ))
        });
        assert!(results.contains(&Ok((2, false, true))));
        assert!(results.iter().any(Result::is_err));
    }

    #[test]
    fn ambiguous_line_is_refused_at_its_end() {
        let post = |fields: &str| format!("POST / HTTP/1.1\r\n{fields}");
        for start in [
            String::new(),
            "GET / HTTP/1.1".to_owned(),
            post("Host: a"),
            post("Host: a\r\n"),
            post("Host: a\r\n b\r"),
            post("Content-Length: 1\r\nTransfer-Encoding: chunked\r"),
            post("Transfer-Encoding: chunked\r\nContent-Length: 1\r"),
            post("Content-Length: 1\r\nContent-Length: 1\r"),
            post("Content-Length: 1, 1\r"),
            post("Content-Length: +1\r"),
            post("Content-Length:\r"),
            post("Content-Length: 18446744073709551616\r"),
            post(&format!("Content-Length: {:0>40}\r", 1)),
            post("Transfer-Encoding: gzip, chunked\r"),
            format!("{CHUNKED}1"),
            format!("{CHUNKED}1;a"),
            format!("{CHUNKED}0x1\r"),
            format!("{CHUNKED}{:0>60}\r", 1),
            format!("{CHUNKED}1\r\nab\r"),
            format!("{CHUNKED}0\r\nSum: 1"),
        ] {
            assert_eq!(scan(&format!("{start}\nrest")), Err("\nrest"), "{start:?}");
        }
    }

    #[test]
    fn only_queries_are_escaped_however_the_bytes_arrive() {
        let sent = "POST /\"?a=\"<b>\" HTTP/1.1\r\nA: ?<\r\nContent-Length: 2\r\n\r\n?>".repeat(2);
        for size in 1..=sent.len() {
            let (mut framing, mut passed) = (Framing::new(), Vec::new());
            let mut unread = sent.clone().into_bytes();
            while !unread.is_empty() {
                let read = Vec::from_iter(unread.drain(..size.min(unread.len())));
                let (taken, rest) = read.split_at(framing.scan_escaped(&read).unwrap());
                passed.extend_from_slice(taken);
                unread = [escape_line(rest), unread].concat();
            }
            let expected = sent.replace("\"<b>\"", "%22%3Cb%3E%22");
            assert_eq!(String::from_utf8(passed).unwrap(), expected, "{size}");
            assert_eq!(framing.heads(), 2);
        }
    }
}
