//! Requests and their expected responses for every stored kind. The cases are data, in `pairs/*.yaml`.
//!
//! Every kind gets the same requests: create, create again, create under a bad name, patch, update with a stale
//! version, and delete. Its entry adds the rest, each as a JSON merge patch of its valid object.

use fairlead_api::decode;
use http::header::WARNING;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::custom_resources::listed;
use crate::fixture::{ApiResponse, Client, Server};

const FILES: &[&str] = &[
    // Before the LimitRange of `core.yaml` exists, which would complete their resources.
    include_str!("pairs/pods.yaml"),
    include_str!("pairs/core.yaml"),
    include_str!("pairs/workloads.yaml"),
    include_str!("pairs/batch.yaml"),
    include_str!("pairs/storage.yaml"),
    include_str!("pairs/devices.yaml"),
    include_str!("pairs/networking.yaml"),
    include_str!("pairs/server.yaml"),
    include_str!("pairs/policies.yaml"),
    include_str!("pairs/extensions.yaml"),
];
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

/// A patch, and the beginning of a `field: message` among the causes of its 422.
type Refusal = (Value, String);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Kind {
    /// The collection.
    path: String,
    /// A valid object. Its name is `x` unless it has one.
    object: Value,
    /// A part of the response to its creation.
    created: Value,
    /// A part of a warning about its creation.
    warning: String,
    /// Its row in `kubectl get -o wide`, without the name and the age. `null` stands for any cell.
    row: Vec<Value>,
    invalid: Vec<Refusal>,
    refused_changes: Vec<Refusal>,
    /// Accepted by `/status`, and ignored by the object's own path.
    status: Value,
    refused_statuses: Vec<Refusal>,
    /// Accepted one after the other, once the object has the status.
    changes: Vec<Value>,
    /// Whether a controller must act before the deleted object is gone.
    outlives_deletion: bool,
    subresources: Vec<Subresource>,
}

/// A subresource that writes a part of the spec. Its patches are strategic merge patches.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Subresource {
    name: String,
    /// Patches and a part of their responses. They are accepted one after the other.
    changes: Vec<(Value, Value)>,
    /// Sent after the changes.
    refused: Vec<Refusal>,
}

/// Counts the responses, and collects the wrong ones so that one run shows them all.
struct Run {
    client: Client,
    pairs: usize,
    failures: Vec<String>,
}

impl Kind {
    fn object(&self, patch: &Value) -> Value {
        let mut object = json!({"metadata": {"name": "x"}});
        if self.object.is_object() {
            json_patch::merge(&mut object, &self.object);
        }
        json_patch::merge(&mut object, patch);
        object
    }

    fn own_path(&self) -> String {
        format!(
            "{}/{}",
            self.path,
            self.object["metadata"]["name"].as_str().unwrap_or("x")
        )
    }
}

impl Run {
    fn check(&mut self, is_right: bool, request: &str, response: &ApiResponse) {
        self.pairs += 1;
        if !is_right {
            let shown = response.body["message"].as_str().unwrap_or(&response.text);
            self.failures
                .push(format!("{request}\n    got {} {shown}", response.code));
        }
    }

    fn expect(&mut self, request: &str, response: &ApiResponse, code: u16, part: &Value) {
        let request = format!("{request}: expected {code} with {part}");
        self.check(
            response.code == code && contains(&response.body, part),
            &request,
            response,
        );
    }

    fn expect_invalid(&mut self, path: &str, response: &ApiResponse, (patch, expected): &Refusal) {
        let causes = response.body["details"]["causes"]
            .as_array()
            .into_iter()
            .flatten();
        let is_told = causes.into_iter().any(|cause| {
            let [field, message] = ["field", "message"].map(|key| cause[key].as_str().unwrap());
            format!("{field}: {message}").starts_with(expected)
                && cause["reason"] == reason_of(message)
        });
        let is_right = response.code == 422 && response.body["reason"] == "Invalid" && is_told;
        self.check(
            is_right,
            &format!("{path} {patch}: expected {expected}"),
            response,
        );
    }

