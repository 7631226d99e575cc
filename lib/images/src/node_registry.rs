//! A read-only registry that serves one node's images to the cluster's other nodes.
//!
//! It serves manifests of imported images only. A node must get any other manifest from the image's own
//! registry, which thereby checks the pod's credentials and decides what a tag means.

use std::convert::Infallible;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_oci::{Archive, Digest, Document, Extent, Reference};
use fairlead_privileges::file_broker::{self, Grant};
use fairlead_types::shares::Permits;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, RANGE};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use url::form_urlencoded;

use crate::blobs::{Blobs, Note};
use crate::registry::{Body, Payload};
use crate::sources::Access;
use crate::store::{ARCHIVES_DIR, INDEX_FILE, Index, STORE_DIR, archives_in, is_archive};
use crate::{Error, NodeCertificate, Progress, Settings, blocking, cannot};

const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Handshakes have permits of their own, so that strangers end no node's download.
const HANDSHAKES_MAX: usize = 1024;
/// Each may also hold a file open.
const CONNECTIONS_MAX: usize = 4096;
/// Downloads for other nodes. They outlast their requests, and a pod's owner chooses the registry.
const FETCHES_MAX: usize = 256;
/// The next request resumes the download.
const FETCH_MAX: Duration = Duration::from_secs(30 * 60);
/// Even if collection starts later, the node must stay short of evictions.
const FULL_PERCENT_MAX: u8 = 88;
/// The pause after a failed accept, which usually means that descriptors have run out.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Knows which nodes the cluster has, and what their pods need.
pub trait Referee: Send + Sync {
    /// Whether a pod on the node with this certificate (DER) names an image at `location`, which is
    /// `REGISTRY/REPOSITORY`. Fails if the certificate no longer counts.
    fn review(&self, certificate: Vec<u8>, location: String) -> BoxFuture<'_, Result<bool, Error>>;
}

/// Serves the store in a node's data directory. It may run beside the agent, in another process.
pub struct NodeRegistry {
    data_dir: PathBuf,
    certificate: NodeCertificate,
    referee: Box<dyn Referee>,
    access: Access,
    blobs: Blobs,
    handshakes: Permits<IpAddr>,
    connections: Permits<IpAddr>,
    /// By `REGISTRY/REPOSITORY`.
    fetches: Permits<String>,
}

impl NodeRegistry {
    /// Prepares to serve.
    ///
    /// # Errors
    /// A setting is wrong, or the node's certificate cannot be used.
    pub fn open(
        data_dir: &Path,
        mut settings: Settings,
        referee: Box<dyn Referee>,
    ) -> Result<Self, Error> {
        let certificate = settings.node_certificate.take();
        let certificate = certificate
            .ok_or_else(|| Error::Other("a registry needs the node's certificate".to_owned()))?;
        certificate.server()?;
        // Peers that asked each other for a missing blob would do so in a circle.
        settings.peers.clear();
        let mut blobs = Blobs::open(&data_dir.join(STORE_DIR))?;
        blobs.full_percent = settings.gc_high_percent.min(FULL_PERCENT_MAX);
        Ok(Self {
            data_dir: data_dir.to_owned(),
            certificate,
            referee,
            access: Access::new(data_dir, settings)?,
            blobs,
            handshakes: Permits::new(HANDSHAKES_MAX),
            connections: Permits::new(CONNECTIONS_MAX),
            fetches: Permits::new(FETCHES_MAX),
        })
    }

    /// All that the registry needs of the machine's files. With these, it can run as a user who owns none.
    pub fn grants(&self) -> Vec<Grant> {
        let own = self.certificate.clone();
        let index = self.data_dir.join(STORE_DIR).join(INDEX_FILE);
        let mut grants = vec![
            Grant::files([own.certificate, own.key, own.authority, index]),
            Grant::readable(&self.data_dir.join(ARCHIVES_DIR), is_archive),
            self.blobs.grant(),
        ];
        grants.extend(self.access.grants());
        grants
    }

