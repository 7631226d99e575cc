//! Sends a request to an endpoint of an upstream: balancing, retries and time-outs.

mod answer;
mod attempt;
mod clock;
mod endpoint;
mod http1;
mod http2;
mod pool;
mod retries;
mod upload;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use fairlead_proto_proxy::{Retry, Timeouts};
use http::{Response, StatusCode, request::Parts};
use tokio::{
    io::AsyncWriteExt,
    time::{Instant, sleep, timeout},
};

pub(crate) use self::{
    answer::Answer,
    endpoint::{Endpoint, Upstream},
    pool::Pool,
};
use self::{
    attempt::Attempt,
    endpoint::Lease,
    retries::{Miss, Next, Retries},
    upload::Source,
};
use crate::{
    body::Body,
    client::Client,
    proxy_protocol,
    state::{State, millis},
    stream::Stream,
    tunnel,
};

/// Where and how to send a request.
#[derive(Clone, Copy, Default)]
pub(crate) struct Forward<'a> {
    /// The upstream's key. Each attempt looks it up in the newest state.
    pub(crate) upstream: &'a str,
    /// The state that the request was routed by. It has the upstream even if a change of the route has since removed it.
    pub(crate) routed_by: Option<&'a State>,
    pub(crate) timeouts: Timeouts,
    pub(crate) retry: Option<&'a Retry>,
    /// Whether to use HTTP/2 even if the upstream does not ask for it.
    pub(crate) is_grpc: bool,
    /// The `Endpoint::token` of the endpoint to use while it is there and not ejected.
    pub(crate) preferred: Option<u64>,
}

/// The result of the last attempt.
pub(crate) struct Outcome {
    /// An answer has no hop-by-hop headers, except the `Connection` and `Upgrade` of a 101.
    pub(crate) answer: Result<Response<Body>, Failure>,
    pub(crate) endpoint: Option<Arc<Endpoint>>,
    pub(crate) attempts: u32,
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("the backend is unknown or unusable")]
    Unknown,
    #[error("the backend has no endpoint")]
    NoEndpoint,
    #[error("cannot connect to the endpoint")]
    Connect,
    #[error("the TLS handshake with the endpoint failed")]
    Tls,
    #[error("the endpoint gave no valid answer")]
    Broken,
    #[error("the endpoint did not answer in time")]
    TimedOut,
    #[error("the request's body is too large")]
    TooLarge,
    #[error("the request is malformed or its body broke off")]
    BadRequest,
    #[error("the request's body did not arrive in time")]
    SlowClient,
}

/// An endpoint's end of a WebSocket or of another stream.
pub(crate) struct Tunnel {
    stream: Stream,
    idle: Duration,
    _lease: Lease,
}

impl Forward<'_> {
    fn find(&self, client: &Client) -> Option<Arc<Upstream>> {
        let earlier = || self.routed_by?.upstreams.get(self.upstream).cloned();
        find(client, self.upstream).or_else(earlier)
    }
}

impl Failure {
    /// The status for the client.
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::Unknown => StatusCode::INTERNAL_SERVER_ERROR,
            Self::NoEndpoint => StatusCode::SERVICE_UNAVAILABLE,
            Self::Connect | Self::Tls | Self::Broken => StatusCode::BAD_GATEWAY,
            Self::TimedOut => StatusCode::GATEWAY_TIMEOUT,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::BadRequest => StatusCode::BAD_REQUEST,
            Self::SlowClient => StatusCode::REQUEST_TIMEOUT,
        }
    }
}

impl Tunnel {
    /// Returns when both ends are done, or have been silent for the route's idle time.
    pub(crate) async fn join(mut self, client: &mut Stream) {
        tunnel::join(client, &mut self.stream, self.idle).await;
    }
}

