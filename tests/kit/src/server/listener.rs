//! A bound socket, and the ways to serve it.

use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio_rustls::TlsAcceptor;

use super::{Call, ClientChain, Log, Reply, Server, raw};

type Connection = Pin<Box<dyn Future<Output = hyper::Result<()>> + Send>>;

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A socket that is not served yet. Each `serve` method turns it into a [`Server`].
///
/// If a handler panics, its client loses the connection.
pub struct Listener {
    socket: Socket,
    tls: Option<TlsAcceptor>,
}

enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    /// A free port of 127.0.0.1.
    ///
    /// # Panics
    /// There is none.
    pub fn loopback() -> Self {
        Self::at((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port on loopback")
    }

    /// An address in the network namespace of the calling thread.
    ///
    /// # Errors
    /// The address is taken, or not the namespace's.
    pub fn at(address: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let socket = Socket::Tcp(listener);
        Ok(Self { socket, tls: None })
    }

    /// A new Unix socket.
    ///
    /// # Errors
    /// The path exists, or its folder does not.
    pub fn unix(path: &Path) -> io::Result<Self> {
        let listener = UnixListener::bind(path)?;
        listener.set_nonblocking(true)?;
        let socket = Socket::Unix(listener);
        Ok(Self { socket, tls: None })
    }

    /// Begins each connection with TLS. An `Arc<ServerConfig>` is such an acceptor.
    #[must_use]
    pub fn tls(self, acceptor: impl Into<TlsAcceptor>) -> Self {
        let tls = Some(acceptor.into());
        Self { tls, ..self }
    }

    /// The server's [`url`](Server::url), for a handler that links to itself.
    ///
    /// # Panics
    /// It is a Unix socket.
    pub fn url(&self) -> String {
        let address = self.address().expect("a TCP port");
        format!("{}://{address}", self.scheme())
    }

    /// Reads each request whole, answers it with `handle`, and keeps it.
    pub fn serve(
        self,
        handle: impl Fn(&Request<Bytes>) -> Reply + Send + Sync + 'static,
    ) -> Server {
        let (log, handle) = (Log::new(), Arc::new(handle));
        self.speak_http(Arc::clone(&log), move |request| {
            let (log, handle) = (Arc::clone(&log), Arc::clone(&handle));
            async move {
                let (head, body) = request.into_parts();
                let request = Request::from_parts(head, body.collect().await?.to_bytes());
                let reply = handle(&request);
                log.push(request);
                Ok(reply)
            }
        })
    }

    /// For a handler that waits, streams the request's body or upgrades the connection. Keeps each request's target.
    pub fn serve_async<F: Future<Output = Reply> + Send + 'static>(
        self,
        handle: impl Fn(Request<Incoming>) -> F + Send + Sync + 'static,
    ) -> Server<Uri> {
        let log = Log::new();
        self.speak_http(Arc::clone(&log), move |request| {
            log.push(request.uri().clone());
            let reply = handle(request);
            async move { Ok(reply.await) }
        })
    }

    /// Leaves each request waiting until the test takes it with [`Server::next`], and answers.
    pub fn serve_calls(self) -> Server<Call> {
        let log = Log::new();
        self.speak_http(Arc::clone(&log), move |request| {
            let (reply, replied) = oneshot::channel();
            log.push(Call { request, reply });
            async move {
                match replied.await {
                    Ok(reply) => Ok(reply),
                    Err(_dropped) => pending().await,
                }
            }
        })
    }

    /// For tests of the bytes on the wire. `script` gets a connection's first request as text. The server sends
    /// exactly what `script` returns, and closes the connection. See also [`STALL`](super::STALL).
    pub fn serve_raw(
        self,
        script: impl Fn(&str) -> String + Send + Sync + 'static,
    ) -> Server<String> {
        let (log, script) = (Log::new(), Arc::new(script));
        self.start(Arc::clone(&log), move |mut stream, _| {
            let (log, script) = (Arc::clone(&log), Arc::clone(&script));
            async move {
                if let Ok(request) = raw::read(&mut stream).await {
                    let reply = script(&request);
                    log.push(request);
                    let _client_may_leave = raw::write(&mut stream, &reply).await;
                }
            }
        })
    }

    fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    fn address(&self) -> Option<SocketAddr> {
        match &self.socket {
            Socket::Tcp(listener) => listener.local_addr().ok(),
            Socket::Unix(_) => None,
        }
    }

    fn speak_http<R, F: Future<Output = hyper::Result<Reply>> + Send + 'static>(
        self,
        log: Arc<Log<R>>,
        handle: impl Fn(Request<Incoming>) -> F + Send + Sync + 'static,
    ) -> Server<R> {
        let handle = Arc::new(handle);
        self.start(log, move |stream, chain| {
            let handle = Arc::clone(&handle);
            let service = service_fn(move |mut request: Request<Incoming>| {
                if let Some(chain) = &chain {
                    request.extensions_mut().insert(chain.clone());
                }
                handle(request)
            });
            let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
            let connection: Connection = Box::pin(connection.with_upgrades());
            async move {
                let _client_may_leave = connection.await;
            }
        })
    }

    fn start<R, F: Future<Output = ()> + Send + 'static>(
        self,
        log: Arc<Log<R>>,
        converse: impl Fn(Box<dyn Stream>, Option<ClientChain>) -> F + Send + Sync + 'static,
    ) -> Server<R> {
        let (scheme, address) = (self.scheme(), self.address());
        let Self { socket, tls } = self;
        let converse = Arc::new(converse);
        let accepted = move |stream: Box<dyn Stream>| {
            let (tls, converse) = (tls.clone(), Arc::clone(&converse));
            tokio::spawn(async move {
                // Tests let clients refuse the server's certificate.
                if let Ok((stream, chain)) = handshake(tls, stream).await {
                    converse(stream, chain).await;
                }
            });
        };
        // With this flavour, a handler may call `block_in_place`.
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a thread for the server");
        runtime.spawn(async move {
            let accepting = socket.accept_all(accepted);
            accepting.await.expect("the server accepts connections");
        });
        Server {
            address,
            scheme,
            log,
            runtime: Some(runtime),
        }
    }
}

impl Socket {
    async fn accept_all(self, accepted: impl Fn(Box<dyn Stream>)) -> io::Result<()> {
        match self {
            Self::Tcp(listener) => {
                let listener = tokio::net::TcpListener::from_std(listener)?;
                loop {
                    let (stream, _) = listener.accept().await?;
                    accepted(Box::new(stream));
                }
            }
            Self::Unix(listener) => {
                let listener = tokio::net::UnixListener::from_std(listener)?;
                loop {
                    let (stream, _) = listener.accept().await?;
                    accepted(Box::new(stream));
                }
            }
        }
    }
}

async fn handshake(
    tls: Option<TlsAcceptor>,
    stream: Box<dyn Stream>,
) -> io::Result<(Box<dyn Stream>, Option<ClientChain>)> {
    let Some(tls) = tls else {
        return Ok((stream, None));
    };
    let stream = tls.accept(stream).await?;
    let chain = stream.get_ref().1.peer_certificates();
    let chain = chain.map(|chain| ClientChain(chain.to_vec()));
    Ok((Box::new(stream), chain))
}
