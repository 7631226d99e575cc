//! Request bodies: their size, their time, their format, and the objects in them.

use std::{error::Error, time::Duration};

use bytes::Bytes;
use fairlead_api::{
    decode::{self, Decoded, FieldValidation},
    resource::Resource,
    status::Status,
};
use http::header::CONTENT_TYPE;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Body;
use serde_json::Value;

use crate::{accept::Media, request::Request};

/// The largest accepted body. It is upstream's limit, and exceeds the limit on one object.
const SIZE_BYTES_MAX: usize = 3 * 1024 * 1024;
/// How long a body may take to arrive, as upstream. Until then it holds memory, and no seat limits such requests.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Reads a body whole. `timeout` is the request's own, which can only shorten the wait.
pub(crate) async fn read(
    body: impl Body<Error: Into<Box<dyn Error + Send + Sync>>>,
    timeout: Option<Duration>,
) -> Result<Bytes, Status> {
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let wait = timeout.map_or(WAIT_MAX, |timeout| timeout.min(WAIT_MAX));
    let whole = Limited::new(body, SIZE_BYTES_MAX).collect();
    let Ok(collected) = tokio::time::timeout(wait, whole).await else {
        return Err(Status::timeout(format!(
            "the request's body did not arrive within {wait:?}: send it again"
        )));
    };
    match collected {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(Status::too_large(SIZE_BYTES_MAX)),
        Err(error) => Err(Status::bad_request(format!(
            "the request's body ended early: {error}"
        ))),
    }
}

/// The media type of a body, without parameters. JSON when the client does not say.
pub(crate) fn media_type(request: &Request) -> &str {
    let header = request.header(CONTENT_TYPE).unwrap_or_default();
    match header.split(';').next().map(str::trim) {
        None | Some("") => "application/json",
        Some(media) => media,
    }
}

fn format(request: &Request) -> Result<Media, Status> {
    let name = media_type(request);
    Media::ALL
        .into_iter()
        .find(|media| media.name() == name)
        .ok_or_else(|| Status::unsupported_media_type(&Media::ALL.map(Media::name)))
}

/// The body as an object of `resource`.
pub(crate) fn object(request: &Request, resource: &Resource) -> Result<Decoded, Status> {
    let validation = field_validation(request)?;
    match format(request)? {
        Media::Json => decode::json(resource, &request.body, validation),
        Media::Yaml => decode::yaml(resource, &request.body, validation),
        Media::Protobuf if resource.custom().is_some() => Err(Status::unsupported_media_type(
            &[Media::Json, Media::Yaml].map(Media::name),
        )),
        Media::Protobuf => decode::value(resource, decode::protobuf(&request.body)?, validation),
    }
}

/// The body as a small object that is no resource of its own (DeleteOptions, Scale, Eviction,
/// Binding, a review); `None` when there is no body.
pub(crate) fn options(request: &Request, kind: &str) -> Result<Option<Value>, Status> {
    if request.body.is_empty() {
        return Ok(None);
    }
    let value: Value = match format(request)? {
        Media::Json => serde_json::from_slice(&request.body)
            .map_err(|error| Status::bad_request(format!("the body is not valid JSON: {error}")))?,
        Media::Yaml => decode::yaml_value(&request.body)?,
        Media::Protobuf => decode::protobuf(&request.body)?,
    };
    match value.get("kind").and_then(Value::as_str) {
        Some(found) if !found.is_empty() && found != kind => Err(Status::bad_request(format!(
            "the body is a {found}, expected {kind}"
        ))),
        _ => Ok(Some(value)),
    }
}

/// The same, where a body is needed.
pub(crate) fn required(request: &Request, kind: &str) -> Result<Value, Status> {
    options(request, kind)?
        .ok_or_else(|| Status::bad_request(format!("the request needs a body: a {kind}")))
}

/// `fieldValidation`; upstream's default is to warn.
pub(crate) fn field_validation(request: &Request) -> Result<FieldValidation, Status> {
    FieldValidation::parse(request.query.get("fieldValidation"))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::{StreamExt, stream};
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn trickling_body_is_cut_off_at_the_deadline() {
        for (bytes, timeout_s, expected, waited_s) in [
            (8, None, Ok(8), 56),
            (9, None, Err(504), 60),
            (9, Some(3_600), Err(504), 60),
            (9, Some(10), Err(504), 10),
        ] {
            let frames = stream::iter(0..bytes).then(|_| async {
                sleep(Duration::from_secs(7)).await;
                Ok::<_, Infallible>(Frame::data(Bytes::from_static(b" ")))
            });
            let begun = Instant::now();
            let body = read(StreamBody::new(frames), timeout_s.map(Duration::from_secs)).await;
            let found = body.map(|body| body.len()).map_err(|status| status.code);
            assert_eq!((found, begun.elapsed().as_secs()), (expected, waited_s));
        }
    }
}
