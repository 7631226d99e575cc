//! Why a part of an item cannot be used.

use http::{HeaderName, HeaderValue, StatusCode};

use crate::PatternError;

/// The reason of a `Fault`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("{value:?} is not a valid {what}")]
    Value { what: &'static str, value: String },
    #[error("the header {0} belongs to one connection, so a route cannot set it")]
    Framing(HeaderName),
    #[error("a request has exactly one Host header: set it, instead of adding or removing it")]
    Host,
    #[error(transparent)]
    Pattern(#[from] PatternError),
    #[error(
        "the user {0:?} cannot log in: make the hash with `htpasswd -B`, at a cost of at most 14"
    )]
    Password(String),
}

impl Unusable {
    pub(crate) fn value(what: &'static str, value: impl ToString) -> Self {
        let value = value.to_string();
        Self::Value { what, value }
    }
}

pub(crate) fn header_name(text: &str) -> Result<HeaderName, Unusable> {
    HeaderName::try_from(text).map_err(|_| Unusable::value("header name", text))
}

/// The name of a header that a route gives a value.
pub(crate) fn changeable_name(text: &str) -> Result<HeaderName, Unusable> {
    let name = header_name(text)?;
    match name.as_str() {
        "connection" | "content-length" | "keep-alive" | "proxy-connection" | "te"
        | "transfer-encoding" | "upgrade" => Err(Unusable::Framing(name)),
        _ => Ok(name),
    }
}

pub(crate) fn header_value(text: &str) -> Result<HeaderValue, Unusable> {
    HeaderValue::try_from(text).map_err(|_| Unusable::value("header value", text))
}

/// A final status, or `None` for 0.
pub(crate) fn status(number: u32) -> Result<Option<StatusCode>, Unusable> {
    match number {
        0 => Ok(None),
        200..600 => Ok(StatusCode::from_u16(number as u16).ok()),
        _ => Err(Unusable::value("status", number)),
    }
}

/// `None` for 0.
pub(crate) fn port(number: u32) -> Result<Option<u16>, Unusable> {
    let port = u16::try_from(number).map_err(|_| Unusable::value("port", number))?;
    Ok((port != 0).then_some(port))
}
