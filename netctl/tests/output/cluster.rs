//! A fake cluster that serves literal JSON: a control plane on loopback, and two agent sockets.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use fairlead_client::Kubeconfig;
use fairlead_pki::{Authority, Clients, Subject, Usage};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, UnixListener};
use tokio::process::Command;
use tokio_rustls::TlsAcceptor;

const NODE_1: &str = include_str!("../../../lib/views/tests/answers/node-1.json");
const NODE_2: &str = include_str!("../../../lib/views/tests/answers/node-2.json");

pub(crate) struct Cluster {
    /// Holds the kubeconfig, and the sockets `node-1` and `node-2`.
    directory: TempDir,
    server: Arc<Server>,
}

struct Server {
    /// The replies by path. If none has the request's query string, the server ignores it.
    replies: Value,
    queries: Mutex<BTreeSet<String>>,
}

impl Cluster {
    pub(crate) async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut replies: Value = serde_json::from_str(include_str!("control-plane.json")).unwrap();
        for (node, file) in [("node-1", NODE_1), ("node-2", NODE_2)] {
            for (path, reply) in serde_json::from_str::<serde_json::Map<_, _>>(file).unwrap() {
                replies[format!("/fairlead/v1/nodes/{node}/{path}")] = reply;
            }
        }
        let server = Arc::new(Server {
            replies,
            queries: Mutex::default(),
        });
        for node in ["node-1", "node-2"] {
            let listener = UnixListener::bind(directory.path().join(node)).unwrap();
            let (server, prefix) = (Arc::clone(&server), format!("/fairlead/v1/nodes/{node}"));
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    server.reply(stream, &prefix).await;
                }
            });
        }
        let kubeconfig = Arc::clone(&server)
            .serve_https()
            .await
            .render("test", "test");
        let shop =
            "contexts:\n- {name: shop, context: {cluster: test, user: test, namespace: shop}}\n";
        let kubeconfig = kubeconfig.replace("contexts:\n", shop);
        std::fs::write(directory.path().join("kubeconfig"), kubeconfig).unwrap();
        Self { directory, server }
    }

    /// Prepares a netctl process that talks to this cluster.
    pub(crate) fn netctl(&self, arguments: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_netctl"));
        command
            .args(arguments.split(' '))
            .env("KUBECONFIG", "kubeconfig")
            .current_dir(&self.directory)
            .kill_on_drop(true);
        command
    }

    /// Returns the requests with parameters since the last call. The parameters are sorted.
    pub(crate) fn take_queries(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.server.queries.lock().unwrap())
    }
}

impl Server {
    async fn serve_https(self: Arc<Self>) -> Kubeconfig {
        fairlead_pki::install_crypto_provider();
        let authority = Authority::generate("test").unwrap();
        let subject = Subject {
            common_name: "test",
            organization: None,
            names: &["127.0.0.1".to_owned()],
        };
        let leaf = authority.issue(&subject, Usage::Server).unwrap();
        let clients = Clients::of_authority(authority.certificate_pem()).unwrap();
        let tls = fairlead_pki::server_config(&leaf, Arc::new(clients)).unwrap();
        let tls = TlsAcceptor::from(Arc::new(tls));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                self.reply(tls.accept(stream).await.unwrap(), "").await;
            }
        });
        Kubeconfig {
            server: format!("https://{address}"),
            authority_pem: authority.certificate_pem().to_owned(),
            user: authority.issue(&subject, Usage::Client).unwrap(),
        }
    }

    async fn reply(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin, prefix: &str) {
        let mut lines = BufReader::new(&mut stream).lines();
        let request = lines.next_line().await.unwrap().unwrap();
        while !lines.next_line().await.unwrap().unwrap().is_empty() {}
        let target = format!("{prefix}{}", request.split(' ').nth(1).unwrap());
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        if !query.is_empty() {
            let mut params: Vec<_> = query.split('&').collect();
            params.sort_unstable();
            let sorted = format!("{path}?{}", params.join("&"));
            self.queries.lock().unwrap().insert(sorted);
        }
        let (status, body) = match self.replies.get(&target).or(self.replies.get(path)) {
            Some(reply) => ("200 OK", reply.to_string()),
            None => ("404 Not Found", String::new()),
        };
        let length = body.len();
        let response = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
    }
}
