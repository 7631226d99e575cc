//! A server of its own for every test, and a client that speaks to it.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use fairlead_access::{audit::AuditLog, oidc::Provider};
use fairlead_api::{NodeName, status::Status};
use fairlead_apiserver::{Additions, Agents, Config, FRONT_PROXY_USER, Nodes, VersionGate, serve};
use fairlead_credentials::{Gate, Trust};
use fairlead_outbound::{FrontProxy, Outbound};
use fairlead_pki::{Authority, CONTROL_SERVER_NAME, Clients, Leaf, Subject, Usage};
use fairlead_registry::Registry;
use fairlead_store::{Limits, MemberId, Store, Timing};
use fairlead_stream::Stream;
use fairlead_views::{
    doctor::{Finding, Severity},
    status::NodeProgress,
};
use http::{HeaderMap, Request, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tempfile::TempDir;
use tokio::{net::TcpStream, sync::oneshot, task::JoinHandle, time::timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector, client::TlsStream};
use tokio_stream::wrappers::TcpListenerStream;

/// Nothing in these tests takes so long unless it hangs.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// The test's nodes. They send scripted replies, and record the requests.
#[derive(Default)]
pub(crate) struct ScriptedNodes {
    /// The next request takes this stream instead of `pieces`, so the test can send while the response is being
    /// read.
    pub(crate) live: Mutex<Option<Stream>>,
    pub(crate) pieces: Mutex<Vec<Result<Bytes, String>>>,
    pub(crate) asked: Mutex<Vec<(String, String, Value)>>,
}

#[async_trait]
impl Nodes for ScriptedNodes {
    async fn open(&self, node: &NodeName, kind: &str, request: Value) -> Result<Stream, Status> {
        // A pod's own address stands for loopback, where the test serves in the pod's stead.
        let port = request.get("address").and(request["port"].as_u64());
        let asked = (node.as_str().to_owned(), kind.to_owned(), request);
        self.asked.lock().unwrap().push(asked);
        if let Some(port) = port {
            return Ok(crate::backend::connect(port.try_into().unwrap()));
        }
        if let Some(live) = self.live.lock().unwrap().take() {
            return Ok(live);
        }
        let pieces = std::mem::take(&mut *self.pieces.lock().unwrap());
        let (stream, Stream { sender, .. }) = Stream::pair();
        tokio::spawn(async move {
            for piece in pieces {
                match piece {
                    Ok(data) => sender.send(data).await.unwrap(),
                    Err(reason) => return sender.fail(reason),
                }
            }
            sender.finish();
        });
        Ok(stream)
    }

    async fn applied(
        &self,
        _: fairlead_api::Generation,
        _: std::time::Duration,
    ) -> Result<(), String> {
        Ok(())
    }
}

#[async_trait]
impl Agents for ScriptedNodes {
    async fn status(&self) -> Vec<NodeProgress> {
        vec![NodeProgress {
            node: "node-1".to_owned(),
            desired_generation: 1,
            acknowledged_generation: 1,
            connected: true,
            connected_at: "2026-01-01T00:00:00Z".to_owned(),
            lag_ms: 0,
            error: String::new(),
        }]
    }
}

/// A finding that shows which namespace was asked for.
fn finding(namespace: Option<&str>) -> Finding {
    Finding {
        check: "CrashLoop".to_owned(),
        severity: Severity::Warning,
        subject: fairlead_views::doctor::Subject::new("Pod", namespace.unwrap_or_default(), "web"),
        ..Finding::default()
    }
}

/// The authorities that the members of one cluster share.
pub(crate) struct Realm {
    authority: Authority,
    /// Signs the certificate that aggregated servers are shown.
    pub(crate) members: Authority,
}

impl Default for Realm {
    fn default() -> Self {
        let authority = Authority::generate("test").unwrap();
        let members = Authority::generate("members").unwrap();
        Self { authority, members }
    }
}

/// Where the servers of this process serve the API, by their peer endpoints: tests take any port.
static API_ADDRESSES: Mutex<BTreeMap<String, SocketAddr>> = Mutex::new(BTreeMap::new());

/// What differs from test to test.
pub(crate) struct Setting {
    pub(crate) realm: Arc<Realm>,
    pub(crate) member: MemberId,
    pub(crate) service_cidr: &'static str,
    pub(crate) timing: Timing,
    pub(crate) limits: Limits,
    pub(crate) connections_max: usize,
    pub(crate) kind_in_list_items: bool,
    pub(crate) audit: Option<AuditLog>,
    pub(crate) oidc: Option<Provider>,
    pub(crate) additions: Additions,
}

impl Default for Setting {
    fn default() -> Self {
        Self {
            realm: Arc::default(),
            member: MemberId(1),
            service_cidr: "10.96.0.0/16",
            // Tests depend on which member leads, so a busy machine must not cause an election.
            timing: Timing {
                election: TIMEOUT,
                ..Timing::default()
            },
            limits: Limits::default(),
            connections_max: fairlead_apiserver::CONNECTIONS_MAX,
            kind_in_list_items: false,
            audit: None,
            oidc: None,
            additions: Additions::of_this_release(),
        }
    }
}

/// A running server; it is stopped when dropped.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    pub(crate) tls: TlsAcceptor,
    pub(crate) realm: Arc<Realm>,
    pub(crate) nodes: Arc<ScriptedNodes>,
    pub(crate) outbound: Outbound,
    pub(crate) registry: Registry,
    pub(crate) version_gate: Arc<VersionGate>,
    pub(crate) store: Store,
    /// How other members reach its store.
    pub(crate) endpoint: String,
    peers: JoinHandle<()>,
    stop: Option<oneshot::Sender<()>>,
    serving: Option<JoinHandle<()>>,
    _data: TempDir,
}

