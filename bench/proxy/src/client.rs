//! The client. It must cost less than any proxy, so it sends prepared bytes, and reads only a response's status and length.

mod http1;
mod http2;
mod stream;
mod trickle;

use std::sync::Arc;

use anyhow::{Result, ensure};
use rustls::ClientConfig;

pub(crate) use self::{
    http1::Http1,
    http2::Http2,
    trickle::{Habit, Trickle},
};
use crate::{backend, tls::HOST};

pub(crate) const USER_AGENT: &str = "Mozilla/5.0 (X11; Linux x86_64) bench-proxy";

/// A port of the loopback, and the TLS that it expects.
#[derive(Clone)]
pub(crate) struct Door {
    pub(crate) port: u16,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    /// For one slow client.
    pub(crate) trickle: Option<Arc<Trickle>>,
}

/// A request, and the size of its response's body.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) path: Arc<str>,
    pub(crate) http1: Arc<[u8]>,
    body_bytes: usize,
}

impl Door {
    /// The backend itself.
    pub(crate) const FLOOR: Self = Self {
        port: backend::PORT,
        tls: None,
        trickle: None,
    };
}

impl Request {
    /// With `is_last`, it asks the server to close the connection.
    pub(crate) fn new(host: &str, path: &str, is_last: bool) -> Self {
        let close = if is_last { "Connection: close\r\n" } else { "" };
        let http1 = format!(
            "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {USER_AGENT}\r\nAccept: */*\r\n{close}\r\n"
        );
        Self {
            path: path.into(),
            http1: http1.as_bytes().into(),
            body_bytes: match path {
                backend::LARGE_PATH => backend::LARGE_BYTES,
                backend::HUGE_PATH => backend::HUGE_BYTES,
                _ => backend::SMALL_BYTES,
            },
        }
    }

    /// The usual one.
    pub(crate) fn small(is_last: bool) -> Self {
        Self::new(HOST, "/p0/small", is_last)
    }

    /// A POST with a body, for HTTP/1.1.
    pub(crate) fn upload() -> Self {
        let (small, bytes) = (Self::small(false), backend::UPLOAD_BYTES);
        let head = &small.http1["GET".len()..small.http1.len() - "\r\n".len()];
        let rest = format!("Content-Length: {bytes}\r\n\r\n{}", "x".repeat(bytes));
        Self {
            http1: [b"POST", head, rest.as_bytes()].concat().into(),
            ..small
        }
    }

    /// Enough for `count` small responses, and a good step for large ones.
    fn buffer_bytes(&self, count: usize) -> usize {
        (4 * self.body_bytes * count).min(128 << 10)
    }

    fn check_length(&self, bytes: usize) -> Result<()> {
        let expected = self.body_bytes;
        ensure!(bytes == expected, "{bytes} bytes came, not {expected}");
        Ok(())
    }
}
