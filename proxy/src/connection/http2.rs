//! HTTP/2 towards a client.

use std::{
    future::poll_fn,
    pin::pin,
    rc::Rc,
    task::{Poll, ready},
    time::Duration,
};

use futures::TryFutureExt as _;
use hyper::{server::conn::http2::Builder, service::service_fn};
use hyper_util::rt::TokioIo;

use super::{
    batch::Batch,
    request,
    session::{Session, Watch},
    wire::Wire,
};
use crate::{
    small_frames::{Pace, Tap},
    spawn::Spawn,
    stream::Stream,
};

/// The least that RFC 9113 §6.5.2 recommends.
const STREAMS_MAX: u32 = 100;
/// How much of requests' bodies a client may send ahead.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 1 << 20;
const SEND_BUFFER_BYTES: usize = 64 << 10;
/// After this silence a connection gives up the memory of its read buffers.
const TRIM_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn serve(session: &Rc<Session>, watch: &mut Watch, stream: Stream) {
    session.note_head(false);
    let inbox = session.client.worker.inboxes.add();
    let pace = session.pace.get_or_init(Pace::default);
    let service = service_fn(|request| {
        let pace = pace.clone();
        let responding = request::respond(session, request, Some(&inbox));
        responding.map_ok(move |mut response| {
            pace.count_fields(response.headers_mut());
            response.map(|body| pace.wrap(body))
        })
    });
    let header_bytes_max = u32::try_from(session.limits.header_bytes_max).unwrap_or(u32::MAX);
    let batch = Batch::new(Wire::new(stream, session, None));
    let mut connection = pin!(
        Builder::new(Spawn)
            .max_concurrent_streams(STREAMS_MAX)
            // A browser that leaves a page cancels all its streams at once.
            .max_pending_accept_reset_streams(STREAMS_MAX as usize)
            // h2 derives its limit on CONTINUATION frames from this.
            .max_header_list_size(header_bytes_max)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_send_buf_size(SEND_BUFFER_BYTES)
            .serve_connection(TokioIo::new(Tap::of_client(&batch, &inbox)), service)
    );
    let (mut has_gone_away, mut has_expired) = (false, false);
    let mut requests_at_trim = None;
    poll_fn(|cx| {
        loop {
            if !has_gone_away && (has_expired || session.should_end()) {
                connection.as_mut().graceful_shutdown();
                has_gone_away = true;
            }
            let has_ended = session.is_flooded() || connection.as_mut().poll(cx).is_ready();
            if matches!(batch.poll_send(cx), Poll::Ready(Err(_))) || has_ended {
                return Poll::Ready(());
            }
            let requests = Some(session.requests_begun.get());
            let may_trim = session.requests_open.get() == 0 && requests != requests_at_trim;
            let silence = if may_trim { TRIM_AFTER } else { Duration::MAX };
            if !ready!(watch.poll_silent(cx, silence)) {
                requests_at_trim = requests;
                batch.trim_at_next_read();
                continue;
            }
            if has_gone_away || session.requests_open.get() > 0 {
                return Poll::Ready(());
            }
            // An idle client gets GOAWAY, and the time of a head to confirm it.
            has_expired = true;
            session.note_head(true);
        }
    })
    .await;
}
