//! The client against scripted servers on loopback, for what a real registry does not do on request.

use std::sync::{Arc, Mutex};

use fairlead_oci::{Digest, Reference, architecture};
use serde_json::{Value, json};
use testkit::{Listener, STALL};

use crate::blobs::Blobs;
use crate::credentials::basic;
use crate::sources::{Access, Documents, Sources};
use crate::unpack::layer_names;
use crate::{Images, Keyring, Progress, Proxies, PullSecret, Settings};

const BLOB: &str = "0123456789";

/// Some scripts break off or stall in the middle of a response, so all write raw bytes.
struct Server {
    host: String,
    raw: testkit::Server<String>,
}

impl Server {
    fn start(script: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        let raw = Listener::loopback().serve_raw(script);
        let host = raw.address().to_string();
        Self { host, raw }
    }

    /// One header of each request so far.
    fn headers(&self, name: &str) -> Vec<String> {
        let requests = self.raw.requests();
        requests.iter().map(|one| header(one, name)).collect()
    }
}

fn header(request: &str, name: &str) -> String {
    let mut lines = request.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.unwrap_or_default().to_owned()
}

fn respond(head: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn manifest() -> String {
    json!({"config": {"digest": Digest::of(BLOB), "size": 10}, "layers": []}).to_string()
}

/// A node that knows these servers as plain HTTP. The last is the registry, and the others its mirrors.
struct Node {
    dir: tempfile::TempDir,
    settings: Settings,
    name: Reference,
    secrets: Vec<PullSecret>,
}

impl Node {
    fn new(hosts: &[&str]) -> Self {
        let (registry, mirrors) = hosts.split_last().unwrap();
        let mut settings = json!({});
        for host in hosts {
            settings["registries"][host]["plain_http"] = true.into();
        }
        settings["registries"][registry]["mirrors"] = json!(mirrors);
        Self {
            dir: tempfile::tempdir().unwrap(),
            settings: serde_json::from_value(settings).unwrap(),
            name: format!("{registry}/team/app:1").parse().unwrap(),
            secrets: Vec::new(),
        }
    }

    fn with_secret(mut self, credential: Value) -> Self {
        let content = json!({"auths": {"127.0.0.1:*": credential}}).to_string();
        let keyring = Keyring::parse(content.as_bytes()).unwrap();
        self.secrets.push(PullSecret { uid: None, keyring });
        self
    }

    async fn sources(&self) -> Sources {
        let access = Access::new(self.dir.path(), self.settings.clone()).unwrap();
        access.sources(&self.name, &self.secrets).await.unwrap()
    }

    async fn resolve(&self) -> Result<crate::sources::Resolved, String> {
        let resolved = self
            .sources()
            .await
            .resolve(&self.name, &Documents::new())
            .await;
        resolved.map_err(|error| error.to_string())
    }

    async fn blob(&self) -> Result<String, String> {
        let (blobs, sources) = (Blobs::open(self.dir.path()).unwrap(), self.sources().await);
        let (digest, progress) = (Digest::of(BLOB), Progress::default());
        match blobs.fetch(&sources, &digest, Some(10), &progress).await {
            Ok(path) => Ok(std::fs::read_to_string(path).unwrap()),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[tokio::test]
async fn broken_download_resumes_where_it_ended() {
    let server = Server::start(|request| match header(request, "range").as_str() {
        "" => respond("200 OK", BLOB).replace("456789", ""),
        "bytes=4-" => respond("206 Partial Content", "456789").replace("789", ""),
        _ => respond("206 Partial Content", "789"),
    });
    assert_eq!(Node::new(&[&server.host]).blob().await.unwrap(), BLOB);
    assert_eq!(server.headers("range"), ["", "bytes=4-", "bytes=7-"]);
}

#[tokio::test]
async fn later_pull_restarts_if_the_server_ignores_ranges() {
    let responses = [
        respond("200 OK", BLOB),
        respond("503 Service Unavailable", ""),
        respond("200 OK", BLOB).replace("456789", ""),
    ];
    let responses = Mutex::new(responses.to_vec());
    let server = Server::start(move |_| responses.lock().unwrap().pop().unwrap());
    let node = Node::new(&[&server.host]);
    assert!(node.blob().await.unwrap_err().contains("503"));
    assert_eq!(node.blob().await.unwrap(), BLOB);
    assert_eq!(server.headers("range"), ["", "bytes=4-", "bytes=4-"]);
}

#[tokio::test]
async fn stalled_download_fails_and_says_so() {
    let server = Server::start(|_| respond("200 OK", BLOB).replace(BLOB, STALL));
    let mut node = Node::new(&[&server.host]);
    node.settings.stall_seconds = 1.try_into().unwrap();
    let error = node.blob().await.unwrap_err();
    assert!(error.contains("nothing arrived for 1 s"), "{error}");
}

#[tokio::test]
async fn bad_blobs_are_refused_and_the_next_source_is_asked() {
    let wrong = Server::start(|_| respond("200 OK", "9876543210"));
    let long = Server::start(|_| respond("200 OK", "0123456789 and more"));
    let good = Server::start(|_| respond("200 OK", BLOB));
    let error = Node::new(&[&wrong.host, &long.host])
        .blob()
        .await
        .unwrap_err();
    assert!(error.contains("is damaged: its digest is"), "{error}");
    assert!(error.contains("more than the 10 bytes"), "{error}");
    let node = Node::new(&[&wrong.host, &long.host, &good.host]);
    assert_eq!(node.blob().await.unwrap(), BLOB);
}

#[tokio::test]
async fn index_leads_to_this_machines_manifest_by_digest() {
    let entry = |architecture: &str, content: &str| json!({"digest": Digest::of(content), "platform": {"os": "linux", "architecture": architecture}});
    let index = json!({"manifests": [entry("s390x", ""), entry(architecture(), &manifest())]});
    let foreign = json!({"manifests": [entry("s390x", "")]});
    let served = index.to_string();
    let server = Server::start(move |request| match request {
        _ if request.contains("/manifests/1 ") => respond("200 OK", &served),
        _ if request.contains("/manifests/2 ") => respond("200 OK", &foreign.to_string()),
        _ => respond("200 OK", &manifest()),
    });
    let mut node = Node::new(&[&server.host]);
    let resolved = node.resolve().await.unwrap();
    assert_eq!(resolved.digest, Digest::of(index.to_string()));
    assert_eq!(resolved.manifest_digest, Digest::of(manifest()));
    node.name.tag = "2".to_owned();
    let error = node.resolve().await.err().unwrap();
    assert!(error.contains("no match for platform"), "{error}");
    node.name.digest = Some(Digest::of("another").to_string());
    let error = node.resolve().await.err().unwrap();
    assert!(error.contains("is damaged"), "{error}");
}

#[tokio::test]
async fn token_login_reaches_neither_mirrors_nor_storage() {
    let tokens = Server::start(|request| {
        let is_known = header(request, "authorization") == basic("u:right")
            || request.ends_with("refresh_token=refresh");
        if is_known && request.contains("scope=repository%3Ateam%2Fapp%3Apull&service=s") {
            respond("200 OK", r#"{"access_token": "t"}"#)
        } else {
            respond("401 Unauthorized", "")
        }
    });
    let storage = Server::start(|_| respond("200 OK", BLOB));
    let mirror = Server::start(|_| respond("401 Unauthorized\r\nwww-authenticate: Basic", ""));
    let challenge = format!(
        "401 Unauthorized\r\nwww-authenticate: Bearer realm=\"http://{}/token\",service=\"s\"",
        tokens.host
    );
    let redirect = format!("307 Moved\r\nlocation: http://{}/b", storage.host);
    let registry = Server::start(move |request| match request {
        _ if header(request, "authorization") != "Bearer t" => respond(&challenge, ""),
        _ if request.contains("/blobs/") => respond(&redirect, ""),
        _ => respond("200 OK", &manifest()),
    });
    let node = || Node::new(&[&mirror.host, &registry.host]);
    assert!(node().resolve().await.err().unwrap().contains("401"));
    for credential in [
        json!({"username": "u", "password": "right"}),
        json!({"identitytoken": "refresh"}),
    ] {
        let node = node().with_secret(json!({"username": "u", "password": "wrong"}));
        let node = node.with_secret(credential);
        assert_eq!(node.resolve().await.unwrap().proofs.len(), 1);
        assert_eq!(node.blob().await.unwrap(), BLOB);
    }
    assert_eq!(storage.headers("authorization"), ["", ""]);
    assert_eq!(mirror.headers("authorization"), [""; 5]);
}

#[tokio::test]
async fn mirror_answers_first_and_learns_the_registry() {
    let mirror = Server::start(|_| respond("200 OK", &manifest()));
    let registry = Server::start(|_| respond("500 Error", ""));
    let mut node = Node::new(&[&mirror.host, &registry.host]);
    let own = node.settings.registries.get_mut(&registry.host).unwrap();
    own.mirrors[0].push_str("/cache");
    node.resolve().await.unwrap();
    let request = mirror.raw.take().unwrap();
    let expected = "GET /v2/cache/team/app/manifests/1?ns=127.0.0.1%3A";
    assert!(request.starts_with(expected), "{request}");
    node.settings.allow = Some(vec!["other.example".to_owned()]);
    assert!(node.resolve().await.err().unwrap().contains("images.allow"));
    assert_eq!(
        mirror.headers("host").len() + registry.headers("host").len(),
        0
    );
}

#[tokio::test]
async fn proxy_gets_the_request_or_a_connect_with_its_login() {
    let proxy = Server::start(|request| match request {
        _ if request.starts_with("GET http://registry.invalid/v2/") => respond("200 OK", BLOB),
        _ if request.starts_with("CONNECT registry.invalid:443 ") => respond("403 Forbidden", ""),
        _ => respond("400 Bad Request", ""),
    });
    let url = format!("http://u:p%40@{}", proxy.host);
    let mut node = Node::new(&["registry.invalid"]);
    node.settings.proxies =
        Proxies::from_variables(|name| name.starts_with("HTTP").then(|| url.clone()));
    assert_eq!(node.blob().await.unwrap(), BLOB);
    node.settings.registries.clear();
    let error = node.resolve().await.err().unwrap();
    assert!(error.contains("the proxy responded with 403"), "{error}");
    assert_eq!(
        proxy.headers("proxy-authorization"),
        [basic("u:p@"), basic("u:p@")]
    );
}

#[tokio::test]
async fn unchanged_image_costs_one_head_request() {
    let config = json!({"rootfs": {"diff_ids": null}}).to_string();
    let descriptor =
        json!({"digest": Digest::of(&config), "size": config.len(), "annotations": null});
    let manifest = json!({"config": descriptor, "layers": null}).to_string();
    let entries = json!([{"digest": Digest::of(&manifest)}]);
    let version = Arc::new(Mutex::new(1));
    let served = Arc::clone(&version);
    let server = Server::start(move |request| {
        let index = json!({"manifests": entries, "version": *served.lock().unwrap()}).to_string();
        let head = format!("200 OK\r\ndocker-content-digest: {}", Digest::of(&index));
        match request {
            _ if request.starts_with("HEAD") => respond(&head, ""),
            _ if request.contains("/manifests/1 ") => respond(&head, &index),
            _ if request.contains("/manifests/") => respond("200 OK", &manifest),
            _ => respond("200 OK", &config),
        }
    });
    let node = Node::new(&[&server.host]);
    let pull = async || {
        let (settings, unused) = (node.settings.clone(), Arc::new(|| Ok([].into())));
        let images = Images::open(node.dir.path(), settings, Vec::new(), unused).unwrap();
        let (name, progress) = (node.name.to_string(), Progress::default());
        images.pull(&name, &[], &progress).await.unwrap();
        let requests = server.raw.take_all();
        let methods = requests.iter().flat_map(|one| one.split(' ').next());
        Vec::from_iter(methods).join(" ")
    };
    assert_eq!(pull().await, "GET GET GET");
    assert_eq!(pull().await, "HEAD");
    *version.lock().unwrap() = 2;
    assert_eq!(pull().await, "HEAD GET");
    assert_eq!(pull().await, "HEAD");

    // A store of version 0.1 has the config, but neither the index nor the manifest.
    let store = node.dir.path().join("store");
    let mut index: Value =
        serde_json::from_slice(&std::fs::read(store.join("index.json")).unwrap()).unwrap();
    let blobs = index["pulled"][node.name.to_string()]["image"]["blobs"].as_array_mut();
    for document in blobs.unwrap().split_off(1) {
        std::fs::remove_file(store.join("blobs").join(document.as_str().unwrap())).unwrap();
    }
    std::fs::write(store.join("index.json"), index.to_string()).unwrap();
    assert_eq!(pull().await, "GET GET");
    assert_eq!(pull().await, "HEAD");
}

#[tokio::test]
async fn server_behind_a_redirect_gets_its_challenge_answered() {
    let tokens = Server::start(|request| match request {
        _ if request.starts_with("GET /old?") => {
            let query = request.split([' ', '?']).nth(2).unwrap();
            respond(&format!("302 Found\r\nlocation: /new?{query}"), "")
        }
        _ if request.contains("scope=repository%3Areal%3Apull") => {
            respond("200 OK", r#"{"token": "t"}"#)
        }
        _ => respond("403 Forbidden", ""),
    });
    let challenge = format!(
        "401 Unauthorized\r\nwww-authenticate: Bearer realm=\"http://{}/old\",scope=\"repository:real:pull\"",
        tokens.host
    );
    let real = Server::start(move |request| match request {
        _ if header(request, "authorization") != "Bearer t" => respond(&challenge, ""),
        _ if request.contains("/blobs/") => respond("200 OK", BLOB),
        _ => respond("200 OK", &manifest()),
    });
    let real_host = real.host.clone();
    let front = Server::start(move |request| {
        let path = request
            .split(' ')
            .nth(1)
            .unwrap()
            .replace("team/app", "real");
        respond(
            &format!("307 Moved\r\nlocation: http://{real_host}{path}"),
            "",
        )
    });
    let node = Node::new(&[&front.host]).with_secret(json!({"username": "u", "password": "p"}));
    node.resolve().await.unwrap();
    // This is another pull, in which the server is known only as a store of blobs.
    assert_eq!(node.blob().await.unwrap(), BLOB);
    let login = basic("u:p");
    assert_eq!(
        tokens.headers("authorization"),
        [login.as_str(), login.as_str(), "", ""]
    );
    assert_eq!(front.headers("authorization"), ["", ""]);
}

#[tokio::test]
async fn busy_server_is_asked_again() {
    let responses = Mutex::new(vec![
        respond("200 OK", BLOB),
        respond("429 Too Many Requests", ""),
    ]);
    let server = Server::start(move |_| responses.lock().unwrap().pop().unwrap());
    assert_eq!(Node::new(&[&server.host]).blob().await.unwrap(), BLOB);
}

#[test]
fn registry_with_tls_refers_only_to_allowed_plain_hosts() {
    let settings = Node::new(&["storage.test:9000"]).settings;
    let repository = super::Repository::new(&settings, "index.docker.io", "nginx").unwrap();
    let base = &repository.base;
    assert_eq!(base.path(), "/v2/library/nginx/");
    repository
        .resolve(base, "http://storage.test:9000/a")
        .unwrap();
    let error = repository
        .resolve(base, "http://storage.test/a")
        .unwrap_err();
    assert!(error.to_string().contains("plain_http"), "{error}");
}

#[tokio::test]
async fn remote_logs_in_and_reads_all_pages_of_tags() {
    let server = Server::start(|request| {
        if header(request, "authorization") != basic("me:pw") {
            respond(
                "401 Unauthorized\r\nwww-authenticate: Basic realm=\"r\"",
                "",
            )
        } else if request.contains("last=a") {
            respond("200 OK", r#"{"tags": ["b"]}"#)
        } else if request.starts_with("GET /v2/shop/tags/list") {
            respond(
                "200 OK\r\nlink: </v2/shop/tags/list?last=a>; rel=\"next\"",
                r#"{"tags": ["a"]}"#,
            )
        } else {
            respond(
                "200 OK",
                if request.starts_with("HEAD") {
                    ""
                } else {
                    BLOB
                },
            )
        }
    });
    let dial: crate::Dial = Arc::new(|host, port| {
        Box::pin(async move {
            let stream = tokio::net::TcpStream::connect((host, port)).await?;
            Ok(Box::new(stream) as Box<dyn crate::Stream>)
        })
    });
    let keyring =
        Keyring::parse(br#"{"auths": {"r.example": {"username": "me", "password": "pw"}}}"#);
    let url = format!("http://{}", server.host);
    let remote =
        crate::Remote::new("r.example/shop", Some(&url), &keyring.unwrap(), None, dial).unwrap();
    assert_eq!(remote.tags().await.unwrap(), ["a", "b"]);
    assert_eq!(remote.digest("b").await.unwrap(), Digest::of(BLOB));
    assert!(remote.digest("../b").await.is_err());
}

#[tokio::test]
async fn digests_give_no_right_to_a_private_image_in_a_store_without_notes() {
    let config = |more: &str| {
        let rootfs = json!({"type": "layers", "diff_ids": [Digest::of("tar")]});
        json!({"os": "linux", "architecture": architecture(), "rootfs": rootfs, "author": more})
            .to_string()
    };
    let (private, own) = (config("owner"), config("stranger"));
    let describe = |blob: &str| json!({"mediaType": "application/vnd.oci.image.layer.v1.tar", "digest": Digest::of(blob), "size": blob.len()});
    let manifests = [(&private, "junk"), (&own, BLOB), (&own, "junk")]
        .map(|(config, layer)| json!({"config": describe(config), "layers": [describe(layer)]}));
    let server = Server::start(move |request| {
        let asks_for = |end: String| request.contains(&format!("/{end} "));
        let manifest = (0..3).find(|tag| asks_for(format!("manifests/{tag}")));
        let mut blobs = [own.as_str(), "junk"].into_iter();
        match (
            manifest,
            blobs.find(|blob| asks_for(Digest::of(blob).to_string())),
        ) {
            (Some(tag), _) => respond("200 OK", &manifests[tag].to_string()),
            (None, Some(blob)) => respond("200 OK", blob),
            (None, None) => respond("404 Not Found", ""),
        }
    });
    let node = Node::new(&[&server.host]).with_secret(json!({"username": "u", "password": "p"}));
    let (store, secret) = (node.dir.path().join("store"), &node.secrets[0]);
    let layer = layer_names(&[Digest::of("tar")]).remove(0);
    std::fs::create_dir_all(store.join("layers").join(&layer)).unwrap();
    let blobs = Blobs::open(&store).unwrap();
    for blob in [BLOB, &private] {
        std::fs::write(blobs.path(&Digest::of(blob)), blob).unwrap();
    }
    let image = json!({"id": Digest::of(&private), "names": [], "layers": [layer], "config": {}});
    let proofs = secret.proofs(&secret.keyring.lookup(&node.name.location())[0]);
    let pulled = json!({"image": image, "proofs": proofs, "used_at": "2026-01-01T00:00:00Z"});
    let index = json!({"images": {}, "archives": {}, "pulled": {node.name.to_string(): pulled}});
    std::fs::write(store.join("index.json"), index.to_string()).unwrap();

    let unused = Arc::new(|| Ok([].into()));
    let images = Images::open(node.dir.path(), node.settings.clone(), vec![], unused).unwrap();
    let progress = Progress::default();
    let name = |tag: usize| format!("{}/other:{tag}", server.host);
    for (tag, expected) in ["404", "404", "no program unpacks"].iter().enumerate() {
        let error = images.pull(&name(tag), &[], &progress).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{tag}: {error}");
    }
    // With the image's own Secret, the layer needs no download.
    let shared = images.pull(&name(1), &node.secrets, &progress).await;
    assert_eq!(shared.unwrap().layers, [layer]);
}

#[tokio::test]
async fn first_layer_cannot_pose_as_the_upper_layer_of_a_public_image() {
    let diff_ids = [Digest::of("lower"), Digest::of("upper")];
    let chain_id = Digest::of(format!("{} {}", diff_ids[0], diff_ids[1]));
    let config = json!({"rootfs": {"diff_ids": [chain_id]}}).to_string();
    let describe = |blob: &str| json!({"digest": Digest::of(blob), "size": blob.len()});
    let manifest = json!({"config": describe(&config), "layers": [describe(BLOB)]}).to_string();
    let server = Server::start(move |request| match request {
        _ if request.contains("/manifests/") => respond("200 OK", &manifest),
        _ if request.contains(Digest::of(BLOB).hex()) => respond("404 Not Found", ""),
        _ => respond("200 OK", &config),
    });
    let node = Node::new(&[&server.host]);
    let (store, layers) = (node.dir.path().join("store"), layer_names(&diff_ids));
    assert_eq!(layers[1..], layer_names(&[chain_id]));
    std::fs::create_dir_all(store.join("layers").join(&layers[1])).unwrap();
    let image = json!({"id": "sha256:1", "names": [], "layers": layers, "config": {}});
    let index = json!({"images": {"docker.io/library/base:1": image}, "archives": {}});
    std::fs::write(store.join("index.json"), index.to_string()).unwrap();
    let unused = Arc::new(|| Ok([].into()));
    let images = Images::open(node.dir.path(), node.settings.clone(), vec![], unused).unwrap();
    let (name, progress) = (node.name.to_string(), Progress::default());
    let error = images.pull(&name, &[], &progress).await.unwrap_err();
    assert!(error.to_string().contains("404"), "{error}");
}

#[tokio::test]
async fn blob_without_a_size_ends_at_a_full_disk_and_leaves_nothing() {
    let server = Server::start(|_| respond("200 OK", &"x".repeat(2 << 20)));
    let node = Node::new(&[&server.host]);
    let (mut blobs, sources) = (Blobs::open(node.dir.path()).unwrap(), node.sources().await);
    blobs.full_percent = 0;
    let (digest, progress) = (Digest::of(BLOB), Progress::default());
    let fetched = blobs.fetch(&sources, &digest, None, &progress).await;
    let error = fetched.unwrap_err().to_string();
    assert!(error.contains("more than 0 % full"), "{error}");
    for entry in std::fs::read_dir(&blobs.dir).unwrap() {
        assert_eq!(entry.unwrap().metadata().unwrap().len(), 0);
    }
}

#[tokio::test]
async fn tenants_image_with_huge_settings_is_refused() {
    let settings = json!({"Env": ["x".repeat(300 << 10)]});
    let config = json!({"rootfs": {}, "config": settings}).to_string();
    let descriptor = json!({"digest": Digest::of(&config), "size": config.len()});
    let manifest = json!({"config": descriptor}).to_string();
    let malformed = json!({"config": {"digest": "x".repeat(50_000)}}).to_string();
    let server = Server::start(move |request| match request {
        _ if request.contains("/manifests/1 ") => respond("200 OK", &manifest),
        _ if request.contains("/manifests/") => respond("200 OK", &malformed),
        _ => respond("200 OK", &config),
    });
    let (node, unused) = (Node::new(&[&server.host]), Arc::new(|| Ok([].into())));
    let images = Images::open(node.dir.path(), node.settings.clone(), vec![], unused).unwrap();
    let mut request = crate::Request {
        name: node.name.to_string(),
        policy: crate::Policy::Always,
        secrets: [].into(),
        tenant: Some("shop".to_owned()),
    };
    let progress = Progress::default();
    let error = images.pull_for(&request, &progress).await.unwrap_err();
    assert!(error.to_string().contains("256 KiB"), "{error}");
    request.tenant = None;
    images.pull_for(&request, &progress).await.unwrap();
    // An error that quotes a document stays short.
    request.name.push('0');
    let error = images.pull_for(&request, &progress).await.unwrap_err();
    assert!(error.to_string().len() < 5000);
}

#[tokio::test]
async fn pull_tries_a_limited_number_of_credentials() {
    let mut node = Node::new(&["127.0.0.1:1"]);
    for _ in 0..101 {
        node = node.with_secret(json!({"auth": "a"}));
    }
    assert_eq!(node.sources().await.usable().len(), 100);
}
