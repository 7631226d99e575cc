//! Responses in YAML, in protobuf, indented and compressed.

use bytes::Bytes;
use fairlead_api::decode;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http_body_util::BodyExt;
use serde_json::json;
use tokio::time::timeout;
use zlib_rs::{InflateConfig, decompress_slice};

use crate::fixture::{Client, Server, TIMEOUT};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

async fn with_map(value: &str) -> (Server, Client) {
    let server = Server::start().await;
    let admin = server.admin();
    let map = json!({ "metadata": { "name": "a" }, "data": { "on": value } });
    admin.post(MAPS, &map).await.expect(201);
    (server, admin)
}

async fn get(client: &Client, path: &str, header: (&str, &str)) -> http::Response<Bytes> {
    let (head, body) = client
        .request("GET", path, &[header], "")
        .await
        .into_parts();
    http::Response::from_parts(head, body.collect().await.unwrap().to_bytes())
}

#[tokio::test]
async fn objects_and_errors_come_in_the_media_type_asked_for() {
    let (_server, admin) = with_map("yes").await;
    for name in ["a", "missing"] {
        let path = format!("{MAPS}/{name}");
        let mut expected = admin.get(&path).await.body;

        let yaml = get(&admin, &path, ("accept", "application/yaml")).await;
        assert_eq!(yaml.headers()[CONTENT_TYPE], "application/yaml");
        assert_eq!(decode::yaml_value(yaml.body()).unwrap(), expected);

        let pretty = admin.get(&format!("{path}?pretty=true")).await;
        assert!(pretty.text.starts_with("{\n  \""), "{}", pretty.text);
        assert_eq!(pretty.body, expected);

        let protobuf = get(&admin, &path, ("accept", PROTOBUF)).await;
        assert_eq!(protobuf.headers()[CONTENT_TYPE], PROTOBUF);
        // An empty struct and an absent one are the same in protobuf.
        let members = expected.as_object_mut().unwrap();
        members.retain(|_, member| *member != json!({}));
        assert_eq!(decode::protobuf(protobuf.body()).unwrap(), expected);
    }
}

#[tokio::test]
async fn watch_in_protobuf_has_framed_events() {
    let (_server, admin) = with_map("yes").await;
    let path = format!("{MAPS}?watch");
    let mut watch = admin
        .request("GET", &path, &[("accept", PROTOBUF)], "")
        .await;
    let media = format!("{PROTOBUF};stream=watch");
    assert_eq!(watch.headers()[CONTENT_TYPE], media);
    let piece = timeout(TIMEOUT, watch.frame()).await.unwrap();
    let piece = piece.unwrap().unwrap().into_data().unwrap();
    let (length, event) = piece.split_first_chunk().unwrap();
    assert_eq!(u32::from_be_bytes(*length) as usize, event.len());
    assert!(event.starts_with(b"\x0a\x05ADDED"));
    let object = event.windows(4).position(|bytes| bytes == b"k8s\0");
    let object = decode::protobuf(&event[object.unwrap()..]).unwrap();
    assert_eq!(object["data"]["on"], "yes");
}

#[tokio::test]
async fn media_type_that_cannot_be_served_changes_nothing() {
    let server = Server::start().await;
    let admin = server.admin();
    let vpcs = "/apis/net.fairlead.io/v1alpha1/vpcs";
    let vpc = json!({ "metadata": { "name": "a" }, "spec": {} }).to_string();
    let refused = admin
        .send("POST", vpcs, &[("accept", PROTOBUF)], &vpc)
        .await;
    assert_eq!(refused.code, 406);
    admin.get(&format!("{vpcs}/a")).await.expect(404);

    let headers = [("accept", "application/yaml")];
    let refused = admin
        .send("GET", &format!("{MAPS}?watch"), &headers, "")
        .await;
    assert_eq!(refused.code, 406);
}

#[tokio::test]
async fn only_large_responses_are_compressed() {
    let (_server, admin) = with_map(&"large ".repeat(50_000)).await;
    let plain = admin.get(MAPS).await.text;

    let compressed = get(&admin, MAPS, ("accept-encoding", "br, gzip")).await;
    assert_eq!(compressed.headers()[CONTENT_ENCODING], "gzip");
    assert!(compressed.body().len() < plain.len() / 10);
    let mut buffer = vec![0; plain.len()];
    let config = InflateConfig { window_bits: 31 };
    let (inflated, _) = decompress_slice(&mut buffer, compressed.body(), config);
    assert!(inflated == plain.as_bytes());

    for (path, encodings) in [(MAPS, "gzip;q=0"), ("/api/v1/namespaces", "gzip")] {
        let response = get(&admin, path, ("accept-encoding", encodings)).await;
        assert_eq!(response.headers().get(CONTENT_ENCODING), None, "{path}");
    }
}

#[tokio::test]
async fn metadata_of_any_kind_comes_in_protobuf_if_that_is_first() {
    let (_server, admin) = with_map("yes").await;
    let vpcs = "/apis/net.fairlead.io/v1alpha1/vpcs";
    let vpc = json!({"metadata": {"name": "a"}, "spec": {"cidrs": ["10.0.0.0/16"]}});
    admin.post(vpcs, &vpc).await.expect(201);
    let accept = |kind| {
        let form = format!("as={kind};g=meta.k8s.io;v=v1");
        format!("{PROTOBUF};{form},application/json;{form},application/json")
    };
    for path in [MAPS, vpcs] {
        let (one, all) = (
            accept("PartialObjectMetadata"),
            accept("PartialObjectMetadataList"),
        );
        let list = get(&admin, path, ("accept", &all)).await;
        assert_eq!(list.headers()[CONTENT_TYPE], PROTOBUF);
        let path = format!("{path}/a");
        let object = decode::protobuf(get(&admin, &path, ("accept", &one)).await.body()).unwrap();
        assert_eq!(object["kind"], "PartialObjectMetadata");
        assert_eq!(object["metadata"], admin.get(&path).await.body["metadata"]);
    }
}
