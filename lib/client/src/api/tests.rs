//! Kubeconfigs against a server on loopback that replies with what it has seen.

use std::{error::Error as _, fs, os::unix::fs::symlink};

use fairlead_pki::{Authority, Clients, Subject, Usage};
use http::Request;
use hyper::body::Bytes;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::{ClientChain, Listener, Reply, reply};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::TcpListener,
};

use super::*;
use crate::Client;

struct Fixture {
    /// Holds `ca`, `crt`, `key`, `token`, and a link to the shell.
    directory: TempDir,
    server: testkit::Server,
    user: Leaf,
}

/// Replies with the path and the headers. The path `/401` is refused.
fn mirror(request: &Request<Bytes>) -> Reply {
    let has_certificate = request.extensions().get::<ClientChain>().is_some();
    let mut seen = json!({"path": request.uri().path(), "certificate": has_certificate});
    for name in request.headers().keys() {
        let values = request.headers().get_all(name).iter();
        let values = Vec::from_iter(values.map(|value| value.to_str().unwrap()));
        seen[name.as_str()] = values.join(",").into();
    }
    let status = if seen["path"] == "/401" { 401 } else { 200 };
    reply(status, seen.to_string())
}

impl Fixture {
    fn start() -> Self {
        fairlead_pki::install_crypto_provider();
        let authority = Authority::generate("test").unwrap();
        let subject = Subject {
            common_name: "test",
            organization: None,
            names: &["api.test".to_owned()],
        };
        let leaf = authority.issue(&subject, Usage::Server).unwrap();
        let clients = Clients::of_authority(authority.certificate_pem()).unwrap();
        let tls = fairlead_pki::server_config(&leaf, Arc::new(clients)).unwrap();
        let fixture = Self {
            directory: tempfile::tempdir().unwrap(),
            server: Listener::loopback().tls(Arc::new(tls)).serve(mirror),
            user: authority.issue(&subject, Usage::Client).unwrap(),
        };
        fixture.write("ca", authority.certificate_pem());
        fixture.write("crt", &fixture.user.certificate_pem);
        fixture.write("key", &fixture.user.key_pem);
        fixture.write("token", "filed\n");
        symlink("/bin/sh", fixture.directory.path().join("shell")).unwrap();
        fixture
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }

