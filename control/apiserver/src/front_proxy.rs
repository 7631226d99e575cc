//! Forwards requests to the leader, and identifies the user of a forwarded request.
//!
//! Agents connect only to the leader, so a follower cannot serve a request that needs a node. It
//! forwards the request as Kubernetes' front proxies do: with its own certificate, naming the user
//! in `X-Remote-User` and `X-Remote-Group`. Bodies are streamed in both directions. After an upgrade
//! (WebSocket, SPDY) the follower copies bytes without interpreting them.
//!
//! Each request has its own connection, so a stalled client delays no other.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use fairlead_access::User;
use fairlead_api::status::Status;
use fairlead_outbound::FrontProxy;
use fairlead_pki::CONTROL_SERVER_NAME;
use fairlead_store::Member;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::{sync::Notify, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    forwarding::{announce_body, body_to_pass_on, identity, named_user, pass_back, take_upgrade},
    response::{Body, Response},
};

/// The user whose certificate may name other users. The cluster's authority signs it only for members, and it has no
/// rights of its own.
pub const FRONT_PROXY_USER: &str = "system:fairlead:front-proxy";

/// The request headers that are forwarded. The leader trusts this member's headers, so a client must
/// not be able to add any other.
const FORWARDED: [HeaderName; 10] = [
    header::ACCEPT,
    header::ACCEPT_ENCODING,
    header::CONTENT_ENCODING,
    header::CONTENT_TYPE,
    header::SEC_WEBSOCKET_EXTENSIONS,
    header::SEC_WEBSOCKET_KEY,
    header::SEC_WEBSOCKET_PROTOCOL,
    header::SEC_WEBSOCKET_VERSION,
    header::USER_AGENT,
    // Kubernetes' subprotocols over SPDY.
    HeaderName::from_static("x-stream-protocol-version"),
];

/// How long the leader may take to begin its response, counted from the latest piece of the request.
const RESPONSE_WAIT: Duration = Duration::from_secs(30);

/// While the leader is unreachable, every forwarded request fails. This is the least time between two warnings.
const WARNING_PAUSE: Duration = Duration::from_secs(30);
static WARNINGS: Mutex<Warnings> = Mutex::new(Warnings::NONE);

/// The last warning about the leader, and the failures since.
struct Warnings {
    last: Option<Instant>,
    failures: u64,
}

impl Warnings {
    const NONE: Self = Self {
        last: None,
        failures: 0,
    };

    /// Counts a failure. If a warning is due, returns the number of failures that it stands for.
    fn count(&mut self, now: Instant) -> Option<u64> {
        self.failures += 1;
        if self.last.is_some_and(|last| now < last + WARNING_PAUSE) {
            return None;
        }
        self.last = Some(now);
        Some(std::mem::take(&mut self.failures))
    }
}

/// Why the leader did not answer.
#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error("its endpoint {endpoint} does not tell where it serves the API")]
    Endpoint { endpoint: String },
    #[error("cannot reach it at {address}: {source}")]
    Dial {
        address: SocketAddr,
        source: io::Error,
    },
    #[error("the connection to {address} broke before it responded: {source}")]
    Broken {
        address: SocketAddr,
        source: hyper::Error,
    },
    #[error("it did not respond at {address} within {RESPONSE_WAIT:?}")]
    Silent { address: SocketAddr },
    #[error("it switched protocols, but the client asked for no upgrade")]
    UnrequestedUpgrade,
}

/// Who sent a request, and how it came here.
pub(crate) struct Sender {
    pub(crate) user: Arc<User>,
    /// Whether another member forwarded it. It is then not forwarded again, or two members that take each other for
    /// the leader would loop.
    pub(crate) passed_on: bool,
}

impl Sender {
    /// A user whose request no member has forwarded.
    pub(crate) fn direct(user: Arc<User>) -> Self {
        Self {
            user,
            passed_on: false,
        }
    }

    /// Reads the user on whose behalf a peer sends. Only a front proxy's headers count; those of other peers are
    /// ignored.
    pub(crate) fn of(peer: Arc<User>, headers: &HeaderMap) -> Self {
        let named = (peer.name == FRONT_PROXY_USER).then(|| named_user(headers));
        match named.flatten() {
            Some(user) => Self {
                user: Arc::new(user),
                passed_on: true,
            },
            None => Self {
                user: peer,
                passed_on: false,
            },
        }
    }
}

