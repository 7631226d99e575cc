//! A namespace's users cannot lift its limits, and see only its part of the nodes' views.

use serde_json::json;

use crate::{
    fixture::Server,
    rbac::{assert_refused, bind, grant},
};

const DEFAULT: &str = "/api/v1/namespaces/default";
const VIEWS: &str = "/fairlead/v1/namespaces/default/nodes";

#[tokio::test]
async fn no_role_of_a_namespace_changes_its_settings_by_any_subresource() {
    let server = Server::start().await;
    let admin = server.admin();
    bind(&admin, "admin", "ann").await.expect(201);
    bind(&admin, "cluster-admin", "bob").await.expect(201);
    let labelled = |value: &str| json!({"metadata": {"labels": {"fairlead.io/tenant": value}}});
    let mistyped = admin.patch(DEFAULT, "merge", &labelled("yes")).await;
    assert_refused(mistyped, 422, "fairlead.io/tenant");
    let stored = admin
        .patch(DEFAULT, "merge", &labelled("true"))
        .await
        .expect(200);

    let level = "pod-security.kubernetes.io/enforce";
    for user in ["ann", "bob"] {
        let user = server.client(user, None);
        for (member, key, value) in [
            ("labels", "fairlead.io/tenant", "false"),
            ("labels", level, "privileged"),
            ("annotations", "fairlead.io/quota", "pods=none"),
        ] {
            let mut changed = stored.clone();
            changed["metadata"][member][key] = value.into();
            user.put(DEFAULT, &changed).await.expect(403);
            // A subresource may refuse the change, or ignore it.
            for subresource in ["status", "finalize"] {
                user.put(&format!("{DEFAULT}/{subresource}"), &changed)
                    .await;
            }
            let now = admin.get(DEFAULT).await.expect(200);
            assert_eq!(now["metadata"][member], stored["metadata"][member]);
        }
    }

    let note = json!({"metadata": {"annotations": {"owner": "bob"}}});
    let bob = server.client("bob", None);
    bob.patch(DEFAULT, "merge", &note).await.expect(200);
    let rule = json!({"verbs": ["patch"], "apiGroups": [""], "resources": ["namespaces"]});
    grant(&server, "bob", rule).await;
    bob.patch(DEFAULT, "merge", &labelled("false"))
        .await
        .expect(200);
}

#[tokio::test]
async fn right_to_create_namespaces_gives_no_grant() {
    let server = Server::start().await;
    let rule = json!({"verbs": ["create"], "apiGroups": [""], "resources": ["namespaces"]});
    grant(&server, "ci", rule).await;
    let ci = server.client("ci", None);
    let mut preview = json!({"metadata": {"name": "a", "labels": {"fairlead.io/tenant": "true"}}});
    ci.post("/api/v1/namespaces", &preview).await.expect(201);
    preview["metadata"]["name"] = "b".into();
    preview["metadata"]["annotations"] = json!({"fairlead.io/hosts": "bank.example"});
    let refused = ci.post("/api/v1/namespaces", &preview).await;
    assert_refused(refused, 403, "fairlead.io/hosts");
}

#[tokio::test]
async fn views_keep_to_the_namespace() {
    let server = Server::start().await;
    bind(&server.admin(), "view", "ann").await.expect(201);
    let ann = server.client("ann", None);
    assert_eq!(ann.get(VIEWS).await.expect(200), json!(["node-1"]));
    for path in ["namespaces/other/nodes/node-1/http", "nodes/node-1/http"] {
        ann.get(&format!("/fairlead/v1/{path}")).await.expect(403);
    }
    for (view, says) in [
        ("samples", "is not divided by namespace"),
        (
            "services?service=other/web",
            "is not in the namespace default",
        ),
        ("flows", "name one"),
        (
            "trace?from=10.244.1.7:1&to=10.244.1.8:1&pod=yes",
            "no pod of the namespace",
        ),
    ] {
        assert_refused(ann.get(&format!("{VIEWS}/node-1/{view}")).await, 400, says);
    }
    assert!(server.nodes.asked.lock().unwrap().is_empty());

    let endpoints = ["default/web", "default-2/web"].map(|name| {
        json!({"vpc": 0, "vpcName": "default", "name": name, "address": "10.244.1.7", "interface": 4, "mac": ""})
    });
    *server.nodes.pieces.lock().unwrap() = vec![Ok(json!(endpoints).to_string().into())];
    let own = ann.get(&format!("{VIEWS}/node-1/endpoints")).await;
    assert_eq!(own.expect(200), json!([endpoints[0]]));

    let empty = json!({"records": [], "lostPackets": 0, "summarizedPackets": 0, "unreadable": []});
    *server.nodes.pieces.lock().unwrap() = vec![Ok(empty.to_string().into())];
    let path = format!("{VIEWS}/node-1/flow-history?namespace=other&to=other");
    ann.get(&path).await.expect(200);
    let (_, _, request) = server.nodes.asked.lock().unwrap().pop().unwrap();
    let namespace = server.admin().get(DEFAULT).await.expect(200);
    let since = &namespace["metadata"]["creationTimestamp"];
    assert_eq!(
        request["params"],
        json!({"namespace": "default", "since": since})
    );
}

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";

fn job(name: &str, variables: usize) -> serde_json::Value {
    let env = Vec::from_iter((0..variables).map(|number| json!({"name": format!("A{number}")})));
    let container = json!({"name": "a", "image": "b", "env": env});
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [container]}});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {"template": template}})
}

