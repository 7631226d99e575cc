//! Why a probe fails.

use std::{io, process::ExitStatus, time::Duration};

/// Why a response is none, or not the right one.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The server did not answer in time.
    #[error("no answer within {} ms", .0.as_millis())]
    Silent(Duration),
    /// It cannot be reached, or refuses.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// It answers with an unexpected status.
    #[error("HTTP status {0}")]
    Status(u16),
    /// The server does not speak HTTP.
    #[error("an answer that is no HTTP")]
    Malformed,
    /// The reply lacks the expected pattern.
    #[error("the reply does not match {0:?}")]
    Mismatch(String),
    /// The name server answers with an error.
    #[error("DNS response code: {0}")]
    Dns(String),
    /// The script fails.
    #[error("the script ended with {0}")]
    Script(ExitStatus),
    /// The check itself is wrong.
    #[error("the check cannot run: {0}")]
    Unusable(String),
}
