//! Failures, in the words that users of Kubernetes know. Each text is complete, because it ends up
//! in a `Status` or a condition.

use std::io;

use fairlead_types::error_chain;

/// Why a request got no usable response.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A `WebhookClientConfig` names no target.
    #[error("invalid client configuration: {0}")]
    ClientConfig(String),
    /// A request failed.
    #[error("{method} {url:?}: {cause}")]
    Request {
        /// `Get` or `Post`.
        method: &'static str,
        /// The URL, with a Service as `NAME.NAMESPACE.svc`.
        url: String,
        /// What went wrong.
        cause: Cause,
    },
}

/// What went wrong with a request.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// The Service does not exist.
    #[error("service {0:?} not found")]
    NoService(String),
    /// The Service has no TCP port with this number.
    #[error("no service port {port} found for service {service:?}")]
    NoPort {
        /// The Service's name.
        service: String,
        /// The port that was asked for.
        port: u16,
    },
    /// No endpoint of the Service is ready on the port.
    #[error("no endpoints available for service {0:?}")]
    NoEndpoints(String),
    /// No connection came about, or its TLS handshake failed.
    #[error("cannot connect to {endpoint}: {}", error_chain(.error))]
    Connect {
        /// `HOST:PORT`.
        endpoint: String,
        /// Why.
        error: io::Error,
    },
    /// The namespace on whose behalf the member would connect may not reach the server. The text says what to do.
    #[error("{0}")]
    Closed(String),
    /// The path or a header cannot be part of a request.
    #[error("cannot build the request: {0}")]
    Malformed(http::Error),
    /// The connection broke, or the server does not speak HTTP/1.1.
    #[error("{0}")]
    Exchange(String),
    /// The response was not complete in time.
    #[error("context deadline exceeded")]
    Deadline,
    /// The response is longer than [`RESPONSE_BYTES_MAX`](crate::RESPONSE_BYTES_MAX).
    #[error("the response is larger than {} bytes", crate::RESPONSE_BYTES_MAX)]
    TooLarge,
    /// The status code is not 2xx.
    #[error("the server responded with status {code}: {excerpt:?}")]
    Status {
        /// The status code.
        code: u16,
        /// The beginning of the body.
        excerpt: String,
    },
}

impl Cause {
    /// Whether the machine's resolver has no address for the host. It knows no Service, so `NAME.NAMESPACE` fails so.
    pub fn is_unknown_host(&self) -> bool {
        matches!(self, Self::Connect { error, .. } if error.kind() == io::ErrorKind::NotFound)
    }
}

impl From<hyper::Error> for Cause {
    fn from(error: hyper::Error) -> Self {
        Self::Exchange(error_chain(&error))
    }
}
