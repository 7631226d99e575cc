//! gzip for responses with text.

use std::{
    io::Write as _,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, header, request::Parts};
use hyper::body::{Body as _, Frame};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    body::{BodyError, Polled},
    response_body::ResponseBody,
};

/// A shorter response fits into one packet anyway.
const BYTES_MIN: u64 = 1024;

struct Gzip {
    body: ResponseBody,
    /// Absent after the last data.
    encoder: Option<GzEncoder<Vec<u8>>>,
    /// Whether the encoder holds back some of its input.
    is_behind: bool,
    trailers: Option<Frame<Bytes>>,
    _running: OwnedSemaphorePermit,
}

pub(super) fn is_accepted(request: &Parts) -> bool {
    let is_gzip = |coding: &str| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.split_once('=').and_then(|w| w.1.trim().parse().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|w: f32| w > 0.0)
    };
    request.method != Method::HEAD && list(&request.headers, header::ACCEPT_ENCODING).any(is_gzip)
}

/// Compresses the response if that is worthwhile, and one of the `compressors` is free.
pub(super) fn compress(
    compressors: &Arc<Semaphore>,
    mut response: Response<ResponseBody>,
    is_accepted: bool,
) -> Response<ResponseBody> {
    if !is_worthwhile(&response) {
        return response;
    }
    let headers = response.headers_mut();
    if !list(headers, header::VARY).any(|name| name.eq_ignore_ascii_case("accept-encoding")) {
        headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    let Some(Ok(running)) = is_accepted.then(|| compressors.clone().try_acquire_owned()) else {
        return response;
    };
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::ACCEPT_RANGES);
    // A strong tag promises the same bytes (RFC 9110 §8.8.1).
    if let Some(tag) = headers.get_mut(header::ETAG)
        && !tag.as_bytes().starts_with(b"W/")
        && let Ok(weak) = [b"W/", tag.as_bytes()].concat().try_into()
    {
        *tag = weak;
    }
    response.map(|body| {
        ResponseBody::boxed(Gzip {
            body,
            encoder: Some(GzEncoder::new(Vec::new(), Compression::fast())),
            is_behind: false,
            trailers: None,
            _running: running,
        })
    })
}

impl hyper::body::Body for Gzip {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        const INFALLIBLE: &str = "a vector takes all bytes";
        let this = self.get_mut();
        while let Some(encoder) = &mut this.encoder {
            let output = match Pin::new(&mut this.body).poll_frame(cx)? {
                Poll::Pending if !this.is_behind => return Poll::Pending,
                // The client gets what the endpoint has sent so far, however long the rest takes.
                Poll::Pending => {
                    this.is_behind = false;
                    encoder.flush().expect(INFALLIBLE);
                    mem::take(encoder.get_mut())
                }
                Poll::Ready(Some(frame)) if frame.is_data() => {
                    this.is_behind = true;
                    let data = frame.into_data().unwrap_or_default();
                    encoder.write_all(&data).expect(INFALLIBLE);
                    mem::take(encoder.get_mut())
                }
                Poll::Ready(trailers) => {
                    encoder.try_finish().expect(INFALLIBLE);
                    let output = mem::take(encoder.get_mut());
                    (this.encoder, this.trailers) = (None, trailers);
                    output
                }
            };
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
        }
        Poll::Ready(this.trailers.take().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.encoder.is_none() && self.trailers.is_none()
    }
}

fn is_worthwhile(response: &Response<ResponseBody>) -> bool {
    let (headers, body) = (response.headers(), response.body());
    let kind = headers.get(header::CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()?.split(';').next());
    let is_text = match kind
        .unwrap_or("")
        .trim()
        .to_ascii_lowercase()
        .split_once('/')
    {
        // It would hold an encoder for hours.
        Some(("text", "event-stream")) | None => false,
        Some(("text", _) | ("application", "javascript" | "json" | "wasm" | "xml")) => true,
        Some((_, subtype)) => subtype.ends_with("+json") || subtype.ends_with("+xml"),
    };
    is_text
        && !matches!(response.status().as_u16(), ..200 | 204 | 206 | 304)
        && !body.is_end_stream()
        && body.size_hint().upper().is_none_or(|n| n >= BYTES_MIN)
        && !headers.contains_key(header::CONTENT_ENCODING)
        && !list(headers, header::CACHE_CONTROL).any(|d| d.eq_ignore_ascii_case("no-transform"))
}

fn list(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter();
    (lines.flat_map(|line| line.to_str().unwrap_or("").split(','))).map(str::trim)
}
