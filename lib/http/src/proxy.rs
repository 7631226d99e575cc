//! Speaks to one HTTP proxy.

use std::net::IpAddr;
use std::{fmt, io};

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::Request;
use hyper::header::{HOST, HeaderValue, PROXY_AUTHORIZATION};
use percent_encoding::percent_decode_str;
use tokio::net::{TcpStream, lookup_host};
use url::{Position, Url};

use crate::{Origin, Upgraded, race, send, upgrade};

/// An HTTP proxy, and the login at it.
#[derive(Clone)]
pub struct Proxy(Url);

impl Proxy {
    pub(crate) fn parse(value: &str) -> Option<Self> {
        let scheme = if value.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{value}")).ok()?;
        (url.scheme() == "http").then_some(Self(url))
    }

    /// The same proxy by its address. Without an address, it keeps its name and loses its login.
    pub(crate) fn at(mut self, address: Option<IpAddr>) -> Self {
        let changed = match address {
            Some(address) => self.0.set_ip_host(address),
            None => self.0.set_password(None).and(self.0.set_username("")),
        };
        changed.expect("an http URL has a host");
        self
    }

    /// Where it listens.
    pub fn origin(&self) -> Origin<'_> {
        Origin::of(&self.0)
    }

    /// Its URL, with the password.
    pub fn url(&self) -> &str {
        self.0.as_str()
    }

    /// Connects to the proxy itself. The caller sets the deadline.
    ///
    /// # Errors
    /// The proxy cannot be found or reached.
    pub async fn connect(&self) -> io::Result<TcpStream> {
        let Origin { host, port, .. } = self.origin();
        let connected = async { race(Vec::from_iter(lookup_host((host, port)).await?)).await };
        let connected = connected.await;
        connected.map_err(|error| io::Error::other(format!("the proxy {self}: {error}")))
    }

    /// Asks for a connection to `authority`, which is `HOST:PORT` (RFC 9110 §9.3.6). The caller sets the deadline.
    ///
    /// # Errors
    /// The proxy cannot be reached, or refuses. No error names the server, whose name may be a secret.
    pub async fn tunnel(&self, authority: &str) -> io::Result<Upgraded> {
        let request = Request::connect(authority).header(HOST, authority);
        let mut request = request.body(String::new()).map_err(io::Error::other)?;
        self.log_in(&mut request);
        let broken = |error| io::Error::other(format!("the proxy {self}: {error}"));
        let response = send(self.connect().await?, request).await.map_err(broken)?;
        let status = response.status();
        if !status.is_success() {
            return Err(io::Error::other(format!(
                "the proxy responded with {status}: check the login and the rules at {self}, or add the server to NO_PROXY"
            )));
        }
        upgrade(response).await.map_err(broken)
    }

    /// Gives a request for the proxy the login, if there is one.
    pub fn log_in<B>(&self, request: &mut Request<B>) {
        if self.0.username().is_empty() {
            return;
        }
        let password = self.0.password().unwrap_or_default();
        let pair = format!("{}:{password}", self.0.username());
        let pair = BASE64_STANDARD.encode(Vec::from_iter(percent_decode_str(&pair)));
        let value = HeaderValue::try_from(format!("Basic {pair}")).expect("base64 is ASCII");
        request.headers_mut().insert(PROXY_AUTHORIZATION, value);
    }
}

/// `HOST[:PORT]`, without the login.
impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0[Position::BeforeHost..Position::AfterPort])
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
