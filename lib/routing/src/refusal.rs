//! Why a request gets no route.

use http::StatusCode;

/// Why a request gets no route. Its text is for the client.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refusal {
    /// The host is malformed.
    #[error("the host is not a valid name or address")]
    BadHost,
    /// The path is malformed.
    #[error("the path must begin with a slash, and have no backslash, NUL or broken escape")]
    BadPath,
    /// A pod might read the path as one that the client may not ask for.
    #[error("the path can be read in two ways")]
    AmbiguousPath,
    /// A pod might heed a value with which the client may not ask.
    #[error("a header or a parameter can be read in two ways; send it only once, or shorten it")]
    AmbiguousField,
    /// The path is too long to be matched.
    #[error("the path is longer than 8 KiB")]
    LongPath,
    /// The route's templates would make too much of it.
    #[error(
        "the headers that this route derives from the request would exceed 32 KiB; shorten its path, query or headers"
    )]
    LongHeaders,
    /// A redirect or a rewrite would make too much of it.
    #[error(
        "this route would lengthen the URL by more than 32 KiB; shorten the request's path, query or headers"
    )]
    LongUrl,
    /// A tenant's routes need too long to match it.
    #[error(
        "this host's routes need too long for this request; shorten its path, query or headers"
    )]
    LongSearch,
    /// The host belongs to another site than the connection.
    #[error("this host needs a connection of its own")]
    Misdirected,
    /// Nothing matches.
    #[error("no route matches this host and path")]
    NoRoute,
}

impl Refusal {
    /// The status of the response.
    pub fn status(self) -> StatusCode {
        match self {
            Self::BadHost
            | Self::BadPath
            | Self::AmbiguousPath
            | Self::AmbiguousField
            | Self::LongSearch => StatusCode::BAD_REQUEST,
            Self::LongPath | Self::LongUrl => StatusCode::URI_TOO_LONG,
            Self::LongHeaders => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Self::Misdirected => StatusCode::MISDIRECTED_REQUEST,
            Self::NoRoute => StatusCode::NOT_FOUND,
        }
    }
}
