//! Writes requests (RFC 9112). It frames a body by itself, so no header can make the endpoint read it differently.

use std::{
    collections::HashSet,
    io::{self, IoSlice, Write as _},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{self, CONTENT_LENGTH, TRAILER, TRANSFER_ENCODING, UPGRADE},
    request::Parts,
};
use hyper::body::{Body as _, Frame};
use tokio::io::AsyncWrite;

use super::Error;
use crate::{
    stream::Stream,
    upstream::upload::{Source, Upload},
};

const LINE_END: &[u8] = b"\r\n";
/// After a large head, a kept connection's buffer shrinks to this size.
const KEPT_BYTES_MAX: usize = 4 << 10;
/// They frame, route or authenticate a request, so they cannot follow its body (RFC 9110 §6.5.1).
static NO_TRAILERS: [HeaderName; 12] = [
    header::AUTHORIZATION,
    header::CACHE_CONTROL,
    header::CONTENT_ENCODING,
    CONTENT_LENGTH,
    header::CONTENT_RANGE,
    header::CONTENT_TYPE,
    header::HOST,
    header::MAX_FORWARDS,
    header::SET_COOKIE,
    header::TE,
    TRAILER,
    TRANSFER_ENCODING,
];

/// The bytes to write are `text`, `data` and `tail`, in this order.
#[derive(Default)]
pub(super) struct Encoder {
    text: Vec<u8>,
    data: Bytes,
    tail: &'static [u8],
    /// `None` once all of it is among those bytes.
    body: Option<(Upload, Framing)>,
    phase: Phase,
    /// Whether the response has begun. The client may then wait for it before it sends more.
    pub(super) is_answered: bool,
}

enum Framing {
    /// With the bytes that are left.
    Length(u64),
    /// With the values of `Trailer`.
    Chunked(Vec<HeaderValue>),
}

#[derive(Default, PartialEq, Eq)]
enum Phase {
    Sending,
    #[default]
    Done,
    /// The endpoint takes no more. It may have answered nevertheless, so only the read fails.
    Refused,
}

impl Encoder {
    pub(super) fn begin(&mut self, head: &Parts, source: &Source) {
        let text = &mut self.text;
        let path = Some(head.uri.path()).filter(|path| !path.is_empty());
        put(
            text,
            [head.method.as_str(), " ", path.unwrap_or("/")].map(str::as_bytes),
        );
        if let Some(query) = head.uri.query() {
            put(text, [b"?", query.as_bytes()]);
        }
        text.extend_from_slice(b" HTTP/1.1\r\n");
        let mut announced = None;
        for (name, value) in &head.headers {
            match *name {
                CONTENT_LENGTH => announced = Some(value),
                TRANSFER_ENCODING => {}
                UPGRADE => put(
                    text,
                    [
                        b"connection: upgrade\r\nupgrade: ",
                        value.as_bytes(),
                        LINE_END,
                    ],
                ),
                _ => put_field(text, name, value),
            }
        }
        if source.is_empty() {
            if announced.is_some() {
                text.extend_from_slice(b"content-length: 0\r\n");
            }
        } else {
            let upload = source.upload();
            let announced = || announced?.to_str().ok()?.parse().ok();
            let framing = match upload.size_hint().exact().or_else(announced) {
                Some(length) => {
                    let _infallible = write!(text, "content-length: {length}\r\n");
                    Framing::Length(length)
                }
                None => {
                    text.extend_from_slice(b"transfer-encoding: chunked\r\n");
                    Framing::Chunked(head.headers.get_all(TRAILER).iter().cloned().collect())
                }
            };
            self.body = Some((upload, framing));
        }
        text.extend_from_slice(LINE_END);
        (self.phase, self.is_answered) = (Phase::Sending, false);
    }

    /// Whether the endpoint has got the whole request.
    pub(super) fn is_done(&self) -> bool {
        self.phase == Phase::Done
    }

    /// Sends as much as the client and the endpoint allow now. The task is woken when there is more to do.
    pub(super) fn send(&mut self, cx: &mut Context<'_>, stream: &mut Stream) -> Result<(), Error> {
        while self.phase == Phase::Sending {
            let is_later_piece = self.text.is_empty() && self.has_counted_rest();
            let is_starved = self.tail.is_empty() && self.data.is_empty() && !self.take(cx)?;
            // A slow client's pieces share packets. The head and the last piece never wait.
            if is_later_piece && !is_starved {
                let may_wait = !self.is_answered && self.has_counted_rest();
                stream.socket().expect_more(may_wait);
            }
            match self.poll_write(cx, Pin::new(stream)) {
                Poll::Ready(Ok(())) if self.body.is_none() => {
                    self.text.shrink_to(KEPT_BYTES_MAX);
                    self.phase = Phase::Done;
                }
                Poll::Ready(Ok(())) if !is_starved => {}
                Poll::Ready(Ok(())) | Poll::Pending => break,
                Poll::Ready(Err(_)) => (self.body, self.phase) = (None, Phase::Refused),
            }
        }
        Ok(())
    }

    /// Whether the body has a length, and some of it is yet to come.
    fn has_counted_rest(&self) -> bool {
        matches!(self.body, Some((_, Framing::Length(_))))
    }

