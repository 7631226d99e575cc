//! The way to an API server: its address, whom to trust, and what says who one is.

mod login;
mod plugin;
mod proxy;

use std::{io, sync::Arc};

use fairlead_http::tls::{AnyServer, system_roots};
use fairlead_pki::Leaf;
use http::{HeaderMap, header};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;
use url::Url;

use self::{login::Login, proxy::Proxy};
use crate::{Error, Profile};

/// A connection of any kind.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// See the [module](self).
pub(crate) struct Api {
    /// `host:port`.
    pub(crate) authority: String,
    /// The path of the server's URL, without a final slash. Every request's path follows it.
    pub(crate) prefix: String,
    proxy: Option<Proxy>,
    /// `None` for `http://`.
    tls: Option<Tls>,
    login: Login,
    impersonation: HeaderMap,
}

struct Tls {
    name: ServerName<'static>,
    trust: Trust,
    /// With the kubeconfig's own client certificate, if it has one.
    connector: TlsConnector,
}

enum Trust {
    Authority(String),
    Machine,
    Anybody,
}

/// The credentials that one request sends.
pub(crate) struct Credentials {
    pub(crate) headers: HeaderMap,
    /// A plugin's certificate.
    leaf: Option<Leaf>,
}

impl Api {
    /// The error says what is wrong with the kubeconfig.
    pub(crate) fn new(mut profile: Profile) -> Result<Self, String> {
        fairlead_pki::install_crypto_provider();
        let cluster = &profile.cluster;
        let server = &cluster.server;
        let scheme = if server.contains("://") {
            ""
        } else {
            "http://"
        };
        let url = Url::parse(&format!("{scheme}{server}")).ok();
        let url = url
            .filter(|url| matches!(url.scheme(), "http" | "https"))
            .ok_or_else(|| format!("server {server:?} must have the form https://HOST[:PORT]"))?;
        let proxy = Some(&cluster.proxy_url).filter(|url| !url.is_empty());
        let proxy = proxy.map(|url| Proxy::new(url)).transpose()?;
        let impersonation = login::impersonation(&profile.user)?;
        // Like kubectl, send no credentials in the clear.
        let (tls, login) = match url.scheme() {
            "https" => (Some(Tls::new(&profile, &url)?), Login::new(&mut profile)?),
            _ => (None, Login::Fixed(None)),
        };
        Ok(Self {
            authority: authority(&url),
            prefix: url.path().trim_end_matches('/').to_owned(),
            proxy,
            tls,
            login,
            impersonation,
        })
    }

    /// The credentials for the next request. A plugin may wait for a person, so this has no time limit.
    pub(crate) async fn credentials(&self) -> Result<Credentials, Error> {
        let (authorization, leaf) = self.login.current().await.map_err(Error::Login)?;
        let mut headers = self.impersonation.clone();
        headers.extend(authorization.map(|value| (header::AUTHORIZATION, value)));
        Ok(Credentials { headers, leaf })
    }

    /// Makes the next request ask a plugin again, because the server has rejected its credentials.
    pub(crate) async fn forget_credentials(&self) {
        if let Login::Plugin(plugin) = &self.login {
            plugin.forget().await;
        }
    }

    pub(crate) async fn dial(&self, credentials: &Credentials) -> io::Result<Box<dyn Stream>> {
        let stream: Box<dyn Stream> = match &self.proxy {
            Some(proxy) => proxy.connect(&self.authority).await?,
            None => Box::new(TcpStream::connect(&self.authority).await?),
        };
        let Some(tls) = &self.tls else {
            return Ok(stream);
        };
        let connector = match &credentials.leaf {
            Some(leaf) => tls.trust.connector(Some(leaf)).map_err(io::Error::other)?,
            None => tls.connector.clone(),
        };
        Ok(Box::new(connector.connect(tls.name.clone(), stream).await?))
    }
}

impl Tls {
    fn new(profile: &Profile, url: &Url) -> Result<Self, String> {
        let cluster = &profile.cluster;
        let trust = match (&profile.authority_pem, cluster.insecure_skip_tls_verify) {
            (Some(pem), false) => Trust::Authority(pem.clone()),
            (None, false) => Trust::Machine,
            (None, true) => Trust::Anybody,
            (Some(_), true) => {
                let both = "certificate-authority and insecure-skip-tls-verify";
                return Err(format!("{both} exclude each other: remove one"));
            }
        };
        Ok(Self {
            name: server_name(match cluster.tls_server_name.as_str() {
                "" => url.host_str().unwrap_or_default(),
                name => name,
            })?,
            connector: trust.connector(profile.leaf.as_ref())?,
            trust,
        })
    }
}

impl Trust {
    fn connector(&self, leaf: Option<&Leaf>) -> Result<TlsConnector, String> {
        let trusting = |certificates: Vec<CertificateDer<'static>>| {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(certificates);
            fairlead_crypto::client().with_root_certificates(roots)
        };
        let builder = match self {
            Self::Authority(pem) => trusting(certificates("certificate-authority", pem)?),
            Self::Machine => trusting(system_roots().to_vec()),
            Self::Anybody => fairlead_crypto::client()
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AnyServer)),
        };
        let Some(leaf) = leaf else {
            return Ok(Arc::new(builder.with_no_client_auth()).into());
        };
        let chain = certificates("client-certificate", &leaf.certificate_pem)?;
        let key = PrivateKeyDer::from_pem_slice(leaf.key_pem.as_bytes())
            .map_err(|_| "client-key is no private key in PEM")?;
        let config = builder
            .with_client_auth_cert(chain, key)
            .map_err(|error| format!("client-key does not fit client-certificate: {error}"))?;
        Ok(Arc::new(config).into())
    }
}

fn certificates(field: &str, pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let all = all.ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| format!("{field} is no certificate in PEM"))
}

fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|_| format!("{host:?} is neither a host's name nor an address"))
}

/// Returns `host:port`. The crate `url` lacks SOCKS' default port, 1080.
fn authority(url: &Url) -> String {
    let port = url.port_or_known_default().unwrap_or(1080);
    format!("{}:{port}", url.host_str().unwrap_or_default())
}

#[cfg(test)]
mod tests;
