//! Reads a body whole, within limits on its size and its time.

use std::{error::Error, pin::pin, time::Duration};

use bytes::{BufMut, Bytes};
use fairlead_api::status::Status;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Body, Incoming};

use crate::budget::{Budget, Charge, Limits, Payer};

/// The largest accepted body. It is upstream's limit, and exceeds the limit on one object.
const SIZE_BYTES_MAX: usize = 3 * 1024 * 1024;
/// How long a body may take to arrive, as upstream. Until then it holds memory, and no seat limits such requests.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A request takes memory even if its body is tiny.
const CHARGE_BYTES_MIN: usize = 8 << 10;
/// In bytes. What is assured is enough for a body of any size.
pub(crate) const LIMITS: Limits = Limits {
    of_one: 128 << 20,
    of_all: 512 << 20,
    assured: 4 << 20,
    describe: |bytes| format!("{} MiB of bodies in open requests", bytes >> 20),
};

/// As [`read`], but first charges the body to its sender, which may fail with 429. A request without a body costs nothing.
pub(crate) async fn read_charged(
    budget: &Budget,
    payer: impl FnOnce() -> Option<Payer>,
    body: Incoming,
    timeout: Option<Duration>,
) -> Result<(Bytes, Option<Charge>), Status> {
    if body.is_end_stream() {
        return Ok((Bytes::new(), None));
    }
    let declared = body.size_hint().upper().unwrap_or(u64::MAX);
    let bytes = declared.clamp(CHARGE_BYTES_MIN as u64, SIZE_BYTES_MAX as u64) as usize;
    let mut charge = payer().map(|it| budget.charge(it, bytes)).transpose()?;
    let body = read(body, timeout).await?;
    if let Some(charge) = &mut charge {
        charge.lower_to(body.len().max(CHARGE_BYTES_MIN));
    }
    Ok((body, charge))
}

/// Reads a body whole. `timeout` is the request's own, which can only shorten the wait.
pub(crate) async fn read(
    body: impl Body<Error: Into<Box<dyn Error + Send + Sync>>>,
    timeout: Option<Duration>,
) -> Result<Bytes, Status> {
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let wait = timeout.map_or(WAIT_MAX, |timeout| timeout.min(WAIT_MAX));
    let mut body = pin!(Limited::new(body, SIZE_BYTES_MAX));
    let whole = async {
        // `collect` would keep each frame, and even one of a single byte keeps a whole read buffer alive.
        let mut copy = Vec::<u8>::new();
        loop {
            match body.frame().await {
                Some(Ok(frame)) => frame
                    .into_data()
                    .into_iter()
                    .for_each(|data| copy.put(data)),
                Some(Err(error)) => break Err(error),
                None => break Ok(copy),
            }
        }
    };
    let Ok(collected) = tokio::time::timeout(wait, whole).await else {
        return Err(Status::timeout(format!(
            "the request's body did not arrive within {wait:?}: send it again"
        )));
    };
    match collected {
        Ok(collected) => Ok(collected.into()),
        Err(error) if error.is::<LengthLimitError>() => Err(Status::too_large(SIZE_BYTES_MAX)),
        Err(error) => Err(Status::bad_request(format!(
            "the request's body ended early: {error}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::{StreamExt, stream};
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test]
    async fn frame_does_not_keep_its_read_buffer() {
        let buffer = Bytes::from(vec![b'x'; 64]);
        let frames = stream::iter(0..3).map(|_| {
            assert!(buffer.is_unique());
            Ok::<_, Infallible>(Frame::data(buffer.slice(..1)))
        });
        let body = read(StreamBody::new(frames), None).await;
        assert_eq!(body.ok(), Some(Bytes::from_static(b"xxx")));
    }

    #[tokio::test(start_paused = true)]
    async fn trickling_body_is_cut_off_at_the_deadline() {
        for (bytes, timeout_s, expected, waited_s) in [
            (8, None, Ok(8), 56),
            (9, None, Err(504), 60),
            (9, Some(3_600), Err(504), 60),
            (9, Some(10), Err(504), 10),
        ] {
            let frames = stream::iter(0..bytes).then(|_| async {
                sleep(Duration::from_secs(7)).await;
                Ok::<_, Infallible>(Frame::data(Bytes::from_static(b" ")))
            });
            let begun = Instant::now();
            let body = read(StreamBody::new(frames), timeout_s.map(Duration::from_secs)).await;
            let found = body.map(|body| body.len()).map_err(|status| status.code);
            assert_eq!((found, begun.elapsed().as_secs()), (expected, waited_s));
        }
    }
}