    async fn create(&mut self, kind: &Kind) {
        let path = &kind.path;
        let bad_name = (
            json!({"metadata": {"name": "a%b"}}),
            r#"metadata.name: Invalid value: "a%b""#.to_owned(),
        );
        for refusal in kind.invalid.iter().chain([&bad_name]) {
            let response = self.client.post(path, &kind.object(&refusal.0)).await;
            self.expect_invalid(path, &response, refusal);
        }
        let object = kind.object(&json!({}));
        let response = self
            .client
            .post(&format!("{path}?fieldValidation=Strict"), &object)
            .await;
        self.expect(path, &response, 201, &kind.created);
        let warnings = format!("{:?}", Vec::from_iter(response.headers.get_all(WARNING)));
        if !warnings.contains(&kind.warning) {
            self.failures.push(format!(
                "{path}: expected a warning with {}, got {warnings}",
                kind.warning
            ));
        }
        let response = self.client.post(path, &object).await;
        self.expect(path, &response, 409, &json!({"reason": "AlreadyExists"}));
    }

    async fn change(&mut self, kind: &Kind) {
        let path = &kind.own_path();
        let before = self.client.get(path).await.body;
        let label = json!({"metadata": {"labels": {"patched": "yes"}}});
        let response = self.client.patch(path, "strategic-merge", &label).await;
        self.expect(path, &response, 200, &label);
        let response = self.client.put(path, &before).await;
        self.expect(path, &response, 409, &json!({"reason": "Conflict"}));
        for refusal in &kind.refused_changes {
            let response = self.client.patch(path, "merge", &refusal.0).await;
            self.expect_invalid(path, &response, refusal);
        }
        self.change_status(kind).await;
        if !kind.row.is_empty() {
            let mut response = self
                .client
                .send("GET", path, &[("accept", TABLE)], "")
                .await;
            let columns = response.body["columnDefinitions"]
                .as_array()
                .into_iter()
                .flatten();
            let cells = columns.zip(
                response.body["rows"][0]["cells"]
                    .as_array()
                    .into_iter()
                    .flatten(),
            );
            let cells =
                cells.filter(|(column, _)| column["name"] != "Name" && column["name"] != "Age");
            response.body = cells.map(|(_, cell)| cell.clone()).collect();
            response.text = response.body.to_string();
            self.expect(path, &response, 200, &json!(kind.row));
        }
        for change in &kind.changes {
            let response = self.client.patch(path, "merge", change).await;
            self.expect(path, &response, 200, change);
        }
        for subresource in &kind.subresources {
            self.change_through(&format!("{path}/{}", subresource.name), subresource)
                .await;
        }
    }

    async fn change_through(&mut self, path: &str, subresource: &Subresource) {
        for (patch, expected) in &subresource.changes {
            let response = self.client.patch(path, "strategic-merge", patch).await;
            self.expect(path, &response, 200, expected);
        }
        for refusal in &subresource.refused {
            let response = self.client.patch(path, "strategic-merge", &refusal.0).await;
            self.expect_invalid(path, &response, refusal);
        }
        if !subresource.changes.is_empty() {
            let before = self.client.get(path).await.body;
            let response = self.client.put(path, &before).await;
            self.expect(path, &response, 200, &before);
        }
    }

    async fn change_status(&mut self, kind: &Kind) {
        let path = &format!("{}/status", kind.own_path());
        if kind.status.is_null() {
            let response = self.client.get(path).await;
            return self.expect(path, &response, 404, &json!({"reason": "NotFound"}));
        }
        let status = json!({"status": kind.status});
        let response = self.client.patch(&kind.own_path(), "merge", &status).await;
        let is_ignored = response.code == 200 && !contains(&response.body, &status);
        self.check(
            is_ignored,
            &format!("{}: expected {status} to be ignored", kind.own_path()),
            &response,
        );
        let response = self.client.patch(path, "merge", &status).await;
        self.expect(path, &response, 200, &status);
        for refusal in &kind.refused_statuses {
            let response = self
                .client
                .patch(path, "merge", &json!({"status": refusal.0}))
                .await;
            self.expect_invalid(path, &response, refusal);
        }
    }

    async fn delete(&mut self, kind: &Kind) {
        let path = &kind.own_path();
        let response = self
            .client
            .delete(&format!("{path}?propagationPolicy=Background"))
            .await;
        self.expect(path, &response, 200, &Value::Null);
        let response = self.client.get(path).await;
        self.expect(
            path,
            &response,
            if kind.outlives_deletion { 200 } else { 404 },
            &Value::Null,
        );
    }
}

/// Whether `whole` has all that `part` has. Lists must be of one length.
fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (_, Value::Null) => true,
        (Value::Object(_), Value::Object(members)) => members
            .iter()
            .all(|(key, part)| contains(&whole[key], part)),
        (Value::Array(items), Value::Array(parts)) => {
            items.len() == parts.len()
                && items
                    .iter()
                    .zip(parts)
                    .all(|(item, part)| contains(item, part))
        }
        _ => whole == part,
    }
}

