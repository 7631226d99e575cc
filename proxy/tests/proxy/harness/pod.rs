//! Servers behind the proxy.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use http::{HeaderName, Request, Response};
use http_body_util::BodyExt;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    task::{JoinHandle, JoinSet},
};

use super::{Body, Io, full};

/// It ends when it is dropped.
pub(crate) struct Pod {
    pub(crate) name: &'static str,
    pub(crate) address: SocketAddr,
    connections: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Pod {
    /// Speaks HTTP/1 and HTTP/2, and answers as [`echo`] does.
    pub(crate) async fn start(name: &'static str) -> Self {
        Self::raw(name, move |stream| serve_echo(name, stream)).await
    }

    /// Passes each connection to `serve`.
    pub(crate) async fn raw<F: Future<Output = ()> + Send + 'static>(
        name: &'static str,
        serve: impl Fn(TcpStream) -> F + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let connections = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&connections);
        let task = tokio::spawn(async move {
            let mut serving = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                counted.fetch_add(1, SeqCst);
                stream.set_nodelay(true).unwrap();
                serving.spawn(serve(stream));
            }
        });
        Self {
            name,
            address,
            connections,
            task,
        }
    }

    /// Refuses connections. It holds its port, so that no other test gets it.
    pub(crate) fn dead(name: &'static str) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        Self {
            name,
            address: socket.local_addr().unwrap(),
            connections: Arc::default(),
            task: tokio::spawn(async move {
                let _held = socket;
                std::future::pending().await
            }),
        }
    }

    /// How many it has accepted.
    pub(crate) fn connections(&self) -> usize {
        self.connections.load(SeqCst)
    }
}

impl Drop for Pod {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(crate) async fn serve_echo(name: &'static str, stream: impl Io) {
    let service =
        service_fn(|request| async move { Ok::<_, Infallible>(echo(name, request).await) });
    let builder = auto::Builder::new(TokioExecutor::new());
    let serving = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    let _proxy_may_cut_it = serving.await;
}

/// Answers with the request's body and trailers, as they arrive. The response's headers tell the rest: `pod`, `target`,
/// `authority`, `version`, and each header of the request after `got-`.
///
/// `/status/N` has that status, `/bytes/N` that many bytes, `/hang` no response, and `/collect` waits for the whole
/// body. `/refuse` has 401 and a cookie. After an upgrade it echoes the bytes.
async fn echo(name: &str, mut request: Request<Incoming>) -> Response<Body> {
    let uri = request.uri().clone();
    let mut response = Response::builder()
        .header("pod", name)
        .header("target", uri.path_and_query().map_or("", |p| p.as_str()))
        .header("authority", uri.authority().map_or("", |a| a.as_str()))
        .header("version", format!("{:?}", request.version()));
    for (name, value) in request.headers() {
        response = response.header(HeaderName::try_from(format!("got-{name}")).unwrap(), value);
    }
    if let Some(names) = request.headers().get("trailer") {
        response = response.header("trailer", names);
    }
    if let Some(protocol) = request.headers().get("upgrade").cloned() {
        tokio::spawn(async move {
            let upgraded = hyper::upgrade::on(&mut request).await.unwrap();
            let (mut from, mut to) = tokio::io::split(TokioIo::new(upgraded));
            let _proxy_may_cut_it = tokio::io::copy(&mut from, &mut to).await;
        });
        let response = response.status(101).header("connection", "upgrade");
        return response.header("upgrade", protocol).body(full("")).unwrap();
    }
    let body = match uri.path().split('/').collect::<Vec<_>>()[..] {
        ["", "status", status] => return response.status(status).body(full("")).unwrap(),
        ["", "refuse"] => {
            response = response.status(401).header("set-cookie", "attempt=1");
            full("")
        }
        ["", "bytes", count] if request.method() == "HEAD" => {
            response = response.header("content-length", count);
            full("")
        }
        ["", "bytes", count] => full(vec![b'x'; count.parse().unwrap()]),
        ["", "hang"] => std::future::pending().await,
        ["", "collect"] => match request.into_body().collect().await {
            Ok(body) => full(body.to_bytes()),
            Err(_) => std::future::pending().await,
        },
        _ => Echoed(request.into_body()).boxed_unsync(),
    };
    response.body(body).unwrap()
}

/// It stalls if the request breaks off.
struct Echoed(Incoming);

impl hyper::body::Body for Echoed {
    type Data = bytes::Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<hyper::body::Frame<Self::Data>, Infallible>>> {
        match std::task::ready!(std::pin::Pin::new(&mut self.0).poll_frame(cx)).transpose() {
            Ok(frame) => std::task::Poll::Ready(frame.map(Ok)),
            Err(_) => std::task::Poll::Pending,
        }
    }

    fn size_hint(&self) -> hyper::body::SizeHint {
        self.0.size_hint()
    }
}
