//! Opens connections to a peer's port, for gRPC and for the [link](super::link).

use std::{
    io,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;
use tonic::{
    codegen::Service,
    transport::{Channel, Endpoint, Uri},
};

use crate::Tls;

/// For a connection with its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long sent data may stay unacknowledged (`TCP_USER_TIMEOUT`, tcp(7)). TCP backs off between retries, so a
/// connection that was cut for ten seconds can stall for ten more after the network recovers. An election may need
/// the peer just then.
const UNACKNOWLEDGED_MS_MAX: u32 = 1_000;
/// A peer is pinged after this much silence, also on an idle connection. Followers talk to each other only when the
/// leader is gone.
pub(super) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// How long the peer may take to answer the ping.
pub(super) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type Stream = Either<TcpStream, TlsStream<TcpStream>>;

/// One peer's address, and this member's credentials.
#[derive(Clone, Debug)]
pub(super) struct Dialer {
    /// The host and the port.
    address: Arc<str>,
    tls: Option<Tls>,
}

impl Dialer {
    pub(super) fn new(endpoint: &str, tls: Option<Tls>) -> Result<Self, String> {
        let uri = endpoint.parse::<Uri>().ok();
        let address = uri.as_ref().and_then(Uri::authority);
        let address = address.ok_or_else(|| format!("{endpoint:?} is no URL"))?;
        let address = address.as_str().into();
        Ok(Self { address, tls })
    }

    /// A channel that connects on first use, and again after a failure.
    pub(super) fn channel(&self) -> Result<Channel, String> {
        // With `https`, tonic would add TLS a second time.
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address))
            .map_err(|error| error.to_string())?
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        Ok(endpoint.connect_with_connector_lazy(self.clone()))
    }

    pub(super) async fn dial(&self) -> io::Result<Stream> {
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "no connection in time");
        let connected = timeout(CONNECT_TIMEOUT, self.connect()).await;
        connected.map_err(late)?
    }

    async fn connect(&self) -> io::Result<Stream> {
        let stream = TcpStream::connect(&*self.address).await?;
        stream.set_nodelay(true)?;
        setsockopt(&stream, sockopt::TcpUserTimeout, &UNACKNOWLEDGED_MS_MAX)?;
        let Some(Tls { client, name }) = self.tls.clone() else {
            return Ok(Either::Left(stream));
        };
        let handshake = TlsConnector::from(client).connect(name, stream);
        Ok(Either::Right(handshake.await?))
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move { dialer.dial().await.map(TokioIo::new) })
    }
}
