//! The last step of a response: its media type and its compression.
//!
//! Handlers answer in JSON, which is the stored form. This module converts the response for the clients that ask
//! for YAML, protobuf, indented JSON or gzip.

mod gzip;

use std::{io, sync::Arc};

use bytes::Bytes;
use fairlead_api::{decode::weight, encode, resource::Resource, schema, status::Status};
use futures::TryStreamExt;
use http::{
    HeaderValue,
    header::{ACCEPT, CONTENT_ENCODING, CONTENT_TYPE, VARY},
};
use http_body_util::BodyExt;
use serde_json::Value;

use crate::{
    accept::{self, Form, Media},
    fairness::{INLINE_EVENT_BYTES_MAX, detached},
    query::Query,
    request::Request,
    response::{self, Content, Response},
};

/// Converting a larger body would hold up the other requests of a thread.
const INLINE_BYTES_MAX: usize = 64 * 1024;

/// For a sender with limits, a response of a greater [weight] stays JSON, because a conversion decodes it as a whole.
const CONVERTED_WEIGHT_MAX: usize = 512 << 20;
/// So does a large response that indentation would grow by more than this factor. Only its JSON is charged.
const GROWTH_MAX: usize = 4;

/// The encoding that a request asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encoding {
    media: Media,
    is_pretty: bool,
    takes_gzip: bool,
}

impl Encoding {
    pub(crate) fn of<B>(request: &http::Request<B>) -> Self {
        let headers = request.headers();
        let query = request.uri().query().filter(|text| text.contains("pretty"));
        Self {
            media: accept::media_of_objects(headers.get(ACCEPT).and_then(|v| v.to_str().ok())),
            is_pretty: Query::parse(query).flag("pretty") == Ok(Some(true)),
            takes_gzip: gzip::is_accepted(headers),
        }
    }

    /// Converts a response of this server. Logs, streams and the responses of other servers pass unchanged.
    /// `sender` is `None` for a user without limits.
    pub(crate) async fn apply(self, mut response: Response, sender: Option<&str>) -> Response {
        let (is_limited, sender) = (sender.is_some(), sender.unwrap_or_default());
        match response.extensions_mut().remove::<Content>() {
            Some(Content::Json(json)) if self.changes(&json) => {
                if json.len() <= INLINE_BYTES_MAX {
                    return self.document(response, json, is_limited);
                }
                let converting = async move { self.document(response, json, is_limited) };
                let converted = Box::pin(detached(sender, converting)).await;
                converted.unwrap_or_else(|status| response::failure(&status))
            }
            Some(Content::Events) if self.media == Media::Protobuf => {
                protobuf_events(response, sender.into())
            }
            Some(Content::Json(_) | Content::Events) | None => response,
        }
    }

    fn changes(self, json: &[u8]) -> bool {
        self.media != Media::Json || self.is_pretty || self.compresses(json)
    }

    fn compresses(self, body: &[u8]) -> bool {
        self.takes_gzip && body.len() >= gzip::BYTES_MIN
    }

    fn document(self, mut response: Response, json: Bytes, is_limited: bool) -> Response {
        let headers = response.headers_mut();
        let mut body = json;
        if let Some(converted) = self.convert(&body, is_limited) {
            body = converted.into();
            if self.media != Media::Json {
                headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.media.name()));
            }
        }
        if self.compresses(&body) {
            body = gzip::compress(&body).into();
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        response.map(|_| response::full(body))
    }

    /// `None` leaves the JSON as it is.
    fn convert(self, json: &[u8], is_limited: bool) -> Option<Vec<u8>> {
        let value = || {
            if is_limited && weight::of_json(json) > CONVERTED_WEIGHT_MAX {
                return None;
            }
            serde_json::from_slice::<Value>(json).ok()
        };
        let converted = match self.media {
            Media::Json if self.is_pretty => serde_json::to_vec_pretty(&value()?).ok(),
            Media::Json => None,
            Media::Yaml => yaml(&value()?).map(String::into_bytes),
            Media::Protobuf => encode::protobuf(&value()?),
        };
        let bytes_max = INLINE_BYTES_MAX.max(GROWTH_MAX * json.len());
        converted.filter(|bytes| !is_limited || bytes.len() <= bytes_max)
    }
}

