use std::sync::Mutex;

use fairlead_config::write_private;
use fairlead_pki::{Authority, Subject, Usage};
use futures::FutureExt as _;
use serde_json::Value;
use tokio_rustls::TlsConnector;

use super::*;

/// The port of node `n`, and an API server that knows the token `scraper`, and lets everybody read `nodes/metrics`.
struct Site {
    authority: Authority,
    address: SocketAddr,
    /// The specs of all reviews so far.
    reviews: Arc<Mutex<Vec<Value>>>,
    api: tokio::task::JoinHandle<()>,
    dir: tempfile::TempDir,
}

fn issue(authority: &Authority, name: &str, group: &str) -> Leaf {
    let subject = Subject {
        common_name: name,
        organization: Some(group),
        names: &["127.0.0.1".to_owned()],
    };
    authority.issue(&subject, Usage::Peer).unwrap()
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

async fn review(request: Request<Incoming>, reviews: &Mutex<Vec<Value>>) -> Response<String> {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let spec = serde_json::from_slice::<Value>(&body).unwrap()["spec"].take();
    let status = match &*path {
        "/apis/authentication.k8s.io/v1/tokenreviews" => json!({
            "authenticated": spec["token"] == "scraper",
            "user": {"username": "prometheus", "uid": "1", "groups": ["monitors"]},
        }),
        "/apis/authorization.k8s.io/v1/subjectaccessreviews" => {
            json!({"allowed": spec["resourceAttributes"]["subresource"] == "metrics"})
        }
        other => panic!("{other}"),
    };
    reviews.lock().unwrap().push(spec);
    Response::new(json!({"status": status}).to_string())
}

impl Site {
    async fn start() -> Self {
        fairlead_pki::install_crypto_provider();
        let (dir, authority) = (
            tempfile::tempdir().unwrap(),
            Authority::generate("test").unwrap(),
        );
        let layout = Layout::new(&dir.path().join("node"));
        layout.create().unwrap();
        let own = issue(&authority, "system:node:n", "system:nodes");
        write_private(&layout.certificate(), &own.certificate_pem).unwrap();
        write_private(&layout.key(), &own.key_pem).unwrap();
        write_private(&layout.authority(), authority.certificate_pem()).unwrap();

        let clients = Arc::new(Clients::of_authority(authority.certificate_pem()).unwrap());
        let leaf = issue(&authority, "member", "members");
        let tls = fairlead_pki::server_config(&leaf, Arc::clone(&clients)).unwrap();
        let (acceptor, reviews) = (
            TlsAcceptor::from(Arc::new(tls)),
            Arc::<Mutex<Vec<Value>>>::default(),
        );
        let ((listener, member), seen) = (listen().await, Arc::clone(&reviews));
        let api = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let stream = acceptor.accept(stream).await.unwrap();
                let peer = clients.identity(stream.get_ref().1.peer_certificates().unwrap());
                assert_eq!(peer.unwrap().node_name(), Some("n"));
                let seen = Arc::clone(&seen);
                let service = service_fn(move |request| {
                    let seen = Arc::clone(&seen);
                    async move { Ok::<_, Infallible>(review(request, &seen).await) }
                });
                let server = hyper::server::conn::http1::Builder::new();
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
            }
        });
        // The first member hangs up on everybody.
        let (broken, broken_member) = listen().await;
        tokio::spawn(async move { while broken.accept().await.is_ok() {} });

        let server = Server {
            access: Access::new(
                "n",
                Box::new(move || vec![broken_member, member]),
                layout.clone(),
            ),
            layout,
            render: Box::new(|route| Box::pin(async move { Ok(whole(format!("{route:?}"))) })),
        };
        let (listener, address) = listen().await;
        tokio::spawn(Arc::new(server).accept(listener));
        Self {
            authority,
            address,
            reviews,
            api,
            dir,
        }
    }

    async fn ask(
        &self,
        method: Method,
        path: &str,
        token: Option<&str>,
        leaf: Option<&Leaf>,
    ) -> (u16, String) {
        let tls = fairlead_pki::client_config(leaf, self.authority.certificate_pem()).unwrap();
        let stream = TcpStream::connect(self.address).await.unwrap();
        let stream = TlsConnector::from(Arc::new(tls)).connect(self.address.ip().into(), stream);
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "n");
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(String::new()).unwrap();
        let response = fairlead_http::send(stream.await.unwrap(), request)
            .await
            .unwrap();
        let code = response.status().as_u16();
        // A stranger must not keep one of the few connections.
        let is_closed = response.headers().get("connection");
        let is_closed = is_closed.is_some_and(|value| value == "close");
        assert_eq!(is_closed, matches!(code, 401 | 403 | 503), "{code}");
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (code, String::from_utf8_lossy(&body).into_owned())
    }
}