impl Server {
    pub(crate) async fn start() -> Self {
        Self::with(Setting::default()).await
    }

    pub(crate) async fn with(setting: Setting) -> Self {
        let server = Self::without_leader(setting).await;
        server.store.initialize().await.unwrap();
        server.create_namespaces().await;
        server
    }

    /// A server whose store is in no cluster yet.
    pub(crate) async fn without_leader(setting: Setting) -> Self {
        fairlead_pki::install_crypto_provider();
        let data = tempfile::tempdir().unwrap();
        let peers = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", peers.local_addr().unwrap());
        let store = Store::open(fairlead_store::Config {
            data_dir: data.path().to_owned(),
            member: setting.member,
            cluster_id: "test".to_owned(),
            endpoint: endpoint.clone(),
            tls: None,
            timing: setting.timing,
            limits: setting.limits,
        })
        .await
        .unwrap();

        let raft = tonic::transport::Server::builder().add_service(store.raft_service());
        let peers = tokio::spawn(async move {
            raft.serve_with_incoming(TcpListenerStream::new(peers))
                .await
                .unwrap();
        });

        let realm = setting.realm;
        let authority = &realm.authority;
        let subject = Subject {
            common_name: "control",
            organization: None,
            names: &["127.0.0.1".to_owned(), CONTROL_SERVER_NAME.to_owned()],
        };
        let leaf = authority.issue(&subject, Usage::Server).unwrap();
        let clients = Arc::new(Clients::of_authority(authority.certificate_pem()).unwrap());
        let tls = fairlead_pki::server_config(&leaf, clients).unwrap();
        let gate = Gate::new(&leaf, authority.certificate_pem()).unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut addresses = API_ADDRESSES.lock().unwrap();
        addresses.insert(endpoint.clone(), address);
        drop(addresses);
        let subject = Subject {
            common_name: FRONT_PROXY_USER,
            ..Subject::default()
        };
        let leaf = authority.issue(&subject, Usage::Client).unwrap();
        let as_proxy = fairlead_pki::client_config(Some(&leaf), authority.certificate_pem());
        let aggregator = realm.members.issue(&subject, Usage::Client).unwrap();
        let front_proxy = FrontProxy {
            tls: tokio::sync::watch::channel(Arc::new(as_proxy.unwrap())).1,
            api_address: |member| {
                let addresses = API_ADDRESSES.lock().unwrap();
                addresses.get(&member.endpoint).copied()
            },
        };
        let nodes = Arc::new(ScriptedNodes::default());
        let registry = Registry::new(&fairlead_rules::RULES);
        let outbound = Outbound::new(
            store.clone(),
            fairlead_outbound::Config {
                nodes: Some(nodes.clone()),
                front_proxy: Some(front_proxy),
                aggregator: Some(tokio::sync::watch::channel(Arc::new(aggregator)).1),
                ..fairlead_outbound::Config::default()
            },
        );
        let version_gate = Arc::new(VersionGate::new(setting.additions, registry.clone()));
        let config = Config {
            registry: registry.clone(),
            version_gate: Arc::clone(&version_gate),
            listeners: vec![listener],
            gate,
            trust: Some(Arc::new(Trust::new(authority, &realm.members))),
            service_cidr: setting.service_cidr.parse().unwrap(),
            write_metrics: Box::new(|_| {}),
            informer: None,
            version: "1.37.0+fairlead-test".to_owned(),
            outbound: outbound.clone(),
            connections_max: setting.connections_max,
            metric_labels: fairlead_apiserver::ExportedLabels::default(),
            kind_in_list_items: setting.kind_in_list_items,
            audit: setting.audit,
            oidc: setting.oidc,
            join: Some(fairlead_apiserver::JoinTarget {
                server: address.ip(),
                ranges: vec!["10.244.0.0/16".parse().unwrap()],
            }),
            forecaster: Some(Arc::new(crate::forecast::Echo)),
            refusals: Arc::default(),
            findings: Box::new(|namespace| Some(vec![finding(namespace)])),
        };
        let (stop, stopped) = oneshot::channel();
        let serving = tokio::spawn({
            let nodes: Arc<dyn Agents> = nodes.clone();
            let store = store.clone();
            async move {
                let shutdown = async {
                    let _ = stopped.await;
                };
                serve(config, store, nodes, Box::pin(shutdown))
                    .await
                    .unwrap();
            }
        });
        Self {
            address,
            tls: Arc::new(tls).into(),
            realm,
            nodes,
            outbound,
            registry,
            version_gate,
            store,
            endpoint,
            peers,
            stop: Some(stop),
            serving: Some(serving),
            _data: data,
        }
    }

