//! Collects a body of unknown length, for pods that read only as much as `Content-Length` says.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use fairlead_routing::Route;
use http::{HeaderMap, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Frame, SizeHint};
use tokio::{
    fs::File,
    io::{AsyncRead as _, AsyncSeekExt as _, AsyncWriteExt as _, ReadBuf},
    time::timeout,
};

use super::own_response::OwnResponse;
use crate::{
    body::{BodyError, Polled},
    limits::millis,
    request_body::RequestBody,
    spool::{self, Space, Spool},
    upstream::Failure,
};

/// A longer body goes to the disk, in pieces of this size.
const PIECE_BYTES: usize = 64 << 10;
const IDLE_DEFAULT: Duration = Duration::from_secs(60);

/// A body on the disk.
struct Spooled {
    file: File,
    bytes_left: u64,
    space: Space,
}

pub(super) fn lacks_length(headers: &HeaderMap, body: &RequestBody) -> bool {
    !body.is_end_stream()
        && body.size_hint().exact().is_none()
        && !headers.contains_key(header::CONTENT_LENGTH)
}

/// Reads all of `body`, and puts its length into `headers`. Its trailers are dropped.
pub(super) async fn collect(
    spool: &Arc<Spool>,
    route: &Route,
    headers: &mut HeaderMap,
    mut body: RequestBody,
) -> Result<RequestBody, OwnResponse> {
    let idle = millis(route.timeouts.idle_ms).unwrap_or(IDLE_DEFAULT);
    let (mut piece, mut spooled) = (Vec::new(), None);
    while let Some(frame) = timeout(idle, body.frame())
        .await
        .or(Err(Failure::SlowClient))?
    {
        let data = frame
            .map_err(Failure::from)?
            .into_data()
            .unwrap_or_default();
        for part in data.chunks(PIECE_BYTES) {
            if piece.len() + part.len() > PIECE_BYTES {
                let on_disk = match &mut spooled {
                    Some(begun) => begun,
                    None => spooled.insert(Spooled::begin(spool, route).await?),
                };
                on_disk.append(&piece).await?;
                piece.clear();
            }
            piece.extend_from_slice(part);
        }
    }
    let whole = match spooled {
        None => RequestBody::boxed(Full::from(piece).map_err(|never| match never {})),
        Some(mut on_disk) => {
            on_disk.append(&piece).await?;
            on_disk.file.flush().await.map_err(unwritten)?;
            on_disk.file.rewind().await.map_err(unwritten)?;
            RequestBody::boxed(on_disk)
        }
    };
    headers.remove(header::TRAILER);
    headers.insert(header::CONTENT_LENGTH, whole.size_hint().lower().into());
    Ok(whole)
}

impl Spooled {
    async fn begin(spool: &Arc<Spool>, route: &Route) -> Result<Self, OwnResponse> {
        Ok(Self {
            file: spool.create().await.map_err(unwritten)?,
            bytes_left: 0,
            space: spool.space(&route.origin.namespace),
        })
    }

    async fn append(&mut self, piece: &[u8]) -> Result<(), OwnResponse> {
        self.bytes_left += piece.len() as u64;
        if self.bytes_left > spool::BYTES_MAX / 2 {
            let why = "a body of unknown length may have 1 GiB: send Content-Length, or annotate the Ingress with proxy-request-buffering: off";
            return Err(OwnResponse::error(StatusCode::PAYLOAD_TOO_LARGE, why));
        }
        if !self.space.grow(piece.len() as u64) {
            let why = "other bodies of unknown length fill the proxy's buffer: try again, or send Content-Length";
            return Err(OwnResponse::error(StatusCode::SERVICE_UNAVAILABLE, why));
        }
        self.file.write_all(piece).await.map_err(unwritten)
    }
}

impl hyper::body::Body for Spooled {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let mut piece = [0; PIECE_BYTES];
        let mut piece = ReadBuf::new(&mut piece);
        ready!(Pin::new(&mut self.file).poll_read(cx, &mut piece)).map_err(BodyError::Disk)?;
        let data = Bytes::copy_from_slice(piece.filled());
        self.bytes_left -= data.len() as u64;
        Poll::Ready((!data.is_empty()).then(|| Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.bytes_left == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.bytes_left)
    }
}

fn unwritten(error: io::Error) -> OwnResponse {
    OwnResponse::internal(&format!(
        "cannot keep the request's body on the node's disk: {error}"
    ))
}
