//! Records, certificates and a web server for the outputs' tests.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use fairlead_pki::{Authority, Leaf, Subject, Usage};
use fairlead_proto_follower::Network;
use fairlead_proto_follower::log_output::{self, output::Receiver};
use hyper::Request;
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};
use serde_json::Value;
pub(super) use testkit::reply;
use testkit::{Listener, Reply};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::{Failure, Output, Receipt};
use crate::{
    dial::Stream as Connection,
    record::{Id, Origin, Record, Stream},
};

/// 2026-12-29T07:53:16.123456789Z.
pub(super) const TIME_NS: i64 = 1_798_530_796_123_456_789;

pub(super) fn origin(pod: &str) -> Origin {
    Origin {
        node: "node-1".into(),
        namespace: "shop".into(),
        pod: pod.into(),
        pod_uid: format!("uid-{pod}"),
        container: "server".into(),
        labels: vec![
            ("app".into(), "web".into()),
            ("app.kubernetes.io/name".into(), "store".into()),
        ],
        ..Origin::default()
    }
}

/// The record with this number, which is also its id and its milliseconds after [`TIME_NS`].
pub(super) fn record<'a>(origin: &'a Origin, number: usize, message: &'a str) -> Record<'a> {
    Record {
        origin,
        id: Id(number as u128),
        time_ns: TIME_NS + number as i64 * 1_000_000,
        stream: Stream::Stdout,
        message,
        is_object: message.starts_with('{'),
    }
}

pub(super) fn settings(receiver: Receiver) -> log_output::Output {
    log_output::Output {
        receiver: Some(receiver),
        ..log_output::Output::default()
    }
}

pub(super) fn open(settings: &log_output::Output) -> Box<dyn Output> {
    super::open(settings, &Network::default()).unwrap()
}

/// The reason why these settings are unusable.
pub(super) fn refusal(settings: &log_output::Output) -> String {
    let opened = super::open(settings, &Network::default());
    opened.err().expect("the settings are refused")
}

/// Sends one batch of the pod "web".
pub(super) async fn send(
    output: &mut Box<dyn Output>,
    messages: &[impl AsRef<str>],
) -> Result<Receipt, Failure> {
    let origin = origin("web");
    for (number, message) in messages.iter().enumerate() {
        output.push(&record(&origin, number, message.as_ref()));
    }
    output.send().await
}

/// As [`send`], with a few more attempts.
pub(super) async fn send_patiently(
    output: &mut Box<dyn Output>,
    messages: &[impl AsRef<str>],
) -> Receipt {
    match send(output, messages).await {
        Ok(receipt) => receipt,
        Err(_) => flush_patiently(output).await,
    }
}

/// Sends what has been pushed, in up to ten attempts.
pub(super) async fn flush_patiently(output: &mut Box<dyn Output>) -> Receipt {
    let mut outcome = output.send().await;
    for _ in 1..10 {
        if outcome.is_err() {
            outcome = output.send().await;
        }
    }
    outcome.unwrap()
}

pub(super) fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("line {number}")).collect()
}

pub(super) fn json_lines(body: &[u8]) -> Vec<Value> {
    assert!(body.is_empty() || body.ends_with(b"\n"));
    let lines = str::from_utf8(body).unwrap().lines();
    lines
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// An authority, with a server at 127.0.0.1 and a client.
pub(super) struct Certificates {
    pub(super) authority: String,
    pub(super) server: Leaf,
    client: Leaf,
}

impl Certificates {
    pub(super) fn new() -> Self {
        let authority = Authority::generate("logs").unwrap();
        let names = ["127.0.0.1".to_owned(), "logs.test".to_owned()];
        let subject = Subject {
            common_name: "test",
            organization: None,
            names: &names,
        };
        Self {
            authority: authority.certificate_pem().to_owned(),
            server: authority.issue(&subject, Usage::Server).unwrap(),
            client: authority.issue(&subject, Usage::Client).unwrap(),
        }
    }

    pub(super) fn for_client(&self) -> log_output::Tls {
        log_output::Tls {
            authorities: self.authority.clone().into(),
            certificate: self.client.certificate_pem.clone().into(),
            key: self.client.key_pem.clone().into(),
            ..log_output::Tls::default()
        }
    }

    /// A server that demands the client's certificate.
    pub(super) fn acceptor(&self) -> TlsAcceptor {
        let provider = Arc::new(fairlead_crypto::provider());
        let mut roots = RootCertStore::empty();
        let authority = CertificateDer::from_pem_slice(self.authority.as_bytes());
        roots.add(authority.unwrap()).unwrap();
        let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let chain = CertificateDer::pem_slice_iter(self.server.certificate_pem.as_bytes());
        let key = PrivateKeyDer::from_pem_slice(self.server.key_pem.as_bytes()).unwrap();
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(clients.build().unwrap())
            .with_single_cert(chain.map(Result::unwrap).collect(), key);
        Arc::new(config.unwrap()).into()
    }
}

impl Connection for tokio_rustls::server::TlsStream<tokio::net::TcpStream> {
    fn tcp(&self) -> &tokio::net::TcpStream {
        self.get_ref().0
    }
}

/// Calls `serve` for each connection to a new port of the loopback, until the test ends.
pub(super) async fn listen<F: Future<Output = ()> + Send + 'static>(
    tls: Option<TlsAcceptor>,
    serve: impl Fn(Box<dyn Connection>) -> F + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (tcp, _) = listener.accept().await.unwrap();
            let stream: Box<dyn Connection> = match &tls {
                None => Box::new(tcp),
                Some(tls) => match tls.accept(tcp).await {
                    Ok(stream) => Box::new(stream),
                    Err(_) => continue,
                },
            };
            tokio::spawn(serve(stream));
        }
    });
    address
}

/// A web server with a state.
pub(super) struct Server<T> {
    pub(super) url: String,
    state: Arc<Mutex<T>>,
    _server: testkit::Server,
}

impl<T: Default + Send + 'static> Server<T> {
    pub(super) fn start(
        tls: Option<TlsAcceptor>,
        handle: fn(&mut T, &Request<Bytes>) -> Reply,
    ) -> Self {
        let state = Arc::new(Mutex::new(T::default()));
        let shared = Arc::clone(&state);
        let listener = tls.into_iter().fold(Listener::loopback(), Listener::tls);
        let server = listener.serve(move |request| {
            assert_eq!(request.method(), "POST");
            handle(&mut shared.lock().unwrap(), request)
        });
        Self {
            url: server.url(),
            state,
            _server: server,
        }
    }

    pub(super) fn with<R>(&self, look: impl FnOnce(&mut T) -> R) -> R {
        look(&mut self.state.lock().unwrap())
    }
}