    /// Makes other members forward their requests to `address` instead of this server.
    pub(crate) fn advertise(&self, address: SocketAddr) {
        let mut addresses = API_ADDRESSES.lock().unwrap();
        addresses.insert(self.endpoint.clone(), address);
    }

    /// Makes it a member of another's cluster.
    pub(crate) async fn join(&self, other: &Self) {
        self.store.join(&other.endpoint).await.unwrap();
    }

    /// What the controllers do first in a cluster.
    async fn create_namespaces(&self) {
        for name in ["default", "kube-public"] {
            let namespace = serde_json::json!({ "metadata": { "name": name } });
            self.admin()
                .post("/api/v1/namespaces", &namespace)
                .await
                .expect(201);
        }
    }

    /// A client with all rights.
    pub(crate) fn admin(&self) -> Client {
        self.client("admin", Some("system:masters"))
    }

    /// A client with a certificate.
    pub(crate) fn client(&self, user: &str, group: Option<&str>) -> Client {
        let subject = Subject {
            common_name: user,
            organization: group,
            names: &[],
        };
        let leaf = self.realm.authority.issue(&subject, Usage::Client).unwrap();
        self.connecting(Some(&leaf))
    }

    /// A client with a certificate from a foreign authority of the same name.
    pub(crate) fn foreigner(&self, user: &str, group: Option<&str>) -> Client {
        let subject = Subject {
            common_name: user,
            organization: group,
            names: &[],
        };
        let foreign = Authority::generate("test").unwrap();
        self.connecting(Some(&foreign.issue(&subject, Usage::Client).unwrap()))
    }

    /// A client without one.
    pub(crate) fn stranger(&self) -> Client {
        self.connecting(None)
    }

    fn connecting(&self, leaf: Option<&Leaf>) -> Client {
        let mut tls =
            fairlead_pki::client_config(leaf, self.realm.authority.certificate_pem()).unwrap();
        tls.alpn_protocols.clear();
        Client {
            address: self.address,
            tls: TlsConnector::from(Arc::new(tls)),
        }
    }

