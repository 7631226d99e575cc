//! The time before which a server wants no further request (RFC 8555 §6.6).

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use http::{StatusCode, header, response::Parts};
use jiff::fmt::rfc2822::DateTimeParser;

use crate::ledger::HOUR;

/// The longest period of Let's Encrypt's limits.
const PAUSE_MAX: i64 = 7 * 24 * HOUR;

/// Clones share the time. The errors of instant-acme lack the headers, so the transport notes it here.
#[derive(Clone, Default)]
pub(crate) struct RetryAfter(Arc<AtomicI64>);

impl RetryAfter {
    /// Seconds since 1970, or 0 if no server has asked for a pause.
    pub(crate) fn time(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Reads the header of a refusal. On a success, it only paces the polling.
    pub(crate) fn note(&self, response: &Parts, now: i64) {
        let is_refusal = matches!(
            response.status,
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
        );
        let value = response
            .headers
            .get(header::RETRY_AFTER)
            .filter(|_| is_refusal);
        let Some(text) = value.and_then(|value| value.to_str().ok()) else {
            return;
        };
        if let Ok(seconds) = text.parse() {
            self.pause(seconds, now);
        } else if let Ok(time) = DateTimeParser::new().parse_timestamp(text) {
            self.pause(time.as_second() - now, now);
        }
    }

    pub(crate) fn pause(&self, seconds: i64, now: i64) {
        let time = now + seconds.clamp(0, PAUSE_MAX);
        self.0.fetch_max(time, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_sets_a_bounded_time() {
        for (status, value, expected) in [
            (429_u16, "120", 220),
            (503, "Thu, 01 Jan 1970 01:00:00 GMT", 3600),
            (429, "99999999999", 100 + PAUSE_MAX),
            (429, "soon", 0),
            (200, "120", 0),
        ] {
            let response = http::Response::builder().status(status);
            let response = response
                .header(header::RETRY_AFTER, value)
                .body(())
                .unwrap();
            let retry_after = RetryAfter::default();
            retry_after.note(&response.into_parts().0, 100);
            assert_eq!(retry_after.time(), expected, "{status} {value}");
        }
    }
}
