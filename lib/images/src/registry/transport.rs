//! One HTTP/1.1 request on a connection of its own, with a limit on every wait.

use std::io::{self, Seek, SeekFrom};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_http::{Origin, Proxies, Proxy};
use fairlead_oci::Extent;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, USER_AGENT};
use http::{HeaderName, Method, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_util::io::ReaderStream;
use url::{Position, Url};

use crate::Error;

/// Lets a pull get past a dead mirror sooner than a stall would.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// An upload has the stall time, plus the time that it takes at this rate.
const UPLOAD_BYTES_PER_S_MIN: u64 = 16 * 1024;
const FILE_CHUNK_BYTES: usize = 256 * 1024;

pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Opens a connection to a host and a port.
pub type Dial =
    Arc<dyn Fn(String, u16) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> + Send + Sync>;

/// How servers are reached.
pub(super) struct Transport {
    pub(super) tls: Arc<ClientConfig>,
    pub(super) proxies: Proxies,
    /// How long a server may send nothing.
    pub(super) stall: Duration,
    /// Replaces TCP.
    pub(super) dial: Option<Dial>,
}

/// A request that can be sent more than once.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) method: Method,
    pub(super) url: Url,
    headers: Vec<(HeaderName, String)>,
    payload: Payload,
}

/// The content of a request or a response.
#[derive(Clone)]
pub(crate) enum Payload {
    Bytes(Bytes),
    File(PathBuf, Extent),
}

/// Any kind of connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Call {
    pub(super) fn new(method: Method, url: Url) -> Self {
        Self {
            method,
            url,
            headers: Vec::new(),
            payload: Payload::Bytes(Bytes::new()),
        }
    }

    pub(super) fn header(mut self, name: HeaderName, value: String) -> Self {
        self.headers.push((name, value));
        self
    }

    pub(super) fn body(mut self, media_type: &str, payload: Payload) -> Self {
        self.payload = payload;
        self.header(CONTENT_TYPE, media_type.to_owned())
    }
}

impl Payload {
    pub(crate) fn size(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::File(_, extent) => extent.bytes,
        }
    }

    pub(crate) fn open(&self) -> io::Result<Body> {
        match self {
            Self::Bytes(bytes) => {
                let body = Full::new(bytes.clone());
                Ok(body.map_err(io::Error::other).boxed_unsync())
            }
            Self::File(path, extent) => {
                let mut file = fairlead_privileges::file_broker::open(path)?;
                file.seek(SeekFrom::Start(extent.offset))?;
                let part = tokio::fs::File::from_std(file).take(extent.bytes);
                let chunks = ReaderStream::with_capacity(part, FILE_CHUNK_BYTES);
                Ok(StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync())
            }
        }
    }
}

impl Transport {
    /// Sends a request, and returns the head of the response.
    pub(super) async fn send(&self, call: &Call) -> Result<Response<Incoming>, Error> {
        let proxy = self.proxies.of(Origin::of(&call.url));
        let proxy = proxy.map_err(|error| Error::Other(error.to_string()))?;
        let upload = Duration::from_secs(call.payload.size() / UPLOAD_BYTES_PER_S_MIN);
        let exchange = within(self.stall + upload, self.exchange(call, proxy.as_ref()));
        exchange.await.map_err(|error| broken(&call.url, &error))
    }

    /// The next part of a response's body; `None` at its end.
    pub(super) async fn chunk(
        &self,
        url: &Url,
        body: &mut Incoming,
    ) -> Result<Option<Bytes>, Error> {
        let next = async { body.frame().await.transpose().map_err(with_cause) };
        let frame = within(self.stall, next).await;
        let frame = frame.map_err(|error| broken(url, &error))?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// Reads the body of a small response.
    pub(super) async fn document(
        &self,
        url: &Url,
        response: Response<Incoming>,
        bytes_max: u64,
    ) -> Result<Bytes, Error> {
        let (mut body, mut bytes) = (response.into_body(), Vec::new());
        while let Some(chunk) = self.chunk(url, &mut body).await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() as u64 > bytes_max {
                let url = shown(url);
                return Err(Error::Other(format!(
                    "{url} is larger than {bytes_max} bytes"
                )));
            }
        }
        Ok(bytes.into())
    }

    async fn exchange(&self, call: &Call, proxy: Option<&Proxy>) -> io::Result<Response<Incoming>> {
        let url = &call.url;
        let Origin {
            is_secure,
            host,
            port,
        } = Origin::of(url);
        let mut stream: Box<dyn Stream> = match (&self.dial, proxy) {
            (Some(dial), _) => dial(host.to_owned(), port).await?,
            (None, Some(proxy)) if is_secure => {
                let authority = format!("{}:{port}", url.host_str().unwrap_or_default());
                Box::new(proxy.tunnel(&authority).await?)
            }
            (None, Some(proxy)) => Box::new(within(CONNECT_MAX, proxy.connect()).await?),
            (None, None) => {
                let addresses = Vec::from_iter(tokio::net::lookup_host((host, port)).await?);
                Box::new(within(CONNECT_MAX, fairlead_http::race(addresses)).await?)
            }
        };
        if is_secure {
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            let connector = TlsConnector::from(Arc::clone(&self.tls));
            stream = Box::new(connector.connect(name, stream).await.map_err(with_advice)?);
        }
        let forwarder = proxy.filter(|_| !is_secure);
        let start = forwarder.map_or(Position::BeforePath, |_| Position::BeforeScheme);
        let mut request = Request::builder()
            .method(&call.method)
            .uri(&url[start..Position::AfterQuery])
            .header(HOST, &url[Position::BeforeHost..Position::AfterPort])
            .header(USER_AGENT, concat!("fairlead/", env!("CARGO_PKG_VERSION")));
        for (name, value) in &call.headers {
            request = request.header(name, value);
        }
        if matches!(call.method, Method::POST | Method::PUT) {
            request = request.header(CONTENT_LENGTH, call.payload.size());
        }
        let request = request.body(call.payload.open()?);
        let mut request = request.map_err(io::Error::other)?;
        if let Some(proxy) = forwarder {
            proxy.log_in(&mut request);
        }
        let response = fairlead_http::send(stream, request).await;
        response.map_err(with_cause)
    }
}

/// A URL without its query, which may hold a signature.
pub(super) fn shown(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let outcome = tokio::time::timeout(limit, work).await;
    outcome.map_err(|_| io::Error::other(format!("nothing arrived for {} s", limit.as_secs())))?
}

fn with_cause(error: hyper::Error) -> io::Error {
    match std::error::Error::source(&error) {
        Some(cause) => io::Error::other(format!("{error}: {cause}")),
        None => io::Error::other(error.to_string()),
    }
}

/// Names the setting that fixes a failed handshake.
fn with_advice(error: io::Error) -> io::Error {
    let advice = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        // `Other` is a self-signed certificate that calls itself an authority.
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::Other(_),
        )) => "configure the registry's authority",
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            ..
        })) => "the certificate needs the registry's name as a subjectAltName",
        Some(rustls::Error::InvalidMessage(_)) => "if the registry has no TLS, allow plain HTTP",
        _ => return error,
    };
    io::Error::other(format!("{error} ({advice})"))
}

fn broken(url: &Url, error: &io::Error) -> Error {
    Error::Connection(format!("{}: {error}", shown(url)))
}
