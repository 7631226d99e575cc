//! The Services behind the proxies. A request tells each how to answer, by headers that begin with its name:
//!
//! - `Web-Status: 404`, or `never` for no response;
//! - `Web-Header: Location: /`, any number of times;
//! - `Web-Body: 2000` or `Web-Chunks: 2000`: the size of a body with or without a length.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use anyhow::Result;
use fairlead_pki::{Authority, Leaf};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpSocket, TcpStream},
};
use tokio_rustls::TlsAcceptor;

use crate::message::{Message, in_chunks, text};

/// Each Service and the number of its pods. `secure` speaks TLS, and the pod of `dead` refuses connections.
const SERVICES: [(&str, usize); 8] = [
    ("web", 1),
    ("api", 1),
    ("login", 1),
    ("pages", 1),
    ("secure", 1),
    ("trio", 3),
    ("dead", 1),
    ("empty", 0),
];

/// A request, and the Service that has got it.
pub(crate) type Arrival = (&'static str, Message);
type Log = Arc<Mutex<Vec<Arrival>>>;

pub(crate) struct Pods {
    /// By their Service.
    pub(crate) addresses: BTreeMap<&'static str, Vec<SocketAddr>>,
    log: Log,
    /// They keep others from the ports of dead pods.
    _bound: Vec<TcpSocket>,
}

impl Pods {
    pub(crate) fn start(authority: &Authority, leaf: &Leaf) -> Self {
        let (mut addresses, log, mut bound) = (BTreeMap::new(), Log::default(), Vec::new());
        for (service, count) in SERVICES {
            let mut own = Vec::new();
            for _ in 0..count {
                let socket = TcpSocket::new_v4().unwrap();
                socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
                own.push(socket.local_addr().unwrap());
                if service == "dead" {
                    bound.push(socket);
                    continue;
                }
                let tls = (service == "secure").then(|| acceptor(authority, leaf));
                let listener = socket.listen(64).unwrap();
                tokio::spawn(accept(service, listener, tls, Arc::clone(&log)));
            }
            addresses.insert(service, own);
        }
        Self {
            addresses,
            log,
            _bound: bound,
        }
    }

    /// The requests since the last call. Each is here before its response is sent.
    pub(crate) fn take(&self) -> Vec<Arrival> {
        std::mem::take(&mut *self.log.lock().unwrap())
    }
}

fn acceptor(authority: &Authority, leaf: &Leaf) -> TlsAcceptor {
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate(authority.certificate_pem())).unwrap();
    let clients = fairlead_crypto::client_verifier(Arc::new(roots)).allow_unauthenticated();
    let key = PrivateKeyDer::from_pem_slice(leaf.key_pem.as_bytes()).unwrap();
    let config = fairlead_crypto::server()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(vec![certificate(&leaf.certificate_pem)], key);
    TlsAcceptor::from(Arc::new(config.unwrap()))
}

async fn accept(service: &'static str, listener: TcpListener, tls: Option<TlsAcceptor>, log: Log) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(converse(service, stream, tls.clone(), Arc::clone(&log)));
    }
}

async fn converse(
    service: &'static str,
    stream: TcpStream,
    tls: Option<TlsAcceptor>,
    log: Log,
) -> Result<()> {
    let Some(tls) = tls else {
        return serve(service, stream, Vec::new(), log).await;
    };
    let stream = tls.accept(stream).await?;
    let session = stream.get_ref().1;
    let has_certificate = session.peer_certificates().is_some();
    let facts = vec![
        ("(sni)".to_owned(), format!("{:?}", session.server_name())),
        ("(certificate)".to_owned(), has_certificate.to_string()),
    ];
    serve(service, stream, facts, log).await
}

/// Serves one request. The `facts` of its connection are logged among its headers.
async fn serve(
    service: &'static str,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    facts: Vec<(String, String)>,
    log: Log,
) -> Result<()> {
    let mut stream = BufReader::new(stream);
    let mut request = Message::read_head(&mut stream).await?;
    request.read_body(&mut stream).await?;
    request.headers.extend(facts);
    let response = respond(service, &request);
    log.lock().unwrap().push((service, request));
    let Some(response) = response else {
        return std::future::pending().await;
    };
    stream.write_all(response.as_bytes()).await?;
    Ok(stream.shutdown().await?)
}

fn respond(service: &str, request: &Message) -> Option<String> {
    let requested = |what: &str| request.header(&format!("{service}-{what}"));
    let status: u16 = requested("status").unwrap_or("200").parse().ok()?;
    let mut lines = vec![
        format!("HTTP/1.1 {status} Fine"),
        format!("Served-By: {service}"),
    ];
    let requested_headers = request.all(&format!("{service}-header"));
    lines.extend(requested_headers.into_iter().map(str::to_owned));
    let connection = if status == 101 { "upgrade" } else { "close" };
    lines.push(format!("Connection: {connection}"));
    let size = requested("body").or(requested("chunks"));
    let mut body = text(size.map_or(10, |size| size.parse().unwrap()));
    if [101, 204, 304].contains(&status) {
        body.clear();
    } else if requested("chunks").is_some() {
        lines.push("Transfer-Encoding: chunked".to_owned());
        body = in_chunks(&body);
    } else {
        lines.push(format!("Content-Length: {}", body.len()));
    }
    if request.first_line.starts_with("HEAD ") {
        body.clear();
    }
    Some(format!("{}\r\n\r\n{body}", lines.join("\r\n")))
}
