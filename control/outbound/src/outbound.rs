//! Sends requests: picks an endpoint, takes or makes a connection, and reads the response.

mod on_behalf;

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use fairlead_http::{Detour, Origin, Proxies, Proxy, Sender};
use fairlead_pki::Leaf;
use fairlead_store::Store;
use fairlead_stream::{
    Stream,
    pod::{PORT_FORWARD, PodId, PortRequest},
};
use fairlead_types::{NodeName, error_chain};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, Request, Response, header};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use ipnetwork::IpNetwork;
use serde_json::json;
use tokio::{
    net::lookup_host,
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    Cause, Destination, Endpoint, Error, FrontProxy, Nodes, PodPort, Port, Target,
    body::{Body, RESPONSE_BYTES_MAX},
    holding,
    pool::{Key, Pool},
    relay,
    socket::{self, Socket},
    surroundings::Surroundings,
};

/// How long a connection and its TLS handshake may take.
const CONNECT_WAIT: Duration = Duration::from_secs(10);
/// For this long after a leader's end, the nodes may still be on their way to the next one.
const NEW_WAY_WAIT: Duration = Duration::from_secs(5);
const NEW_WAY_PAUSE: Duration = Duration::from_millis(100);
/// How many of a Service's endpoints one request tries to connect to.
const ENDPOINTS_TRIED_MAX: usize = 3;
/// How much of a refusal's body goes into the error.
const EXCERPT_BYTES_MAX: usize = 256;
/// Web firewalls refuse a request without one.
const USER_AGENT: &str = concat!("fairlead/", env!("CARGO_PKG_VERSION"));

/// The means by which a member reaches other hosts. With the default, it can only dial directly.
#[derive(Clone, Default)]
pub struct Config {
    /// The agents' connections, which lead to pods while this member is the leader.
    pub nodes: Option<Arc<dyn Nodes>>,
    /// The path to the leader, used while this member does not lead.
    pub front_proxy: Option<FrontProxy>,
    /// The client certificate for aggregated API servers.
    pub aggregator: Option<watch::Receiver<Arc<Leaf>>>,
    /// The ranges of pods and Services. [`Outbound::dial_for`] counts them as private.
    pub ranges: Vec<IpNetwork>,
    /// The HTTP proxies that lead to the Internet.
    pub proxies: Proxies,
}

/// A member's HTTP client. Clones share its connections.
#[derive(Clone)]
pub struct Outbound {
    store: Store,
    config: Arc<Config>,
    pool: Pool,
    surroundings: Surroundings,
}

impl Outbound {
    /// A client that finds Services and pods in `store`.
    pub fn new(store: Store, config: Config) -> Self {
        Self {
            store,
            config: Arc::new(config),
            pool: Pool::default(),
            surroundings: Surroundings::default(),
        }
    }

    /// The agents' connections.
    pub fn nodes(&self) -> Option<&dyn Nodes> {
        self.config.nodes.as_deref()
    }

    /// The path to the leader's API server.
    pub fn front_proxy(&self) -> Option<&FrontProxy> {
        self.config.front_proxy.as_ref()
    }

