//! Users of an OpenID Connect provider that the test serves.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use aws_lc_rs::{
    digest::{SHA256, digest},
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair},
};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use bytes::Bytes;
use fairlead_access::oidc::Provider;
use fairlead_pki::Clients;
use serde_json::{Value, json};
use testkit::{Deadline, Listener, reply};

use crate::{
    backend::Secured,
    console::{Browser, post_as_page},
    fixture::{Server, Setting, TIMEOUT},
    rbac::WHOAMI,
    tokens::send,
};

fn new_key() -> EcdsaKeyPair {
    let random = SystemRandom::new();
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
    EcdsaKeyPair::from_pkcs8(&ES256, pkcs8.as_ref()).unwrap()
}

fn key_set(key: &EcdsaKeyPair) -> Value {
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    json!({"keys": [{"kty": "EC", "crv": "P-256", "x": BASE64.encode(x), "y": BASE64.encode(y)}]})
}

fn token(key: &EcdsaKeyPair, issuer: &str) -> String {
    token_with_nonce(key, issuer, "")
}

fn token_with_nonce(key: &EcdsaKeyPair, issuer: &str, nonce: &str) -> String {
    let claims = json!({
        "iss": issuer, "aud": "k8s", "sub": "jane", "teams": ["dev"], "exp": 1_u64 << 40, "nonce": nonce,
    });
    let message = [json!({"alg": "ES256"}), claims].map(|part| BASE64.encode(part.to_string()));
    let message = message.join(".");
    let signature = key.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
    format!("{message}.{}", BASE64.encode(signature))
}

/// Serves the discovery document, and `keys` at every other path. The token endpoint demands the client's secret, and
/// returns a code as the ID token. As behind a web firewall, a request needs a `User-Agent`.
fn provider(keys: Arc<Mutex<Value>>) -> (Provider, testkit::Server) {
    fairlead_pki::install_crypto_provider();
    let (secured, authority) = Secured::named("127.0.0.1");
    let clients = Clients::of_authority(&authority).unwrap();
    let mut tls = fairlead_pki::server_config(&secured.leaf, clients.into()).unwrap();
    tls.alpn_protocols.clear();
    let listener = Listener::loopback().tls(Arc::new(tls));
    let issuer = format!("{}/realm", listener.url());
    let discovery = json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/keys"),
        "authorization_endpoint": format!("{issuer}/authorize"),
        "token_endpoint": format!("{issuer}/token"),
    });
    let server = listener.serve(move |request| {
        if !request.headers().contains_key("user-agent") {
            return reply(403, "");
        }
        let document = match request.uri().path() {
            "/realm/.well-known/openid-configuration" => discovery.to_string(),
            "/realm/token" => exchange(request),
            _ => keys.lock().unwrap().to_string(),
        };
        reply(200, document)
    });
    let provider = Provider {
        authority_pem: Some(authority),
        client_secret: Some("secret".to_owned()),
        username_prefix: Some("id:".to_owned()),
        groups_claim: Some("teams".to_owned()),
        algorithms: vec!["ES256".to_owned()],
        ..Provider::new(issuer, "k8s".to_owned())
    };
    (provider, server)
}

fn exchange(request: &http::Request<Bytes>) -> String {
    // k8s:secret
    assert_eq!(request.headers()["authorization"], "Basic azhzOnNlY3JldA==");
    let form = fields(request.body());
    assert_eq!(form["grant_type"], "authorization_code");
    assert_eq!(form["code_verifier"].len(), 43);
    match form["code"].as_str() {
        // Okta takes the id for a second credential.
        _ if form.contains_key("client_id") => json!({"error": "invalid_request"}).to_string(),
        "spent" => json!({"error": "invalid_grant"}).to_string(),
        code => json!({"id_token": code}).to_string(),
    }
}

fn fields(form: &[u8]) -> BTreeMap<String, String> {
    form_urlencoded::parse(form).into_owned().collect()
}

