//! Reads responses (RFC 9112). It refuses one whose end is in doubt, because the next response is another client's.

pub(crate) mod whole;

use std::mem::{self, MaybeUninit};

use bytes::{Buf, Bytes, BytesMut};
use http::{
    HeaderMap, HeaderName, HeaderValue, Response, StatusCode,
    header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING},
};
use httparse::{Header, ParserConfig, Status};
use hyper::{body::Frame, ext::ReasonPhrase};

use super::Error;

const FIELDS_MAX: usize = 100;
/// hyper parses the client's next request into a response's table. With this space, the forwarded headers fit too.
const FIELDS_MIN: usize = 12;
/// With its extensions.
const CHUNK_LINE_BYTES_MAX: usize = 1 << 10;
const INTERIM_RESPONSES_MAX: u32 = 1000;

pub(super) struct Decoder {
    /// For a head, and for trailers.
    head_bytes_max: usize,
    part: Part,
    /// So many bytes of the input are known to hold no empty line.
    searched: usize,
    is_kept: bool,
}

#[derive(Clone, Copy)]
enum Part {
    Head {
        is_bodiless: bool,
        interim: u32,
    },
    /// With the bytes that are left. Every response ends with `Body(0)`.
    Body(u64),
    UntilClosed,
    ChunkSize,
    Chunk(u64),
    ChunkEnd,
    Trailers,
}

pub(super) enum Piece {
    Frame(Frame<Bytes>),
    Incomplete,
    End,
}

/// A head's statements about its body and its connection.
#[derive(Default)]
struct Framing {
    length: Option<u64>,
    is_chunked: bool,
    closes: bool,
}

impl Decoder {
    pub(super) fn new(head_bytes_max: usize) -> Self {
        Self {
            head_bytes_max,
            part: Part::Body(0),
            searched: 0,
            is_kept: true,
        }
    }

    /// `is_bodiless` is for the response to HEAD.
    pub(super) fn begin(&mut self, is_bodiless: bool) {
        self.part = Part::Head {
            is_bodiless,
            interim: 0,
        };
    }

    /// The final head, or that of a 101. `None` if it needs more input.
    pub(super) fn head(&mut self, input: &mut BytesMut) -> Result<Option<Response<()>>, Error> {
        while let Part::Head {
            is_bodiless,
            interim,
        } = self.part
        {
            // RFC 9112 §2.2 lets empty lines precede a message.
            while let Some(b'\r' | b'\n') = input.first() {
                input.advance(1);
            }
            if !b"HTTP/1.".starts_with(&input[..input.len().min(7)]) {
                return Err(Error::Malformed("no status line"));
            }
            let Some(text) = self.until_empty_line(input)? else {
                break;
            };
            let (head, framing) = parse_head(&text)?;
            let status = head.status().as_u16();
            self.part = match status {
                100 | 102..200 if interim == INTERIM_RESPONSES_MAX => {
                    return Err(Error::Malformed("too many interim responses"));
                }
                100 | 102..200 => Part::Head {
                    is_bodiless,
                    interim: interim + 1,
                },
                101 | 204 | 304 => Part::Body(0),
                _ if is_bodiless => Part::Body(0),
                _ if framing.is_chunked => Part::ChunkSize,
                _ => framing.length.map_or(Part::UntilClosed, Part::Body),
            };
            if !matches!(self.part, Part::Head { .. }) {
                let is_in_doubt = framing
                    .length
                    .is_some_and(|length| framing.is_chunked || (status == 204 && length > 0));
                self.is_kept = !(framing.closes || is_in_doubt || status == 101);
                return Ok(Some(head));
            }
        }
        Ok(None)
    }

    /// The rest of a body that has a length, if all of it is in `input`.
    pub(super) fn whole_body(&mut self, input: &mut BytesMut) -> Option<Bytes> {
        let left = (self.bytes_left()).filter(|&left| left <= input.len() as u64)?;
        self.part = Part::Body(0);
        Some(input.split_to(left as usize).freeze())
    }

