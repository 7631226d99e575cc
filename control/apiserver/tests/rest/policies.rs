//! Admission policies.

use http::header::WARNING;
use serde_json::{Value, json};

use crate::fixture::{Client, Server};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

fn object(name: &str, spec: Value) -> Value {
    json!({"metadata": {"name": name}, "spec": spec})
}

fn with(mut base: Value, more: Value) -> Value {
    base.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    base
}

fn matching(resource: &str) -> Value {
    let rule = json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource]});
    json!({"matchConstraints": {"resourceRules": [rule]}})
}

/// Creates or replaces a policy and its binding, both of this name. `kind` is `validating` or `mutating`.
async fn install(client: &Client, kind: &str, name: &str, policy: Value, binding: Value) {
    let binding = with(json!({"policyName": name}), binding);
    for (suffix, spec) in [("policies", policy), ("policybindings", binding)] {
        let path = format!("{GROUP}/{kind}admission{suffix}");
        client.delete(&format!("{path}/{name}")).await;
        client.post(&path, &object(name, spec)).await.expect(201);
    }
}

async fn validate(client: &Client, resource: &str, policy: Value, binding: Value) {
    let binding = with(json!({"validationActions": ["Deny"]}), binding);
    install(
        client,
        "validating",
        "p",
        with(matching(resource), policy),
        binding,
    )
    .await;
}

async fn mutate(client: &Client, name: &str, resource: &str, policy: Value) {
    let base = with(matching(resource), json!({"reinvocationPolicy": "Never"}));
    install(client, "mutating", name, with(base, policy), json!({})).await;
}

fn holds(expression: &str) -> Value {
    json!({"validations": [{"expression": expression}]})
}

fn apply(expression: &str) -> Value {
    json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}})
}

fn deployment(replicas: u32) -> Value {
    let labels = json!({"app": "web"});
    let pod = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web"}]}});
    object(
        "web",
        json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": pod}),
    )
}

/// The code of a dry run of a new ConfigMap, and the policy's part of the message.
async fn try_map(client: &Client, data: Value) -> (u16, String) {
    let map = json!({"metadata": {"name": "a"}, "data": data});
    let response = client.post(&format!("{MAPS}?dryRun=All"), &map).await;
    let message = response.body["message"].as_str().unwrap_or_default();
    let why = message
        .split_once("denied request: ")
        .map_or(message, |(_, why)| why);
    (response.code, why.to_owned())
}

#[tokio::test]
async fn validations_read_variables_and_the_namespace() {
    let server = Server::start().await;
    let admin = server.admin();
    let policy = json!({
        "variables": [
            {"name": "replicas", "expression": "object.spec.replicas"},
            {"name": "isOdd", "expression": "variables.replicas % 2 == 1"},
        ],
        "validations": [
            {"expression": "variables.replicas > 1", "messageExpression": "'got ' + object.spec.replicas"},
            {"expression": "variables.isOdd", "messageExpression": "string(variables.replicas) + ' is even'", "reason": "Forbidden"},
            {"expression": "namespaceObject.metadata.name == request.namespace"},
        ],
    });
    validate(&admin, "deployments", policy, json!({})).await;
    let refused = admin.post(DEPLOYMENTS, &deployment(1)).await.expect(422);
    let cause = "ValidatingAdmissionPolicy 'p' with binding 'p' denied request: failed expression: variables.replicas > 1";
    assert_eq!(
        refused["message"],
        format!("deployments.apps \"web\" is forbidden: {cause}")
    );
    assert_eq!(
        (&refused["reason"], &refused["details"]["causes"]),
        (&json!("Invalid"), &json!([{"message": cause}]))
    );
    let refused = admin.post(DEPLOYMENTS, &deployment(2)).await.expect(403);
    assert!(refused["message"].as_str().unwrap().ends_with("2 is even"));
    admin.post(DEPLOYMENTS, &deployment(3)).await.expect(201);
    assert_eq!(try_map(&admin, json!({})).await.0, 201);
}