/// Sends a request, of whose URI only the path and the query count. Its `Host` header names the host.
///
/// A request with an `Upgrade` header that gets 101 becomes a tunnel once that answer has reached the client.
pub(crate) async fn send(
    client: &Client,
    forward: Forward<'_>,
    head: &Parts,
    body: Body,
) -> Outcome {
    let source = Source::new(body);
    let mut retries = Retries::new(forward.retry, &head.method, source.is_empty());
    let end = millis(forward.timeouts.request_ms).map(|time| Instant::now() + time);
    let mut tried = Vec::new();
    let mut outcome = Outcome {
        answer: Err(Failure::NoEndpoint),
        endpoint: None,
        attempts: 0,
    };
    loop {
        let Some(upstream) = forward.find(client) else {
            outcome.answer = Err(Failure::Unknown);
            return outcome;
        };
        let untried = upstream.choose(forward.preferred, &tried);
        let again = || forward.retry.and_then(|_| upstream.choose(None, &[]));
        let Some(endpoint) = untried.or_else(again) else {
            return outcome;
        };
        // An answer that is not passed on gives its connection back before the next attempt.
        outcome.answer = Err(Failure::NoEndpoint);
        outcome.endpoint = Some(Arc::clone(endpoint));
        outcome.attempts += 1;
        let attempt = Attempt {
            client,
            key: forward.upstream,
            upstream: &upstream,
            endpoint,
            limits: upstream.limits(forward.timeouts, end),
            wants_http2: forward.is_grpc || upstream.is_http2,
            pooled_idle_max: retries.pooled_idle_max(),
        };
        let result = attempt.run(head, &source).await;
        endpoint.count(result.as_ref().err().copied());
        let status = result.as_ref().map(Response::status).map_err(|miss| *miss);
        outcome.answer = result.map_err(Miss::failure);
        let pause = match retries.after(status) {
            Next::Stop => return outcome,
            Next::Repeat => Duration::ZERO,
            Next::Another(pause) => {
                tried.push(endpoint.id);
                pause
            }
        };
        if !source.is_repeatable() {
            return outcome;
        }
        if end.is_some_and(|end| Instant::now() + pause >= end) {
            outcome.answer = Err(Failure::TimedOut);
            return outcome;
        }
        if !pause.is_zero() {
            Box::pin(sleep(pause)).await;
        }
    }
}

/// Connects to an endpoint, for a stream that is not HTTP. The client had connected to `destination`.
pub(crate) async fn open(
    client: &Client,
    forward: Forward<'_>,
    destination: SocketAddr,
) -> Result<Tunnel, Failure> {
    let (mut tried, mut failure) = (Vec::new(), Failure::NoEndpoint);
    while tried.len() < retries::ENDPOINTS_MAX as usize {
        let upstream = forward.find(client).ok_or(Failure::Unknown)?;
        let limits = upstream.limits(forward.timeouts, None);
        let endpoint = upstream.choose(None, &tried).ok_or(failure)?;
        let lease = Lease::new(endpoint);
        let connecting = async {
            let (mut stream, address) = upstream.dial(&client.worker, endpoint).await?;
            if upstream.sends_proxy_protocol {
                let header = proxy_protocol::header(client.peer, destination);
                (stream.write_all(&header).await).or(Err(Failure::Connect))?;
            }
            upstream.secure(&client.worker, stream, address, None).await
        };
        let connected = timeout(limits.connect, connecting).await;
        let connected = connected.unwrap_or(Err(Failure::Connect));
        endpoint.count(connected.as_ref().err().copied().map(Miss::Unsent));
        match connected {
            Ok(stream) if is_listed(client, forward.upstream, endpoint) => {
                return Ok(Tunnel {
                    stream,
                    idle: limits.idle_after_head,
                    _lease: lease,
                });
            }
            Ok(_) => {}
            Err(cause) => failure = cause,
        }
        tried.push(endpoint.id);
    }
    Err(failure)
}

/// A removed listener's last requests still reach the upstreams that were removed with it.
fn find(client: &Client, key: &str) -> Option<Arc<Upstream>> {
    let newest = client.worker.state().upstreams.get(key).cloned();
    newest.or_else(|| client.port.last_state()?.upstreams.get(key).cloned())
}

/// An update may have removed `endpoint` while the proxy connected to it. If it removed the whole upstream, the request
/// has nowhere else to go.
fn is_listed(client: &Client, key: &str, endpoint: &Endpoint) -> bool {
    !endpoint.is_removed() || find(client, key).is_none_or(|upstream| upstream.has(endpoint))
}
