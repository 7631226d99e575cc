//! Responses that come from no endpoint of the route.

use fairlead_proto_proxy::Mishap;
use fairlead_routing::Refusal;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};

use crate::{response_body::ResponseBody, upstream::Failure};

/// A response that ends a request before it reaches an endpoint, or after that has failed.
pub(super) enum OwnResponse {
    /// Becomes a line of text, or a gRPC status.
    Error(Box<Error>),
    Whole(Box<Response<ResponseBody>>),
}

pub(super) struct Error {
    status: StatusCode,
    /// It quotes nothing of the request, and names nothing inside the cluster.
    pub(super) reason: String,
    header: Option<(HeaderName, HeaderValue)>,
    pub(super) mishap: Option<Mishap>,
}

impl OwnResponse {
    pub(super) fn error(status: StatusCode, reason: impl ToString) -> Self {
        Self::Error(Box::new(Error {
            status,
            reason: reason.to_string(),
            header: None,
            mishap: None,
        }))
    }

    pub(super) fn internal(reason: &str) -> Self {
        Self::error(StatusCode::INTERNAL_SERVER_ERROR, reason)
    }

    pub(super) fn redirect(status: StatusCode, location: String) -> Self {
        let Ok(location) = HeaderValue::try_from(location) else {
            return Refusal::BadPath.into();
        };
        let mut response = Response::new(ResponseBody::Empty);
        *response.status_mut() = status;
        Self::Whole(Box::new(response)).with(header::LOCATION, location)
    }

    pub(super) fn with(mut self, name: HeaderName, value: HeaderValue) -> Self {
        match &mut self {
            Self::Error(error) => error.header = Some((name, value)),
            Self::Whole(response) => drop(response.headers_mut().insert(name, value)),
        }
        self
    }

    pub(super) fn because(mut self, mishap: Option<Mishap>) -> Self {
        if let Self::Error(error) = &mut self {
            error.mishap = mishap;
        }
        self
    }

    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::Error(error) => error.status,
            Self::Whole(response) => response.status(),
        }
    }

    pub(super) fn into_response(self, is_grpc: bool) -> Response<ResponseBody> {
        let Error {
            status,
            reason,
            header,
            ..
        } = match self {
            Self::Error(error) => *error,
            Self::Whole(response) => return *response,
        };
        let mut response = if is_grpc {
            grpc(status, &reason)
        } else {
            text(status, format!("{status}: {reason}\n"))
        };
        response.headers_mut().extend(header);
        response
    }
}

impl From<Refusal> for OwnResponse {
    fn from(refusal: Refusal) -> Self {
        Self::error(refusal.status(), refusal)
    }
}

impl From<Failure> for OwnResponse {
    fn from(failure: Failure) -> Self {
        Self::error(failure.status(), failure).because(match failure {
            Failure::Connect => Some(Mishap::Unreachable),
            Failure::Tls | Failure::TlsTerms => Some(Mishap::Handshake),
            Failure::Broken => Some(Mishap::Unreadable),
            _ => None,
        })
    }
}

pub(super) fn is_grpc(request: &HeaderMap) -> bool {
    let kind = request.get(header::CONTENT_TYPE);
    let rest = kind.and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';', ..]))
}

pub(super) fn text(status: StatusCode, text: String) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Full(text.into()));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// A "Trailers-Only" response (gRPC's PROTOCOL-HTTP2.md).
fn grpc(status: StatusCode, reason: &str) -> Response<ResponseBody> {
    let code: u16 = match status.as_u16() {
        408 | 504 => 4,        // DEADLINE_EXCEEDED
        403 => 7,              // PERMISSION_DENIED
        413 | 429 => 8,        // RESOURCE_EXHAUSTED
        404 => 12,             // UNIMPLEMENTED
        400 | 414 => 13,       // INTERNAL
        421 | 500..=599 => 14, // UNAVAILABLE, which GRPCRoute demands for an invalid backend too
        401 => 16,             // UNAUTHENTICATED
        _ => 2,                // UNKNOWN
    };
    let mut response = Response::new(ResponseBody::Empty);
    let headers = response.headers_mut();
    let kind = HeaderValue::from_static("application/grpc");
    headers.insert(header::CONTENT_TYPE, kind);
    headers.insert("grpc-status", code.into());
    if let Ok(reason) = reason.try_into() {
        headers.insert("grpc-message", reason);
    }
    response
}