    /// Serves every node that connects. Never returns.
    pub async fn serve(self, listener: TcpListener) {
        let registry = Arc::new(self);
        loop {
            match listener.accept().await {
                Ok((stream, client)) => {
                    let registry = Arc::clone(&registry);
                    tokio::spawn(async move {
                        if let Err(error) = registry.serve_connection(stream, client.ip()).await {
                            tracing::debug!(%client, %error, "a connection failed");
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    async fn serve_connection(
        self: Arc<Self>,
        stream: TcpStream,
        source: IpAddr,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let crowded = "the registry is full, and this address has the most connections";
        let permit = self.handshakes.take(source).ok_or(crowded)?;
        let (tls, nodes) = self.certificate.server()?;
        let handshake = TlsAcceptor::from(tls).accept(stream);
        let handshake = permit.hold(tokio::time::timeout(HANDSHAKE_MAX, handshake));
        let stream = handshake.await.ok_or(crowded)???;
        drop(permit);
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let Some(client) = chain.first().filter(|_| nodes.include(chain)) else {
            return Err("the client is no node of this cluster".into());
        };
        let client = client.to_vec();
        let permit = self.connections.take(source).ok_or(crowded)?;
        let service = service_fn(move |request: Request<Incoming>| {
            let (registry, client) = (Arc::clone(&self), client.clone());
            async move {
                let outcome = registry.respond(client, &request.into_parts().0).await;
                Ok::<_, Infallible>(outcome.unwrap_or_else(|error| refusal(&error)))
            }
        });
        let server = hyper::server::conn::http1::Builder::new();
        let connection = server.serve_connection(TokioIo::new(stream), service);
        Ok(permit.hold(connection).await.ok_or(crowded)??)
    }

    /// `client` is the certificate of the node that asks.
    async fn respond(
        self: Arc<Self>,
        client: Vec<u8>,
        request: &Parts,
    ) -> Result<Response<Body>, Error> {
        let unknown = || Error::Other("only GET of manifests and blobs is served".to_owned());
        let path = request
            .uri
            .path()
            .strip_prefix("/v2/")
            .ok_or_else(unknown)?;
        let parts: Vec<_> = path.rsplitn(3, '/').collect();
        let query = request.uri.query().unwrap_or_default();
        let origin = form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == "ns");
        let origin = origin.map_or("docker.io".into(), |(_, origin)| origin);
        match parts[..] {
            _ if request.method != Method::GET => Err(unknown()),
            [target, "manifests", repository] => {
                let separator = if target.contains(':') { '@' } else { ':' };
                let name: Reference =
                    format!("{origin}/{repository}{separator}{target}").parse()?;
                self.referee.review(client, name.location()).await?;
                let manifest = blocking(move || self.imported_manifest(&name)).await?;
                let response =
                    Response::builder().header(CONTENT_TYPE, Document::media_type(&manifest));
                respond(response, &Payload::Bytes(manifest.into()))
            }
            [digest, "blobs", repository] => {
                let name: Reference = format!("{origin}/{repository}").parse()?;
                let is_needed = self.referee.review(client, name.location()).await?;
                let (path, extent) = self.blob(name, digest.parse()?, is_needed).await?;
                respond_with_range(request, path, extent)
            }
            _ => Err(unknown()),
        }
    }

    fn imported_manifest(&self, name: &Reference) -> Result<Vec<u8>, Error> {
        let missing = || Error::Other(format!("this node has no archive of {name}"));
        let index = Index::load(&self.data_dir.join(STORE_DIR))?;
        let image = index.imported(name).ok_or_else(missing)?;
        let digest: Digest = image
            .manifest_digest
            .as_ref()
            .ok_or_else(missing)?
            .parse()?;
        let (path, _) = self.in_archives(&digest)?.ok_or_else(missing)?;
        Ok(Archive::open_by(&path, file_broker::open)?.document(&digest)?)
    }

    /// Finds a blob of a repository. If a pod of the client needs the repository, a missing blob is fetched with this
    /// node's own credentials.
    async fn blob(
        self: Arc<Self>,
        name: Reference,
        digest: Digest,
        is_needed: bool,
    ) -> Result<(PathBuf, Extent), Error> {
        let path = self.blobs.path(&digest);
        let may_have = is_needed || self.blobs.has_note(&digest, Note::Public);
        if !(may_have && self.blobs.has_for(&digest, &name.location())) {
            let (registry, wanted) = (Arc::clone(&self), digest.clone());
            if let Some(found) = blocking(move || registry.in_archives(&wanted)).await? {
                return Ok(found);
            }
            if !is_needed {
                return Err(Error::Other(format!(
                    "the peer serves this layer only to a node whose pods name {}",
                    name.location()
                )));
            }
            // In a task, so that the next node benefits even if this one stops waiting.
            let fetch = tokio::spawn(async move { self.fetch(&name, &digest).await });
            let fetched = fetch.await;
            fetched.map_err(|error| Error::Other(error.to_string()))??;
        }
        let bytes = file_broker::metadata(&path)
            .map_err(cannot("read", &path))?
            .len();
        Ok((path, Extent { offset: 0, bytes }))
    }

    async fn fetch(&self, name: &Reference, digest: &Digest) -> Result<PathBuf, Error> {
        let busy = || Error::Other(format!("the peer fetches {FETCHES_MAX} layers at a time"));
        let slow = |_| {
            let seconds = FETCH_MAX.as_secs();
            Error::Other(format!("the peer has not got the layer in {seconds} s"))
        };
        let permit = self.fetches.take(name.location()).ok_or_else(busy)?;
        let fetch = async {
            let sources = self.access.sources(name, &[]).await?;
            let progress = Progress::default();
            self.blobs.fetch(&sources, digest, None, &progress).await
        };
        let fetched = permit.hold(tokio::time::timeout(FETCH_MAX, fetch)).await;
        fetched.ok_or_else(busy)?.map_err(slow)?
    }

    fn in_archives(&self, digest: &Digest) -> Result<Option<(PathBuf, Extent)>, Error> {
        let dir = self.data_dir.join(ARCHIVES_DIR);
        let archives = archives_in(&dir).map_err(cannot("list", &dir))?;
        Ok(archives.into_iter().find_map(|(file, _)| {
            let path = dir.join(file);
            let extent = Archive::open_by(&path, file_broker::open)
                .ok()?
                .blob(digest)
                .ok()?;
            Some((path, extent))
        }))
    }
}

/// Honours `Range: bytes=START-`, which nodes use to resume. Other ranges get the whole blob.
fn respond_with_range(
    request: &Parts,
    path: PathBuf,
    mut extent: Extent,
) -> Result<Response<Body>, Error> {
    let start = request.headers.get(RANGE).and_then(|range| {
        let start = range.to_str().ok()?.strip_prefix("bytes=")?;
        start.strip_suffix('-')?.parse::<u64>().ok()
    });
    let mut response = Response::builder().header(CONTENT_TYPE, "application/octet-stream");
    if let Some(start) = start.filter(|start| *start < extent.bytes) {
        let range = format!("bytes {start}-{}/{}", extent.bytes - 1, extent.bytes);
        response = response.status(StatusCode::PARTIAL_CONTENT);
        response = response.header(CONTENT_RANGE, range);
        extent.offset += start;
        extent.bytes -= start;
    }
    respond(response, &Payload::File(path, extent))
}

fn respond(head: http::response::Builder, payload: &Payload) -> Result<Response<Body>, Error> {
    let body = payload.open();
    let body = body.map_err(|error| Error::Io("open the blob".to_owned(), error))?;
    let response = head.header(CONTENT_LENGTH, payload.size()).body(body);
    response.map_err(|error| Error::Other(error.to_string()))
}

/// Every failure is a 404: the client then tries its next source.
fn refusal(error: &Error) -> Response<Body> {
    let body = json!({"errors": [{"code": "NAME_UNKNOWN", "message": error.to_string()}]});
    let head = Response::builder().status(StatusCode::NOT_FOUND);
    let payload = Payload::Bytes(body.to_string().into());
    respond(head.header(CONTENT_TYPE, "application/json"), &payload)
        .expect("the headers are constants, and the body is in memory")
}
