//! Reads a body whole, within limits on its size and its time.

use std::{error::Error, time::Duration};

use bytes::Bytes;
use fairlead_api::status::Status;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Body;

/// The largest accepted body. It is upstream's limit, and exceeds the limit on one object.
pub(crate) const SIZE_BYTES_MAX: usize = 3 * 1024 * 1024;
/// How long a body may take to arrive, as upstream. Until then it holds memory, and no seat limits such requests.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Reads a body whole. `timeout` is the request's own, which can only shorten the wait.
pub(crate) async fn read(
    body: impl Body<Error: Into<Box<dyn Error + Send + Sync>>>,
    timeout: Option<Duration>,
) -> Result<Bytes, Status> {
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let wait = timeout.map_or(WAIT_MAX, |timeout| timeout.min(WAIT_MAX));
    let whole = Limited::new(body, SIZE_BYTES_MAX).collect();
    let Ok(collected) = tokio::time::timeout(wait, whole).await else {
        return Err(Status::timeout(format!(
            "the request's body did not arrive within {wait:?}: send it again"
        )));
    };
    match collected {
        Ok(collected) => Ok(collected.to_bytes()),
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