    pub(super) fn body(&mut self, input: &mut BytesMut) -> Result<Piece, Error> {
        let data = |bytes: BytesMut| Ok(Piece::Frame(Frame::data(bytes.freeze())));
        loop {
            self.part = match (&mut self.part, &input[..]) {
                (Part::Body(0), _) => return Ok(Piece::End),
                (Part::Chunk(0), _) => Part::ChunkEnd,
                (Part::Head { .. }, _) | (_, []) | (Part::ChunkEnd | Part::Trailers, b"\r") => {
                    return Ok(Piece::Incomplete);
                }
                (Part::Body(left) | Part::Chunk(left), _) => {
                    let count = (*left).min(input.len() as u64);
                    *left -= count;
                    return data(input.split_to(count as usize));
                }
                (Part::UntilClosed, _) => return data(input.split()),
                (Part::ChunkSize, _) => match chunk_size(input)? {
                    None => return Ok(Piece::Incomplete),
                    Some(0) => Part::Trailers,
                    Some(size) => Part::Chunk(size),
                },
                (Part::ChunkEnd, [b'\r', b'\n', ..]) => {
                    input.advance(2);
                    Part::ChunkSize
                }
                (Part::ChunkEnd, _) => return Err(Error::Malformed("a chunk that is too long")),
                (Part::Trailers, [b'\r', b'\n', ..]) => {
                    input.advance(2);
                    Part::Body(0)
                }
                (Part::Trailers, [b'\n', ..]) => return Err(Error::Malformed("a bare line feed")),
                (Part::Trailers, _) => {
                    let Some(text) = self.until_empty_line(input)? else {
                        return Ok(Piece::Incomplete);
                    };
                    self.part = Part::Body(0);
                    return Ok(Piece::Frame(Frame::trailers(parse_trailers(&text)?)));
                }
            };
        }
    }

    /// The endpoint has closed the connection, and `body` needs more input.
    pub(super) fn end_of_stream(&mut self) -> Result<(), Error> {
        let Part::UntilClosed = self.part else {
            return Err(Error::Closed(None));
        };
        (self.part, self.is_kept) = (Part::Body(0), false);
        Ok(())
    }

    pub(super) fn bytes_left(&self) -> Option<u64> {
        let Part::Body(left) = self.part else {
            return None;
        };
        Some(left)
    }

    /// Counts bytes of a body with a length that have bypassed the input.
    pub(super) fn skip(&mut self, count: u64) {
        if let Part::Body(left) = &mut self.part {
            *left -= count;
        }
    }

    /// Whether the response is complete, and the endpoint takes another request.
    pub(super) fn is_reusable(&self) -> bool {
        self.is_kept && self.bytes_left() == Some(0)
    }

    /// Takes the lines up to the first empty one, which is not the first line.
    fn until_empty_line(&mut self, input: &mut BytesMut) -> Result<Option<Bytes>, Error> {
        let from = mem::take(&mut self.searched);
        let mut starts = memchr::memchr_iter(b'\n', &input[from..]).map(|at| from + at + 1);
        let end = starts.find_map(|start| match input[start..] {
            [b'\n', ..] => Some(start + 1),
            [b'\r', b'\n', ..] => Some(start + 2),
            _ => None,
        });
        if end.unwrap_or(input.len()) > self.head_bytes_max {
            return Err(Error::Malformed("too large headers"));
        }
        if end.is_none() {
            self.searched = input.len().saturating_sub(2);
        }
        Ok(end.map(|end| input.split_to(end).freeze()))
    }
}

