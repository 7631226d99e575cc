//! Which errors get a page from another server, and what that server is asked.

use fairlead_proto_proxy as proto;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};

use crate::{
    Client, Request,
    unusable::{self, Unusable},
};

/// The request may be one that a guard has refused, so none of its other claims and credentials go along.
const PASSED: [&str; 6] = [
    "host",
    "accept",
    "accept-language",
    "user-agent",
    "x-forwarded-proto",
    "x-request-id",
];

/// The error pages of a route.
pub struct ErrorPages {
    /// The key of the upstream that has the pages. It may be empty.
    pub upstream: String,
    statuses: Vec<u32>,
    headers: Vec<(HeaderName, HeaderValue)>,
    spares_targets: bool,
}

impl ErrorPages {
    pub(crate) fn new(spec: &proto::ErrorPages) -> Result<Self, Unusable> {
        let field = |field: &proto::Header| {
            let name = unusable::changeable_name(&field.name)?;
            Ok::<_, Unusable>((name, unusable::header_value(&field.value)?))
        };
        Ok(Self {
            upstream: spec.upstream.clone(),
            statuses: spec.statuses.clone(),
            headers: spec.headers.iter().map(field).collect::<Result<_, _>>()?,
            spares_targets: spec.spares_targets,
        })
    }

    /// Whether a page replaces an answer with this status, of a target or else of the proxy itself.
    pub fn replace(&self, status: StatusCode, is_of_target: bool) -> bool {
        !(is_of_target && self.spares_targets)
            && self.statuses.contains(&u32::from(status.as_u16()))
    }

    /// The headers that ask for a page, still without `X-Code`.
    pub fn question(&self, client: &Client, request: &Request<'_>) -> HeaderMap {
        let mut headers = HeaderMap::from_iter(self.headers.iter().cloned());
        for name in PASSED {
            if let Some(value) = request.headers.get(name) {
                headers.insert(name, value.clone());
            }
        }
        if let Some(formats) = request.headers.get(header::ACCEPT) {
            headers.insert("x-format", formats.clone());
        }
        for (name, text) in [
            ("x-original-uri", request.target()),
            ("x-forwarded-for", client.address.to_string()),
        ] {
            if let Ok(value) = HeaderValue::try_from(text) {
                headers.insert(name, value);
            }
        }
        headers
    }
}