#[tokio::test]
async fn code_flow_signs_in_only_the_page_that_began_it() {
    let key = new_key();
    let (provider, _serving) = provider(Arc::new(Mutex::new(key_set(&key))));
    let issuer = provider.issuer.clone();
    let setting = Setting {
        oidc: Some(provider),
        ..Setting::default()
    };
    let server = Server::with(setting).await;
    let begun = post_as_page(&server, "/console/api/oidc", &json!({}))
        .await
        .expect(200);
    let (endpoint, query) = begun["url"].as_str().unwrap().split_once('?').unwrap();
    let (asked, verifier) = (
        fields(query.as_bytes()),
        begun["verifier"].as_str().unwrap(),
    );
    assert_eq!(endpoint, format!("{issuer}/authorize"));
    assert_eq!(
        asked["redirect_uri"],
        format!("https://{}/console/sign-in", server.address)
    );
    assert_eq!(
        asked["code_challenge"],
        BASE64.encode(digest(&SHA256, verifier.as_bytes()))
    );

    let proof = |code: &str| json!({"oidc": {"code": code, "verifier": verifier}});
    let unsigned = token_with_nonce(&new_key(), &issuer, &asked["nonce"]);
    for code in ["spent", &token(&key, &issuer), &unsigned] {
        post_as_page(&server, "/console/api/session", &proof(code))
            .await
            .expect(401);
    }
    let code = token_with_nonce(&key, &issuer, &asked["nonce"]);
    let jane = Browser::sign_in(&server, &proof(&code)).await;
    let session = jane.send(&server, "GET", "/console/api/session").await;
    let user = json!({"username": "id:jane", "groups": ["dev", "system:authenticated"]});
    assert_eq!(session.expect(200)["user"], user);
}

async fn reason(server: &Server, token: &str) -> String {
    let response = send(server, token, "GET", "/api").await.expect(401);
    response["message"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn refused_id_token_gets_its_reason() {
    let key = new_key();
    let (mut provider, _serving) = provider(Arc::new(Mutex::new(key_set(&key))));
    let issuer = provider.issuer.clone();
    provider.client_id = "other".to_owned();
    let lost = Provider {
        issuer: format!("{issuer}/token-endpoint"),
        ..provider.clone()
    };
    for (oidc, claimed, expected) in [
        (None, issuer.clone(), "has no oidc_issuer_url"),
        (
            Some(provider.clone()),
            format!("{issuer}/"),
            "must be exactly",
        ),
        (Some(provider), issuer.clone(), "oidc_client_id"),
        (
            Some(lost.clone()),
            lost.issuer,
            "cannot fetch the provider's keys",
        ),
    ] {
        let server = Server::with(Setting {
            oidc,
            ..Setting::default()
        })
        .await;
        let told = reason(&server, &token(&key, &claimed)).await;
        assert!(told.contains(expected), "{told}");
        let forged = token(&key, fairlead_access::token::ISSUER);
        for silent in ["nonsense", &forged] {
            assert_eq!(reason(&server, silent).await, "Unauthorized");
        }
    }
}

#[tokio::test]
async fn id_token_names_a_user_and_follows_the_providers_keys() {
    let [first, second] = [(); 2].map(|()| new_key());
    let keys = Arc::new(Mutex::new(key_set(&first)));
    let (provider, _serving) = provider(Arc::clone(&keys));
    let [old, new] = [&first, &second].map(|key| token(key, &provider.issuer));
    let setting = Setting {
        oidc: Some(provider),
        ..Setting::default()
    };
    let server = Server::with(setting).await;

    let user = json!({"username": "id:jane", "groups": ["dev", "system:authenticated"]});
    let response = send(&server, &old, "POST", WHOAMI).await.expect(201);
    assert_eq!(response["status"]["userInfo"], user);
    send(&server, &old, "GET", "/api/v1/pods").await.expect(403);
    for refused in [&new, &token(&first, "https://other.example")] {
        send(&server, refused, "GET", "/api").await.expect(401);
    }
    for (audiences, expected) in [(json!([]), user), (json!(["vault"]), json!({}))] {
        let review = json!({"spec": {"token": old, "audiences": audiences}});
        let path = "/apis/authentication.k8s.io/v1/tokenreviews";
        let response = server.admin().post(path, &review).await.expect(201);
        assert_eq!(response["status"]["user"], expected);
    }

    *keys.lock().unwrap() = key_set(&second);
    let is_accepted = async || send(&server, &new, "GET", "/api").await.code == 200;
    let deadline = Deadline::after(TIMEOUT).every_ms(100);
    let fetched = deadline.until_async("the new key", is_accepted);
    fetched.await.unwrap();
    send(&server, &old, "GET", "/api").await.expect(401);
}
