//! Users of an OpenID Connect provider that the test serves.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use fairlead_access::oidc::Provider;
use fairlead_pki::{Authority, Clients, Subject, Usage};
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair},
};
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    time::{interval, timeout},
};
use tokio_rustls::TlsAcceptor;

use crate::{
    fixture::{Server, Setting, TIMEOUT},
    rbac::WHOAMI,
    tokens::send,
};

fn new_key() -> EcdsaKeyPair {
    let random = SystemRandom::new();
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
    EcdsaKeyPair::from_pkcs8(&ES256, pkcs8.as_ref(), &random).unwrap()
}

fn key_set(key: &EcdsaKeyPair) -> Value {
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    json!({"keys": [{"kty": "EC", "crv": "P-256", "x": BASE64.encode(x), "y": BASE64.encode(y)}]})
}

fn token(key: &EcdsaKeyPair, issuer: &str) -> String {
    let claims =
        json!({"iss": issuer, "aud": "k8s", "sub": "jane", "teams": ["dev"], "exp": 1_u64 << 40});
    let message = [json!({"alg": "ES256"}), claims].map(|part| BASE64.encode(part.to_string()));
    let message = message.join(".");
    let signature = key.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
    format!("{message}.{}", BASE64.encode(signature))
}

/// Serves the discovery document, and `keys` at every other path.
async fn provider(keys: Arc<Mutex<Value>>) -> Provider {
    fairlead_pki::install_crypto_provider();
    let authority = Authority::generate("provider").unwrap();
    let subject = Subject {
        common_name: "provider",
        organization: None,
        names: &["127.0.0.1".to_owned()],
    };
    let leaf = authority.issue(&subject, Usage::Server).unwrap();
    let clients = Clients::of_authority(authority.certificate_pem()).unwrap();
    let mut tls = fairlead_pki::server_config(&leaf, clients.into()).unwrap();
    tls.alpn_protocols.clear();
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("https://{}/realm", listener.local_addr().unwrap());
    let discovery = json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys")});
    let service = service_fn(move |request: http::Request<_>| {
        let document = match request.uri().path() {
            "/realm/.well-known/openid-configuration" => discovery.to_string(),
            _ => keys.lock().unwrap().to_string(),
        };
        async { Ok::<_, Infallible>(http::Response::new(document)) }
    });
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let socket = TokioIo::new(acceptor.accept(socket).await.unwrap());
            tokio::spawn(http1::Builder::new().serve_connection(socket, service.clone()));
        }
    });
    Provider {
        authority_pem: Some(authority.certificate_pem().to_owned()),
        username_prefix: Some("id:".to_owned()),
        groups_claim: Some("teams".to_owned()),
        algorithms: vec!["ES256".to_owned()],
        ..Provider::new(issuer, "k8s".to_owned())
    }
}

#[tokio::test]
async fn id_token_names_a_user_and_follows_the_providers_keys() {
    let [first, second] = [(); 2].map(|()| new_key());
    let keys = Arc::new(Mutex::new(key_set(&first)));
    let provider = provider(Arc::clone(&keys)).await;
    let [old, new] = [&first, &second].map(|key| token(key, &provider.issuer));
    let setting = Setting {
        oidc: Some(provider),
        ..Setting::default()
    };
    let server = Server::with(setting).await;

    let user = json!({"username": "id:jane", "groups": ["dev", "system:authenticated"]});
    let answer = send(&server, &old, "POST", WHOAMI).await.expect(201);
    assert_eq!(answer["status"]["userInfo"], user);
    send(&server, &old, "GET", "/api/v1/pods").await.expect(403);
    for refused in [&new, &token(&first, "https://other.example")] {
        send(&server, refused, "GET", "/api").await.expect(401);
    }
    for (audiences, expected) in [(json!([]), user), (json!(["vault"]), json!({}))] {
        let review = json!({"spec": {"token": old, "audiences": audiences}});
        let path = "/apis/authentication.k8s.io/v1/tokenreviews";
        let answer = server.admin().post(path, &review).await.expect(201);
        assert_eq!(answer["status"]["user"], expected);
    }

    *keys.lock().unwrap() = key_set(&second);
    let accepted = async {
        let mut look = interval(Duration::from_millis(100));
        while send(&server, &new, "GET", "/api").await.code != 200 {
            look.tick().await;
        }
    };
    timeout(TIMEOUT, accepted)
        .await
        .expect("the new key is fetched");
    send(&server, &old, "GET", "/api").await.expect(401);
}