async fn make_tenant(server: &Server, quota: &str) {
    let metadata = json!({"labels": {"fairlead.io/tenant": "true"}, "annotations": {"fairlead.io/quota": quota}});
    let (admin, patch) = (server.admin(), json!({"metadata": metadata}));
    admin.patch(DEFAULT, "merge", &patch).await.expect(200);
}

#[tokio::test]
async fn long_list_of_a_tenant_is_refused_by_every_verb_before_validation() {
    let server = Server::start().await;
    let admin = server.admin();
    admin.post(JOBS, &job("old", 2049)).await.expect(201);
    make_tenant(&server, "").await;
    let named =
        "spec.template.spec.containers.env: a list of a tenant's object may have 2048 items";
    let mut invalid = job("new", 2049);
    invalid["spec"]["parallelism"] = json!(-1);
    assert_refused(admin.post(JOBS, &invalid).await, 403, named);

    let path = format!("{JOBS}/old");
    assert_refused(
        admin.patch(&path, "merge", &job("old", 2050)).await,
        403,
        named,
    );
    let (applied, body) = (format!("{JOBS}/new?fieldManager=a"), {
        let mut new = job("new", 0);
        new["spec"]["template"]["spec"]["containers"][0]["args"] = json!(vec![""; 2049]);
        new.to_string()
    });
    let headers = [("content-type", "application/apply-patch+yaml")];
    assert_refused(
        admin.send("PATCH", &applied, &headers, &body).await,
        403,
        "2048 items",
    );
    let labelled = json!({"metadata": {"labels": {"a": "b"}}});
    admin.patch(&path, "merge", &labelled).await.expect(200);
}

#[tokio::test]
async fn tenant_has_a_limit_on_its_stored_and_its_decoded_bytes() {
    let server = Server::start().await;
    let admin = server.admin();
    make_tenant(
        &server,
        "fairlead.io/stored-bytes=1Mi,fairlead.io/decoded-bytes=1Mi",
    )
    .await;
    admin.post(JOBS, &job("a", 1000)).await.expect(201);
    let refused = admin.post(JOBS, &job("b", 1000)).await;
    assert_refused(refused, 403, "fairlead.io/decoded-bytes=1Mi");
    let deletion = format!("{JOBS}/a?propagationPolicy=Background");
    admin.delete(&deletion).await.expect(200);
    admin.post(JOBS, &job("b", 1000)).await.expect(201);

    let maps = format!("{DEFAULT}/configmaps");
    let map = |name: &str| json!({"metadata": {"name": name}, "data": {"k": "x".repeat(600_000)}});
    admin.post(&maps, &map("a")).await.expect(201);
    let refused = admin.post(&maps, &map("b")).await;
    assert_refused(refused, 403, "fairlead.io/stored-bytes=1Mi");
    make_tenant(&server, "fairlead.io/stored-bytes=none").await;
    admin.post(&maps, &map("b")).await.expect(201);
}

#[tokio::test]
async fn tenant_reads_nothing_from_before_or_after_its_own_time() {
    const SHOP: &str = "/api/v1/namespaces/shop";
    const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings";
    let server = Server::start().await;
    let (admin, ann) = (server.admin(), server.client("ann", None));
    let secrets = format!("{SHOP}/secrets");
    let home = json!({"metadata": {"name": "shop", "labels": {"fairlead.io/tenant": "true"}}});
    let binding = json!({
        "metadata": {"name": "ann"}, "roleRef": {"kind": "ClusterRole", "name": "admin"},
        "subjects": [{"kind": "User", "name": "ann"}],
    });
    let add_secret = async |name: &str| {
        let secret = json!({"metadata": {"name": name}});
        let stored = admin.post(&secrets, &secret).await.expect(201);
        let revision = stored["metadata"]["resourceVersion"].as_str().unwrap();
        format!("{secrets}?resourceVersion={revision}")
    };
    admin.post("/api/v1/namespaces", &home).await.expect(201);
    admin.post(BINDINGS, &binding).await.expect(201);
    let then = add_secret("first").await;
    let (watch, list) = (
        format!("{then}&watch=true"),
        format!("{then}&resourceVersionMatch=Exact"),
    );

    let mut open = ann.watch(&watch).await;
    let note = json!({"metadata": {"annotations": {"owner": "ann"}}});
    admin.patch(SHOP, "merge", &note).await.expect(200);
    add_secret("second").await;
    assert_eq!(open.next_named().await.1, "second");
    ann.get(&list).await.expect(200);

    // No controller runs, so the binding stays, as if the next tenant had a user of the same name.
    let mut gone = admin.delete(SHOP).await.expect(200);
    gone["spec"]["finalizers"] = json!([]);
    admin
        .put(&format!("{SHOP}/finalize"), &gone)
        .await
        .expect(200);
    admin.post("/api/v1/namespaces", &home).await.expect(201);
    let now = add_secret("successors").await;
    assert_eq!(open.next().await.unwrap()["object"]["code"], 403);
    assert_eq!(open.next().await, None);
    ann.get(&list).await.expect(410);
    let replayed = ann.watch(&watch).await.next().await;
    assert_eq!(replayed.unwrap()["object"]["code"], 410);

    let mut open = ann.watch(&format!("{now}&watch=true")).await;
    admin.delete(&format!("{BINDINGS}/ann")).await.expect(200);
    add_secret("after-the-lockout").await;
    assert_eq!(open.next().await.unwrap()["object"]["code"], 403);
}
