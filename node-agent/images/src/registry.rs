//! A client of one repository in a registry (OCI distribution-spec).
//!
//! It uses the HTTP and TLS crates of the rest of the agent. `oci-client` would add reqwest, a second HTTP
//! client, and would still leave mirrors, credentials and stalls to this crate.

mod challenge;
mod proxy;
#[cfg(test)]
mod tests;
mod tls;
mod transport;

use std::sync::Mutex;

use bytes::Bytes;
use fairlead_oci::{Digest, MANIFEST_TYPES};
use http::header::{ACCEPT, AUTHORIZATION, LOCATION, RANGE, WWW_AUTHENTICATE};
use http::{Method, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::Value;
use url::{Url, form_urlencoded};

use self::challenge::Challenge;
pub use self::proxy::Proxies;
pub use self::tls::NodeCertificate;
pub(crate) use self::transport::{Body, Payload};
use self::transport::{Call, Transport, shown};
use crate::credentials::Credential;
use crate::{Error, RegistrySettings, Settings};

const REDIRECTS_MAX: usize = 10;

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
    /// The answer to the server's last challenge.
    authorization: Mutex<Option<String>>,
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
        };
        let scheme = if registry.plain_http { "http" } else { "https" };
        let host = match host {
            "docker.io" | "index.docker.io" => "registry-1.docker.io",
            other => other,
        };
        Self::at(transport, &format!("{scheme}://{host}"), name)
    }

    /// The repository `name` at another node. No proxy is used.
    pub(crate) fn at_peer(settings: &Settings, peer: &str, name: &str) -> Result<Self, Error> {
        let certificate = settings.node_certificate.as_ref();
        let missing = || Error::Other("images.peers needs the node's certificate".to_owned());
        let transport = Transport {
            tls: certificate.ok_or_else(missing)?.client()?,
            proxies: Proxies::default(),
            stall: settings.stall(),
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
            authorization: Mutex::default(),
        })
    }

    /// `SCHEME://HOST[:PORT]`.
    pub(crate) fn server(&self) -> String {
        self.base.origin().ascii_serialization()
    }

    /// Whether the server has asked for a login.
    pub(crate) fn was_challenged(&self) -> bool {
        self.authorization().is_some()
    }

    /// Fetches the manifest or index of a tag or digest. The caller checks the digest.
    pub(crate) async fn manifest(&self, target: &str) -> Result<Bytes, Error> {
        let call = Call::new(Method::GET, self.url(&format!("manifests/{target}")));
        let call = call.header(ACCEPT, MANIFEST_TYPES.join(", "));
        let response = self.send(&call).await?;
        self.transport.document(&call.url, response).await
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

    fn url(&self, below: &str) -> Url {
        let mut url = self.base.clone();
        url.set_path(&format!("{}{below}", self.base.path()));
        if let Some(origin) = &self.origin {
            url.query_pairs_mut().append_pair("ns", origin);
        }
        url
    }

    fn authorization(&self) -> Option<String> {
        self.authorization.lock().expect("no holder panics").clone()
    }

    /// Follows redirects and answers one challenge. Only the registry's own origin gets the login, and only
    /// it may ask for one.
    async fn send(&self, first: &Call) -> Result<Response<Incoming>, Error> {
        let mut url = first.url.clone();
        let mut has_logged_in = false;
        for _ in 0..=REDIRECTS_MAX {
            let is_own = url.origin() == self.base.origin();
            let mut call = first.clone();
            call.url = url.clone();
            if let Some(authorization) = self.authorization().filter(|_| is_own) {
                call = call.header(AUTHORIZATION, authorization);
            }
            let response = self.transport.send(&call).await?;
            let status = response.status();
            if status.is_success() {
                return Ok(response);
            }
            if status.is_redirection() {
                url = self.location(&url, &response)?;
                continue;
            }
            if status == StatusCode::UNAUTHORIZED && is_own && !has_logged_in {
                let headers = response.headers().get_all(WWW_AUTHENTICATE);
                let challenge = headers.iter().find_map(Challenge::parse);
                if let Some(authorization) = self.answer(challenge).await? {
                    *self.authorization.lock().expect("no holder panics") = Some(authorization);
                    has_logged_in = true;
                    continue;
                }
            }
            return Err(self.refusal(&call, response).await);
        }
        let url = shown(&first.url);
        Err(Error::Other(format!("{url} redirects too often")))
    }

    /// The `Authorization` that answers a challenge, if there is one.
    async fn answer(&self, challenge: Option<Challenge>) -> Result<Option<String>, Error> {
        let (realm, service) = match challenge {
            None => return Ok(None),
            Some(Challenge::Basic) => return Ok(self.credential.as_ref().map(Credential::basic)),
            Some(Challenge::Bearer { realm, service }) => (realm, service),
        };
        let call = self.token_request(self.resolve(&self.base, &realm)?, service);
        let response = self.transport.send(&call).await?;
        if !response.status().is_success() {
            return Err(self.refusal(&call, response).await);
        }
        let answer = self.transport.document(&call.url, response).await?;
        let answer: Value = serde_json::from_slice(&answer).unwrap_or_default();
        let tokens = ["token", "access_token"].map(|key| answer[key].as_str());
        match tokens.into_iter().flatten().find(|token| !token.is_empty()) {
            Some(token) => Ok(Some(format!("Bearer {token}"))),
            None => Err(Error::Other(format!("{} sent no token", shown(&call.url)))),
        }
    }

    /// Docker's token protocol: GET with a password, or POST with a refresh token.
    fn token_request(&self, mut realm: Url, service: Option<String>) -> Call {
        let mut parameters = vec![(
            "scope",
            format!("repository:{}:{}", self.name, self.actions),
        )];
        parameters.extend(service.map(|service| ("service", service)));
        let credential = self.credential.as_ref();
        if let Some(credential) = credential.filter(|one| !one.identity_token.is_empty()) {
            let form = form_urlencoded::Serializer::new(String::new())
                .extend_pairs(parameters)
                .append_pair("grant_type", "refresh_token")
                .append_pair("client_id", "fairlead")
                .append_pair("refresh_token", &credential.identity_token)
                .finish();
            let form = Payload::Bytes(form.into());
            return Call::new(Method::POST, realm).body("application/x-www-form-urlencoded", form);
        }
        realm.query_pairs_mut().extend_pairs(parameters);
        let call = Call::new(Method::GET, realm);
        match credential {
            Some(credential) => call.header(AUTHORIZATION, credential.basic()),
            None => call,
        }
    }

    fn location(&self, url: &Url, response: &Response<Incoming>) -> Result<Url, Error> {
        let location = response.headers().get(LOCATION);
        match location.and_then(|value| value.to_str().ok()) {
            Some(location) => self.resolve(url, location),
            None => Err(Error::Other(format!("{} sent no Location", shown(url)))),
        }
    }

    /// Reads a URL that the server sent. A registry with TLS may not refer to plain HTTP.
    fn resolve(&self, url: &Url, given: &str) -> Result<Url, Error> {
        let is_safe = |next: &Url| ["https", self.base.scheme()].contains(&next.scheme());
        let next = url.join(given).ok().filter(is_safe);
        next.ok_or_else(|| {
            Error::Other(format!("{} refers to a URL that is not https", shown(url)))
        })
    }

    /// Quotes only a registry's own error messages: whoever names an image reads them, and must not learn
    /// what other servers tell the node.
    async fn refusal(&self, call: &Call, response: Response<Incoming>) -> Error {
        let status = response.status();
        let body = self.transport.document(&call.url, response).await;
        let body: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
        let mut message = format!("{} {}: {status}", call.method, shown(&call.url));
        if let Some(reason) = body["errors"][0]["message"].as_str() {
            message.push_str(": ");
            message.extend(reason.chars().filter(|c| !c.is_control()).take(200));
        }
        Error::Refused { status, message }
    }
}