    /// Calls a webhook, and returns the body of its 2xx response. The URL tells the webhook its time, as
    /// `?timeout=10s`. A webhook may get the request again, if it closes a connection without answering, or if the
    /// leader changes.
    ///
    /// # Errors
    /// If there is no complete response within `timeout`, or it has another status or is too large.
    pub fn post_json<'a>(
        &'a self,
        target: &'a Target,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move {
            holding::release_held();
            let separator = if target.path.contains('?') { '&' } else { '?' };
            let seconds = timeout.as_millis().div_ceil(1000);
            let target = Target {
                path: format!("{}{separator}timeout={seconds}s", target.path),
                ..target.clone()
            };
            let json = HeaderValue::from_static("application/json");
            let headers = [(header::CONTENT_TYPE, json.clone()), (header::ACCEPT, json)];
            let headers = HeaderMap::from_iter(headers);
            self.call(&target, &headers, Some(body), timeout).await
        })
    }

    /// Gets a document, and returns the body of the 2xx response.
    ///
    /// # Errors
    /// As [`post_json`](Self::post_json).
    pub fn fetch<'a>(
        &'a self,
        target: &'a Target,
        headers: &'a HeaderMap,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(self.call(target, headers, None, timeout))
    }

    /// Sends a request to `target`'s path, and returns the response as soon as its head has arrived. Both
    /// bodies are streamed, the connection can be upgraded, and only connecting has a deadline.
    ///
    /// # Errors
    /// If no endpoint can be reached, or the connection breaks before the response begins.
    pub fn send<'a>(
        &'a self,
        target: &'a Target,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Incoming>, Cause>> {
        Box::pin(self.exchange(target, request, None))
    }

    /// Opens a connection without TLS, which is not pooled, and takes no HTTP proxy.
    ///
    /// # Errors
    /// If no endpoint can be reached.
    pub fn dial<'a>(
        &'a self,
        destination: &'a Destination,
    ) -> BoxFuture<'a, Result<Box<dyn Socket>, Cause>> {
        Box::pin(async move {
            let (endpoints, mut failure) = self.endpoints(destination)?;
            for endpoint in endpoints {
                let connected = timeout(CONNECT_WAIT, self.socket(&endpoint)).await;
                match connected.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
                    Ok(socket) => return Ok(socket),
                    Err(error) => {
                        let endpoint = endpoint.to_string();
                        failure = Cause::Connect { endpoint, error };
                    }
                }
            }
            Err(failure)
        })
    }

    /// Opens a stream to a pod whose node is connected to this member.
    ///
    /// # Errors
    /// If the node is not connected. A port that refuses fails the stream instead.
    pub async fn open_here(&self, port: &PodPort) -> io::Result<Stream> {
        let nodes = self.config.nodes.as_ref();
        let nodes = nodes.ok_or_else(|| io::Error::other("no node is connected"))?;
        let request = json!(PortRequest {
            pod: PodId {
                uid: port.uid.clone(),
                namespace: port.namespace.clone(),
                name: port.name.clone(),
            },
            port: port.address.port(),
            address: Some(port.address.ip()),
        });
        let node = NodeName::new(&port.node);
        let opened = nodes.open(&node, PORT_FORWARD, request).await;
        opened.map_err(io::Error::other)
    }

    async fn call(
        &self,
        target: &Target,
        headers: &HeaderMap,
        body: Option<Bytes>,
        deadline: Duration,
    ) -> Result<Bytes, Error> {
        let (method, shown) = match body {
            Some(_) => (Method::POST, "Post"),
            None => (Method::GET, "Get"),
        };
        let request = || {
            let body = Full::new(body.clone().unwrap_or_default());
            let mut request = Request::new(body.map_err(|never| match never {}).boxed_unsync());
            *request.method_mut() = method.clone();
            *request.headers_mut() = headers.clone();
            request
        };
        let answered = async {
            loop {
                let exchanged = self.exchange(target, request(), Some(request()));
                let outcome = async { read(exchanged.await?).await }.await;
                let is_cut = matches!(outcome, Err(Cause::Connect { .. } | Cause::Exchange(_)));
                if !is_cut || !self.has_new_way_to(target).await {
                    return outcome;
                }
                sleep(NEW_WAY_PAUSE).await;
            }
        };
        let outcome = timeout(deadline, Box::pin(answered)).await;
        outcome
            .unwrap_or(Err(Cause::Deadline))
            .map_err(|cause| Error::Request {
                method: shown,
                url: target.url(),
                cause,
            })
    }

    /// Whether `target` is reached through the leader, and the leader has just changed. It waits for an election.
    async fn has_new_way_to(&self, target: &Target) -> bool {
        if let Destination::Endpoint(Endpoint::Direct { .. }) = target.destination {
            return false;
        }
        let is_led = self.store.linearizable().await.is_ok();
        let changed = self.store.leadership().borrow().predecessor_heard;
        is_led && changed.is_some_and(|changed| changed.elapsed() < NEW_WAY_WAIT)
    }

    /// `spare` is a copy of the request. It is sent if the server closes an idle connection while the request is in
    /// flight.
    async fn exchange(
        &self,
        target: &Target,
        request: Request<Body>,
        mut spare: Option<Request<Body>>,
    ) -> Result<Response<Incoming>, Cause> {
        let mut request = addressed(request, target)?;
        let (endpoints, mut failure) = self.endpoints(&target.destination)?;
        let is_shown = target.tls.as_ref().is_some_and(|tls| tls.as_aggregator);
        let own = self.config.aggregator.as_ref().filter(|_| is_shown);
        let own = own.map(|leaf| Arc::clone(&leaf.borrow()));
        for endpoint in endpoints {
            let key = (endpoint, target.tls.clone(), own.clone());
            if let Some(mut sender) = self.pool.take(&key) {
                match sender.try_send_request(request).await {
                    Ok(response) => {
                        self.pool.keep(key, sender);
                        return Ok(response);
                    }
                    Err(mut error) => match error.take_message().or_else(|| spare.take()) {
                        Some(again) => request = addressed(again, target)?,
                        None => return Err(error.into_error().into()),
                    },
                }
            }
            let connected = timeout(CONNECT_WAIT, Box::pin(self.connect(&key))).await;
            match connected.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
                Ok((mut sender, Some(forwarder))) => {
                    let url = format!("http://{}{}", target.host_header(), target.path);
                    let url = url.parse::<http::Uri>();
                    *request.uri_mut() = url.map_err(|error| Cause::Malformed(error.into()))?;
                    forwarder.log_in(&mut request);
                    return Ok(sender.send_request(request).await?);
                }
                Ok((mut sender, None)) => {
                    let response = sender.send_request(request).await?;
                    // A user may name any number of a pod's ports, and an idle connection is charged to nobody.
                    if !matches!(target.destination, Destination::Endpoint(Endpoint::Pod(_))) {
                        self.pool.keep(key, sender);
                    }
                    return Ok(response);
                }
                Err(error) => {
                    let endpoint = key.0.to_string();
                    failure = Cause::Connect { endpoint, error };
                }
            }
        }
        Err(failure)
    }

    /// The endpoints to try in turn, and the failure if there are none.
    fn endpoints(&self, destination: &Destination) -> Result<(Vec<Endpoint>, Cause), Cause> {
        let (endpoints, name) = match destination {
            Destination::Endpoint(endpoint) => (vec![endpoint.clone()], endpoint.to_string()),
            Destination::Service {
                namespace,
                name,
                port,
            } => {
                let snapshot = self.store.snapshot();
                let ready = Endpoint::of_service(&snapshot, namespace, name, Port::Number(*port))?;
                (ready.take(ENDPOINTS_TRIED_MAX).collect(), name.clone())
            }
        };
        Ok((endpoints, Cause::NoEndpoints(name)))
    }

    /// Plain HTTP takes no tunnel, which proxies allow only to the port of HTTPS. Its connection ends at the returned proxy.
    async fn connect(
        &self,
        (endpoint, tls, own): &Key,
    ) -> io::Result<(Sender<Body>, Option<Proxy>)> {
        let detour = match endpoint {
            Endpoint::Direct { host, port } => {
                let origin = Origin {
                    is_secure: tls.is_some(),
                    host,
                    port: *port,
                };
                self.config.proxies.detour(origin).await?
            }
            Endpoint::Pod(_) => None,
        };
        let (mut socket, forwarder): (Box<dyn Socket>, _) = match detour {
            None => (self.socket(endpoint).await?, None),
            Some(Detour { proxy, .. }) if tls.is_some() => {
                (Box::new(proxy.tunnel(&endpoint.to_string()).await?), None)
            }
            Some(Detour { proxy, .. }) => (Box::new(proxy.connect().await?), Some(proxy)),
        };
        if let Some(tls) = tls {
            socket = tls.secure(socket, own.as_deref()).await?;
        }
        let sender = fairlead_http::connect(socket).await;
        Ok((sender.map_err(io::Error::other)?, forwarder))
    }

    async fn socket(&self, endpoint: &Endpoint) -> io::Result<Box<dyn Socket>> {
        match endpoint {
            Endpoint::Direct { host, port } => {
                let addresses = look_up(host, *port).await?;
                Ok(Box::new(fairlead_http::race(addresses).await?))
            }
            Endpoint::Pod(port) => Ok(socket::over(self.open(port).await?)),
        }
    }

    async fn open(&self, port: &PodPort) -> io::Result<Stream> {
        let leadership = self.store.leadership().borrow().clone();
        match (leadership.leader, &self.config.front_proxy) {
            (None, _) => Err(io::Error::other("the control plane has no leader now")),
            (Some(leader), Some(front_proxy)) if !leadership.is_leader => {
                let opened = relay::open(front_proxy, &leader, port).await;
                opened.map_err(|error| {
                    let (name, why) = (self.store.member_name(leader.id), error_chain(&error));
                    io::Error::other(format!("through the leader, member {name}: {why}"))
                })
            }
            (Some(_), _) => self.open_here(port).await,
        }
    }
}

