//! Responses: bodies, warnings, and errors as `Status`.

use std::{convert::Infallible, io};

use bytes::Bytes;
use fairlead_api::status::Status;
use futures::Stream;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::Frame;
use serde_json::{Value, json};

/// What is sent back: whole, or as it comes.
pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;
/// A whole response.
pub(crate) type Response = http::Response<Body>;

/// Marks the responses that [`crate::encoding`] may convert.
#[derive(Clone)]
pub(crate) enum Content {
    /// The whole body, which is one JSON document.
    Json(Bytes),
    /// A watch. Every piece of its body is one or more whole events.
    Events,
}

/// A response with a body that is at hand.
pub(crate) fn whole(
    code: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response {
    let body = body.into();
    let mut response = build(code, content_type, full(body.clone()));
    if content_type.starts_with("application/json") {
        response.extensions_mut().insert(Content::Json(body));
    }
    response
}

/// A response with a streamed body. An `Err` cuts the connection, so that the client does not take a partial body
/// for a complete one.
pub(crate) fn stream(
    content_type: &'static str,
    pieces: impl Stream<Item = Result<Bytes, io::Error>> + Send + 'static,
) -> Response {
    build(StatusCode::OK, content_type, streamed(pieces))
}

/// The response to a watch. Every piece is one or more whole lines of JSON.
pub(crate) fn events(
    pieces: impl Stream<Item = Result<Bytes, io::Error>> + Send + 'static,
) -> Response {
    let mut response = stream("application/json", pieces);
    response.extensions_mut().insert(Content::Events);
    response
}

pub(crate) fn full(bytes: Bytes) -> Body {
    let body = Full::new(bytes).map_err(|error: Infallible| match error {});
    body.boxed_unsync()
}

pub(crate) fn streamed(
    pieces: impl Stream<Item = Result<Bytes, io::Error>> + Send + 'static,
) -> Body {
    use futures::StreamExt;
    StreamBody::new(pieces.map(|piece| piece.map(Frame::data))).boxed_unsync()
}

fn build(code: StatusCode, content_type: &'static str, body: Body) -> Response {
    let mut response = http::Response::new(body);
    *response.status_mut() = code;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(
        header::CACHE_CONTROL,
        HeaderValue::from_static("no-cache, private"),
    );
    response
}

/// A JSON document.
pub(crate) fn json_value(code: StatusCode, value: &Value) -> Response {
    whole(code, "application/json", value.to_string())
}

/// Plain text, as health checks answer.
pub(crate) fn text(code: StatusCode, text: impl Into<Bytes>) -> Response {
    whole(code, "text/plain; charset=utf-8", text)
}

/// A failed request.
pub(crate) fn failure(status: &Status) -> Response {
    let code = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = json_value(code, &status.to_json());
    let retry_after = status
        .details
        .as_ref()
        .and_then(|details| details.get("retryAfterSeconds"))
        .and_then(Value::as_u64)
        // Clients repeat a request whenever this header is there, so a 429 gets it only if waiting helps.
        .or((status.code == 503).then_some(1));
    if let Some(seconds) = retry_after {
        response
            .headers_mut()
            .insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// The refusal of a request that may come again in a second.
pub(crate) fn too_many_requests() -> Status {
    Status {
        code: 429,
        reason: "TooManyRequests",
        message: "Too many requests, please try again later.".to_owned(),
        details: Some(json!({"retryAfterSeconds": 1})),
    }
}

/// The `Status` of a request that succeeded and has no object to show.
pub(crate) fn success(code: StatusCode, details: Option<Value>) -> Response {
    let mut status = json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Success",
        "code": code.as_u16(),
    });
    if let Some(details) = details {
        status["details"] = details;
    }
    json_value(code, &status)
}

/// Decodes a stored object. A failure means that this program did not encode it.
pub(crate) fn decode(bytes: &[u8]) -> Result<Value, Status> {
    serde_json::from_slice(bytes)
        .map_err(|error| Status::internal(format!("a stored object is not JSON: {error}")))
}

/// Adds `Warning: 299` headers, which kubectl prints.
pub(crate) fn with_warnings(mut response: Response, warnings: &[String]) -> Response {
    append_warnings(response.headers_mut(), warnings);
    response
}

fn append_warnings(headers: &mut HeaderMap, warnings: &[String]) {
    for warning in warnings {
        // RFC 9110 quoted-string; control characters cannot be in a header at all.
        let quoted: String = warning
            .chars()
            .filter(|character| !character.is_control())
            .flat_map(|character| {
                let escape = matches!(character, '"' | '\\').then_some('\\');
                escape.into_iter().chain(std::iter::once(character))
            })
            .collect();
        if let Ok(value) = HeaderValue::try_from(format!("299 - \"{quoted}\"")) {
            headers.append(header::WARNING, value);
        }
    }
}