#[tokio::test]
async fn token_needs_the_subresource_of_the_path() {
    let site = Site::start().await;
    let forbidden =
        "Forbidden (user=prometheus, verb=get, resource=nodes, subresource(s)=[pods proxy])";
    for (method, path, token, code, text) in [
        (Method::GET, "/metrics", None, 401, "Unauthorized"),
        (Method::GET, "/healthz", Some("wrong"), 401, "Unauthorized"),
        (
            Method::GET,
            "/metrics/cadvisor",
            Some("scraper"),
            200,
            "Containers",
        ),
        (
            Method::GET,
            "/stats/summary",
            Some("scraper"),
            403,
            "[stats]",
        ),
        (Method::GET, "/pods/", Some("scraper"), 403, forbidden),
        (
            Method::GET,
            "/runningpods/",
            Some("scraper"),
            403,
            forbidden,
        ),
        (
            Method::GET,
            "/metrics/../pods",
            Some("scraper"),
            404,
            "this port has",
        ),
        (Method::GET, "/logs/syslog", Some("scraper"), 403, "[log]"),
        (Method::POST, "/metrics", Some("scraper"), 405, "read-only"),
    ] {
        let (found, body) = site.ask(method, path, token, None).await;
        assert!(
            found == code && body.contains(text),
            "{path}: {found} {body}"
        );
    }
    let attributes = json!({"verb": "get", "version": "v1", "resource": "nodes", "subresource": "metrics", "name": "n"});
    let expected = json!({"user": "prometheus", "uid": "1", "groups": ["monitors"], "resourceAttributes": attributes});
    assert_eq!(site.reviews.lock().unwrap()[2], expected);
}

#[tokio::test]
async fn only_a_certificate_of_the_cluster_names_a_user() {
    let site = Site::start().await;
    let foreign = issue(
        &Authority::generate("other").unwrap(),
        "jane",
        "system:masters",
    );
    assert_eq!(
        site.ask(Method::GET, "/metrics", None, Some(&foreign))
            .await
            .0,
        401
    );
    let own = issue(&site.authority, "jane", "admins");
    assert_eq!(
        site.ask(Method::GET, "/metrics", None, Some(&own)).await.0,
        200
    );
    let reviews = site.reviews.lock().unwrap();
    assert_eq!(reviews[0]["user"], "jane");
    assert_eq!(
        reviews[0]["groups"],
        json!(["admins", "system:authenticated"])
    );
}

#[tokio::test]
async fn without_the_api_only_cached_responses_let_in() {
    let mut site = Site::start().await;
    assert_eq!(
        site.ask(Method::GET, "/metrics", Some("scraper"), None)
            .await
            .0,
        200
    );
    site.api.abort();
    assert!((&mut site.api).await.unwrap_err().is_cancelled());
    for (path, token, code) in [
        ("/metrics", "scraper", 200),
        ("/pods", "scraper", 503),
        ("/metrics", "new", 503),
    ] {
        assert_eq!(
            site.ask(Method::GET, path, Some(token), None).await.0,
            code,
            "{path} {token}"
        );
    }
}

#[tokio::test]
async fn silent_strangers_do_not_keep_a_scraper_out() {
    let site = Site::start().await;
    let mut strangers = Vec::new();
    for _ in 0..CLIENTS_MAX {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
        strangers.push(socket.connect(site.address).await.unwrap());
    }
    let scrape = site.ask(Method::GET, "/metrics", Some("scraper"), None);
    // Once their handshakes have timed out, anybody gets in.
    let (code, _) = timeout(HANDSHAKE_MAX / 2, scrape).await.unwrap();
    assert_eq!(code, 200);
}

#[tokio::test]
async fn wrong_tokens_open_few_connections_to_a_member() {
    let site = Site::start().await;
    let (_silent, member) = listen().await;
    let (asking, asked) = std::sync::mpsc::channel();
    let members = move || {
        asking.send(()).unwrap();
        vec![member]
    };
    let layout = Layout::new(&site.dir.path().join("node"));
    let guard = Access::new("n", Box::new(members), layout);
    let request = Request::builder().header("authorization", "Bearer wrong");
    let (head, ()) = request.body(()).unwrap().into_parts();
    let checks = (0..=access::REVIEWS_MAX).map(|_| guard.check(None, &head));
    assert!(join_all(checks).now_or_never().is_none());
    assert_eq!(asked.try_iter().count(), access::REVIEWS_MAX);
}
