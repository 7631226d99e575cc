//! The GET of kubelet's probes and hooks: HTTP/1.1, any certificate, and redirects within one host.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use fairlead_http::Reply;
use fairlead_http::tls::AnyServer;
use k8s_openapi::api::core::v1::HTTPGetAction;
use rustls::InvalidMessage;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use url::{Position, Url};

use super::Warning;

/// Go's client gives up after this many requests.
const REQUESTS_MAX: usize = 10;
/// The redirects that Go's client follows.
const FOLLOWED: [u16; 5] = [301, 302, 303, 307, 308];

/// A container's certificate is meant for its clients, so the node accepts any.
static TLS: LazyLock<TlsConnector> = LazyLock::new(|| {
    let config = fairlead_crypto::client()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer))
        .with_no_client_auth();
    TlsConnector::from(Arc::new(config))
});

/// Why a request has no reply.
#[derive(Debug, thiserror::Error)]
#[error("Get {url:?}: {cause}")]
struct Error {
    url: String,
    cause: io::Error,
}

/// One request. A redirect turns it into the next.
#[derive(Clone)]
struct Request<'a> {
    /// `None` if the address serves as the name.
    host: Option<&'a str>,
    address: SocketAddr,
    is_tls: bool,
    /// With the query.
    path: String,
    /// Those of the probe or hook.
    headers: Vec<(&'a str, &'a str)>,
    user_agent: &'static str,
}

/// Runs a probe. A status from 200 to 399 is success, but a redirect that is not followed earns a warning.
pub(super) async fn probe(
    http: &HTTPGetAction,
    address: SocketAddr,
) -> Result<Option<Warning>, String> {
    let request = Request::new(http, address, "kube-probe/fairlead");
    let reply = request.follow().await.map_err(|error| error.to_string())?;
    match (reply.status, reply.redirect) {
        (_, Some(redirect)) => Ok(Some(Warning(format!(
            "Probe terminated redirects, Response body: {}",
            redirect.body
        )))),
        (200..300, None) => Ok(None),
        (status, None) => Err(format!("HTTP probe failed with statuscode: {status}")),
    }
}

/// Runs a hook. Any status is success. If a server does not speak TLS, the hook is repeated without it, and warns.
pub(super) async fn hook(
    http: &HTTPGetAction,
    address: SocketAddr,
) -> Result<Option<Warning>, String> {
    let mut request = Request::new(http, address, "kube-lifecycle/fairlead");
    let Err(error) = request.clone().follow().await else {
        return Ok(None);
    };
    let cause = error.cause.get_ref().and_then(|cause| cause.downcast_ref());
    if cause
        == Some(&rustls::Error::InvalidMessage(
            InvalidMessage::InvalidContentType,
        ))
    {
        request.is_tls = false;
        request.remove_header("authorization");
        let host = request.authority();
        if request.follow().await.is_ok() {
            return Ok(Some(Warning(format!(
                "request to HTTPS lifecycle hook {host} got HTTP response, retry with HTTP succeeded"
            ))));
        }
    }
    Err(error.to_string())
}

impl<'a> Request<'a> {
    fn new(http: &'a HTTPGetAction, address: SocketAddr, user_agent: &'static str) -> Self {
        let path = http.path.as_deref().unwrap_or_default();
        let headers = http.http_headers.iter().flatten();
        Self {
            host: (http.host.as_deref()).filter(|host| !host.is_empty() && !host.contains(':')),
            address,
            is_tls: (http.scheme.as_deref()).is_some_and(|it| it.eq_ignore_ascii_case("https")),
            path: format!("/{}", path.strip_prefix('/').unwrap_or(path)),
            headers: headers.map(|it| (&*it.name, &*it.value)).collect(),
            user_agent,
        }
    }

    /// The first reply that is no redirect within the host.
    async fn follow(mut self) -> Result<Reply, Error> {
        for _ in 0..REQUESTS_MAX {
            let reply = self.send().await.map_err(|cause| self.error(cause))?;
            let location = reply.redirect.as_ref().and_then(|it| it.location.as_ref());
            let Some(location) = location.filter(|_| FOLLOWED.contains(&reply.status)) else {
                return Ok(reply);
            };
            if !self.redirect(location).map_err(|cause| self.error(cause))? {
                return Ok(reply);
            }
        }
        let cause = io::Error::other(format!("stopped after {REQUESTS_MAX} redirects"));
        Err(self.error(cause))
    }

    /// Aims the request at `location`. Returns false if that names another host.
    fn redirect(&mut self, location: &str) -> io::Result<bool> {
        let unusable = |why: &dyn std::fmt::Display| {
            io::Error::other(format!("cannot follow the redirect to {location:?}: {why}"))
        };
        let from = Url::parse(&self.url()).map_err(|error| unusable(&error))?;
        let to = from.join(location).map_err(|error| unusable(&error))?;
        if to.host() != from.host() {
            return Ok(false);
        }
        let ("http" | "https", Some(port)) = (to.scheme(), to.port_or_known_default()) else {
            return Err(unusable(&"unsupported protocol scheme"));
        };
        self.address.set_port(port);
        self.is_tls = to.scheme() == "https";
        self.path = to[Position::BeforePath..Position::AfterQuery].to_owned();
        if Url::parse(location).is_ok() {
            // An absolute URL names its own host.
            self.remove_header("host");
        }
        Ok(true)
    }

    async fn send(&self) -> io::Result<Reply> {
        let authority = self.authority();
        let headers = self.all_headers(&authority);
        let stream = TcpStream::connect(self.address).await?;
        let reply = if self.is_tls {
            let name = (self.host).and_then(|host| ServerName::try_from(host.to_owned()).ok());
            let name = name.unwrap_or_else(|| ServerName::from(self.address.ip()));
            let stream = TLS.connect(name, stream).await?;
            fairlead_http::probe(stream, &self.path, &headers).await?
        } else {
            fairlead_http::probe(stream, &self.path, &headers).await?
        };
        reply.ok_or_else(|| io::Error::other("malformed HTTP response"))
    }

    /// The request's own headers, and the defaults that they do not replace. An empty value removes a default.
    fn all_headers<'b>(&'b self, authority: &'b str) -> Vec<(&'b str, &'b str)> {
        let mut headers = vec![("connection", "close")];
        headers.extend(&self.headers);
        for (name, default) in [
            ("host", authority),
            ("user-agent", self.user_agent),
            ("accept", "*/*"),
        ] {
            let own = headers
                .iter()
                .find(|(own, _)| own.eq_ignore_ascii_case(name));
            let own = own.map(|(_, value)| *value);
            if own == Some("") {
                headers.retain(|(own, _)| !own.eq_ignore_ascii_case(name));
            }
            // HTTP/1.1 requires a host.
            if own.is_none() || (own == Some("") && name == "host") {
                headers.push((name, default));
            }
        }
        headers
    }

    fn remove_header(&mut self, name: &str) {
        self.headers
            .retain(|(own, _)| !own.eq_ignore_ascii_case(name));
    }

    fn authority(&self) -> String {
        match self.host {
            Some(host) => format!("{host}:{}", self.address.port()),
            None => self.address.to_string(),
        }
    }

    fn url(&self) -> String {
        let scheme = if self.is_tls { "https" } else { "http" };
        format!("{scheme}://{}{}", self.authority(), self.path)
    }

    fn error(&self, cause: io::Error) -> Error {
        let url = self.url();
        Error { url, cause }
    }
}

#[cfg(test)]
mod tests;
