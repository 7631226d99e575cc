//! A client's connection, from its first byte to the protocol that serves it.

mod batch;
mod capacity;
mod download;
pub(crate) mod framing;
mod held;
mod http1;
mod http2;
mod partial_head;
mod request;
mod session;
mod sessions;
mod wire;

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    net::{IpAddr, SocketAddr, TcpStream},
    pin::{Pin, pin},
    rc::Rc,
    sync::Arc,
    task::Poll,
};

use fairlead_proto_proxy::{Rebuff, SiteMode};
use fairlead_routing::Listener;
use http::StatusCode;
use tokio::{
    io::AsyncWriteExt,
    time::{Instant, timeout},
};

use self::session::{Session, Watch};
pub(crate) use self::sessions::Sessions;
use crate::{
    client::{Client, Tls},
    forward::{self, Forward},
    port::Port,
    proxy_protocol::{self, Proxied, Start},
    rebuffs::Attempt,
    serve::log_refused_handshake,
    stream::{Socket, Stream},
    tls::{self, Hello},
    upstream::Failure,
    worker::Worker,
};

/// Enough of RFC 9113 §3.4's preface to tell it from HTTP/1.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2";

/// A connection's protocol.
enum Protocol {
    Http1,
    Http2,
    /// HTTP without TLS, whose first bytes tell the version.
    Http,
    Stream,
}

/// Rare and short-lived steps are boxed, because each idle connection holds this future.
pub(crate) async fn serve(
    worker: &Rc<Worker>,
    port: &Rc<Port>,
    socket: TcpStream,
    peer: SocketAddr,
    local: SocketAddr,
) {
    let mut client = Client {
        worker: Rc::clone(worker),
        port: Rc::clone(port),
        peer,
        proxied_port: 0,
        tls: None,
        serving: Default::default(),
        upgraded: Cell::new(None),
    };
    let (limits, is_tls, may_be_proxied) = {
        let state = worker.state_of(port);
        let table = &state.table;
        let listener = table.listener(&port.listener);
        if listener.is_some_and(|listener| !table.admits(listener, peer.ip())) {
            return;
        }
        let is_tls = listener.is_some_and(|listener| listener.spec.tls);
        let may_be_proxied =
            table.settings().accepts_proxy_protocol && table.trusted_networks().contains(peer.ip());
        (state.limits, is_tls, may_be_proxied)
    };
    let (mut stream, mut protocol) = (Stream::plain(Socket::accepted(socket)), Protocol::Http);
    if is_tls || may_be_proxied {
        let opening = open(&mut client, stream, is_tls, may_be_proxied);
        match Box::pin(timeout(limits.header_timeout, opening)).await {
            Ok(Some(opened)) => (stream, protocol) = opened,
            Ok(None) | Err(_) => return,
        }
    }
    if let Protocol::Stream = protocol {
        return Box::pin(pass_on(&client, stream, local)).await;
    }
    let session = Session::new(client, limits, stream.socket().backlog());
    let mut watch = Watch::new(&session, stream.socket().backlog());
    let is_http2 = match protocol {
        Protocol::Http => match begins_with_preface(&mut stream, &mut watch).await {
            Some(is_http2) => is_http2,
            None => return,
        },
        protocol => matches!(protocol, Protocol::Http2),
    };
    worker.sessions.add(&session);
    match is_http2 {
        true => {
            let mut serving = Box::pin(http2::serve(&session, &mut watch, stream));
            unless_shed(&session, serving.as_mut()).await;
        }
        false => unless_shed(&session, pin!(http1::serve(&session, &mut watch, stream))).await,
    }
}

fn unless_shed(
    session: &Session,
    mut serving: Pin<&mut impl Future<Output = ()>>,
) -> impl Future<Output = ()> {
    poll_fn(move |cx| match session.is_shed.get() {
        true => Poll::Ready(()),
        false => serving.as_mut().poll(cx),
    })
}

async fn open(
    client: &mut Client,
    mut stream: Stream,
    is_tls: bool,
    may_be_proxied: bool,
) -> Option<(Stream, Protocol)> {
    if may_be_proxied && let Some(proxied) = read_proxy_header(&mut stream).await? {
        (client.peer, client.proxied_port) = proxied;
    }
    match is_tls {
        true => shake_hands(client, stream).await,
        false => Some((stream, Protocol::Http)),
    }
}

/// What the header names, if there is a header. `None` if the connection is unusable.
async fn read_proxy_header(stream: &mut Stream) -> Option<Option<Proxied>> {
    loop {
        stream.read_ahead().await.ok()?;
        match proxy_protocol::parse(stream.ahead()) {
            Start::Incomplete => {}
            Start::Malformed => return None,
            Start::Header(length, source) => {
                stream.skip(length);
                if stream.ahead().is_empty() {
                    stream.socket().acknowledge();
                }
                return Some(source);
            }
        }
    }
}

