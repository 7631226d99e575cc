//! Changes a zone by Cloudflare's API.

use bytes::Bytes;
use http::{Method, Request, header};
use instant_acme::{BodyWrapper, HttpClient};
use serde_json::{Value, json};

use super::{Change, Record, TTL_SECONDS};
use crate::failure::Failure;

pub(super) const URL: &str = "https://api.cloudflare.com/client/v4";
/// The codes for a record that exists already. An issuer may repeat the challenge of an earlier order.
const DUPLICATE: [u64; 2] = [81057, 81058];

pub(super) struct Cloudflare<'a> {
    pub(super) client: &'a dyn HttpClient,
    pub(super) url: &'a str,
    pub(super) token: &'a str,
}

impl Cloudflare<'_> {
    pub(super) async fn change(&self, record: &Record, change: Change) -> Result<(), Failure> {
        let path = format!("/zones?name={}", record.zone);
        let zones = self.call(Method::GET, &path, None).await?;
        let why =
            "Cloudflare shows the token no zone of this name; give it the permission Zone:Read";
        let zone = zones[0]["id"].as_str().ok_or_else(|| Failure::new(why))?;
        let (records, name) = (format!("/zones/{zone}/dns_records"), &record.name);
        if change == Change::Add {
            let content = format!("\"{}\"", record.value);
            let body = json!({"type": "TXT", "name": name, "content": content, "ttl": TTL_SECONDS});
            return self
                .call(Method::POST, &records, Some(body))
                .await
                .map(drop);
        }
        let path = format!("{records}?type=TXT&name={name}&per_page=1000");
        let listed = self.call(Method::GET, &path, None).await?;
        for id in ids_of(&listed, &record.value) {
            let path = format!("{records}/{id}");
            self.call(Method::DELETE, &path, None).await?;
        }
        Ok(())
    }

    /// Returns the response's `result`.
    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, Failure> {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token))
            .header(header::CONTENT_TYPE, "application/json")
            .body(BodyWrapper::<Bytes>::from(body.into_bytes()))
            .map_err(|error| {
                Failure::new(format!("no request to Cloudflare can be made: {error}"))
            })?;
        let mut response = self.client.request(request).await?;
        let bytes = response.body.into_bytes().await;
        let bytes = bytes.map_err(|error| Failure::new(error.to_string()))?;
        let parsed: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let error = &parsed["errors"][0];
        let is_duplicate = error["code"]
            .as_u64()
            .is_some_and(|code| DUPLICATE.contains(&code));
        if parsed["success"] == true || is_duplicate {
            return Ok(parsed["result"].clone());
        }
        let (status, message) = (response.parts.status, error["message"].as_str());
        let message = message.unwrap_or_default();
        Err(Failure::new(format!(
            "Cloudflare says {status} {message:?}"
        )))
    }
}

/// Those of the listed records that have `value`.
fn ids_of(listed: &Value, value: &str) -> Vec<String> {
    let ours = listed.as_array().into_iter().flatten().filter(|record| {
        let content = record["content"].as_str().unwrap_or_default();
        content.trim_matches('"') == value
    });
    let ids = ours.filter_map(|record| record["id"].as_str());
    ids.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use std::{
        net::SocketAddr,
        sync::{Arc, Mutex},
    };

    use futures::future::BoxFuture;
    use instant_acme::{BytesResponse, Error};
    use testkit::{Listener, Reply, reply};
    use tokio::net::TcpStream;

    use super::*;

    const RECORDS: &str = "/zones/z/dns_records";
    const NAME: &str = "_acme-challenge.a.test";

    /// Speaks HTTP without TLS.
    struct Plain(SocketAddr);

    impl HttpClient for Plain {
        fn request(
            &self,
            request: Request<BodyWrapper<Bytes>>,
        ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
            let address = self.0;
            Box::pin(async move {
                let stream = TcpStream::connect(address).await.unwrap();
                let mut sender = fairlead_http::connect(stream).await.unwrap();
                Ok(BytesResponse::from(
                    sender.send_request(request).await.unwrap(),
                ))
            })
        }
    }

    /// Cloudflare with the zone `a.test`. `contents` are the TXT records of one name, and are their own identifiers.
    fn respond(contents: &mut Vec<String>, request: &Request<Bytes>) -> Reply {
        let refuse = |status: u16, code: u64, message: &str| {
            let errors = json!([{"code": code, "message": message}]);
            reply(
                status,
                json!({"success": false, "errors": errors}).to_string(),
            )
        };
        if request.headers()[header::AUTHORIZATION] != "Bearer right" {
            return refuse(403, 9109, "Invalid access token");
        }
        let query = request.uri().query().unwrap_or_default();
        let result = match (request.method().as_str(), request.uri().path()) {
            ("GET", "/zones") if query == "name=a.test" => json!([{"id": "z"}]),
            ("GET", "/zones") => json!([]),
            ("GET", RECORDS) => {
                assert!(query.contains(&format!("type=TXT&name={NAME}")));
                let listed = |one: &String| json!({"id": one.trim_matches('"'), "content": one});
                Value::Array(contents.iter().map(listed).collect())
            }
            ("POST", RECORDS) => {
                let record: Value = serde_json::from_slice(request.body()).unwrap();
                assert!(record["type"] == "TXT" && record["name"] == NAME);
                let content = record["content"].as_str().unwrap().to_owned();
                if contents.contains(&content) {
                    return refuse(400, 81058, "An identical record already exists.");
                }
                contents.push(content);
                record
            }
            ("DELETE", path) => {
                contents.retain(|one| path != format!("{RECORDS}/{}", one.trim_matches('"')));
                json!({})
            }
            other => panic!("{other:?}"),
        };
        reply(200, json!({"success": true, "result": result}).to_string())
    }

    #[tokio::test]
    async fn only_our_own_records_come_and_go() {
        let contents = Arc::new(Mutex::new(vec!["theirs".to_owned()]));
        let shared = Arc::clone(&contents);
        let server = Listener::loopback()
            .serve(move |request| respond(&mut shared.lock().unwrap(), request));
        let client = Plain(server.address());
        for (token, zone, change, value, expected) in [
            ("right", "a.test", Change::Add, "a", "theirs a"),
            ("right", "a.test", Change::Add, "b", "theirs a b"),
            ("right", "a.test", Change::Add, "a", "theirs a b"),
            ("right", "a.test", Change::Remove, "a", "theirs b"),
            ("right", "a.test", Change::Remove, "a", "theirs b"),
            ("right", "a.test", Change::Remove, "b", "theirs"),
            (
                "wrong",
                "a.test",
                Change::Add,
                "a",
                "Invalid access token\"",
            ),
            ("right", "b.test", Change::Add, "a", "Zone:Read"),
        ] {
            let record = Record {
                zone: zone.to_owned(),
                name: NAME.to_owned(),
                value: value.to_owned(),
            };
            let cloudflare = Cloudflare {
                client: &client,
                url: "",
                token,
            };
            let outcome = match cloudflare.change(&record, change).await {
                Ok(()) => contents.lock().unwrap().join(" ").replace('"', ""),
                Err(failure) => failure.reason,
            };
            assert!(outcome.ends_with(expected), "{change:?} {value}: {outcome}");
        }
    }
}
