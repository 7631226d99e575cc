//! Priority and fairness. A level without seats stands in for one that a storm has filled.

use base64::{Engine, prelude::BASE64_STANDARD};
use fairlead_api::flow_control::{LEVELS, SCHEMAS};
use http::{HeaderName, Request, Response, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    time::timeout,
};

use crate::{
    backend::{self, Secured},
    fixture::{ApiResponse, Client, Server, TIMEOUT},
};

const FLOW_SCHEMAS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";
const PRIORITY_LEVELS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A server with the default objects, whose users may do everything, and whose level `global-default`
/// has `limited`.
async fn server(limited: Value) -> Server {
    let server = Server::start().await;
    let client = server.admin();
    for (path, objects) in [(PRIORITY_LEVELS, &*LEVELS), (FLOW_SCHEMAS, &*SCHEMAS)] {
        for object in objects {
            client.post(path, object).await.expect(201);
        }
    }
    let binding = json!({
        "metadata": {"name": "all"},
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "Group", "name": "system:authenticated"}],
    });
    let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    client.post(bindings, &binding).await.expect(201);
    limit(&client, limited).await;
    server
}

async fn limit(client: &Client, limited: Value) {
    let path = format!("{PRIORITY_LEVELS}/global-default");
    let patch = json!({"spec": {"limited": limited}});
    client.patch(&path, "merge", &patch).await.expect(200);
}

/// Waits until a metric of `global-default` has a value.
async fn metric_becomes(client: &Client, name: &str, more_labels: &str, value: u32) {
    let labels = r#"flow_schema="global-default",priority_level="global-default""#;
    let line = format!("apiserver_flowcontrol_{name}{{{labels}{more_labels}}} {value}\n");
    let scraping = async { while !client.get("/metrics").await.text.contains(&line) {} };
    timeout(TIMEOUT, scraping).await.expect(&line);
}

/// Has an operation on ConfigMaps call the webhook at a port.
async fn call_webhook(admin: &Client, operation: &str, port: u16, authority: impl AsRef<[u8]>) {
    let configuration = json!({"metadata": {"name": "a"}, "webhooks": [{
        "name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {
            "url": format!("https://127.0.0.1:{port}/"),
            "caBundle": BASE64_STANDARD.encode(authority),
        },
        "rules": [{"operations": [operation], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}],
    }]});
    let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    admin.post(path, &configuration).await.expect(201);
}

fn uid(response: &ApiResponse, of: &str) -> String {
    let name = HeaderName::try_from(format!("x-kubernetes-pf-{of}-uid")).unwrap();
    response.header(name).to_owned()
}

/// Without the header, Flux limits its own rate of requests.
#[tokio::test]
async fn flux_learns_that_the_server_queues_requests() {
    let server = server(json!({})).await;
    let response = server.admin().send("HEAD", "/livez/ping", &[], "").await;
    assert_ne!(uid(&response, "flowschema"), "");
    response.expect(200);
}

#[tokio::test]
async fn response_names_its_schema_and_level() {
    let server = server(json!({})).await;
    let admin = server.admin();
    for (client, name) in [
        (server.client("jane", None), "global-default"),
        (server.admin(), "exempt"),
    ] {
        let response = client.get(&format!("{CONFIG_MAPS}/none")).await;
        for (path, of) in [
            (FLOW_SCHEMAS, "flowschema"),
            (PRIORITY_LEVELS, "prioritylevel"),
        ] {
            let object = admin.get(&format!("{path}/{name}")).await.expect(200);
            assert_eq!(object["metadata"]["uid"], uid(&response, of));
        }
    }
}

