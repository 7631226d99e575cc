use std::{
    convert::Infallible,
    future::{pending, poll_fn},
    iter,
};

use bytes::{Buf as _, Bytes};
use futures::{FutureExt as _, stream};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, Empty, Full, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http2::Builder,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncWriteExt as _, duplex},
    sync::mpsc,
    task::{LocalSet, spawn_local},
};

use super::{Inboxes, Pace, Tap, pace::QUEUED_MAX};
use crate::{body::BodyError, shedding::MemoryLimit, spawn::Spawn};

/// The preface, empty settings, and the head of `POST /` on stream 1.
const START: &[u8] =
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x03\x01\x04\0\0\0\x01\x83\x86\x84";
/// One byte of its body.
const DATA: &[u8] = b"\0\0\x01\0\0\0\0\0\x01x";

/// Whether a request goes on, if `unread` of its 200 frames are unread and the proxy's limit is `kib`.
async fn goes_on(unread: usize, kib: u64) -> bool {
    let (mut client, server) = duplex(1 << 16);
    client.write_all(START).await.unwrap();
    client.write_all(&DATA.repeat(200)).await.unwrap();
    let inboxes = Inboxes::default();
    let inbox = inboxes.add();
    let stream = TokioIo::new(Tap::of_client(server, &inbox));
    let (sender, mut bodies) = mpsc::unbounded_channel();
    let service = service_fn(move |request: Request<Incoming>| {
        assert!(sender.send(inbox.receive(request.into_body())).is_ok());
        pending::<Result<Response<Empty<Bytes>>, Infallible>>()
    });
    let serving = spawn_local(Builder::new(Spawn).serve_connection(stream, service));
    let body = bodies.recv().await.unwrap();
    let next = || poll_fn(|cx| body.poll_frame(cx, BodyError::Client));
    for _ in unread..200 {
        next().await.unwrap().unwrap();
    }

    inboxes.shed(&MemoryLimit { kib, workers: 1 });
    client.write_all(DATA).await.unwrap();
    let goes_on = next().await.unwrap().is_ok();
    if !goes_on {
        assert!(serving.await.unwrap().is_err());
    }
    goes_on
}

#[tokio::test]
async fn unread_frames_end_a_connection_if_memory_is_short() {
    for (unread, kib, expected) in [(100, 1024, false), (0, 1024, true), (100, u64::MAX, true)] {
        let found = LocalSet::new().run_until(goes_on(unread, kib)).await;
        assert_eq!(found, expected, "{unread} frames, {kib} KiB");
    }
}

#[test]
fn small_frame_waits_until_an_earlier_one_is_written() {
    let frames = stream::repeat_with(|| Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"x"))));
    let mut body = Pace::default().wrap(StreamBody::new(frames));
    let mut next = || body.frame().now_or_never().flatten();
    let mut queued = Vec::from_iter(iter::from_fn(&mut next).take(2 * QUEUED_MAX));
    assert_eq!(queued.len(), 1 + QUEUED_MAX);
    queued.clear();
    let frame = next().unwrap().unwrap();
    assert_eq!(frame.data_ref().unwrap().chunk(), b"x");
}

#[test]
fn short_response_is_counted_without_a_copy() {
    let (pace, data) = (Pace::default(), Bytes::from_static(b"hello"));
    let mut body = pace.clone().wrap(Full::new(data.clone()));
    let frame = body.frame().now_or_never().flatten().unwrap().unwrap();
    assert_eq!(frame.data_ref().unwrap().chunk().as_ptr(), data.as_ptr());
    assert_eq!(pace.unsent_kib(), 16);
}

#[test]
fn response_counts_until_it_is_written() {
    let pace = Pace::default();
    let mut head = HeaderMap::new();
    head.insert("a", "x".repeat(10 << 10).parse().unwrap());
    pace.count_fields(&mut head);
    let mut body = pace
        .clone()
        .wrap(Full::new(Bytes::from(vec![0; 200 << 10])));
    let frame = body.frame().now_or_never();
    drop(body);
    assert_eq!(pace.unsent_kib(), 210);
    drop((head, frame));
    assert_eq!(pace.unsent_kib(), 0);
}
