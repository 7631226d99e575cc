//! A client of one repository in a registry (OCI distribution-spec).
//!
//! It uses the HTTP and TLS crates of the rest of the agent. `oci-client` would add reqwest, a second HTTP
//! client, and would still leave mirrors, credentials and stalls to this crate.

pub(crate) mod challenge;
mod login;
mod remote;
#[cfg(test)]
mod tests;
mod tls;
mod transport;

use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use fairlead_http::Proxies;
use fairlead_oci::{DOCUMENT_BYTES_MAX, Digest, MANIFEST_TYPES};
use http::header::{ACCEPT, AUTHORIZATION, LOCATION, RANGE, WWW_AUTHENTICATE};
use http::{Method, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::Value;
use url::{Position, Url};

use self::challenge::Challenge;
use self::login::Logins;
pub use self::remote::Remote;
pub(crate) use self::transport::{Body, Payload};
use self::transport::{Call, Transport, shown};
pub use self::transport::{Dial, Stream};
use crate::credentials::Credential;
use crate::{Error, RegistrySettings, Settings};

const REDIRECTS_MAX: usize = 10;
/// The pauses after a server has answered that it is busy.
const RETRY_PAUSES: [Duration; 3] = [
    Duration::from_millis(100),
    Duration::from_millis(400),
    Duration::from_millis(1600),
];
const DIGEST_HEADER: &str = "docker-content-digest";

/// One repository at one server, with at most one credential.
pub(crate) struct Repository {
    transport: Transport,
    /// `SCHEME://HOST/v2/NAME/`.
    base: Url,
    name: String,
    /// Tells a mirror which registry the repository belongs to, as containerd does.
    pub(crate) origin: Option<String>,
    pub(crate) credential: Option<Credential>,
    /// What tokens are requested for: `pull`, or `pull,push`.
    pub(crate) actions: &'static str,
    /// The `HOST[:PORT]`s that the node may reach without TLS.
    plain_hosts: Vec<String>,
    logins: Mutex<Logins>,
}

impl Repository {
    /// The repository `name` at `host`.
    pub(crate) fn new(settings: &Settings, host: &str, name: &str) -> Result<Self, Error> {
        let default = RegistrySettings::default();
        let registry = settings.registries.get(host).unwrap_or(&default);
        let transport = Transport {
            tls: tls::for_registry(registry)?,
            proxies: settings.proxies.clone(),
            stall: settings.stall(),
            dial: None,
        };
        let scheme = if registry.plain_http { "http" } else { "https" };
        let (host, name) = locate(host, name);
        let plain = settings.registries.iter().filter(|(_, one)| one.plain_http);
        Ok(Self {
            plain_hosts: plain.map(|(host, _)| host.clone()).collect(),
            ..Self::at(transport, &format!("{scheme}://{host}"), &name)?
        })
    }

    /// The repository `name` at another node. No proxy is used.
    pub(crate) fn at_peer(settings: &Settings, peer: &str, name: &str) -> Result<Self, Error> {
        let certificate = settings.node_certificate.as_ref();
        let missing = || Error::Other("images.peers needs the node's certificate".to_owned());
        let transport = Transport {
            tls: certificate.ok_or_else(missing)?.client()?,
            proxies: Proxies::default(),
            stall: settings.stall(),
            dial: None,
        };
        Self::at(transport, &format!("https://{peer}"), name)
    }

    fn at(transport: Transport, server: &str, name: &str) -> Result<Self, Error> {
        let base = Url::parse(&format!("{server}/v2/{name}/"))
            .map_err(|error| Error::Other(format!("{server} is no registry's address: {error}")))?;
        Ok(Self {
            transport,
            base,
            name: name.to_owned(),
            origin: None,
            credential: None,
            actions: "pull",
            plain_hosts: Vec::new(),
            logins: Mutex::default(),
        })
    }

    /// `SCHEME://HOST[:PORT]`.
    pub(crate) fn server(&self) -> String {
        self.base.origin().ascii_serialization()
    }

    /// Asks by HEAD what a tag or digest refers to. Docker Hub does not count that as a pull. Returns `None` if the
    /// server does not say.
    pub(crate) async fn manifest_digest(&self, target: &str) -> Result<Option<Digest>, Error> {
        match self.send(&self.manifest_call(Method::HEAD, target)).await {
            Ok(response) => {
                let header = response.headers().get(DIGEST_HEADER);
                let stated = header.and_then(|value| value.to_str().ok()?.parse().ok());
                Ok(target.parse().ok().or(stated))
            }
            // Not every server has HEAD, and only the response to a GET has a reason.
            Err(Error::Refused { status, .. }) if status != StatusCode::UNAUTHORIZED => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Fetches the manifest or index of a tag or digest. The caller checks the digest.
    pub(crate) async fn manifest(&self, target: &str) -> Result<Bytes, Error> {
        let call = self.manifest_call(Method::GET, target);
        let response = self.send(&call).await?;
        self.transport
            .document(&call.url, response, DOCUMENT_BYTES_MAX)
            .await
    }

    /// Requests a blob from `offset` on. A server may ignore the offset, and then answers 200 instead of 206.
    pub(crate) async fn blob(
        &self,
        digest: &Digest,
        offset: u64,
    ) -> Result<Response<Incoming>, Error> {
        let mut call = Call::new(Method::GET, self.url(&format!("blobs/{digest}")));
        if offset > 0 {
            call = call.header(RANGE, format!("bytes={offset}-"));
        }
        self.send(&call).await
    }

    /// The next part of a blob.
    pub(crate) async fn chunk(&self, body: &mut Incoming) -> Result<Option<Bytes>, Error> {
        self.transport.chunk(&self.base, body).await
    }

    /// Uploads a blob, unless the repository has it.
    pub(crate) async fn put_blob(&self, digest: &Digest, content: Payload) -> Result<(), Error> {
        let call = Call::new(Method::HEAD, self.url(&format!("blobs/{digest}")));
        match self.send(&call).await {
            Err(Error::Refused { .. }) => {}
            present => return present.map(drop),
        }
        let start = Call::new(Method::POST, self.url("blobs/uploads/"));
        let mut url = self.location(&start.url, &self.send(&start).await?)?;
        url.query_pairs_mut()
            .append_pair("digest", &digest.to_string());
        let call = Call::new(Method::PUT, url).body("application/octet-stream", content);
        self.send(&call).await.map(drop)
    }

    /// Uploads a manifest or an index under a tag or its digest.
    pub(crate) async fn put_manifest(&self, target: &str, document: Vec<u8>) -> Result<(), Error> {
        let media_type = fairlead_oci::Document::media_type(&document);
        let call = Call::new(Method::PUT, self.url(&format!("manifests/{target}")));
        let call = call.body(&media_type, Payload::Bytes(document.into()));
        self.send(&call).await.map(drop)
    }

    fn manifest_call(&self, method: Method, target: &str) -> Call {
        let call = Call::new(method, self.url(&format!("manifests/{target}")));
        call.header(ACCEPT, MANIFEST_TYPES.join(", "))
    }

    fn url(&self, below: &str) -> Url {
        let mut url = self.base.clone();
        url.set_path(&format!("{}{below}", self.base.path()));
        if let Some(origin) = &self.origin {
            url.query_pairs_mut().append_pair("ns", origin);
        }
        url
    }

    /// Follows redirects, answers one challenge of each server, and waits for a server that is busy.
    async fn send(&self, first: &Call) -> Result<Response<Incoming>, Error> {
        let below = first.url.path().strip_prefix(self.base.path());
        let is_for_manifest = below.is_some_and(|path| path.starts_with("manifests/"));
        let (mut url, mut redirects) = (first.url.clone(), 0);
        let (mut challengers, mut pauses) = (Vec::new(), RETRY_PAUSES.into_iter());
        while redirects <= REDIRECTS_MAX {
            let mut call = first.clone();
            call.url = url.clone();
            if let Some(authorization) = self.authorization(&url) {
                call = call.header(AUTHORIZATION, authorization);
            }
            let response = self.transport.send(&call).await?;
            let status = response.status();
            if status.is_success() {
                return Ok(response);
            }
            if status.is_redirection() {
                (url, redirects) = (self.location(&url, &response)?, redirects + 1);
                if is_for_manifest {
                    self.delegate_to(&url);
                }
                continue;
            }
            if status == StatusCode::UNAUTHORIZED && !challengers.contains(&url.origin()) {
                challengers.push(url.origin());
                let headers = response.headers().get_all(WWW_AUTHENTICATE);
                let challenge = headers.iter().find_map(Challenge::parse);
                if let Some(challenge) = challenge
                    && self.log_in(&url, challenge).await?
                {
                    continue;
                }
            }
            if [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status)
                && let Some(pause) = pauses.next()
            {
                tokio::time::sleep(pause).await;
                continue;
            }
            return Err(self.refusal(&call, response).await);
        }
        let url = shown(&first.url);
        Err(Error::Other(format!("{url} redirects too often")))
    }

    fn location(&self, url: &Url, response: &Response<Incoming>) -> Result<Url, Error> {
        let location = response.headers().get(LOCATION);
        match location.and_then(|value| value.to_str().ok()) {
            Some(location) => self.resolve(url, location),
            None => Err(Error::Other(format!("{} sent no Location", shown(url)))),
        }
    }

    /// Reads a URL that a server sent. A registry with TLS may refer to plain HTTP only where the settings allow it.
    fn resolve(&self, url: &Url, given: &str) -> Result<Url, Error> {
        let refuse = |what: &str| Error::Other(format!("{} refers to {what}", shown(url)));
        let next = url.join(given).ok();
        let next = next.filter(|next| ["https", "http"].contains(&next.scheme()));
        let next = next.ok_or_else(|| refuse("a malformed URL"))?;
        let host = &next[Position::BeforeHost..Position::AfterPort];
        let is_allowed =
            self.base.scheme() == "http" || self.plain_hosts.iter().any(|one| one == host);
        if next.scheme() == "http" && !is_allowed {
            return Err(refuse(&format!(
                "{host} without TLS; to allow that, set images.registries.{host:?}.plain_http"
            )));
        }
        Ok(next)
    }

    /// Quotes only a registry's own error messages: whoever names an image reads them, and must not learn
    /// what other servers tell the node.
    async fn refusal(&self, call: &Call, response: Response<Incoming>) -> Error {
        let status = response.status();
        let body = self
            .small_json(&call.url, response)
            .await
            .unwrap_or_default();
        let mut message = format!("{} {}: {status}", call.method, shown(&call.url));
        if let Some(reason) = body["errors"][0]["message"].as_str() {
            message.push_str(": ");
            message.extend(reason.chars().filter(|c| !c.is_control()).take(200));
        }
        Error::Refused { status, message }
    }

    /// An error's or a token's document, or null. Parsed, a large one could take thirty times its size.
    async fn small_json(&self, url: &Url, response: Response<Incoming>) -> Result<Value, Error> {
        const BYTES_MAX: u64 = 256 << 10;
        let body = self.transport.document(url, response, BYTES_MAX).await?;
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }
}

/// The server and the path of the repository `name` at `host`. Docker Hub's differ from its images' names.
fn locate<'a>(host: &'a str, name: &str) -> (&'a str, String) {
    match host {
        "index.docker.io" if !name.contains('/') => {
            ("registry-1.docker.io", format!("library/{name}"))
        }
        "docker.io" | "index.docker.io" => ("registry-1.docker.io", name.to_owned()),
        other => (other, name.to_owned()),
    }
}