impl Framing {
    /// Returns whether to pass the field on.
    fn note(&mut self, name: &HeaderName, value: &[u8]) -> Result<bool, Error> {
        match *name {
            CONTENT_LENGTH => {
                let length = decimal(value).filter(|new| self.length.is_none_or(|old| old == *new));
                let length = length.ok_or(Error::Malformed("an unclear Content-Length"))?;
                return Ok(self.length.replace(length).is_none());
            }
            TRANSFER_ENCODING if self.is_chunked || !value.eq_ignore_ascii_case(b"chunked") => {
                return Err(Error::Malformed("another Transfer-Encoding than chunked"));
            }
            TRANSFER_ENCODING => self.is_chunked = true,
            CONNECTION => {
                let mut tokens = value.split(|&byte| byte == b',').map(<[u8]>::trim_ascii);
                self.closes |= tokens.any(|token| token.eq_ignore_ascii_case(b"close"));
            }
            _ => {}
        }
        Ok(true)
    }
}

fn parse_head(text: &Bytes) -> Result<(Response<()>, Framing), Error> {
    let malformed = || Error::Malformed("a malformed head, or too many headers");
    let mut fields = [const { MaybeUninit::uninit() }; FIELDS_MAX];
    let mut parsed = httparse::Response::new(&mut []);
    let parser = ParserConfig::default();
    let length = parser.parse_response_with_uninit_headers(&mut parsed, text, &mut fields);
    let status = parsed
        .code
        .filter(|_| length == Ok(Status::Complete(text.len())));
    let status = status.and_then(|code| StatusCode::from_u16(code).ok());

    let mut framing = Framing {
        closes: parsed.version != Some(1),
        ..Framing::default()
    };
    let mut head = Response::new(());
    *head.status_mut() = status.ok_or_else(malformed)?;
    let headers = head.headers_mut();
    *headers = HeaderMap::with_capacity(parsed.headers.len().max(FIELDS_MIN));
    for parsed in &*parsed.headers {
        let (name, value) = field(text, parsed).ok_or_else(malformed)?;
        if framing.note(&name, parsed.value)? {
            headers.append(name, value);
        }
    }
    if parsed.reason != head.status().canonical_reason()
        && let Some(Ok(reason)) = parsed
            .reason
            .map(|own| ReasonPhrase::try_from(own.as_bytes()))
    {
        head.extensions_mut().insert(reason);
    }
    Ok((head, framing))
}

fn parse_trailers(text: &Bytes) -> Result<HeaderMap, Error> {
    let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
    let trailers = match httparse::parse_headers(text, &mut fields) {
        Ok(Status::Complete((_, fields))) => fields.iter().map(|one| field(text, one)).collect(),
        Ok(Status::Partial) | Err(_) => None,
    };
    trailers.ok_or(Error::Malformed("malformed trailers"))
}

fn field(text: &Bytes, parsed: &Header<'_>) -> Option<(HeaderName, HeaderValue)> {
    let name = HeaderName::from_bytes(parsed.name.as_bytes()).ok()?;
    let value = HeaderValue::from_maybe_shared(text.slice_ref(parsed.value)).ok()?;
    Some((name, value))
}

/// Takes a chunk's first line, if it is complete.
fn chunk_size(input: &mut BytesMut) -> Result<Option<u64>, Error> {
    let line = &input[..input.len().min(CHUNK_LINE_BYTES_MAX)];
    // httparse would take a line without digits for 0.
    let has_digit = line.first().is_some_and(u8::is_ascii_hexdigit);
    match httparse::parse_chunk_size(line) {
        Ok(Status::Complete((length, size))) if has_digit => {
            input.advance(length);
            Ok(Some(size))
        }
        Ok(Status::Partial) if line.len() < CHUNK_LINE_BYTES_MAX => Ok(None),
        Ok(_) | Err(_) => Err(Error::Malformed("a malformed chunk")),
    }
}

/// Unlike `parse`, it takes no sign.
fn decimal(digits: &[u8]) -> Option<u64> {
    digits.first().filter(|first| first.is_ascii_digit())?;
    str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests;
