//! A server on loopback that answers with JSON, for webhooks and adapters.

use std::{convert::Infallible, net::SocketAddr, sync::Arc};

use fairlead_pki::{Authority, Clients, Subject, Usage};
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, Response,
    body::{Bytes, Incoming},
    http::request::Parts,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// Returns its address and its authority's certificate. If `answer` returns `None`, the request waits for ever.
pub(crate) async fn serve(
    answer: impl Fn(&Parts, Value) -> Option<Value> + Clone + Send + Sync + 'static,
) -> (SocketAddr, String) {
    fairlead_pki::install_crypto_provider();
    let authority = Authority::generate("test").unwrap();
    let subject = Subject {
        common_name: "test",
        organization: None,
        names: &["127.0.0.1".to_owned()],
    };
    let leaf = authority.issue(&subject, Usage::Server).unwrap();
    let clients = Arc::new(Clients::of_authority(authority.certificate_pem()).unwrap());
    let tls = TlsAcceptor::from(Arc::new(
        fairlead_pki::server_config(&leaf, clients).unwrap(),
    ));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let service = service_fn(move |call: Request<Incoming>| {
        let (answer, (head, body)) = (answer.clone(), call.into_parts());
        async move {
            let body = serde_json::from_slice(&body.collect().await.unwrap().to_bytes());
            let Some(body) = answer(&head, body.unwrap_or_default()) else {
                return std::future::pending().await;
            };
            Ok::<_, Infallible>(Response::new(Full::<Bytes>::from(body.to_string())))
        }
    });
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let socket = TokioIo::new(tls.accept(socket).await.unwrap());
            tokio::spawn(http1::Builder::new().serve_connection(socket, service.clone()));
        }
    });
    (address, authority.certificate_pem().to_owned())
}