async fn shake_hands(client: &mut Client, mut stream: Stream) -> Option<(Stream, Protocol)> {
    let hello = Hello::read(&mut stream).await?;
    let (state, message) = (client.worker.state_of(&client.port), hello.message());
    if let Some(config) = state.keys.challenge(&client.port.listener, &message) {
        let mut stream = hello.respond(stream, config).await.ok()?;
        stream.shutdown().await.ok()?;
        return None;
    }
    let listener = state.table.listener(&client.port.listener)?;
    let name = message.server_name().unwrap_or_default();
    let tls = client.tls.insert(Tls {
        server_name: name.trim_end_matches('.').to_ascii_lowercase(),
        certificate: None,
        authority: RefCell::new(None),
    });
    let sites = [&*tls.server_name, ""].map(|name| state.table.site(listener, name).map(|s| &**s));
    let (mode, authority) = match sites[0] {
        Some(site) => (site.spec.mode(), state.keys.authority(site).ok()?.cloned()),
        None if listener.spec.fallback.is_empty() => return None,
        None => (SiteMode::Http, None),
    };
    if mode == SiteMode::Passthrough {
        return Some((stream, Protocol::Stream));
    }
    let (common, address) = (&client.worker.common, client.peer.ip());
    let note = |kind: Rebuff, host: &str, detail: &str| {
        let attempt = Attempt {
            client: address,
            host,
            path: "",
            route: None,
        };
        (common.rebuffs).note(kind, attempt, detail, std::time::Instant::now());
    };
    if (sites.iter().flatten()).all(|it| it.spec.certificates.is_empty()) {
        note(Rebuff::NoCertificate, &tls.server_name, "");
    }
    let config = state.keys.handshake(&message, sites, authority.as_deref());
    drop(state);
    let stream = match hello.respond(stream, config).await {
        Ok(stream) => stream,
        Err(error) => {
            if tls::is_distrust(&error) {
                note(Rebuff::Distrusted, &tls.server_name, "");
            }
            let reason = tls::refusal(&error)?;
            note(Rebuff::ClientCertificate, &tls.server_name, &reason);
            log_refused_handshake(client, &reason);
            return None;
        }
    };
    let (_, connection) = stream.get_ref();
    if let (Some(authority), Some(chain)) = (&authority, connection.peer_certificates()) {
        tls.certificate = authority.describe(chain).map(Box::new);
    }
    tls.authority = RefCell::new(authority.as_ref().map(Arc::downgrade));
    let protocol = match (mode, connection.alpn_protocol()) {
        (SiteMode::Http, Some(tls::H2)) => Protocol::Http2,
        (SiteMode::Http, _) => Protocol::Http1,
        (SiteMode::Stream | SiteMode::Passthrough, _) => Protocol::Stream,
    };
    Some((Stream::tls(stream), protocol))
}

/// `None` if the client leaves or stays silent.
async fn begins_with_preface(stream: &mut Stream, watch: &mut Watch) -> Option<bool> {
    poll_fn(|cx| {
        while stream.ahead().len() < HTTP2_PREFACE.len()
            && HTTP2_PREFACE.starts_with(stream.ahead())
        {
            match stream.poll_read_ahead(cx) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(_)) => return Poll::Ready(None),
                Poll::Pending => {
                    watch.session.note_head(!stream.ahead().is_empty());
                    return watch.poll_expired(cx).map(|()| None);
                }
            }
        }
        Poll::Ready(Some(stream.ahead().starts_with(HTTP2_PREFACE)))
    })
    .await
}

/// Serves a site that is not HTTP. The route counts the connection as one request.
async fn pass_on(client: &Client, mut stream: Stream, local: SocketAddr) {
    let began = Instant::now();
    let found = client.tls.as_ref().and_then(|tls| {
        let state = client.worker.state_of(&client.port);
        let listener = state.table.listener(&client.port.listener)?;
        let site = state.table.site(listener, &tls.server_name)?;
        let route = state.table.stream_route(listener, site, &tls.server_name)?;
        Some((route.clone(), public_address(listener, local)))
    });
    let Some((route, destination)) = found else {
        return;
    };
    let opened = match (route.status, route.target(|| fastrand::u64(..))) {
        (Some(status), _) => Err(status),
        _ if !route.admits(client.peer.ip()) => Err(StatusCode::FORBIDDEN),
        (None, None) => Err(Failure::Unknown.status()),
        (None, Some(target)) => {
            let forward = Forward {
                upstream: &target.upstream,
                timeouts: route.timeouts,
                ..Forward::default()
            };
            (forward::open(client, forward, destination).await).map_err(Failure::status)
        }
    };
    let status = opened.as_ref().err().copied().unwrap_or(StatusCode::OK);
    route.counters.record(status, began.elapsed());
    // A stream can last for days, and must not keep a replaced route alive.
    drop(route);
    if let Ok(tunnel) = opened {
        tunnel.join(&mut stream).await;
    }
}

/// Where the client connected to, before the balancer sent it to `local`.
fn public_address(listener: &Listener, local: SocketAddr) -> SocketAddr {
    let mut vips = (listener.spec.addresses.iter()).filter_map(|vip| vip.parse::<IpAddr>().ok());
    let vip = vips.find(|vip| vip.is_ipv4() == local.is_ipv4());
    SocketAddr::new(vip.unwrap_or(local.ip()), listener.public_port())
}