/// The reason that goes with the first words of a cause's message.
fn reason_of(message: &str) -> &'static str {
    match message.split(':').next().unwrap() {
        "Required value" => "FieldValueRequired",
        "Invalid value" => "FieldValueInvalid",
        "Unsupported value" => "FieldValueNotSupported",
        "Duplicate value" => "FieldValueDuplicate",
        "Forbidden" => "FieldValueForbidden",
        "Not found" => "FieldValueNotFound",
        "Too long" => "FieldValueTooLong",
        "Too many" => "FieldValueTooMany",
        other => panic!("no reason begins with {other:?}"),
    }
}

#[tokio::test]
async fn every_kind_answers_as_its_table_says() {
    let server = Server::start().await;
    let read = |file: &str| {
        Vec::<Kind>::deserialize(decode::yaml_value(file.as_bytes()).unwrap()).unwrap()
    };
    let kinds: Vec<Kind> = FILES.iter().copied().flat_map(read).collect();
    let mut run = Run {
        client: server.admin(),
        pairs: 0,
        failures: Vec::new(),
    };
    for kind in &kinds {
        run.create(kind).await;
        run.change(kind).await;
    }
    // An object may need the ones before it.
    for kind in kinds.iter().rev() {
        run.delete(kind).await;
    }
    assert!(
        run.failures.is_empty(),
        "of {} answers, these are wrong:\n{}",
        run.pairs,
        run.failures.join("\n")
    );
    assert!(run.pairs >= 700, "only {} pairs", run.pairs);
}

#[tokio::test]
async fn replication_controller_scales_and_orphans_by_default() {
    const PATH: &str = "/api/v1/namespaces/default/replicationcontrollers";
    let server = Server::start().await;
    let client = server.admin();
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "d"}]}});
    client
        .post(
            PATH,
            &json!({"metadata": {"name": "x"}, "spec": {"template": template}}),
        )
        .await
        .expect(201);
    let scale = client
        .patch(
            &format!("{PATH}/x/scale"),
            "merge",
            &json!({"spec": {"replicas": 3}}),
        )
        .await
        .expect(200);
    assert_eq!(
        (&scale["spec"]["replicas"], &scale["status"]["selector"]),
        (&json!(3), &json!("a=b"))
    );
    let deleted = client.delete(&format!("{PATH}/x")).await.expect(200);
    assert_eq!(deleted["metadata"]["finalizers"], json!(["orphan"]));
}

#[tokio::test]
async fn component_statuses_can_only_be_read() {
    const PATH: &str = "/api/v1/componentstatuses";
    let server = Server::start().await;
    let client = server.admin();
    client.get(PATH).await.expect(200);
    client.get(&format!("{PATH}?watch=true")).await.expect(405);
    client
        .post(PATH, &json!({"metadata": {"name": "x"}}))
        .await
        .expect(405);
    client
        .delete(&format!("{PATH}/scheduler"))
        .await
        .expect(405);
}

#[tokio::test]
async fn put_creates_only_the_kinds_that_allow_it() {
    const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases/x";
    let server = Server::start().await;
    let client = server.admin();
    let object = json!({"metadata": {"name": "x"}});
    client
        .put("/api/v1/namespaces/default/configmaps/x", &object)
        .await
        .expect(404);
    let created = client.put(LEASE, &object).await.expect(201);
    // A Lease is never replaced blindly, and a deleted one does not come back.
    client.put(LEASE, &object).await.expect(422);
    client.delete(LEASE).await.expect(200);
    client.put(LEASE, &created).await.expect(404);
}

#[tokio::test]
async fn resource_slices_are_selected_by_node_and_driver() {
    const PATH: &str = "/apis/resource.k8s.io/v1/resourceslices";
    let server = Server::start().await;
    let client = server.admin();
    for node in ["a", "b"] {
        let spec = json!({"driver": "d.io", "nodeName": node, "pool": {"name": node, "resourceSliceCount": 1}});
        client
            .post(PATH, &json!({"metadata": {"name": node}, "spec": spec}))
            .await
            .expect(201);
    }
    let selected = format!("{PATH}?fieldSelector=spec.nodeName=b,spec.driver=d.io");
    assert_eq!(listed(&client, &selected).await, json!(["b"]));
}