/// Forwards `request` in the name of `user`. The response, or the upgraded connection, lasts until
/// the client or the leader ends it, or until `stopping`.
pub(crate) async fn forward(
    front_proxy: &FrontProxy,
    leader: &Member,
    leader_name: &str,
    user: &User,
    mut request: Request<Incoming>,
    stopping: CancellationToken,
) -> Result<Response, Status> {
    let upgrade = take_upgrade(&mut request);
    let request = for_leader(request, user, upgrade.is_some())?;
    let unreachable = |error: PassError| {
        let due = WARNINGS
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .count(Instant::now());
        if let Some(failures) = due {
            tracing::warn!(leader = %leader_name, %error, failures, "cannot pass a request on to the leader");
        }
        Status::unavailable(format!(
            "cannot ask the leader, member {leader_name}: {error}"
        ))
    };
    let response = exchange(front_proxy, leader, request)
        .await
        .map_err(unreachable)?;
    pass_back(response, upgrade, stopping).ok_or_else(|| unreachable(PassError::UnrequestedUpgrade))
}

/// Gets `uri` from the leader in the name of `user`, for this member's own use. `None` unless the response is whole and
/// a success.
pub(crate) async fn get(
    front_proxy: &FrontProxy,
    leader: &Member,
    user: &User,
    uri: Uri,
) -> Option<Bytes> {
    let mut request = Request::new(Body::default());
    *request.uri_mut() = uri;
    *request.headers_mut() = identity(user).ok()?;
    let host = HeaderValue::from_static(CONTROL_SERVER_NAME);
    request.headers_mut().insert(header::HOST, host);
    let response = exchange(front_proxy, leader, request).await.ok()?;
    let is_success = response.status().is_success();
    let body = timeout(RESPONSE_WAIT, response.into_body().collect()).await;
    is_success.then_some(body.ok()?.ok()?.to_bytes())
}

async fn exchange(
    front_proxy: &FrontProxy,
    leader: &Member,
    request: Request<Body>,
) -> Result<http::Response<Incoming>, PassError> {
    let address = (front_proxy.api_address)(leader).ok_or_else(|| PassError::Endpoint {
        endpoint: leader.endpoint.clone(),
    })?;
    let stream = front_proxy
        .dial(address)
        .await
        .map_err(|source| PassError::Dial { address, source })?;
    let progress = Arc::new(Notify::new());
    let request = request.map(|body| {
        let progress = Arc::clone(&progress);
        body.map_frame(move |frame| {
            progress.notify_one();
            frame
        })
    });
    let answered = fairlead_http::send(stream, request);
    let silence = async { while timeout(RESPONSE_WAIT, progress.notified()).await.is_ok() {} };
    tokio::select! {
        response = answered => response.map_err(|source| PassError::Broken { address, source }),
        () = silence => Err(PassError::Silent { address }),
    }
}

/// Builds the HTTP/1.1 request for the leader from a client's request of any HTTP version.
fn for_leader(
    request: Request<Incoming>,
    user: &User,
    is_upgrade: bool,
) -> Result<Request<Body>, Status> {
    let (mut parts, body) = request.into_parts();
    let mut headers = identity(user)?;
    headers.insert(header::HOST, HeaderValue::from_static(CONTROL_SERVER_NAME));
    for (name, value) in &parts.headers {
        if FORWARDED.contains(name) || (is_upgrade && name == header::UPGRADE) {
            headers.append(name, value.clone());
        }
    }
    if is_upgrade {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    }
    announce_body(&mut headers, &body);
    let target = parts.uri.path_and_query().cloned();
    let mut request = Request::new(body_to_pass_on(&mut parts, body));
    *request.method_mut() = parts.method;
    *request.uri_mut() = target.map(Uri::from).unwrap_or_default();
    *request.headers_mut() = headers;
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_within_the_pause_share_one_warning() {
        let (mut warnings, start) = (Warnings::NONE, Instant::now());
        let due =
            [0, 1, 29, 30, 31].map(|second| warnings.count(start + Duration::from_secs(second)));
        assert_eq!(due, [Some(1), None, None, Some(3), None]);
    }
}
