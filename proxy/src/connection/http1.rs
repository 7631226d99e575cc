//! HTTP/1 towards a client.

use std::{future::poll_fn, pin::Pin, rc::Rc, task::Poll, time::Duration};

use hyper::{server::conn::http1::Builder, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{io::AsyncWriteExt, task::yield_now, time::timeout};

use super::{
    download::Download,
    framing::Framing,
    partial_head::is_partial,
    request::{self, Open},
    session::{Session, Watch},
    wire::Wire,
};
use crate::stream::Stream;

/// After this silence a connection gives up hyper's buffers, which are most of its memory.
const PARK_AFTER: Duration = Duration::from_secs(1);
/// How long the rest of a refused request is read. Closing earlier could reset the connection, and lose the response.
const LINGER_MAX: Duration = Duration::from_secs(5);

/// Why hyper is no longer polled.
enum Pause {
    Idle,
    Download(Box<Download>),
    Finished,
    Failed,
    Expired,
}

pub(super) async fn serve(session: &Rc<Session>, watch: &mut Watch, stream: Stream) {
    let mut wire = Wire::new(stream, session, Some(Framing::new()));
    let is_clean = loop {
        if !wait_for_head(&mut wire.stream, watch).await {
            break true;
        }
        let is_first = session.requests_begun.get() == 0;
        let service = service_fn(|request| request::respond(session, request, None));
        let mut connection = Box::new(
            Builder::new()
                .header_read_timeout(None)
                .max_header_size(session.limits.header_bytes_max)
                .max_buf_size(session.limits.buffer_bytes())
                .serve_connection(TokioIo::new(wire), service),
        );
        let pause = poll_fn(|cx| {
            if let Poll::Ready(result) = Pin::new(&mut *connection).poll(cx) {
                return Poll::Ready(result.map_or(Pause::Failed, |()| Pause::Finished));
            }
            if session.is_flushed.get()
                && let Some(download) = session.download.take()
            {
                return Poll::Ready(Pause::Download(download));
            }
            if session.is_flushed.get() && session.is_broken.get() {
                return Poll::Ready(Pause::Failed);
            }
            let is_idle = session.is_idle();
            // Many clients never send a second request.
            if (session.is_head_put_back.take() || is_first) && is_idle {
                return Poll::Ready(Pause::Idle);
            }
            let silence = if is_idle { PARK_AFTER } else { Duration::MAX };
            (watch.poll_silent(cx, silence)).map(|is_expired| match is_expired {
                true => Pause::Expired,
                false => Pause::Idle,
            })
        })
        .await;
        let unparsed;
        (wire, unparsed) = {
            let parts = connection.into_parts();
            (parts.io.into_inner(), parts.read_buf)
        };
        match pause {
            // Anything but empty lines would be the rest of a body, which must not be taken for a request.
            Pause::Idle if unparsed.trim_ascii().is_empty() => {}
            Pause::Failed if session.is_unframed.get() => return,
            Pause::Idle | Pause::Failed => break false,
            Pause::Download(mut download) => {
                if !send_held(&mut wire.stream, watch).await
                    || !Box::pin(send_download(
                        &mut download,
                        session,
                        watch,
                        &mut wire.stream,
                    ))
                    .await
                {
                    return;
                }
            }
            Pause::Finished => match session.client.upgraded.take() {
                // The endpoint's 101 is the last that hyper wrote.
                Some(tunnel) if wire.is_intact() => {
                    wire.stream.put_back(unparsed);
                    return Box::pin(tunnel.join(&mut wire.stream)).await;
                }
                Some(_) | None => break session.has_no_input(),
            },
            Pause::Expired => return,
        }
    };
    if !send_held(&mut wire.stream, watch).await {
        return;
    }
    if session.is_unframed.get() {
        wire.stream.socket().reset_at_close(false);
    }
    if !is_clean || session.client.tls.is_some() || session.is_last.get() {
        let closing = close(&mut wire.stream, is_clean);
        let _client_is_slow = Box::pin(timeout(LINGER_MAX, closing)).await;
    }
}

/// Returns whether bytes for hyper came in time.
async fn wait_for_head(stream: &mut Stream, watch: &mut Watch) -> bool {
    poll_fn(|cx| {
        while stream.ahead().is_empty() || is_partial(stream.ahead()) {
            match stream.poll_read_ahead(cx) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(_)) => return Poll::Ready(false),
                Poll::Pending => {
                    watch.session.note_head(!stream.ahead().is_empty());
                    return watch.poll_expired(cx).map(|()| false);
                }
            }
        }
        Poll::Ready(true)
    })
    .await
}

/// Returns whether the socket has taken all that hyper wrote, within the client's time.
async fn send_held(stream: &mut Stream, watch: &mut Watch) -> bool {
    poll_fn(|cx| match stream.socket().poll_send_held(cx) {
        Poll::Ready(result) => Poll::Ready(result.is_ok()),
        Poll::Pending => watch.poll_expired(cx).map(|()| false),
    })
    .await
}

async fn close(stream: &mut Stream, is_clean: bool) {
    if stream.shutdown().await.is_ok() && !is_clean {
        while stream.read_ahead().await.is_ok() {
            stream.skip(stream.ahead().len());
        }
    }
}

/// Returns whether the client has got all of it.
async fn send_download(
    download: &mut Download,
    session: &Rc<Session>,
    watch: &mut Watch,
    client: &mut Stream,
) -> bool {
    if client.socket().register().is_err() {
        return false;
    }
    let mut open = Open::answered(session);
    loop {
        let turn = poll_fn(|cx| {
            let set_waiting = |is_waiting| open.set_waiting(is_waiting);
            match download.poll_turn(cx, client, set_waiting) {
                Poll::Pending => watch.poll_expired(cx).map(|()| Some(false)),
                ready @ Poll::Ready(_) => ready,
            }
        });
        match turn.await {
            Some(is_sent) => return is_sent,
            None => yield_now().await,
        }
    }
}
