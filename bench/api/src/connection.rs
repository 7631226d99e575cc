//! Requests to the API server on connections that stay open.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use fairlead_client::Kubeconfig;
use fairlead_http::Sender;
use http::{Method, Request, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// A server, and the credentials for it.
#[derive(Clone)]
pub struct Login {
    /// The server, its authority, and the client's certificate.
    pub kubeconfig: Kubeconfig,
    /// A bearer token that replaces the certificate.
    pub token: Option<String>,
}

/// One HTTP/1.1 connection. A response other than 2xx is an error.
pub struct Connection {
    login: Login,
    sender: Sender<Full<Bytes>>,
}

/// One request.
#[derive(Clone)]
pub struct Call {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) content_type: &'static str,
    pub(crate) body: Bytes,
}

impl Login {
    /// The server's host and port.
    pub(crate) fn authority(&self) -> &str {
        self.kubeconfig.server.trim_start_matches("https://")
    }

    pub(crate) async fn dial(&self) -> Result<TlsStream<TcpStream>> {
        let (kubeconfig, authority) = (&self.kubeconfig, self.authority());
        let certificate = self.token.is_none().then_some(&kubeconfig.user);
        let tls = fairlead_pki::client_config(certificate, &kubeconfig.authority_pem)?;
        let host = authority
            .rsplit_once(':')
            .map_or(authority, |(host, _)| host);
        let host = rustls::pki_types::ServerName::try_from(host.to_owned())?;
        let socket = TcpStream::connect(authority).await?;
        socket.set_nodelay(true)?;
        Ok(TlsConnector::from(Arc::new(tls))
            .connect(host, socket)
            .await?)
    }
}

impl Connection {
    /// Connects, and completes the handshake.
    pub async fn open(login: &Login) -> Result<Self> {
        let sender = fairlead_http::connect(login.dial().await?).await?;
        Ok(Self {
            login: login.clone(),
            sender,
        })
    }

    /// Sends a request, and parses the whole response.
    pub async fn json(&mut self, call: Call) -> Result<Value> {
        let body = self.begin(call).await?.collect().await?.to_bytes();
        Ok(serde_json::from_slice(&body)?)
    }

    /// Sends a request, and returns the response's text.
    pub async fn text(&mut self, call: Call) -> Result<String> {
        let body = self.begin(call).await?.collect().await?.to_bytes();
        Ok(String::from_utf8(body.into())?)
    }

    /// Sends a request, discards the response, and returns its length in bytes.
    pub async fn send(&mut self, call: Call) -> Result<usize> {
        let mut body = self.begin(call).await?;
        let mut length = 0;
        while let Some(frame) = body.frame().await {
            length += frame?.data_ref().map_or(0, Bytes::len);
        }
        Ok(length)
    }

    /// Sends a request, and returns as soon as the response begins.
    pub async fn begin(&mut self, call: Call) -> Result<Incoming> {
        let Call { method, path, .. } = &call;
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, self.login.authority())
            .header(header::CONTENT_TYPE, call.content_type);
        if let Some(token) = &self.login.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        // The server closes a connection that was idle for long.
        if self.sender.is_closed() {
            *self = Self::open(&self.login).await?;
        }
        self.sender.ready().await?;
        let request = request.body(Full::new(call.body.clone()))?;
        let response = self.sender.send_request(request).await;
        let response = response.with_context(|| format!("{method} {path}"))?;
        let code = response.status();
        if !code.is_success() {
            let body = response.into_body().collect().await?.to_bytes();
            bail!(
                "{method} {path}: {code}: {}",
                String::from_utf8_lossy(&body)
            );
        }
        Ok(response.into_body())
    }
}

impl Call {
    /// Reads an object or a list, or starts a watch.
    pub fn get(path: impl Into<String>) -> Self {
        Self {
            method: Method::GET,
            path: path.into(),
            content_type: "application/json",
            body: Bytes::new(),
        }
    }

    /// Creates an object.
    pub fn post(path: impl Into<String>, body: Value) -> Self {
        Self {
            method: Method::POST,
            body: body.to_string().into(),
            ..Self::get(path)
        }
    }

    /// Replaces an object.
    pub fn put(path: impl Into<String>, body: Value) -> Self {
        Self {
            method: Method::PUT,
            ..Self::post(path, body)
        }
    }

    /// A merge patch (RFC 7386).
    pub fn patch(path: impl Into<String>, body: Value) -> Self {
        Self {
            method: Method::PATCH,
            content_type: "application/merge-patch+json",
            ..Self::post(path, body)
        }
    }

    /// A server-side apply that takes over other managers' fields.
    pub fn apply(path: &str, body: Value) -> Self {
        Self {
            content_type: "application/apply-patch+yaml",
            ..Self::patch(format!("{path}?fieldManager=bench&force=true"), body)
        }
    }

    /// Deletes an object at once.
    pub fn delete(path: &str) -> Self {
        Self {
            method: Method::DELETE,
            ..Self::get(format!("{path}?gracePeriodSeconds=0"))
        }
    }
}

/// Sends groups of requests on several connections at a time, and each group in its order.
pub async fn send_all(
    login: &Login,
    what: &'static str,
    groups: Vec<Vec<Call>>,
    connections: usize,
) -> Result<()> {
    eprintln!("prepare: {} {what}", groups.len());
    let (groups, next) = (Arc::new(groups), Arc::new(AtomicUsize::new(0)));
    let mut tasks = JoinSet::new();
    for _ in 0..connections {
        let (groups, next) = (Arc::clone(&groups), Arc::clone(&next));
        let mut connection = Connection::open(login).await?;
        tasks.spawn(async move {
            while let Some(group) = groups.get(next.fetch_add(1, Ordering::Relaxed)) {
                for call in group {
                    connection.send(call.clone()).await?;
                }
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended.context("a task has panicked")??;
    }
    Ok(())
}
