//! Why an endpoint has given no response.

use std::io;

use http::StatusCode;
use rustls::AlertDescription::{HandshakeFailure, InsufficientSecurity, ProtocolVersion};

use crate::body::BodyError;

/// Why there is no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("the backend is unknown or unusable")]
    Unknown,
    #[error("the backend has no endpoint")]
    NoEndpoint,
    #[error("cannot connect to the endpoint")]
    Connect,
    #[error("the TLS handshake with the endpoint failed")]
    Tls,
    #[error(
        "the TLS handshake with the endpoint failed: it must offer TLS 1.2 or 1.3 with ECDHE and an AEAD cipher, and get a client's certificate if it asks for one"
    )]
    TlsTerms,
    #[error("the endpoint gave no valid response")]
    Broken,
    #[error("the endpoint did not respond in time")]
    TimedOut,
    #[error("the request's body is too large")]
    TooLarge,
    #[error("the request is malformed or its body broke off")]
    BadRequest,
    #[error("the request's body did not arrive in time")]
    SlowClient,
    #[error("cannot read the request's body from the node's disk")]
    Disk,
}

/// Why an attempt has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Miss {
    /// No connection came about.
    Unsent(Failure),
    /// The endpoint has not acted on the request, through no fault of its own: it had closed a kept connection or
    /// refused the stream, or it was removed meanwhile.
    Returned,
    /// A kept connection ended without a response. The endpoint may have closed it as idle at that moment.
    Stale,
    Sent(Failure),
}

impl From<BodyError> for Failure {
    fn from(of_request: BodyError) -> Self {
        match of_request {
            BodyError::TooLarge => Self::TooLarge,
            BodyError::TimedOut => Self::SlowClient,
            BodyError::Disk(_) => Self::Disk,
            BodyError::Client(_) | BodyError::Endpoint(_) | BodyError::Shed => Self::BadRequest,
        }
    }
}

impl Failure {
    pub(super) fn of_handshake(error: &io::Error) -> Self {
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(
                rustls::Error::AlertReceived(
                    HandshakeFailure | InsufficientSecurity | ProtocolVersion,
                )
                | rustls::Error::PeerIncompatible(_),
            ) => Self::TlsTerms,
            Some(_) | None => Self::Tls,
        }
    }

    /// The status for the client.
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::Unknown | Self::Disk => StatusCode::INTERNAL_SERVER_ERROR,
            Self::NoEndpoint => StatusCode::SERVICE_UNAVAILABLE,
            Self::Connect | Self::Tls | Self::TlsTerms | Self::Broken => StatusCode::BAD_GATEWAY,
            Self::TimedOut => StatusCode::GATEWAY_TIMEOUT,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::BadRequest => StatusCode::BAD_REQUEST,
            Self::SlowClient => StatusCode::REQUEST_TIMEOUT,
        }
    }
}

impl Miss {
    pub(crate) fn failure(self) -> Failure {
        match self {
            Self::Unsent(failure) | Self::Sent(failure) => failure,
            Self::Returned | Self::Stale => Failure::Broken,
        }
    }
}