/// Gives a request the target's path, and its host and our name unless the request has others.
fn addressed(mut request: Request<Body>, target: &Target) -> Result<Request<Body>, Cause> {
    let path = target.path.parse::<http::Uri>();
    *request.uri_mut() = path.map_err(|error| Cause::Malformed(error.into()))?;
    *request.version_mut() = http::Version::HTTP_11;
    let host = HeaderValue::try_from(target.host_header());
    let host = host.map_err(|error| Cause::Malformed(error.into()))?;
    request.headers_mut().entry(header::HOST).or_insert(host);
    let agent = HeaderValue::from_static(USER_AGENT);
    request
        .headers_mut()
        .entry(header::USER_AGENT)
        .or_insert(agent);
    Ok(request)
}

async fn read(response: Response<Incoming>) -> Result<Bytes, Cause> {
    let code = response.status();
    let limited = Limited::new(response.into_body(), RESPONSE_BYTES_MAX);
    let body = match limited.collect().await {
        Ok(collected) => collected.to_bytes(),
        Err(error) if error.is::<LengthLimitError>() => return Err(Cause::TooLarge),
        Err(error) => return Err(Cause::Exchange(error_chain(&*error))),
    };
    if code.is_success() {
        return Ok(body);
    }
    let excerpt = String::from_utf8_lossy(&body[..body.len().min(EXCERPT_BYTES_MAX)]);
    Err(Cause::Status {
        code: code.as_u16(),
        excerpt: excerpt.trim().to_owned(),
    })
}

/// A failure has the kind `NotFound`, for [`Cause::is_unknown_host`].
async fn look_up(host: &str, port: u16) -> io::Result<Vec<std::net::SocketAddr>> {
    let found = lookup_host((host, port)).await.map(Vec::from_iter);
    found.map_err(|error| io::Error::new(io::ErrorKind::NotFound, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Trust;

    #[test]
    fn request_names_its_host_as_a_browser_does() {
        for (url, host) in [
            ("https://id.example/a", "id.example"),
            ("https://id.example:8443", "id.example:8443"),
            ("https://id.example:80", "id.example:80"),
            ("https://[2001:db8::443]", "[2001:db8::443]"),
        ] {
            let body = Full::new(Bytes::new()).map_err(|never| match never {});
            let target = Target::from_url(url, Trust::System).unwrap();
            let request = addressed(Request::new(body.boxed_unsync()), &target).unwrap();
            assert_eq!(request.headers()[header::HOST], host);
        }
    }
}
