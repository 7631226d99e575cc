//! A mutating admission webhook that records the creator of a pod in an annotation.

use std::fs::read_to_string;
use std::sync::Arc;

use anyhow::Result;
use base64::{Engine, prelude::BASE64_STANDARD};
use fairlead_pki::{Clients, Leaf};
use http_body_util::BodyExt;
use hyper::{Request, Response, body::Incoming, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

pub(crate) async fn serve() -> Result<()> {
    let leaf = Leaf {
        certificate_pem: read_to_string("/tls/tls.crt")?,
        key_pem: read_to_string("/tls/tls.key")?,
    };
    let clients = Arc::new(Clients::of_authority(&read_to_string("/tls/ca.crt")?)?);
    let acceptor = TlsAcceptor::from(Arc::new(fairlead_pki::server_config(&leaf, clients)?));
    let listener = TcpListener::bind("0.0.0.0:8443").await?;
    loop {
        let handshake = acceptor.accept(listener.accept().await?.0);
        tokio::spawn(async move {
            let stream = TokioIo::new(handshake.await?);
            let server = Builder::new(TokioExecutor::new());
            server.serve_connection(stream, service_fn(review)).await
        });
    }
}

async fn review(request: Request<Incoming>) -> Result<Response<String>> {
    let review: Value = serde_json::from_slice(&request.collect().await?.to_bytes())?;
    let request = &review["request"];
    let annotations = json!({"example.com/creator": request["userInfo"]["username"]});
    let patch = json!([{"op": "add", "path": "/metadata/annotations", "value": annotations}]);
    let reviewed = json!({
        "apiVersion": review["apiVersion"], "kind": "AdmissionReview",
        "response": {
            "uid": request["uid"], "allowed": true,
            "patchType": "JSONPatch", "patch": BASE64_STANDARD.encode(patch.to_string()),
        },
    });
    let response = Response::builder().header("content-type", "application/json");
    Ok(response.body(reviewed.to_string())?)
}
