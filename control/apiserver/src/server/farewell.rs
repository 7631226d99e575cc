//! Ends a connection without losing a request that the client has already sent.
//!
//! HTTP/2 has GOAWAY for that (RFC 9113 §6.8). HTTP/1.1 can say it only in a response (RFC 9112 §9.6), and a
//! connection that looks idle may have a request on its way.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use http::{HeaderValue, Response, StatusCode, Version, header};
use tokio::{sync::Notify, time::timeout};

/// How long a connection is kept for a request that may be on its way.
pub(super) const LINGER: Duration = Duration::from_secs(1);

/// The end of one connection.
#[derive(Default)]
pub(super) struct Farewell {
    has_begun: AtomicBool,
    speaks_http2: Notify,
}

impl Farewell {
    /// Call this for each request.
    pub(super) fn see(&self, version: Version) {
        if version == Version::HTTP_2 {
            self.speaks_http2.notify_one();
        }
    }

    /// Call this for each response, with its request's version.
    pub(super) fn mark<B>(&self, version: Version, response: &mut Response<B>) {
        if self.has_begun.load(Ordering::Relaxed)
            && version < Version::HTTP_2
            && response.status() != StatusCode::SWITCHING_PROTOCOLS
        {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
    }

    /// Returns when the connection may be shut down. Until then, responses ask the client to close it.
    pub(super) async fn begin(&self) {
        self.has_begun.store(true, Ordering::Relaxed);
        let _is_idle = timeout(LINGER, self.speaks_http2.notified()).await;
    }
}
