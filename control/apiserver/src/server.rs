//! Accepts connections: TLS, the peer's identity, HTTP/1.1 or HTTP/2, and a graceful shutdown.

mod farewell;

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc, time::Duration};

use fairlead_access::{Authorizer, User};
use fairlead_admission::Chain;
use fairlead_aggregator::Aggregator;
use fairlead_credentials::{Connection, Gate, Holder, nodes};
use fairlead_fairness::Fairness;
use fairlead_store::Store;
use fairlead_writer::Writer;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use hyper::{
    body::{Body as _, Incoming},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::farewell::{Farewell, LINGER};
use crate::{
    Agents, Config,
    aggregation::Aggregation,
    api::Api,
    authenticator::Authenticator,
    budget::Budget,
    connections::{ConnectionState, Connections},
    discovery::Discovery,
    fairness::decoding,
    forwarding, live,
    live_seats::Seats,
    metrics::{Metrics, state::StatePages},
    open_requests::{OpenRequests, SMALL_BYTES_MAX},
    paths::LINK_PATH,
    router, whole_body,
};

/// A client that sends no head of a request by then is cut off.
const HEADER_WAIT: Duration = Duration::from_secs(90);
/// How often a silent HTTP/2 connection is probed.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// How long requests may take to end after the shutdown began.
const DRAIN_WAIT: Duration = Duration::from_secs(10);
/// Requests one HTTP/2 connection may have open; a controller has a watch for every resource.
const STREAMS_MAX: u32 = 1_000;
/// The pause after a failed accept, which most likely ran out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A listener's backlog is no longer than this.
const QUEUED_MAX: usize = 4096;

/// Why the server could not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A listener cannot be used.
    #[error("cannot accept connections on {address}")]
    Listen {
        /// Where it listens, as far as that is known.
        address: String,
        /// Why.
        #[source]
        source: io::Error,
    },
}

/// Serves the API until `shutdown` completes, then lets requests end.
///
/// # Errors
/// When a listener cannot be used; later failures concern one connection and are logged.
pub fn serve(
    config: Config,
    store: Store,
    nodes: Arc<dyn Agents>,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(run(config, store, nodes, shutdown))
}

async fn run(
    config: Config,
    store: Store,
    nodes: Arc<dyn Agents>,
    shutdown: BoxFuture<'static, ()>,
) -> Result<(), Error> {
    let stopping = CancellationToken::new();
    let writer = Writer::new(store.clone(), config.registry.rules());
    let aggregator = Arc::new(Aggregator::new(writer, config.outbound.clone()));
    let api = Arc::new(Api {
        authorizer: Arc::new(Authorizer::new(store.clone())),
        admission: Chain::new(
            store.clone(),
            config.registry.clone(),
            config.outbound.clone(),
        ),
        authenticator: Arc::new(Authenticator::new(
            store.clone(),
            config.outbound.clone(),
            config.oidc,
        )),
        aggregation: Aggregation::new(Arc::clone(&aggregator)),
        fairness: Fairness::new(store.clone()),
        bodies: Budget::new(whole_body::LIMITS),
        decoded: Budget::new(decoding::LIMITS),
        connections: Connections::new(config.connections_max, store.clone()),
        open: OpenRequests::default(),
        passed_on: Budget::new(forwarding::LIMITS),
        buffers: Budget::new(forwarding::BUFFERS),
        live_lists: Budget::new(live::LIMITS),
        live_seats: Seats::default(),
        metrics: Metrics::default(),
        write_metrics: config.write_metrics,
        state_pages: config
            .informer
            .map(|informer| StatePages::new(informer, config.metric_labels)),
        audit: config.audit.map(Arc::new),
        version_gate: config.version_gate,
        trust: config.trust,
        join: config.join,
        findings: config.findings,
        refusals: config.refusals,
        forecaster: config.forecaster,
        store,
        nodes,
        service_cidr: config.service_cidr,
        kind_in_list_items: config.kind_in_list_items,
        discovery: Discovery::new(config.version, config.registry.clone()),
        registry: config.registry,
        outbound: config.outbound,
        stopping: stopping.clone(),
    });

    let (tasks, connections) = (TaskTracker::new(), TaskTracker::new());
    let draining = stopping.child_token();
    let (registry, store) = (api.registry.clone(), api.store.clone());
    let following = async move { registry.follow(&store).await };
    tasks.spawn(stopping.clone().run_until_cancelled_owned(following));
    for listener in config.listeners {
        let (listener, address) = adopt(listener)?;
        tracing::info!(%address, "serving the API");
        let endpoint = Endpoint {
            api: Arc::clone(&api),
            gate: config.gate.clone(),
            tasks: connections.clone(),
            draining: draining.clone(),
        };
        connections.spawn(endpoint.accept(listener));
    }
    tasks.spawn(stopping.clone().run_until_cancelled_owned(aggregator.run()));

    shutdown.await;
    draining.cancel();
    connections.close();
    // Watches end only now. Their clients have learned by then to resume on another connection.
    let _some_last = timeout(LINGER, connections.wait()).await;
    stopping.cancel();
    tasks.close();
    let ended = futures::future::join(connections.wait(), tasks.wait());
    if timeout(DRAIN_WAIT, ended).await.is_err() {
        tracing::warn!("requests were cut off: they did not end in {DRAIN_WAIT:?}");
    }
    Ok(())
}

