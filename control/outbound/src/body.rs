//! The bodies of requests and responses.

use std::io;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;

/// The longest response that is read whole. A conversion webhook returns a whole list at once.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The body of a request.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;