#[tokio::test]
async fn full_level_queues_and_refuses_while_leases_pass() {
    let queuing = json!({"queues": 1, "handSize": 1, "queueLengthLimit": 2});
    let server =
        server(json!({"nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": {"queuing": queuing}})).await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    let [stays, leaves] = [jane.clone(), jane.clone()]
        .map(|jane| tokio::spawn(async move { jane.get(CONFIG_MAPS).await }));
    metric_becomes(&admin, "current_inqueue_requests", "", 2).await;

    let refused = jane.get(CONFIG_MAPS).await;
    assert_eq!(refused.header(header::RETRY_AFTER), "1");
    assert_eq!(refused.expect(429)["reason"], "TooManyRequests");
    metric_becomes(
        &admin,
        "rejected_requests_total",
        r#",reason="queue-full""#,
        1,
    )
    .await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    let elector = server.client("system:kube-scheduler", None);
    elector
        .post(leases, &json!({"metadata": {"name": "a"}}))
        .await
        .expect(201);
    assert_eq!(jane.get("/readyz").await.text, "ok");

    leaves.abort();
    metric_becomes(&admin, "current_inqueue_requests", "", 1).await;
    limit(&admin, json!({"nominalConcurrencyShares": 1})).await;
    metric_becomes(&admin, "dispatched_requests_total", "", 1).await;
    stays.await.unwrap().expect(200);
    metric_becomes(&admin, "current_executing_seats", "", 0).await;
}

#[tokio::test]
async fn webhook_can_call_back_into_a_level_of_one_seat() {
    let server = server(json!({"nominalConcurrencyShares": 1, "borrowingLimitPercent": 0})).await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    let large = json!({"spec": {"limited": {"nominalConcurrencyShares": 1000}}});
    let path = format!("{PRIORITY_LEVELS}/system");
    admin.patch(&path, "merge", &large).await.expect(200);
    let one_seat = "nominal_limit_seats{priority_level=\"global-default\"} 1\n";
    assert!(admin.get("/metrics").await.text.contains(one_seat));

    let (secured, authority) = Secured::named("127.0.0.1");
    let caller = jane.clone();
    let webhook = backend::serve(Some(secured), move |request: Request<Incoming>| {
        let caller = caller.clone();
        async move {
            let review = request.collect().await.unwrap().to_bytes();
            let mut review: Value = serde_json::from_slice(&review).unwrap();
            let allowed = caller.get(CONFIG_MAPS).await.code == 200;
            review["response"] = json!({"uid": review["request"]["uid"], "allowed": allowed});
            Response::new(review.to_string().into())
        }
    });
    call_webhook(&admin, "CREATE", webhook.port(), authority).await;
    jane.post(CONFIG_MAPS, &json!({"metadata": {"name": "a"}}))
        .await
        .expect(201);
    metric_becomes(&admin, "dispatched_requests_total", "", 2).await;
}

#[tokio::test]
async fn consoles_link_needs_a_seat() {
    let refusing = json!({"type": "Reject", "queuing": null});
    let server = server(json!({"nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": refusing})).await;
    for (client, code) in [(server.client("jane", None), 429), (server.admin(), 200)] {
        let response = client.post("/console/api/link", &json!({})).await;
        assert!(!uid(&response, "flowschema").is_empty());
        response.expect(code);
    }
}

#[tokio::test]
async fn user_whose_bodies_do_not_arrive_hinders_no_other() {
    let server = server(json!({})).await;
    let jane = server.client("jane", None);
    let head = format!(
        "POST {CONFIG_MAPS} HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: {}\r\n\r\n",
        2 << 20
    );
    let mut open = Vec::new();
    for number in 0..=64 {
        let mut stream = BufReader::new(jane.connect().await);
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut line = String::new();
        let read = timeout(TIMEOUT, stream.read_line(&mut line)).await;
        read.unwrap().unwrap();
        let expected = if number < 64 { " 100 " } else { " 429 " };
        assert!(line.contains(expected), "{number}: {line}");
        open.push(stream);
    }
    let object = |name: &str| json!({"metadata": {"name": name}});
    let refusal = jane.post(CONFIG_MAPS, &object("a")).await;
    assert!(refusal.text.contains("128 MiB"), "{}", refusal.text);
    jane.get(CONFIG_MAPS).await.expect(200);
    let joe = server.client("joe", None);
    joe.post(CONFIG_MAPS, &object("b")).await.expect(201);
    drop(open);
    let retrying = async { while jane.post(CONFIG_MAPS, &object("a")).await.code != 201 {} };
    timeout(TIMEOUT, retrying).await.unwrap();
}

