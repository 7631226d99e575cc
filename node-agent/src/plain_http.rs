//! Answers one request on each connection, without TLS: for health-check ports and a standalone balancer's metrics.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::TcpListener,
    sync::Semaphore,
    task::JoinSet,
    time::{sleep, timeout},
};

/// After a connection could not be accepted.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a client may take for its request.
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// How long it may take in all. Otherwise clients that read nothing could hold every place.
const CONNECTION_MAX: Duration = Duration::from_secs(30);
/// Clients of one port at the same time; more wait.
const CLIENTS_MAX: usize = 64;

/// Never returns. Dropping the future closes the port and its connections.
pub(crate) async fn serve<A, F>(listener: TcpListener, answer: A)
where
    A: Fn(Request<Incoming>) -> F + Clone + Send + 'static,
    F: Future<Output = Response<Full<Bytes>>> + Send + 'static,
{
    let clients = Arc::new(Semaphore::new(CLIENTS_MAX));
    let mut connections = JoinSet::new();
    while let Ok(permit) = Arc::clone(&clients).acquire_owned().await {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                let at = listener.local_addr().ok();
                tracing::warn!(?at, %error, "cannot accept a connection");
                sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        let answer = answer.clone();
        let service = service_fn(move |request| {
            let response = answer(request);
            async move { Ok::<_, Infallible>(response.await) }
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_MAX)
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service);
        connections.spawn(async move {
            // A client that went away is its own affair.
            let _ended = timeout(CONNECTION_MAX, connection).await;
            drop(permit);
        });
        while connections.try_join_next().is_some() {}
    }
}