    /// Stops the server, but not its store, and waits until it is down.
    pub(crate) async fn stop(&mut self) {
        drop(self.stop.take());
        if let Some(serving) = self.serving.take() {
            timeout(TIMEOUT, serving)
                .await
                .expect("the server stops")
                .unwrap();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.peers.abort();
    }
}

/// A client that makes a connection for every request.
#[derive(Clone)]
pub(crate) struct Client {
    address: SocketAddr,
    tls: TlsConnector,
}

/// A whole response.
#[derive(Debug)]
pub(crate) struct ApiResponse {
    pub(crate) code: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
    /// `Null` when the response is not JSON.
    pub(crate) body: Value,
}

impl ApiResponse {
    /// The response's body, which must have this code.
    #[track_caller]
    pub(crate) fn expect(self, code: u16) -> Value {
        assert_eq!(self.code, code, "{}", self.text);
        self.body
    }

    pub(crate) fn header(&self, name: header::HeaderName) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().unwrap())
    }
}

impl Client {
    pub(crate) async fn get(&self, path: &str) -> ApiResponse {
        self.send("GET", path, &[], "").await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> ApiResponse {
        self.send("POST", path, &[], &body.to_string()).await
    }

    pub(crate) async fn put(&self, path: &str, body: &Value) -> ApiResponse {
        self.send("PUT", path, &[], &body.to_string()).await
    }

    pub(crate) async fn delete(&self, path: &str) -> ApiResponse {
        self.send("DELETE", path, &[], "").await
    }

    /// `kind` is `merge`, `strategic-merge` or `json`.
    pub(crate) async fn patch(&self, path: &str, kind: &str, body: &Value) -> ApiResponse {
        let content_type = match kind {
            "json" => "application/json-patch+json".to_owned(),
            kind => format!("application/{kind}-patch+json"),
        };
        let headers = [("content-type", content_type.as_str())];
        self.send("PATCH", path, &headers, &body.to_string()).await
    }

    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> ApiResponse {
        let answered = async {
            let response = self.request(method, path, headers, body).await;
            let (parts, incoming) = response.into_parts();
            let bytes = incoming.collect().await.unwrap().to_bytes();
            ApiResponse {
                code: parts.status.as_u16(),
                headers: parts.headers,
                body: serde_json::from_slice(&bytes).unwrap_or(Value::Null),
                text: String::from_utf8_lossy(&bytes).into_owned(),
            }
        };
        timeout(TIMEOUT, answered)
            .await
            .expect("the server answers")
    }

    /// Opens a watch; `path` has its parameters.
    pub(crate) async fn watch(&self, path: &str) -> Watching {
        self.watch_as(path, "application/json").await
    }

    pub(crate) async fn watch_as(&self, path: &str, accept: &str) -> Watching {
        let headers = [("accept", accept)];
        let response = timeout(TIMEOUT, self.request("GET", path, &headers, ""))
            .await
            .unwrap();
        assert_eq!(response.status(), 200);
        Watching {
            body: response.into_body(),
            unread: Vec::new(),
        }
    }

    pub(crate) async fn connect(&self) -> TlsStream<TcpStream> {
        let stream = TcpStream::connect(self.address).await.unwrap();
        let name = self.address.ip().into();
        self.tls.connect(name, stream).await.unwrap()
    }

    pub(crate) async fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> http::Response<Incoming> {
        let stream = self.connect().await;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .unwrap();
        tokio::spawn(async move {
            let _ = connection.with_upgrades().await;
        });
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, self.address.to_string());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let body = Full::new(Bytes::from(body.to_owned()));
        sender
            .send_request(request.body(body).unwrap())
            .await
            .unwrap()
    }
}

/// A watch under way.
pub(crate) struct Watching {
    body: Incoming,
    unread: Vec<u8>,
}

impl Watching {
    /// The next event; `None` when the watch has ended.
    pub(crate) async fn next(&mut self) -> Option<Value> {
        let event = async {
            loop {
                if let Some(end) = self.unread.iter().position(|&byte| byte == b'\n') {
                    let line: Vec<u8> = self.unread.drain(..=end).collect();
                    return Some(serde_json::from_slice(&line).unwrap());
                }
                let frame = self.body.frame().await?.unwrap();
                self.unread.extend_from_slice(frame.data_ref().unwrap());
            }
        };
        timeout(TIMEOUT, event).await.expect("an event comes")
    }

    /// The next event's type and object name.
    pub(crate) async fn next_named(&mut self) -> (String, String) {
        let event = self.next().await.expect("the watch goes on");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        (
            text(&event["type"]),
            text(&event["object"]["metadata"]["name"]),
        )
    }
}