    /// Adds the body's next frame or its end to the bytes to write. Returns whether there was either.
    fn take(&mut self, cx: &mut Context<'_>) -> Result<bool, Error> {
        let Some((upload, framing)) = &mut self.body else {
            return Ok(false);
        };
        let Poll::Ready(frame) = Pin::new(upload).poll_frame(cx) else {
            return Ok(false);
        };
        let frame = frame.transpose().or(Err(Error::Upload))?;
        let has_ended = match (frame.map(Frame::into_data), framing) {
            (Some(Ok(data)), Framing::Length(left)) => {
                *left = left.checked_sub(data.len() as u64).ok_or(Error::Upload)?;
                self.data = data;
                *left == 0
            }
            (_, Framing::Length(0)) => true,
            (_, Framing::Length(_)) => return Err(Error::Upload),
            (Some(Ok(data)), Framing::Chunked(_)) => {
                // An empty chunk would end the body.
                if !data.is_empty() {
                    let _infallible = write!(self.text, "{:x}\r\n", data.len());
                    (self.data, self.tail) = (data, LINE_END);
                }
                false
            }
            (last, Framing::Chunked(announced)) => {
                let trailers = last.and_then(|last| last.err()?.into_trailers().ok());
                put_last_chunk(&mut self.text, &trailers.unwrap_or_default(), announced);
                true
            }
        };
        if has_ended {
            self.body = None;
        }
        Ok(true)
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        mut stream: Pin<&mut Stream>,
    ) -> Poll<io::Result<()>> {
        loop {
            let parts = [&self.text[..], &self.data, self.tail];
            let mut count = match parts {
                [[], [], []] => return stream.poll_flush(cx),
                [only, [], []] | [[], only, []] => ready!(stream.as_mut().poll_write(cx, only))?,
                _ => ready!((stream.as_mut()).poll_write_vectored(cx, &parts.map(IoSlice::new)))?,
            };
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            let [text, data, tail] = parts.map(|part| {
                let written = count.min(part.len());
                count -= written;
                written
            });
            self.text.drain(..text);
            self.data.advance(data);
            self.tail.advance(tail);
            if data > 0 && self.data.is_empty() {
                // This frees the client's buffer.
                self.data = Bytes::new();
            }
        }
    }
}

fn put<const N: usize>(text: &mut Vec<u8>, parts: [&[u8]; N]) {
    for part in parts {
        text.extend_from_slice(part);
    }
}

/// Neither a name nor a value can hold a line's end.
fn put_field(text: &mut Vec<u8>, name: &HeaderName, value: &HeaderValue) {
    put(text, [name.as_ref(), b": ", value.as_bytes(), LINE_END]);
}

fn put_last_chunk(text: &mut Vec<u8>, trailers: &HeaderMap, announced: &[HeaderValue]) {
    let lists = announced.iter().map(HeaderValue::as_bytes);
    let names = lists.flat_map(|list| list.split(|&byte| byte == b','));
    let names = names.filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok());
    let names: HashSet<_> = names.collect();
    text.extend_from_slice(b"0\r\n");
    for (name, value) in trailers {
        if names.contains(name) && !NO_TRAILERS.contains(name) {
            put_field(text, name, value);
        }
    }
    text.extend_from_slice(LINE_END);
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use http::Request;
    use http_body_util::{BodyExt as _, Full, StreamBody};

    use super::*;
    use crate::request_body::RequestBody;

    fn fields(text: &'static str) -> HeaderMap {
        let fields = text.split('|').filter_map(|field| field.split_once(": "));
        let field = |(name, value): (&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
        fields.map(field).collect()
    }

    /// A body of unknown length. A frame with a colon is trailers.
    fn streamed(frames: &'static [&'static str]) -> RequestBody {
        let frame = |text: &&'static str| match text.contains(':') {
            true => Ok(Frame::trailers(fields(text))),
            false => Ok(Frame::data(Bytes::from(*text))),
        };
        let frames = futures::stream::iter(frames.iter().map(frame));
        RequestBody::boxed(StreamBody::new(frames))
    }

    /// The text after the request line, with `|` for a line's end.
    fn encode(headers: &'static str, body: RequestBody) -> Option<String> {
        let (mut head, ()) = Request::put("http://a?b").body(()).unwrap().into_parts();
        head.headers = fields(headers);
        let (mut encoder, mut cx) = (Encoder::default(), Context::from_waker(Waker::noop()));
        encoder.begin(&head, &Source::new(body));
        while encoder.take(&mut cx).ok()? {
            encoder.text.extend(std::mem::take(&mut encoder.data));
            encoder.text.extend(std::mem::take(&mut encoder.tail));
        }
        let text = String::from_utf8(encoder.text)
            .unwrap()
            .replace("\r\n", "|");
        Some(text.strip_prefix("PUT /?b HTTP/1.1|").unwrap().to_owned())
    }

    #[test]
    fn framing_follows_the_body_and_not_the_headers() {
        let full =
            || RequestBody::boxed(Full::new(Bytes::from("ab")).map_err(|never| match never {}));
        for (headers, body, expected) in [
            ("a: 1|a: 2", RequestBody::Empty, Some("a: 1|a: 2||")),
            (
                "upgrade: ws",
                RequestBody::Empty,
                Some("connection: upgrade|upgrade: ws||"),
            ),
            (
                "content-length: 9",
                RequestBody::Empty,
                Some("content-length: 0||"),
            ),
            ("content-length: 9", full(), Some("content-length: 2||ab")),
            (
                "transfer-encoding: chunked",
                full(),
                Some("content-length: 2||ab"),
            ),
            (
                "content-length: 2",
                streamed(&["a", "b"]),
                Some("content-length: 2||ab"),
            ),
            ("content-length: 2", streamed(&["a"]), None),
            ("content-length: 2", streamed(&["a", "bc"]), None),
            (
                "",
                streamed(&["", "0123456789", "a: 1"]),
                Some("transfer-encoding: chunked||a|0123456789|0||"),
            ),
            (
                "trailer: A, host",
                streamed(&["a: 1|b: 2|host: c"]),
                Some("trailer: A, host|transfer-encoding: chunked||0|a: 1||"),
            ),
        ] {
            assert_eq!(encode(headers, body).as_deref(), expected, "{headers}");
        }
    }
}
