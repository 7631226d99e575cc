use fairlead_store::Limits;
use serde_json::{Value, json};

use crate::{
    fixture::{ApiResponse, Client, Server, Setting},
    members::leader_and_follower,
};

const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
const CLUSTER_ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
const CLUSTER_BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const PODS: &str = "/api/v1/namespaces/default/pods";
const INGRESS_ROUTES: &str = "/apis/traefik.io/v1alpha1/namespaces/default/ingressroutes";
const GATEWAY_API: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/default";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const REVIEWS: &str = "/apis/authorization.k8s.io/v1";
pub(crate) const WHOAMI: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

fn rule(verbs: &[&str], resource: &str, names: &[&str]) -> Value {
    let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
    json!({"verbs": verbs, "apiGroups": [group], "resources": [resource], "resourceNames": names})
}

fn role(name: &str, rule: Value) -> Value {
    json!({"metadata": {"name": name}, "rules": [rule]})
}

fn binding(role: &str, user: &str) -> Value {
    json!({
        "metadata": {"name": role},
        "roleRef": {"kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "User", "name": user}],
    })
}

/// Binds a ClusterRole in the namespace `default`.
pub(crate) async fn bind(client: &Client, role: &str, user: &str) -> ApiResponse {
    client.post(BINDINGS, &binding(role, user)).await
}

/// Grants a rule in the whole cluster.
pub(crate) async fn grant(server: &Server, user: &str, rule: Value) {
    let (admin, name) = (server.admin(), uuid::Uuid::new_v4().to_string());
    admin
        .post(CLUSTER_ROLES, &role(&name, rule))
        .await
        .expect(201);
    admin
        .post(CLUSTER_BINDINGS, &binding(&name, user))
        .await
        .expect(201);
}

#[track_caller]
pub(crate) fn assert_refused(response: ApiResponse, code: u16, says: &str) {
    let status = response.expect(code);
    assert!(
        status["message"].as_str().unwrap().contains(says),
        "{status}"
    );
}

#[tokio::test]
async fn default_roles_build_on_each_other() {
    let server = Server::start().await;
    let ranks = ["nothing", "view", "edit", "admin", "cluster-admin"];
    for (rank, role) in ranks.into_iter().enumerate() {
        bind(&server.admin(), role, role).await.expect(201);
        let user = server.client(role, None);
        for (method, path, rank_needed) in [
            ("GET", "/apis/apps/v1", 0),
            ("GET", "/openapi/v3", 0),
            ("GET", "/readyz/store", 0),
            ("GET", PODS, 1),
            ("GET", "/api/v1/namespaces/default", 1),
            ("GET", &format!("{PODS}/p/log"), 1),
            ("GET", &format!("{PODS}/p/exec"), 2),
            ("GET", SECRETS, 2),
            ("DELETE", PODS, 2),
            ("POST", ROLES, 3),
            ("GET", &format!("{GATEWAY_API}/gateways"), 1),
            ("POST", &format!("{GATEWAY_API}/httproutes"), 2),
            ("POST", &format!("{GATEWAY_API}/gateways"), 3),
            ("POST", &format!("{GATEWAY_API}/referencegrants"), 3),
            ("PUT", &format!("{GATEWAY_API}/httproutes/r/status"), 4),
            ("GET", INGRESS_ROUTES, 1),
            ("POST", INGRESS_ROUTES, 4),
            ("PATCH", "/api/v1/namespaces/default", 4),
            ("PUT", &format!("{PODS}/p/status"), 4),
            ("GET", "/api/v1/pods", 5),
            ("GET", "/api/v1/namespaces/kube-public/pods", 5),
            ("GET", "/api/v1/nodes/default", 5),
            (
                "GET",
                "/apis/policy.networking.k8s.io/v1alpha2/clusternetworkpolicies",
                5,
            ),
            ("GET", "/fairlead/v1/status", 5),
            ("GET", "/apiserver", 5),
        ] {
            let code = user.send(method, path, &[], "").await.code;
            assert_eq!(code == 403, rank < rank_needed, "{role}: {method} {path}");
        }
    }
    // A namespace in the path does not bring cluster-scoped kinds under its bindings.
    let owner = server.client("cluster-admin", None);
    owner
        .get("/api/v1/namespaces/default/nodes")
        .await
        .expect(404);
    let review = format!("{REVIEWS}/namespaces/default/subjectaccessreviews");
    owner.post(&review, &json!({})).await.expect(404);
}

#[tokio::test]
async fn grant_and_revocation_hold_at_once_on_a_follower() {
    let (leader, follower) = leader_and_follower().await;
    let (admin, jane) = (leader.admin(), follower.client("jane", None));
    bind(&admin, "reader", "jane").await.expect(201);
    let missing = "RBAC: clusterrole.rbac.authorization.k8s.io \"reader\" not found";
    assert_refused(jane.get(PODS).await, 403, missing);
    let reader = role("reader", rule(&["list"], "pods", &[]));
    admin.post(CLUSTER_ROLES, &reader).await.expect(201);
    let path = format!("{BINDINGS}/reader");
    for (user, code) in [("joe", 403), ("jane", 200)].repeat(3) {
        admin.put(&path, &binding("reader", user)).await.expect(200);
        jane.get(PODS).await.expect(code);
    }
    admin.delete(&path).await.expect(200);
    jane.get(PODS).await.expect(403);
}

#[tokio::test]
async fn revocation_holds_after_the_watch_has_expired() {
    let limits = Limits {
        ring_events: 2,
        ..Limits::default()
    };
    let server = Server::with(Setting {
        limits,
        ..Setting::default()
    })
    .await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    bind(&admin, "edit", "jane").await.expect(201);
    jane.get(SECRETS).await.expect(200);
    admin.delete(BINDINGS).await.expect(200);
    for role in ["view", "a", "b", "c"] {
        bind(&admin, role, "jane").await.expect(201);
    }
    jane.get(SECRETS).await.expect(403);
    jane.get(PODS).await.expect(200);
}

#[tokio::test]
async fn stored_binding_overrides_the_default() {
    let server = Server::start().await;
    let (admin, jane) = (server.admin(), server.client("jane", None));
    admin
        .post(CLUSTER_BINDINGS, &binding("system:discovery", "joe"))
        .await
        .expect(201);
    assert_refused(
        jane.get("/apis").await,
        403,
        "forbidden: User \"jane\" cannot get path \"/apis\"",
    );
    admin.delete(CLUSTER_BINDINGS).await.expect(200);
    jane.get("/apis").await.expect(200);
}

#[tokio::test]
async fn reader_of_everything_gets_no_stream_and_no_node_view() {
    let (leader, follower) = leader_and_follower().await;
    grant(&leader, "jane", rule(&["get", "list", "watch"], "*.*", &[])).await;
    let jane = follower.client("jane", None);
    for stream in [
        "exec",
        "attach",
        "portforward",
        "exec/",
        "%65xec",
        "exec?watch=true",
    ] {
        assert_refused(
            jane.get(&format!("{PODS}/p/{stream}")).await,
            403,
            "cannot create",
        );
    }
    jane.get("/fairlead/v1/status").await.expect(403);
    jane.get("/api/../fairlead/v1/status").await.expect(404);
}

#[tokio::test]
async fn resource_names_allow_only_lists_of_that_name() {
    let server = Server::start().await;
    grant(&server, "jane", rule(&["*"], "secrets", &["a"])).await;
    let jane = server.client("jane", None);
    for (method, rest, code) in [
        ("GET", "/a", 404),
        ("GET", "", 403),
        ("GET", "?fieldSelector=metadata.name=a", 200),
        ("GET", "?fieldSelector=metadata.name!=a", 403),
        ("GET", "?fieldSelector=&fieldSelector=metadata.name=a", 403),
        ("GET", "/b?watch=true&fieldSelector=metadata.name=a", 403),
        ("POST", "?fieldSelector=metadata.name=a", 403),
    ] {
        let response = jane
            .send(method, &format!("{SECRETS}{rest}"), &[], "")
            .await;
        assert_eq!(response.code, code, "{method} {rest}");
    }
}

#[tokio::test]
async fn role_needs_its_permissions_or_escalate() {
    let server = Server::start().await;
    bind(&server.admin(), "admin", "jane").await.expect(201);
    let jane = server.client("jane", None);
    let more = role("r", rule(&["get", "list"], "nodes", &[]));
    let refusal = "roles.rbac.authorization.k8s.io \"r\" is forbidden: user \"jane\" \
        (groups=[\"system:authenticated\"]) is attempting to grant RBAC permissions not currently \
        held:\n{APIGroups:[\"\"], Resources:[\"nodes\"], Verbs:[\"get\" \"list\"]}";
    assert_refused(jane.post(ROLES, &more).await, 403, refusal);
    jane.post(ROLES, &role("r", rule(&["get"], "pods", &[])))
        .await
        .expect(201);
    let path = format!("{ROLES}/r");
    assert_refused(jane.put(&path, &more).await, 403, refusal);
    assert_refused(jane.patch(&path, "merge", &more).await, 403, refusal);

    server.admin().put(&path, &more).await.expect(200);
    let finalizer = json!({"metadata": {"finalizers": ["example.com/keep"]}});
    jane.patch(&path, "merge", &finalizer).await.expect(200);
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    jane.patch(&path, "merge", &label).await.expect(403);
    grant(&server, "jane", rule(&["escalate"], "roles.*", &[])).await;
    jane.patch(&path, "merge", &label).await.expect(200);
}

#[tokio::test]
async fn apply_neither_escalates_nor_creates_unpermitted() {
    let server = Server::start().await;
    bind(&server.admin(), "admin", "jane").await.expect(201);
    grant(&server, "joe", rule(&["patch", "escalate"], "roles.*", &[])).await;
    let mut role = role("r", rule(&["get"], "nodes", &[]));
    role["apiVersion"] = "rbac.authorization.k8s.io/v1".into();
    role["kind"] = "Role".into();
    let (path, body) = (format!("{ROLES}/r?fieldManager=test"), role.to_string());
    let headers = [("content-type", "application/apply-patch+yaml")];
    for (user, says) in [("jane", "not currently held"), ("joe", "cannot create")] {
        let client = server.client(user, None);
        assert_refused(
            client.send("PATCH", &path, &headers, &body).await,
            403,
            says,
        );
        server.admin().get(&path).await.expect(404);
    }
}

#[tokio::test]
async fn binding_needs_its_permissions_or_bind() {
    let server = Server::start().await;
    bind(&server.admin(), "admin", "jane").await.expect(201);
    let jane = server.client("jane", None);
    bind(&jane, "edit", "joe").await.expect(201);
    bind(&jane, "future", "joe").await.expect(404);
    assert_refused(
        bind(&jane, "cluster-admin", "joe").await,
        403,
        "not currently held",
    );
    grant(
        &server,
        "jane",
        rule(&["bind"], "clusterroles.*", &["cluster-admin"]),
    )
    .await;
    bind(&jane, "cluster-admin", "joe").await.expect(201);

    grant(
        &server,
        "jane",
        rule(&["create"], "clusterrolebindings.*", &[]),
    )
    .await;
    let everywhere = jane.post(CLUSTER_BINDINGS, &binding("view", "jane")).await;
    assert_refused(everywhere, 403, "not currently held");
}

#[tokio::test]
async fn aggregation_and_join_tokens_need_cluster_admin() {
    let server = Server::start().await;
    grant(&server, "jane", rule(&["create"], "*.*", &[])).await;
    server
        .admin()
        .post(CLUSTER_BINDINGS, &binding("cluster-admin", "root"))
        .await
        .expect(201);
    for (path, mut object) in [
        (
            CLUSTER_ROLES,
            json!({"aggregationRule": {"clusterRoleSelectors": [{}]}}),
        ),
        (SECRETS, json!({"type": "net.fairlead.io/join-token"})),
    ] {
        object["metadata"] = json!({"name": "x"});
        let response = server.client("jane", None).post(path, &object).await;
        assert_refused(response, 403, "must have cluster-admin privileges");
        server
            .client("root", None)
            .post(path, &object)
            .await
            .expect(201);
    }
}

#[tokio::test]
async fn each_impersonated_attribute_needs_permission() {
    let server = Server::start().await;
    let jane = server.client("jane", Some("own"));
    let mut headers = Vec::new();
    for (header, resource) in [
        ("impersonate-user", "users"),
        ("impersonate-group", "groups"),
        ("impersonate-uid", "uids.authentication.k8s.io"),
        (
            "impersonate-extra-a%2fb",
            "userextras/a/b.authentication.k8s.io",
        ),
    ] {
        headers.push((header, "x"));
        assert_refused(
            jane.send("POST", WHOAMI, &headers, "{}").await,
            403,
            "cannot impersonate",
        );
        grant(&server, "jane", rule(&["impersonate"], resource, &["x"])).await;
    }
    let review = jane.send("POST", WHOAMI, &headers, "{}").await.expect(201);
    let groups = ["x", "system:authenticated"];
    let user = json!({"username": "x", "uid": "x", "groups": groups, "extra": {"a/b": ["x"]}});
    assert_eq!(review["status"]["userInfo"], user);
    headers.push(("impersonate-group", "system:masters"));
    jane.send("POST", WHOAMI, &headers, "{}").await.expect(403);

    bind(&server.admin(), "edit", "jane").await.expect(201);
    for (account, code) in [
        ("system:serviceaccount:default:a", 200),
        ("system:serviceaccount:other:a", 403),
    ] {
        let headers = [("impersonate-user", account)];
        jane.send("GET", "/openid/v1/jwks", &headers, "")
            .await
            .expect(code);
    }
}

#[tokio::test]
async fn reviews_report_the_roles_of_a_user() {
    let server = Server::start().await;
    bind(&server.admin(), "admin", "jane").await.expect(201);
    let jane = server.client("jane", None);
    let review = |user: &str, namespace: &str| {
        let action = json!({"verb": "get", "resource": "pods", "namespace": namespace});
        json!({"spec": {"user": user, "resourceAttributes": action}})
    };
    let local = format!("{REVIEWS}/namespaces/default/localsubjectaccessreviews");
    let response = jane
        .post(&local, &review("jane", "default"))
        .await
        .expect(201);
    let reason =
        r#"RBAC: allowed by RoleBinding "admin/default" of ClusterRole "admin" to User "jane""#;
    assert_eq!(
        response["status"],
        json!({"allowed": true, "reason": reason})
    );
    for (body, says) in [
        (review("jane", "other"), "must match metadata.namespace"),
        (review("", "default"), "at least one of user or group"),
        (json!({"spec": {"nonResourceAttributes": {}}}), "disallowed"),
        (json!({}), "exactly one of"),
    ] {
        assert_refused(jane.post(&local, &body).await, 422, says);
    }
    let (global, body) = (
        format!("{REVIEWS}/subjectaccessreviews"),
        review("jane", "other"),
    );
    jane.post(&global, &body).await.expect(403);
    let response = server.admin().post(&global, &body).await.expect(201);
    assert_eq!(response["status"], json!({"allowed": false}));

    let rules = format!("{REVIEWS}/selfsubjectrulesreviews");
    for (namespace, expected) in [("default", true), ("other", false)] {
        let response = jane
            .post(&rules, &json!({"spec": {"namespace": namespace}}))
            .await;
        assert_eq!(
            response.expect(201).to_string().contains("secrets"),
            expected
        );
    }
}

#[tokio::test]
async fn only_an_administrator_writes_an_upgrade_and_only_one_runs() {
    const UPGRADES: &str = "/apis/net.fairlead.io/v1alpha1/upgrades";
    let server = Server::start().await;
    let upgrade = |name: &str, dry_run: bool| json!({"metadata": {"name": name}, "spec": {"reboot": "Always", "dryRun": dry_run}});
    grant(&server, "operator", rule(&["*"], "*.net.fairlead.io", &[])).await;
    let (operator, owner) = (
        server.client("operator", None),
        server.client("owner", None),
    );
    let refusal = operator.post(UPGRADES, &upgrade("a", false)).await;
    assert_refused(refusal, 403, "only an administrator");
    grant(&server, "owner", rule(&["*"], "*.*", &[])).await;
    let mut created = owner.post(UPGRADES, &upgrade("a", false)).await.expect(201);
    let refusal = owner.post(UPGRADES, &upgrade("b", false)).await;
    assert_refused(refusal, 422, "the Upgrade a has not ended");
    owner.post(UPGRADES, &upgrade("b", true)).await.expect(201);
    created["status"] = json!({"phase": "Failed"});
    let status = format!("{UPGRADES}/a/status");
    assert_refused(
        operator.put(&status, &created).await,
        403,
        "only an administrator",
    );
    owner.put(&status, &created).await.expect(200);
    owner.post(UPGRADES, &upgrade("c", false)).await.expect(201);
}