fn adopt(listener: std::net::TcpListener) -> Result<(TcpListener, SocketAddr), Error> {
    let shown = listener.local_addr().map(|address| address.to_string());
    let adopted = || -> io::Result<_> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let address = listener.local_addr()?;
        Ok((listener, address))
    };
    adopted().map_err(|source| Error::Listen {
        address: shown.unwrap_or_else(|_| "an unknown address".to_owned()),
        source,
    })
}

fn is_revoked(holder: &Holder, store: &Store) -> bool {
    let node = holder.node();
    node.is_some_and(|node| nodes::check(&store.snapshot(), node, &holder.certificate).is_err())
}

/// What every connection is given.
#[derive(Clone)]
struct Endpoint {
    api: Arc<Api>,
    gate: Gate,
    tasks: TaskTracker,
    /// Cancelled when the shutdown begins.
    draining: CancellationToken,
}

impl Endpoint {
    async fn accept(self, listener: TcpListener) {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = self.draining.cancelled() => return self.accept_queued(listener),
            };
            match accepted {
                Ok((stream, peer)) => self.begin(stream, peer),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Serves the connections that the kernel has accepted already. Closing the listener would reset them.
    fn accept_queued(&self, listener: TcpListener) {
        let Ok(listener) = listener.into_std() else {
            return;
        };
        for (stream, peer) in std::iter::from_fn(|| listener.accept().ok()).take(QUEUED_MAX) {
            let adopted = stream.set_nonblocking(true);
            if let Ok(stream) = adopted.and_then(|()| TcpStream::from_std(stream)) {
                self.begin(stream, peer);
            }
        }
    }

    fn begin(&self, stream: TcpStream, peer: SocketAddr) {
        let handshake = self.gate.accept(stream);
        self.tasks.spawn(self.clone().converse(handshake, peer));
    }

    async fn converse(
        self,
        handshake: BoxFuture<'static, io::Result<Connection>>,
        peer: SocketAddr,
    ) {
        let stopping = self.api.stopping.clone();
        let stream = match stopping.run_until_cancelled(handshake).await {
            Some(Ok(stream)) => stream,
            Some(Err(error)) => {
                tracing::debug!(%peer, %error, "the TLS handshake failed");
                return;
            }
            None => return,
        };
        let inbox = stream.inbox().clone();
        let holder = stream.caller().holder().cloned();
        let identity = holder.as_ref().map(|holder| {
            let identity = holder.identity.clone();
            Arc::new(User::new(identity.user, identity.groups))
        });

        let connection_state = ConnectionState::default();
        if let Some(user) = &identity {
            let _its_requests_get_the_refusal = self.api.connections.admit(&connection_state, user);
        }
        let to_prove = connection_state.clone();
        // A client behind a balancer, such as the Service `kubernetes`, finds another member only on a new connection.
        let mut cut_off = self.api.store.cut_off();
        let (api, draining) = (Arc::clone(&self.api), self.draining);
        let farewell = Arc::new(Farewell::default());
        let of_requests = Arc::clone(&farewell);
        let closing = async move {
            let is_cut_off =
                async { while cut_off.changed().await.is_ok() && !*cut_off.borrow() {} };
            draining.run_until_cancelled(is_cut_off).await;
            farewell.begin().await;
        };
        let service = service_fn(move |mut request: http::Request<Incoming>| {
            let (farewell, version) = (Arc::clone(&of_requests), request.version());
            farewell.see(version);
            to_prove.attach(request.extensions_mut());
            let is_revoked = holder.as_ref().is_some_and(|it| is_revoked(it, &api.store));
            let identity = identity.clone().filter(|_| !is_revoked);
            // Only a link needs more of the certificate than its user, and an extension costs an allocation.
            if request.uri().path() == LINK_PATH
                && let Some(holder) = &holder
            {
                request.extensions_mut().insert(Arc::clone(holder));
            }
            if version == http::Version::HTTP_2 && !request.body().is_end_stream() {
                request.extensions_mut().insert(inbox.clone());
            }
            let responding = router::respond(Arc::clone(&api), identity, peer.ip(), request);
            responding.map(move |mut response| {
                farewell.mark(version, &mut response);
                Ok::<_, Infallible>(response)
            })
        });
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_WAIT);
        builder
            .http2()
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .max_send_buf_size(SMALL_BYTES_MAX)
            .max_concurrent_streams(STREAMS_MAX);
        let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
        tokio::pin!(connection);
        // This polls `closing` only when it is woken. Each poll takes locks that all connections share.
        let mut closing = FuturesUnordered::from_iter([closing]);
        let serving = async {
            tokio::select! {
                ended = connection.as_mut() => ended,
                _ = closing.next() => {
                    connection.as_mut().graceful_shutdown();
                    connection.as_mut().await
                }
            }
        };
        let ended = tokio::select! {
            ended = serving => ended,
            () = self.api.connections.displaced(&connection_state, peer.ip()) => {
                tracing::debug!(%peer, "a connection without credentials had to give way");
                return;
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%peer, error, "the connection ended early");
        }
    }
}