/// Answers 406 before a request has any effect, if its response cannot have the media type that it asks for.
pub(crate) fn check(request: &Request, resource: &Resource, watch: bool) -> Result<(), Status> {
    let is_metadata =
        || accept::preferred(request.header(ACCEPT)).is_ok_and(|one| one.form == Form::Metadata);
    let is_served = |media: &Media| match media {
        Media::Json => true,
        Media::Yaml => !watch,
        Media::Protobuf => {
            schema::protobuf_type_of(&resource.api_version(), &resource.kind).is_some()
                || is_metadata()
        }
    };
    if is_served(&accept::media_of_objects(request.header(ACCEPT))) {
        return Ok(());
    }
    let served = Media::ALL.into_iter().filter(is_served).map(Media::name);
    Err(Status::not_acceptable(&served.collect::<Vec<_>>()))
}

fn yaml(value: &Value) -> Option<String> {
    // Kubernetes' clients read YAML 1.1, in which many more plain scalars than in 1.2 are not strings.
    let options = serde_saphyr::ser_options! { quote_all: true, prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(value, options).ok()
}

fn protobuf_events(mut response: Response, sender: Arc<str>) -> Response {
    let media = HeaderValue::from_static("application/vnd.kubernetes.protobuf;stream=watch");
    response.headers_mut().insert(CONTENT_TYPE, media);
    response.map(|body| {
        let pieces = body.into_data_stream();
        response::streamed(pieces.and_then(move |lines| protobuf_piece(Arc::clone(&sender), lines)))
    })
}

async fn protobuf_piece(sender: Arc<str>, lines: Bytes) -> io::Result<Bytes> {
    if lines.len() <= INLINE_EVENT_BYTES_MAX {
        return protobuf_frames(&lines);
    }
    let frames = detached(&sender, async move { protobuf_frames(&lines) }).await;
    frames.map_err(|status| io::Error::other(status.message))?
}

fn protobuf_frames(lines: &[u8]) -> io::Result<Bytes> {
    let mut frames = Vec::new();
    for event in serde_json::Deserializer::from_slice(lines).into_iter::<Value>() {
        let frame = encode::protobuf_event(&event?);
        frames.extend(frame.ok_or_else(|| io::Error::other("an event has no protobuf form"))?);
    }
    Ok(frames.into())
}

#[cfg(test)]
mod tests {
    use fairlead_api::decode;
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_reads_back_as_the_same_value() {
        let texts = [
            "yes",
            "n",
            "On",
            "~",
            "null",
            "0644",
            "0x1f",
            "1_000",
            "1e3",
            "1:30",
            "",
            " ",
            "<<",
            "a: b",
            "- a",
            "#",
            "'",
            "\"",
            "two\nlines\n",
            "\ttab",
            "\u{85}\u{2028}",
            "\0",
            "é",
            "2024-02-29T12:00:01Z",
        ];
        for text in texts {
            let value = json!({ text: [text, { text: text }, 1, 0.5, true, null, {}, []] });
            let written = yaml(&value).unwrap();
            assert_eq!(
                decode::yaml_value(written.as_bytes()),
                Ok(value),
                "{written}"
            );
        }
    }

    #[test]
    fn response_that_would_take_too_much_memory_stays_json() {
        let pretty = Encoding {
            media: Media::Json,
            is_pretty: true,
            takes_gzip: false,
        };
        let nested = |depth: usize, items: usize| {
            let (open, close) = ("[".repeat(depth), "]".repeat(depth));
            format!("{open}{}0{close}", "0,".repeat(items)).into_bytes()
        };
        assert!(pretty.convert(&nested(2, 2_000), true).is_some());
        assert!(pretty.convert(&nested(50, 2_000), false).is_some());
        assert!(pretty.convert(&nested(50, 2_000), true).is_none());
        assert!(pretty.convert(&nested(1, 1 << 20), true).is_none());
    }
}
