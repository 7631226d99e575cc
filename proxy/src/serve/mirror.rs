//! Copies of requests. A mirror never delays the request itself: if it falls behind, its copy is cut off.

use std::{
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use fairlead_proto_proxy::Timeouts;
use fairlead_routing::{Mirror, Route};
use http::{header, request::Parts};
use hyper::body::{Body as _, Frame, SizeHint};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::spawn_local,
};

use super::drain;
use crate::{
    body::{BodyError, Polled},
    client::Client,
    forward::{self, Forward},
    request_body::RequestBody,
};

/// Charged for each frame, so that tiny ones count too.
const FRAME_BYTES: usize = 256;
const COPY_MS_MAX: u32 = 30_000;

/// `None` is the body's proper end.
type Piece = Option<(Frame<Bytes>, OwnedSemaphorePermit)>;

/// The request's own body, which passes copies of its frames on.
struct Original {
    body: RequestBody,
    copy: Option<mpsc::UnboundedSender<Piece>>,
    backlog: Arc<Semaphore>,
}

struct Copied {
    pieces: mpsc::UnboundedReceiver<Piece>,
    has_ended: bool,
}

/// Starts a copy of a request, unless it is an upgrade or too many are running. Returns the request's own body.
pub(super) fn copy(
    connection: &Rc<Client>,
    route: &Route,
    mirror: &Mirror,
    head: &Parts,
    body: RequestBody,
) -> RequestBody {
    if head.headers.contains_key(header::UPGRADE) {
        return body;
    }
    let allowances = &connection.worker.common.allowances;
    let Ok(running) = allowances.mirrors.clone().try_acquire_owned() else {
        return body;
    };
    let (body, copied) = split(body, &allowances.mirror_backlog);
    let head = head.clone();
    let (connection, upstream) = (connection.clone(), mirror.upstream.clone());
    let is_grpc = route.grpc;
    let timeouts = Timeouts {
        request_ms: COPY_MS_MAX,
        ..route.timeouts
    };
    spawn_local(async move {
        let forward = Forward {
            upstream: &upstream,
            timeouts,
            is_grpc,
            ..Forward::default()
        };
        if let Ok(response) = forward::send(&connection, forward, &head, copied)
            .await
            .response
        {
            drain(response.into_body()).await;
        }
        drop(running);
    });
    body
}

fn split(body: RequestBody, backlog: &Arc<Semaphore>) -> (RequestBody, RequestBody) {
    if body.is_end_stream() {
        return (body, RequestBody::Empty);
    }
    let (copy, pieces) = mpsc::unbounded_channel();
    let original = Original {
        body,
        copy: Some(copy),
        backlog: backlog.clone(),
    };
    let has_ended = false;
    (
        RequestBody::boxed(original),
        RequestBody::boxed(Copied { pieces, has_ended }),
    )
}

impl Original {
    /// `None` if the mirror is gone or too far behind.
    fn pass_on(&self, frame: &Frame<Bytes>) -> Option<()> {
        let length = frame.data_ref().map_or(0, Bytes::len) + FRAME_BYTES;
        let charge = self.backlog.clone();
        let charge = charge
            .try_acquire_many_owned(length.try_into().ok()?)
            .ok()?;
        let copy = match frame.data_ref() {
            // A clone would keep the connection's whole read buffer alive.
            Some(data) => Frame::data(Bytes::copy_from_slice(data)),
            None => Frame::trailers(frame.trailers_ref()?.clone()),
        };
        self.copy.as_ref()?.send(Some((copy, charge))).ok()
    }
}

impl hyper::body::Body for Original {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let polled = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let has_ended = match &polled {
            Some(Ok(frame)) if self.copy.is_some() && self.pass_on(frame).is_some() => {
                frame.is_trailers() || self.body.is_end_stream()
            }
            Some(_) => {
                self.copy = None;
                false
            }
            None => true,
        };
        if let Some(copy) = self.copy.take_if(|_| has_ended) {
            // A mirror that has left needs no end.
            let _ = copy.send(None);
        }
        Poll::Ready(polled)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl hyper::body::Body for Copied {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        if self.has_ended {
            return Poll::Ready(None);
        }
        // A copy that was cut off must not look whole to the mirror.
        let piece = ready!(self.pieces.poll_recv(cx)).ok_or(BodyError::TooLarge)?;
        self.has_ended = piece.is_none();
        Poll::Ready(piece.map(|(frame, _charge)| Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}