#[tokio::test]
async fn updates_and_deletions_show_the_old_object() {
    let server = Server::start().await;
    let (admin, path) = (server.admin(), format!("{MAPS}/a"));
    let rule = "oldObject == null || oldObject.data.state == 'open'";
    validate(&admin, "configmaps", holds(rule), json!({})).await;
    let map = |state: &str| json!({"metadata": {"name": "a"}, "data": {"state": state}});
    admin.post(MAPS, &map("open")).await.expect(201);
    admin.put(&path, &map("sealed")).await.expect(200);
    admin.put(&path, &map("open")).await.expect(422);
    admin.delete(&path).await.expect(422);
    admin
        .delete(&format!("{GROUP}/validatingadmissionpolicybindings/p"))
        .await
        .expect(200);
    admin.delete(&path).await.expect(200);
}

#[tokio::test]
async fn binding_conditions_and_failure_policy_narrow_a_policy() {
    let server = Server::start().await;
    let admin = server.admin();
    let broken = holds("object.data.missing == 'a'");
    let error = "expression 'object.data.missing == 'a'' resulted in error: no such key: missing";
    let condition = |expression: &str| {
        with(
            holds("false"),
            json!({"matchConditions": [{"name": "c", "expression": expression}]}),
        )
    };
    let elsewhere = json!({"matchResources": {"namespaceSelector": {"matchLabels": {"a": "b"}}}});
    let rule = json!({"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["*"], "resourceNames": ["a"]});
    let annotation = json!({"auditAnnotations": [{"key": "k", "valueExpression": "object.data"}]});
    let runaway = holds("lists.range(999).all(a, lists.range(999).all(b, true))");
    for (policy, binding, code, message) in [
        (broken.clone(), json!({}), 422, error),
        (
            with(broken, json!({"failurePolicy": "Ignore"})),
            json!({}),
            201,
            "",
        ),
        (condition("has(object.data.other)"), json!({}), 201, ""),
        (
            condition("object.data.other == 'a'"),
            json!({}),
            422,
            "no such key: other",
        ),
        (holds("false"), elsewhere, 201, ""),
        (
            holds("false"),
            json!({"matchResources": {"resourceRules": [rule]}}),
            422,
            "failed expression: false",
        ),
        (
            holds("false"),
            json!({"matchResources": {"excludeResourceRules": [rule]}}),
            201,
            "",
        ),
        (
            holds("authorizer.requestResource.check('delete').allowed()"),
            json!({}),
            201,
            "",
        ),
        (annotation, json!({}), 422, "must be either string or null."),
        (
            runaway,
            json!({}),
            422,
            "operation cancelled: actual cost limit exceeded",
        ),
    ] {
        validate(&admin, "configmaps", policy.clone(), binding).await;
        let found = try_map(&admin, json!({"k": "v"})).await;
        assert!(
            found.0 == code && found.1.ends_with(message),
            "{policy}: {found:?}"
        );
    }

    validate(
        &admin,
        "configmaps",
        holds("false"),
        json!({"validationActions": ["Warn", "Audit"]}),
    )
    .await;
    let response = admin.post(MAPS, &json!({"metadata": {"name": "a"}})).await;
    let warning = "Validation failed for ValidatingAdmissionPolicy 'p' with binding 'p': failed expression: false";
    assert_eq!(
        (response.code, response.header(WARNING)),
        (201, format!("299 - \"{warning}\"").as_str())
    );
}

#[tokio::test]
async fn every_selected_parameter_must_agree() {
    let server = Server::start().await;
    let admin = server.admin();
    for name in ["red", "blue"] {
        let secret = json!({"metadata": {"name": name, "labels": {"bans": "colour"}}});
        admin.post(SECRETS, &secret).await.expect(201);
    }
    let policy = |kind: &str| {
        let rule = holds("params == null || object.data.colour != params.metadata.name");
        with(
            rule,
            json!({"paramKind": {"apiVersion": "v1", "kind": kind}}),
        )
    };
    let reference =
        |more: Value| json!({"paramRef": with(json!({"parameterNotFoundAction": "Deny"}), more)});
    for (kind, binding, code, message) in [
        ("Secret", json!({}), 201, ""),
        ("Secret", reference(json!({"name": "blue"})), 201, ""),
        (
            "Secret",
            reference(json!({"name": "red"})),
            422,
            "params.metadata.name",
        ),
        (
            "Secret",
            reference(json!({"selector": {"matchLabels": {"bans": "colour"}}})),
            422,
            "params.metadata.name",
        ),
        (
            "Secret",
            reference(json!({"name": "red", "namespace": "kube-public"})),
            422,
            "no params found",
        ),
        (
            "Secret",
            reference(json!({"name": "green", "parameterNotFoundAction": "Allow"})),
            201,
            "",
        ),
        ("Namespace", reference(json!({"selector": {}})), 201, ""),
        (
            "Namespace",
            reference(json!({"name": "a", "namespace": "a"})),
            422,
            "must not be provided",
        ),
        (
            "Unknown",
            reference(json!({"name": "a"})),
            422,
            "failed to find resource referenced by paramKind",
        ),
    ] {
        validate(&admin, "configmaps", policy(kind), binding.clone()).await;
        let found = try_map(&admin, json!({"colour": "red"})).await;
        assert!(
            found.0 == code && found.1.contains(message),
            "{binding}: {found:?}"
        );
    }
}

#[tokio::test]
async fn author_must_be_allowed_to_read_the_parameters() {
    let server = Server::start().await;
    let (admin, author) = (server.admin(), server.client("author", None));
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let rules = json!([
        {"apiGroups": ["admissionregistration.k8s.io"], "resources": ["*"], "verbs": ["*"]},
        {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get"]},
    ]);
    let role = json!({"metadata": {"name": "author"}, "rules": rules});
    admin
        .post(&format!("{rbac}/clusterroles"), &role)
        .await
        .expect(201);
    let grant = json!({
        "metadata": {"name": "author"},
        "roleRef": {"kind": "ClusterRole", "name": "author"},
        "subjects": [{"kind": "User", "name": "author"}],
    });
    admin
        .post(&format!("{rbac}/clusterrolebindings"), &grant)
        .await
        .expect(201);

    for (kind, code) in [("Secret", 422), ("ConfigMap", 201)] {
        let spec = with(
            with(matching("pods"), holds("true")),
            json!({"paramKind": {"apiVersion": "v1", "kind": kind}}),
        );
        author
            .post(
                &format!("{GROUP}/validatingadmissionpolicies"),
                &object("p", spec),
            )
            .await
            .expect(code);
    }
    for (policy, reference, code) in [
        ("missing", json!({"name": "a"}), 422),
        ("p", json!({"selector": {}}), 422),
        ("p", json!({"name": "a"}), 201),
    ] {
        let reference = with(reference, json!({"parameterNotFoundAction": "Allow"}));
        let spec =
            json!({"policyName": policy, "paramRef": reference, "validationActions": ["Deny"]});
        author
            .post(
                &format!("{GROUP}/validatingadmissionpolicybindings"),
                &object("b", spec),
            )
            .await
            .expect(code);
    }
}

#[tokio::test]
async fn mutations_build_on_each_other_and_get_defaults() {
    let server = Server::start().await;
    let admin = server.admin();
    let sidecar = "[JSONPatch{op: 'add', path: '/spec/template/spec/containers/-', \
                   value: Object.spec.template.spec.containers{name: 'side', image: 'side:' + string(variables.n)}}]";
    let policy = json!({
        "variables": [{"name": "n", "expression": "object.spec.replicas"}],
        "mutations": [
            apply("Object{spec: Object.spec{replicas: variables.n + 1}, metadata: Object.metadata{annotations: {'by': 'policy'}}}"),
            {"patchType": "JSONPatch", "jsonPatch": {"expression": sidecar}},
        ],
    });
    mutate(&admin, "m", "deployments", policy).await;
    let created = admin.post(DEPLOYMENTS, &deployment(1)).await.expect(201);
    assert_eq!(
        (
            &created["spec"]["replicas"],
            &created["metadata"]["annotations"]["by"]
        ),
        (&json!(2), &json!("policy"))
    );
    let sidecar = &created["spec"]["template"]["spec"]["containers"][1];
    assert_eq!(
        (&sidecar["image"], &sidecar["imagePullPolicy"]),
        (&json!("side:2"), &json!("IfNotPresent"))
    );

    let at_most = apply("Object{spec: Object.spec{replicas: [object.spec.replicas, 5].min()}}");
    mutate(
        &admin,
        "m",
        "deployments/scale",
        json!({"mutations": [at_most]}),
    )
    .await;
    let patch = json!({"spec": {"replicas": 9}});
    let scale = admin
        .patch(&format!("{DEPLOYMENTS}/web/scale"), "merge", &patch)
        .await
        .expect(200);
    assert_eq!(scale["spec"]["replicas"], 5);
}

#[tokio::test]
async fn policy_runs_again_only_if_it_asks_to() {
    let server = Server::start().await;
    let admin = server.admin();
    mutate(
        &admin,
        "second",
        "configmaps",
        json!({"mutations": [apply("Object{data: {'late': 'yes'}}")]}),
    )
    .await;
    for (reinvocation, seen) in [("Never", "no"), ("IfNeeded", "yes")] {
        let copy = apply("Object{data: {'seen': object.?data.late.orValue('no')}}");
        mutate(
            &admin,
            "first",
            "configmaps",
            json!({"mutations": [copy], "reinvocationPolicy": reinvocation}),
        )
        .await;
        let created = admin
            .post(MAPS, &json!({"metadata": {"name": seen}}))
            .await
            .expect(201);
        assert_eq!(created["data"], json!({"seen": seen, "late": "yes"}));
    }
}

#[tokio::test]
async fn failed_mutation_follows_the_failure_policy() {
    let server = Server::start().await;
    let admin = server.admin();
    let mutations = [
        apply("Object{colour: 'red'}"),
        apply("Object{data: {'k': 'v'}}"),
    ];
    mutate(&admin, "m", "configmaps", json!({"mutations": mutations})).await;
    let (code, why) = try_map(&admin, json!({})).await;
    assert!(
        code == 403 && why.contains(".colour: field not declared in schema"),
        "{why}"
    );
    mutate(
        &admin,
        "m",
        "configmaps",
        json!({"mutations": mutations, "failurePolicy": "Ignore"}),
    )
    .await;
    let created = admin
        .post(MAPS, &json!({"metadata": {"name": "a"}}))
        .await
        .expect(201);
    assert_eq!(created["data"], json!({"k": "v"}));
}

#[tokio::test]
async fn policy_refuses_a_create_before_the_store_does() {
    let server = Server::start().await;
    let admin = server.admin();
    let map = |name, revision| json!({"metadata": {"name": name, "resourceVersion": revision}});
    for name in ["allowed", "denied"] {
        admin.post(MAPS, &map(name, "")).await.expect(201);
    }
    validate(
        &admin,
        "configmaps",
        holds("object.metadata.name != 'denied'"),
        json!({}),
    )
    .await;
    for (name, revision, code) in [
        ("denied", "7", 422),
        ("denied", "", 422),
        ("allowed", "7", 400),
        ("allowed", "", 409),
        ("new", "7", 400),
    ] {
        admin.post(MAPS, &map(name, revision)).await.expect(code);
    }
    admin.get(&format!("{MAPS}/new")).await.expect(404);
}
