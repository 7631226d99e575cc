//! The way from the clients to the members.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Error, Result};
use fairlead_client::Kubeconfig;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use http_body_util::BodyExt;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::{Method, body::Incoming, header::CONTENT_TYPE};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use testbed::NetNs;
use tokio::net::TcpSocket;
use tokio_rustls::TlsConnector;

const API_PORT: u16 = 6443;

/// A request to the API.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    /// For `PATCH`, an array is a JSON patch, and an object is a merge patch.
    pub(crate) body: Option<Value>,
}

impl Request {
    pub(crate) fn get(path: impl Into<String>) -> Self {
        Self {
            body: None,
            ..Self::new(Method::GET, path, Value::Null)
        }
    }

    pub(crate) fn new(method: Method, path: impl Into<String>, body: Value) -> Self {
        let (path, body) = (path.into(), Some(body));
        Self { method, path, body }
    }

    pub(crate) fn is_watch(&self) -> bool {
        self.path.contains("watch=true")
    }
}

pub(crate) struct Reply {
    pub(crate) status: u16,
    /// One document, or the events of a watch.
    pub(crate) documents: BoxStream<'static, Result<Value>>,
}

/// The error of a request that has certainly reached no member.
#[derive(Debug)]
pub(crate) struct NotSent;

impl std::fmt::Display for NotSent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("cannot connect")
    }
}

/// Carries requests to a member, by its index. The tests put proxies with bugs behind it.
pub(crate) trait Wire: Send + Sync {
    fn send(&self, member: usize, request: Request) -> BoxFuture<'_, Result<Reply>>;
}

/// One HTTP/2 connection to each member, from the client's host. No partition cuts it, so clients also reach a member
/// that is cut off from the others. A request to a paused member waits in its socket.
pub(crate) struct Direct {
    client: NetNs,
    tls: TlsConnector,
    lines: Mutex<Vec<Line>>,
}

#[derive(Clone)]
struct Line {
    address: Ipv4Addr,
    connection: Arc<tokio::sync::Mutex<Option<SendRequest<String>>>>,
}

impl Line {
    fn to(address: Ipv4Addr) -> Self {
        Self {
            address,
            connection: Arc::default(),
        }
    }
}

impl Direct {
    pub(crate) fn new(client: NetNs, admin: &Kubeconfig, members: &[Ipv4Addr]) -> Result<Self> {
        fairlead_pki::install_crypto_provider();
        let mut tls = fairlead_pki::client_config(Some(&admin.user), &admin.authority_pem)?;
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self {
            client,
            tls: Arc::new(tls).into(),
            lines: Mutex::new(members.iter().copied().map(Line::to).collect()),
        })
    }

    /// Dials a member anew, at this address. Requests that are under way keep their connection.
    pub(crate) fn redial(&self, member: usize, address: Ipv4Addr) {
        self.lines.lock().expect("no panic")[member] = Line::to(address);
    }

    async fn connection(&self, line: &Line) -> Result<SendRequest<String>> {
        let mut kept = line.connection.lock().await;
        if let Some(open) = kept.as_ref().filter(|kept| !kept.is_closed()) {
            return Ok(open.clone());
        }
        let socket = self.client.run(TcpSocket::new_v4)??;
        let stream = socket.connect((line.address, API_PORT).into()).await?;
        stream.set_nodelay(true)?;
        let stream = self.tls.connect(line.address.into(), stream).await?;
        let (sender, driver) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(driver);
        Ok(kept.insert(sender).clone())
    }
}

impl Wire for Direct {
    fn send(&self, member: usize, request: Request) -> BoxFuture<'_, Result<Reply>> {
        let line = self.lines.lock().expect("no panic")[member].clone();
        Box::pin(async move {
            let media_type = match (&request.method, &request.body) {
                (&Method::PATCH, Some(Value::Array(_))) => "application/json-patch+json",
                (&Method::PATCH, _) => "application/merge-patch+json",
                _ => "application/json",
            };
            let body = request.body.as_ref().map(Value::to_string);
            let message = hyper::Request::builder()
                .method(&request.method)
                .uri(format!("https://{}{}", line.address, request.path))
                .header(CONTENT_TYPE, media_type)
                .body(body.unwrap_or_default())?;
            let mut connection = self.connection(&line).await.context(NotSent)?;
            let (head, body) = connection.send_request(message).await?.into_parts();
            let documents = if request.is_watch() && head.status.is_success() {
                lines(body)
            } else {
                let document = serde_json::from_slice(&body.collect().await?.to_bytes());
                stream::iter([document.map_err(Error::from)]).boxed()
            };
            let status = head.status.as_u16();
            Ok(Reply { status, documents })
        })
    }
}

fn lines(body: Incoming) -> BoxStream<'static, Result<Value>> {
    let next = |(mut body, mut unread): (Incoming, Vec<u8>)| async move {
        loop {
            if let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
                let rest = unread.split_off(end + 1);
                return Ok(Some((serde_json::from_slice(&unread)?, (body, rest))));
            }
            let Some(frame) = body.frame().await else {
                return Ok(None);
            };
            unread.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
    };
    stream::try_unfold((body, Vec::new()), next).boxed()
}