#[tokio::test]
async fn user_who_does_not_read_large_responses_gets_no_more_of_them() {
    let server = server(json!({})).await;
    let jane = server.client("jane", None);
    let object =
        |name: String| json!({"metadata": {"name": name}, "data": {"a": "x".repeat(1_000_000)}});
    for number in 0..16 {
        jane.post(CONFIG_MAPS, &object(format!("m{number}")))
            .await
            .expect(201);
    }
    let mut unread = Vec::new();
    for number in 0..=17 {
        let response = timeout(TIMEOUT, jane.request("GET", CONFIG_MAPS, &[], "")).await;
        let response = response.unwrap();
        assert_eq!(response.status(), if number < 17 { 200 } else { 429 });
        unread.push(response);
    }
    let one = format!("{CONFIG_MAPS}/m0");
    let refusal = jane.get(&one).await;
    assert!(refusal.text.contains("256 MiB of unread responses"));
    let dry_deletion = format!("{CONFIG_MAPS}?dryRun=All");
    jane.delete(&dry_deletion).await.expect(429);
    jane.get("/api/v1/namespaces/default").await.expect(200);
    jane.post(CONFIG_MAPS, &object("last".to_owned()))
        .await
        .expect(201);
    server.client("joe", None).get(&one).await.expect(200);
    drop(unread);
    let retrying = async { while jane.get(&one).await.code != 200 {} };
    timeout(TIMEOUT, retrying).await.unwrap();
}

#[tokio::test]
async fn user_with_too_many_heavy_writes_open_is_refused() {
    let server = server(json!({})).await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    let object = json!({"metadata": {"name": "a"}, "data": {"a": "1"}});
    admin.post(CONFIG_MAPS, &object).await.expect(201);
    let (secured, authority) = Secured::named("127.0.0.1");
    let silent = backend::serve(Some(secured), |_: Request<Incoming>| async {
        std::future::pending::<()>().await;
        Response::new(String::new().into())
    });
    call_webhook(&admin, "UPDATE", silent.port(), authority).await;

    let path = format!("{CONFIG_MAPS}/a");
    let patch = json!([{"op": "copy", "from": "/data/a", "path": "/data/b"}]);
    let writes = (0..16).map(|_| Box::pin(jane.patch(&path, "json", &patch)));
    let (first, _, _open) = futures::future::select_all(writes).await;
    assert_eq!(first.code, 429, "{}", first.text);
    assert!(first.text.contains("256 MiB of decoded objects"));
}

#[tokio::test]
async fn small_body_that_decodes_to_too_many_values_is_refused() {
    let server = server(json!({})).await;
    let mut body = "a0: &a0 [0, 0, 0, 0, 0, 0, 0, 0]\n".to_owned();
    for level in 1..6 {
        let items = vec![format!("*a{}", level - 1); 8].join(", ");
        body.push_str(&format!("a{level}: &a{level} [{items}]\n"));
    }
    let jane = server.client("jane", None);
    let headers = [("content-type", "application/yaml")];
    let response = jane.send("POST", CONFIG_MAPS, &headers, &body).await;
    assert_eq!(response.code, 413);
    assert!(response.text.contains("about 262144 values"));
}

#[tokio::test]
async fn review_of_too_many_rules_is_incomplete() {
    let server = Server::start().await;
    let admin = server.admin();
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let rule = json!({"verbs": ["get"], "apiGroups": [""], "resources": vec!["a"; 10_000]});
    let role = json!({"metadata": {"name": "long"}, "rules": [rule]});
    admin
        .post(&format!("{rbac}/roles"), &role)
        .await
        .expect(201);
    for number in 0..7 {
        let binding = json!({
            "metadata": {"name": format!("b{number}")},
            "roleRef": {"kind": "Role", "name": "long"},
            "subjects": [{"kind": "User", "name": "jane"}],
        });
        let bindings = format!("{rbac}/rolebindings");
        admin.post(&bindings, &binding).await.expect(201);
    }
    let (jane, review) = (
        server.client("jane", None),
        json!({"spec": {"namespace": "default"}}),
    );
    let reviews = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
    let response = jane.post(reviews, &review).await.expect(201);
    assert_eq!(response["status"]["incomplete"], true);
}
