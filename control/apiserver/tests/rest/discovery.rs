use http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG};

use crate::fixture::{Server, Setting};

const AGGREGATED: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";

#[tokio::test]
async fn discovery_is_served_in_both_forms() {
    let server = Server::start().await;
    let client = server.admin();
    assert_eq!(client.get("/api").await.expect(200)["kind"], "APIVersions");
    assert_eq!(
        client.get("/apis").await.expect(200)["kind"],
        "APIGroupList"
    );
    assert_eq!(
        client.get("/apis/apps").await.expect(200)["kind"],
        "APIGroup"
    );
    for path in ["/api/v1", "/apis/apps/v1"] {
        assert_eq!(
            client.get(path).await.expect(200)["kind"],
            "APIResourceList"
        );
    }
    for path in ["/api", "/apis"] {
        let response = client
            .send("GET", path, &[("accept", AGGREGATED)], "")
            .await;
        assert!(
            response
                .header(CONTENT_TYPE)
                .contains("as=APIGroupDiscoveryList")
        );
        assert_eq!(response.expect(200)["kind"], "APIGroupDiscoveryList");
    }
    client.get("/api/v2").await.expect(404);
    client.get("/apis/none/v1").await.expect(404);
    assert_eq!(client.get("/version/").await.expect(200)["minor"], "37");
}

#[tokio::test]
async fn client_that_has_a_document_is_not_sent_it_again() {
    let server = Server::start().await;
    let client = server.admin();
    for path in ["/apis", "/openapi/v3", "/openapi/v3/api/v1", "/openapi/v2"] {
        let response = client.get(path).await;
        let tag = response.header(ETAG).to_owned();
        assert!(!tag.is_empty(), "{path}");
        let again = client
            .send("GET", path, &[("if-none-match", &tag)], "")
            .await;
        assert_eq!(again.code, 304, "{path}");
        assert_eq!(again.text, "");
    }
}

#[tokio::test]
async fn schema_under_its_hash_may_be_kept_for_ever() {
    let server = Server::start().await;
    let client = server.admin();
    let index = client.get("/openapi/v3").await.expect(200);
    let url = index["paths"]["apis/apps/v1"]["serverRelativeURL"]
        .as_str()
        .unwrap();
    let response = client.get(url).await;
    assert!(response.header(CACHE_CONTROL).contains("immutable"));
    assert!(response.expect(200)["paths"].is_object());
    let response = client.get("/openapi/v3/apis/apps/v1").await;
    assert!(!response.header(CACHE_CONTROL).contains("immutable"));
}

#[tokio::test]
async fn schema_of_version_two_is_served_as_protobuf() {
    let server = Server::start().await;
    let accept = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
    let response = server
        .admin()
        .send("GET", "/openapi/v2", &[("accept", accept)], "")
        .await;
    assert_eq!(response.code, 200);
    assert_eq!(
        response.header(CONTENT_TYPE),
        "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"
    );
    assert!(response.text.contains("2.0"));
}

#[tokio::test]
async fn timeout_must_be_a_duration() {
    let server = Server::start().await;
    let client = server.admin();
    for timeout in ["0", "0s", "3m", "1m30.5s"] {
        client
            .get(&format!("/version?timeout={timeout}"))
            .await
            .expect(200);
    }
    let refused = client.get("/version?timeout=invalid").await;
    assert!(
        refused
            .text
            .contains("invalid timeout specified in the request URL")
    );
    refused.expect(400);
}

#[tokio::test]
async fn request_ends_at_its_timeout() {
    let server = Server::without_leader(Setting::default()).await;
    let path = "/api/v1/namespaces?timeout=10ms";
    let status = server.admin().get(path).await.expect(504);
    assert!(
        status["message"]
            .as_str()
            .unwrap()
            .ends_with("the allotted timeout"),
        "{status}"
    );
}

#[test]
fn every_stable_kind_is_served_or_documented_as_absent() {
    /// The bodies of subresources, and a record that Kubernetes does not serve either.
    const NO_RESOURCES: [&str; 5] = [
        "Binding",
        "Eviction",
        "RangeAllocation",
        "Scale",
        "TokenRequest",
    ];
    let table = include_str!("../../../../api/machinery/src/schema/types.txt");
    let page = include_str!("../../../../docs/reference/api/requests.md");
    let section = page
        .split("\n### ")
        .find(|it| it.starts_with("Kinds that are not served"));
    let catalog = fairlead_rules::kinds::catalog();
    let lines = table.lines().zip(table.lines().skip(1));
    for (line, _) in lines.filter(|(_, next)| next.ends_with(" meta.v1.TypeMeta")) {
        let name = line.split(' ').next().unwrap();
        let kind = name.rsplit('.').next().unwrap();
        if name.starts_with("meta.") || NO_RESOURCES.contains(&kind) {
            continue;
        }
        let mut types = catalog.iter().filter_map(|it| it.served_type());
        let is_served = types.any(|it| it.name == name);
        assert_ne!(
            is_served,
            section.unwrap().contains(&format!("| {kind} |")),
            "{name}"
        );
    }
}
