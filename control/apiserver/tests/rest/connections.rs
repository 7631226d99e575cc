//! The limits on connections.

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::time::timeout;

use crate::{
    fixture::{Client, Server, Setting, TIMEOUT},
    objects::pod,
};

const DEFAULT: &str = "/api/v1/namespaces/default";

/// A connection that stays open until it is dropped.
struct Kept {
    sender: SendRequest<Empty<Bytes>>,
    token: Option<String>,
}

impl Kept {
    /// Also checks the code of a first request.
    async fn open(client: &Client, token: Option<&str>, code: u16) -> Self {
        let stream = TokioIo::new(client.connect().await);
        let (sender, connection) = http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let token = token.map(str::to_owned);
        let mut kept = Self { sender, token };
        let response = kept.ask().await.unwrap();
        assert_eq!(response.0, code, "{}", response.1);
        kept
    }

    /// `None` if the server has closed the connection.
    async fn ask(&mut self) -> Option<(u16, String)> {
        let mut request = Request::get("/version").header(header::HOST, "control");
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(Empty::new()).unwrap();
        self.sender.ready().await.ok()?;
        let response = self.sender.send_request(request).await.ok()?;
        let code = response.status().as_u16();
        let body = response.into_body().collect().await.ok()?.to_bytes();
        Some((code, String::from_utf8_lossy(&body).into_owned()))
    }
}

async fn server() -> Server {
    let setting = Setting {
        connections_max: 2,
        ..Setting::default()
    };
    Server::with(setting).await
}

async fn token(admin: &Client, namespace: &str, name: &str) -> String {
    let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
    let account = json!({"metadata": {"name": name}});
    admin.post(&accounts, &account).await.expect(201);
    let path = format!("{accounts}/{name}/token");
    let response = admin.post(&path, &json!({"spec": {}})).await.expect(201);
    response["status"]["token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn tenants_accounts_share_a_limit_that_grows_with_its_pods() {
    let server = server().await;
    let (admin, client) = (server.admin(), server.stranger());
    let pods = format!("{DEFAULT}/pods");
    admin.post(&pods, &pod("web")).await.expect(201);
    let label = json!({"metadata": {"labels": {"fairlead.io/tenant": "true"}}});
    admin.patch(DEFAULT, "merge", &label).await.expect(200);
    let first = token(&admin, "default", "a").await;
    let second = token(&admin, "default", "b").await;
    let trusted = token(&admin, "kube-public", "a").await;

    let mut kept = Vec::new();
    for token in [
        &trusted, &first, &second, &trusted, &trusted, &first, &first,
    ] {
        kept.push(Kept::open(&client, Some(token.as_str()), 200).await);
    }
    let mut refused = Kept::open(&client, Some(second.as_str()), 429).await;
    let (_, text) = refused.ask().await.unwrap();
    assert!(text.contains("may have 4 connections"), "{text}");
    for connection in &mut kept {
        assert_eq!(connection.ask().await.unwrap().0, 200);
    }

    kept.pop();
    let retrying = async { while refused.ask().await.unwrap().0 != 200 {} };
    timeout(TIMEOUT, retrying).await.unwrap();
}

#[tokio::test]
async fn refused_connection_gives_way_like_a_strangers() {
    let server = server().await;
    let (jane, stranger) = (server.client("jane", None), server.stranger());
    let mut admitted = Kept::open(&jane, None, 200).await;
    let _second = Kept::open(&jane, None, 200).await;
    let mut refused = Kept::open(&jane, None, 429).await;
    let _older = Kept::open(&stranger, None, 200).await;
    let _newer = Kept::open(&stranger, None, 200).await;
    let closing = async { while refused.ask().await.is_some() {} };
    timeout(TIMEOUT, closing).await.unwrap();
    assert_eq!(admitted.ask().await.unwrap().0, 200);
}
