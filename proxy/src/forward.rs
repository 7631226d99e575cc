//! Sends a request to an endpoint of an upstream, and to further ones if that fails.

mod attempt;
mod retries;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use fairlead_proto_proxy::{Retry, Timeouts};
use http::{Response, request::Parts};
use tokio::{
    io::AsyncWriteExt,
    time::{Instant, sleep, timeout},
};

use self::{
    attempt::Attempt,
    retries::{Next, Retries},
};
use crate::{
    client::Client,
    limits::millis,
    proxy_protocol,
    request_body::RequestBody,
    response_body::ResponseBody,
    state::State,
    upstream::{Endpoint, Failure, Lease, Miss, Source, Tunnel, Upstream},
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
    /// A response has no hop-by-hop headers, except the `Connection` and `Upgrade` of a 101.
    pub(crate) response: Result<Response<ResponseBody>, Failure>,
    pub(crate) endpoint: Option<Arc<Endpoint>>,
    pub(crate) attempts: u32,
}

impl<'a> Forward<'a> {
    /// Turns to the upstream `spare` if its own has no endpoints, and prefers the endpoint for `hash`.
    /// Returns whether the request goes to `spare`.
    pub(crate) fn steer(
        &mut self,
        client: &Client,
        spare: Option<&'a str>,
        hash: Option<u64>,
    ) -> bool {
        let spare = spare.filter(|_| self.find(client).is_some_and(|own| own.is_empty()));
        self.upstream = spare.unwrap_or(self.upstream);
        if let Some(hash) = hash {
            self.preferred = self.find(client).and_then(|own| own.token_for(hash));
        }
        spare.is_some()
    }

    fn find(&self, client: &Client) -> Option<Arc<Upstream>> {
        let earlier = || self.routed_by?.upstreams.get(self.upstream).cloned();
        find(client, self.upstream).or_else(earlier)
    }
}

/// Sends a request, of whose URI only the path and the query count. Its `Host` header names the host.
///
/// A request with an `Upgrade` header that gets 101 becomes a tunnel once that response has reached the client.
pub(crate) async fn send(
    client: &Client,
    forward: Forward<'_>,
    head: &Parts,
    body: RequestBody,
) -> Outcome {
    let source = Source::new(body);
    let mut retries = Retries::new(forward.retry, &head.method, source.is_empty());
    let end = millis(forward.timeouts.request_ms).map(|time| Instant::now() + time);
    let mut tried = Vec::new();
    let mut outcome = Outcome {
        response: Err(Failure::NoEndpoint),
        endpoint: None,
        attempts: 0,
    };
    loop {
        let Some(upstream) = forward.find(client) else {
            outcome.response = Err(Failure::Unknown);
            return outcome;
        };
        let untried = upstream.choose(forward.preferred, &tried);
        let again = || forward.retry.and_then(|_| upstream.choose(None, &[]));
        let Some(endpoint) = untried.or_else(again) else {
            return outcome;
        };
        // A response that is not passed on gives its connection back before the next attempt.
        outcome.response = Err(Failure::NoEndpoint);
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
        outcome.response = result.map_err(Miss::failure);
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
            outcome.response = Err(Failure::TimedOut);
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
            let (mut stream, address) = upstream
                .dial(&client.worker.common.dialer, endpoint)
                .await?;
            if upstream.sends_proxy_protocol {
                let header = proxy_protocol::header(client.peer, destination);
                (stream.write_all(&header).await).or(Err(Failure::Connect))?;
            }
            let state = client.worker.state();
            upstream.secure(&state.keys, stream, address, None).await
        };
        let connected = timeout(limits.connect, connecting).await;
        let connected = connected.unwrap_or(Err(Failure::Connect));
        endpoint.count(connected.as_ref().err().copied().map(Miss::Unsent));
        match connected {
            Ok(stream) if is_listed(client, forward.upstream, endpoint) => {
                return Ok(Tunnel::new(stream, limits.idle_after_head, lease));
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
