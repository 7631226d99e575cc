//! A server on loopback that answers with JSON, for webhooks and adapters.

use std::{future::pending, net::SocketAddr, sync::Arc};

use fairlead_pki::{Authority, Clients, Subject, Usage};
use http::request::Parts;
use http_body_util::BodyExt;
use serde_json::Value;
use testkit::{Listener, reply};

/// Returns its address and its authority's certificate. If `respond` returns `None`, the request waits for ever.
///
/// It serves until the test ends.
pub(crate) fn serve(
    respond: impl Fn(&Parts, Value) -> Option<Value> + Clone + Send + Sync + 'static,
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
    let tls = Arc::new(fairlead_pki::server_config(&leaf, clients).unwrap());
    let server = Listener::loopback().tls(tls).serve_async(move |call| {
        let (respond, (head, body)) = (respond.clone(), call.into_parts());
        async move {
            let body = serde_json::from_slice(&body.collect().await.unwrap().to_bytes());
            match respond(&head, body.unwrap_or_default()) {
                Some(body) => reply(200, body.to_string()),
                None => pending().await,
            }
        }
    });
    let address = server.address();
    tokio::spawn(async move {
        let _held = server;
        pending::<()>().await;
    });
    (address, authority.certificate_pem().to_owned())
}