    /// `more` changes the fields of a cluster that works.
    fn client(&self, more: &Value, user: &Value) -> Result<Client, Error> {
        let mut cluster = json!({
            "server": self.server.url(),
            "certificate-authority": "ca", "tls-server-name": "api.test",
        });
        for (field, value) in more.as_object().unwrap() {
            cluster[field] = value.clone();
        }
        let file = json!({
            "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "u", "user": user}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        });
        self.write("config", &file.to_string());
        Client::of(Profile::load(&self.directory.path().join("config"), Some("x")).unwrap())
    }

    /// Returns the server's record of the request, or the error with its cause.
    async fn ask(&self, cluster: &Value, user: &Value) -> Result<Value, String> {
        let reply = async { self.client(cluster, user)?.get("/a").await };
        let cause = |error: &Error| error.source().map(ToString::to_string).unwrap_or_default();
        let reply = reply.await;
        reply.map_err(|error| format!("{error}: {}", cause(&error)))
    }

    /// A user whose plugin prints `status`, and appends its request to the file `runs`.
    fn plugin(&self, status: &Value) -> Value {
        let version = "client.authentication.k8s.io/v1";
        let reply = json!({"apiVersion": version, "kind": "ExecCredential", "status": status});
        let script = r#"printf '%s\n' "$KUBERNETES_EXEC_INFO" >>"$0"; printf %s "$REPLY""#;
        json!({"exec": {
            "apiVersion": version, "command": "./shell", "interactiveMode": "Never", "provideClusterInfo": true,
            "args": ["-c", script, self.directory.path().join("runs")],
            "env": [{"name": "REPLY", "value": reply.to_string()}],
        }})
    }

    fn runs(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.directory.path().join("runs")).unwrap();
        let lines = text.lines();
        lines.map(|line| line.parse().unwrap()).collect()
    }
}

#[tokio::test]
async fn every_kind_of_user_reaches_the_server() {
    let fixture = Fixture::start();
    let Leaf {
        certificate_pem,
        key_pem,
    } = &fixture.user;
    let issued = json!({"clientCertificateData": certificate_pem, "clientKeyData": key_pem});
    let oidc = json!({"name": "oidc", "config": {"id-token": "id"}});
    let files = json!({"client-certificate": "crt", "client-key": "key", "exec": {}});
    for (user, authorization, has_certificate) in [
        (json!(null), None, false),
        (files, None, true),
        (json!({"token": "t", "exec": {}}), Some("Bearer t"), false),
        (
            json!({"token": "t", "tokenFile": "token"}),
            Some("Bearer filed"),
            false,
        ),
        (
            json!({"token": "t", "tokenFile": "absent"}),
            Some("Bearer t"),
            false,
        ),
        (
            json!({"username": "a", "password": "b"}),
            Some("Basic YTpi"),
            false,
        ),
        (json!({"auth-provider": oidc}), Some("Bearer id"), false),
        (
            fixture.plugin(&json!({"token": "p"})),
            Some("Bearer p"),
            false,
        ),
        (fixture.plugin(&issued), None, true),
    ] {
        let seen = fixture.ask(&json!({}), &user).await.unwrap();
        assert_eq!(seen["authorization"].as_str(), authorization, "{user}");
        assert_eq!(seen["certificate"], has_certificate, "{user}");
    }
    let user = json!({"as": "jane", "as-groups": ["a", "b"], "as-user-extra": {"x/y": ["z"]}});
    let seen = fixture.ask(&json!({}), &user).await.unwrap();
    let told = ["user", "group", "extra-x%2fy"].map(|one| &seen[format!("impersonate-{one}")]);
    assert_eq!(told, ["jane", "a,b", "z"]);
}

#[tokio::test]
async fn plugin_runs_again_after_an_expiry_or_a_401() {
    let fixture = Fixture::start();
    let extension = json!({"name": "client.authentication.k8s.io/exec", "extension": {"a": 1}});
    let cluster = json!({"extensions": [extension]});
    let client = |expiry: &str| {
        let user = fixture.plugin(&json!({"token": "p", "expirationTimestamp": expiry}));
        fixture.client(&cluster, &user).unwrap()
    };
    let lasting = client("2999-01-01T00:00:00Z");
    tokio::try_join!(lasting.get("/a"), lasting.get("/b")).unwrap();
    let [run] = &fixture.runs()[..] else {
        panic!("{:?}", fixture.runs())
    };
    assert_eq!(run["spec"]["interactive"], false);
    assert_eq!(run["spec"]["cluster"]["config"], json!({"a": 1}));
    assert_eq!(run["spec"]["cluster"]["tls-server-name"], "api.test");
    lasting.get("/401").await.unwrap_err();
    lasting.get("/a").await.unwrap();
    assert_eq!(fixture.runs().len(), 2);
    let expired = client("2001-01-01T00:00:00Z");
    tokio::try_join!(expired.get("/a"), expired.get("/b")).unwrap();
    assert_eq!(fixture.runs().len(), 4);
}

#[tokio::test]
async fn server_may_be_unverified_below_a_path_or_plain() {
    let fixture = Fixture::start();
    let user = json!({"token": "t"});
    let cluster = json!({
        "server": format!("{}/k8s/c1/", fixture.server.url()),
        "certificate-authority": "", "tls-server-name": null, "insecure-skip-tls-verify": true,
    });
    let seen = fixture.ask(&cluster, &user).await.unwrap();
    assert_eq!(seen["path"], "/k8s/c1/a");

    let plain = Listener::loopback().serve(mirror);
    let cluster = json!({"server": plain.url()});
    let seen = fixture.ask(&cluster, &user).await.unwrap();
    assert_eq!(seen["path"], "/a");
    assert_eq!(seen.get("authorization"), None);
}

#[tokio::test]
async fn proxy_gets_the_login_and_the_servers_name() {
    let fixture = Fixture::start();
    let connect = b"CONNECT api.test:443 HTTP/1.1\r\nhost: api.test:443\r\nproxy-authorization: Basic YTpi\r\n\r\n";
    let http: &[(&[u8], &[u8])] = &[(connect, b"HTTP/1.1 200 OK\r\n\r\n")];
    let socks: &[(&[u8], &[u8])] = &[
        (b"\x05\x01\x02", b"\x05\x02"),
        (b"\x01\x01a\x01b", b"\x01\x00"),
        (
            b"\x05\x01\x00\x03\x08api.test\x01\xbb",
            b"\x05\x00\x00\x01\0\0\0\0\0\0",
        ),
    ];
    for (scheme, dialogue) in [("http", http), ("socks5", socks)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let proxy = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            for (expected, reply) in dialogue {
                let mut read = vec![0; expected.len()];
                stream.read_exact(&mut read).await.unwrap();
                assert_eq!(read, *expected, "{scheme}");
                stream.write_all(reply).await.unwrap();
            }
            let mut server = TcpStream::connect(fixture.server.address()).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut stream, &mut server).await });
        };
        let url = format!("{scheme}://a:%62@{address}");
        let (cluster, user) = (
            json!({"server": "https://api.test", "proxy-url": url}),
            json!({}),
        );
        let (seen, ()) = tokio::join!(fixture.ask(&cluster, &user), proxy);
        assert_eq!(seen.unwrap()["host"], "api.test:443");
    }
}

#[tokio::test]
async fn unusable_kubeconfig_says_what_is_wrong() {
    let fixture = Fixture::start();
    let exec = |field: &str, value: Value| {
        let mut user = fixture.plugin(&json!({"token": "secret"}));
        user["exec"]["installHint"] = "get it".into();
        user["exec"][field] = value;
        user
    };
    let of_users = [
        (json!({"tokenFile": "absent"}), "tokenFile /"),
        (json!({"token": "secret\nb"}), "one line"),
        (json!({"as-groups": ["a"]}), "set `as`"),
        (json!({"auth-provider": {"name": "gcp"}}), "use exec"),
        (exec("command", json!("./absent")), "not installed\nget it"),
        (exec("args", json!(["-c", "exit 3"])), "exit status: 3"),
        (exec("apiVersion", json!("v2")), "exec.apiVersion must be"),
        (
            exec("apiVersion", json!("client.authentication.k8s.io/v1beta1")),
            "printed no ExecCredential",
        ),
        (
            fixture.plugin(&json!({"clientKeyData": "secret"})),
            "a certificate with its key",
        ),
    ];
    let of_clusters = [
        (json!({"tls-server-name": ""}), "not valid for name"),
        (json!({"certificate-authority": null}), "UnknownIssuer"),
        (json!({"insecure-skip-tls-verify": true}), "remove one"),
        (
            json!({"proxy-url": "ftp://a:secret@127.0.0.1"}),
            "proxy-url must",
        ),
        (json!({"server": ""}), "must have the form"),
    ];
    let of_users = of_users.map(|(user, says)| (json!({}), user, says));
    let of_clusters = of_clusters.map(|(cluster, says)| (cluster, json!({}), says));
    for (cluster, user, says) in of_users.into_iter().chain(of_clusters) {
        let error = fixture.ask(&cluster, &user).await.unwrap_err();
        assert!(error.contains(says) && !error.contains("secret"), "{error}");
    }
}
