//! Serves kubelet's read-only pages over TLS, for Prometheus, metrics-server and log shippers.

mod access;
mod cache;
mod route;

use std::{
    convert::Infallible,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use bytes::Bytes;
use fairlead_api::shares::{Permit, Permits};
use fairlead_config::read;
use fairlead_pki::{Clients, Identity, Leaf};
use fairlead_proto_node::Event;
use futures::{
    StreamExt, TryStreamExt,
    future::{BoxFuture, join_all},
    stream,
};
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::{BodyExt, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, rustls::pki_types::CertificateDer};

use self::{
    access::{Access, Refusal},
    route::Route,
};
use crate::{
    config::Layout,
    members::Members,
    node,
    node_logs::{self, Content},
    work::Node,
};

/// Between two attempts to open the port, or to accept a connection.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long a connection may wait for its next request. Scrapers come every minute or sooner.
const IDLE_MAX: Duration = Duration::from_secs(90);
/// The head of a request, with its token.
const HEAD_BYTES_MAX: usize = 32 * 1024;
/// Connections to one address at the same time. A further one displaces a stranger's.
const CLIENTS_MAX: usize = 256;

type Body = UnsyncBoxBody<Bytes, io::Error>;
/// The body for a route, or why there is none.
type Rendering = BoxFuture<'static, Result<Content, String>>;

/// The state that all connections share.
struct Server {
    layout: Layout,
    access: Access,
    render: Box<dyn Fn(Route) -> Rendering + Send + Sync>,
}

/// Serves at each of the node's addresses, unless the port is turned off. Never returns.
pub(crate) async fn serve(node: &Arc<Node>, members: Arc<Members>, layout: Layout) {
    let config = &node.config;
    let members = move || members.api_addresses();
    let source = Arc::clone(node);
    let server = Arc::new(Server {
        access: Access::new(config.node_name.as_str(), Box::new(members), layout.clone()),
        layout,
        render: Box::new(move |route| Box::pin(render(Arc::clone(&source), route))),
    });
    let addresses = config.addresses().filter(|_| config.kubelet_port != 0);
    join_all(addresses.map(async |address| {
        let listener = bind(node, SocketAddr::new(address, config.kubelet_port)).await;
        Arc::clone(&server).accept(listener).await;
    }))
    .await;
    std::future::pending().await
}

async fn render(node: Arc<Node>, route: Route) -> Result<Content, String> {
    let pods = &node.pods;
    Ok(whole(match route {
        Route::Log(request) => return node_logs::read(&node.config.node_logs_dir, request).await,
        Route::Health => "ok".to_owned(),
        Route::Page(request) => node.page(&request).await?,
        Route::Probes => pods.probe_metrics().await,
        Route::Pods => {
            let items = pods.list().await;
            json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items})
                .to_string()
        }
    }))
}

fn whole(text: String) -> Content {
    stream::iter([Ok(text.into())]).boxed()
}

/// Opens the port, and tries again until it is free.
async fn bind(node: &Node, at: SocketAddr) -> TcpListener {
    let mut is_told = false;
    loop {
        match TcpListener::bind(at).await {
            Ok(listener) => return listener,
            Err(error) if !is_told => {
                is_told = true;
                let message = format!(
                    "cannot listen at {at}: {error}; free the port, or set kubelet_port in agent.toml"
                );
                tracing::warn!("{message}");
                let event = Event {
                    r#type: "Warning".to_owned(),
                    reason: "KubeletPortUnavailable".to_owned(),
                    message,
                    ..node::event(&node.config)
                };
                node.tell(|outbox| outbox.put_event(event));
            }
            Err(_) => {}
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// The node's certificate and its authority, as the files have them now: certificates are renewed.
pub(crate) fn credentials(layout: &Layout) -> Result<(Leaf, String), fairlead_config::Error> {
    let leaf = Leaf {
        certificate_pem: read(&layout.certificate())?,
        key_pem: read(&layout.key())?,
    };
    Ok((leaf, read(&layout.authority())?))
}

impl Server {
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let permits = Permits::new(CLIENTS_MAX);
        loop {
            match listener.accept().await {
                Ok((stream, client)) => {
                    let Some(permit) = permits.take(client.ip()).map(Arc::new) else {
                        tracing::debug!(%client, "kubelet's port has its {CLIENTS_MAX} connections");
                        continue;
                    };
                    let conversation = Arc::clone(&self).converse(stream, Arc::clone(&permit));
                    tokio::spawn(async move {
                        if let Some(Err(error)) = permit.hold(conversation).await {
                            tracing::debug!(%client, "a connection to kubelet's port failed: {error:#}");
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept at kubelet's port");
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn converse(
        self: Arc<Self>,
        stream: TcpStream,
        permit: Arc<Permit<IpAddr>>,
    ) -> anyhow::Result<()> {
        let (leaf, authority) = credentials(&self.layout)?;
        let clients = Arc::new(Clients::of_authority(&authority)?);
        let mut tls = fairlead_pki::server_config(&leaf, clients)?;
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let handshake = TlsAcceptor::from(Arc::new(tls)).accept(stream);
        let stream = timeout(HANDSHAKE_MAX, handshake)
            .await
            .context("no handshake")??;
        let chain = stream
            .get_ref()
            .1
            .peer_certificates()
            .unwrap_or_default()
            .to_vec();
        let service = service_fn(move |request: Request<Incoming>| {
            // For each request, because a connection may outlive its certificate, or its authority.
            let (server, peer) = (Arc::clone(&self), self.identify(&chain));
            let (head, permit) = (request.into_parts().0, Arc::clone(&permit));
            async move { Ok::<_, Infallible>(server.handle(peer, &head, &permit).await) }
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_MAX)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        Ok(connection.await?)
    }

    fn identify(&self, chain: &[CertificateDer<'_>]) -> Option<Identity> {
        chain.first()?;
        let authorities = read(&self.layout.authority()).ok()?;
        Clients::of_authority(&authorities).ok()?.identity(chain)
    }

    async fn handle(
        &self,
        peer: Option<Identity>,
        head: &Parts,
        permit: &Permit<IpAddr>,
    ) -> Response<Body> {
        let plain = |code, text: String| respond(code, route::PLAIN, whole(text));
        if let Err(Refusal(code, text)) = self.access.check(peer, head).await {
            // Otherwise strangers could hold all connections.
            let mut refusal = plain(code, text);
            let close = HeaderValue::from_static("close");
            refusal.headers_mut().insert(header::CONNECTION, close);
            return refusal;
        }
        permit.secure();
        match Route::of(&head.uri) {
            Err(text) => plain(StatusCode::NOT_FOUND, text),
            Ok(route) if matches!(head.method, Method::GET | Method::HEAD) => {
                let media = route.media_type();
                match (self.render)(route).await {
                    Ok(content) => respond(StatusCode::OK, media, content),
                    Err(text) => plain(StatusCode::NOT_FOUND, text),
                }
            }
            Ok(_) => plain(
                StatusCode::METHOD_NOT_ALLOWED,
                "these pages are read-only".to_owned(),
            ),
        }
    }
}

fn respond(code: StatusCode, media: &'static str, content: Content) -> Response<Body> {
    let mut response = Response::new(StreamBody::new(content.map_ok(Frame::data)).boxed_unsync());
    *response.status_mut() = code;
    let media = HeaderValue::from_static(media);
    response.headers_mut().insert(header::CONTENT_TYPE, media);
    response
}

#[cfg(test)]
mod tests;
