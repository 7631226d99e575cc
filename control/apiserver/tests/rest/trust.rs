//! All that a namespace's own roles can write is classified in `trust/fields.txt`, whose first lines say how.

pub(crate) mod keys;
mod pods_page;
mod roles_page;
mod table;
mod walk;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use fairlead_api::json::{list, text};
use serde_json::{Value, json};

use self::{table::Table, walk::Walk};
use crate::{
    fixture::{Client, Server},
    rbac::bind,
};

const RESOURCES: &str = "resources";
const KEYS: &str = "keys";
const INGRESS_ANNOTATIONS: &str = "ingress-annotations";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).expect(path)
}

fn table() -> Table {
    Table::parse(&read("control/apiserver/tests/rest/trust/fields.txt"))
}

#[track_caller]
fn assert_classified(faults: &BTreeSet<String>) {
    let faults = Vec::from_iter(faults.iter().map(String::as_str)).join("\n");
    assert!(
        faults.is_empty(),
        "read the code that uses these, and update tests/rest/trust/fields.txt:\n{faults}"
    );
}

/// The groups and resources that the user may create or change in `default`.
async fn writable(user: &Client) -> BTreeSet<(String, String)> {
    let path = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
    let review = json!({"spec": {"namespace": "default"}});
    let review = user.post(path, &review).await.expect(201);
    let mut found = BTreeSet::new();
    for rule in list(&review, "/status/resourceRules") {
        let texts = |at| Vec::from_iter(list(rule, at).iter().filter_map(Value::as_str));
        let (verbs, groups, resources) =
            (texts("/verbs"), texts("/apiGroups"), texts("/resources"));
        let mut all = verbs.iter().chain(&groups).chain(&resources);
        assert!(!all.any(|it| it.contains('*')), "{rule}");
        let writes = |verb: &&str| matches!(*verb, "create" | "update" | "patch");
        for group in groups.iter().filter(|_| verbs.iter().any(writes)) {
            found.extend(
                resources
                    .iter()
                    .map(|it| (group.to_string(), it.to_string())),
            );
        }
    }
    found
}

/// Each served group and version.
async fn versions(client: &Client) -> Vec<(String, String)> {
    let mut all = vec![(String::new(), "v1".to_owned())];
    let groups = client.get("/apis").await.expect(200);
    for group in list(&groups, "/groups") {
        for version in list(group, "/versions") {
            all.push((
                text(group, "/name").into(),
                text(version, "/version").into(),
            ));
        }
    }
    all
}

#[tokio::test]
async fn every_field_that_a_namespaces_roles_can_write_is_classified() {
    let server = Server::start().await;
    let admin = server.admin();
    bind(&admin, "admin", "jane").await.expect(201);
    let writable = writable(&server.client("jane", None)).await;
    let mut walk = Walk::new(
        table(),
        pods_page::without_effect(&read("docs/reference/applications/pod-fields.md")),
    );
    for (group, version) in versions(&admin).await {
        let may_write = |name: &str| writable.contains(&(group.clone(), name.to_owned()));
        let prefix = fairlead_api::openapi::group_version_path(&group, &version);
        let served = admin.get(&format!("/{prefix}")).await.expect(200);
        let served = list(&served, "/resources");
        let mut kinds = Vec::new();
        for resource in served.iter().filter(|it| it["namespaced"] == true) {
            let name = text(resource, "/name");
            if !may_write(name) {
                continue;
            }
            walk.name(RESOURCES, name);
            let status = format!("{name}/status");
            let has_status = served.iter().any(|it| it["name"] == *status);
            if !name.contains('/') {
                kinds.push((text(resource, "/kind"), has_status && !may_write(&status)));
            }
        }
        if kinds.is_empty() {
            continue;
        }
        let document = admin
            .get(&format!("/openapi/v3/{prefix}"))
            .await
            .expect(200);
        for (kind, skips_status) in kinds {
            let identity = json!([{"group": group, "version": version, "kind": kind}]);
            walk.kind(&document["components"]["schemas"], &identity, skips_status);
        }
    }
    assert_classified(&walk.faults(|section| ![KEYS, INGRESS_ANNOTATIONS].contains(&section)));
}

#[tokio::test]
async fn tenants_quota_counts_every_kind_that_a_namespaces_roles_can_store() {
    let server = Server::start().await;
    let admin = server.admin();
    bind(&admin, "admin", "jane").await.expect(201);
    let limits = fairlead_api::tenant::limits("").unwrap();
    let (table, mut uncounted) = (table(), BTreeSet::new());
    for (group, plural) in writable(&server.client("jane", None)).await {
        let is_served = group != "extensions"
            && table
                .entries
                .contains_key(&(RESOURCES.to_owned(), plural.clone()));
        let name = format!("count/{plural}.{group}");
        let is_counted =
            limits.contains_key(name.trim_end_matches('.')) || limits.contains_key(&plural);
        if is_served && !plural.contains('/') && !is_counted {
            uncounted.insert(plural);
        }
    }
    // Only a tenant's bytes in the store bound its Events, and a review is not stored.
    assert_eq!(
        Vec::from_iter(uncounted),
        ["events", "localsubjectaccessreviews"],
        "give each new kind a count in api/src/tenant.rs"
    );
}

#[test]
fn every_annotation_and_label_in_the_code_is_classified() {
    let mut walk = Walk::new(table(), BTreeSet::new());
    for key in keys::in_code() {
        walk.name(KEYS, &key);
    }
    for name in keys::of_ingresses() {
        walk.name(INGRESS_ANNOTATIONS, &name);
    }
    assert_classified(&walk.faults(|section| [KEYS, INGRESS_ANNOTATIONS].contains(&section)));
}

#[test]
fn new_field_fails_wherever_it_is() {
    let faults = |pin: &str, added: Option<&str>| {
        let reference = json!({"$ref": "#/components/schemas/v1.Part"});
        let mut schemas = json!({
            "v1.Thing": {
                "x-kubernetes-group-version-kind": "it",
                "properties": {"spec": {"properties": {"part": reference, "tree": {"properties": {"a": {}}}}}},
            },
            "v1.Part": {"properties": {"a": {}}},
        });
        if let Some(at) = added {
            schemas.pointer_mut(at).unwrap()["properties"]["new"] = reference;
        }
        let text = format!(
            "rule plain plain README.md Nothing.\n[Thing]\nplain spec. part tree{{{pin}}}\n[Part]\nplain a\n"
        );
        let mut walk = Walk::new(Table::parse(&text), BTreeSet::new());
        walk.kind(&schemas, &json!("it"), false);
        walk.faults(|_| true)
    };
    let asked = faults("", None).pop_first().unwrap();
    let pin = asked.rsplit(['{', '}']).nth(1).unwrap();
    assert_eq!(faults(pin, None), BTreeSet::new());
    for at in [
        "/v1.Part",
        "/v1.Thing/properties/spec",
        "/v1.Thing/properties/spec/properties/tree",
    ] {
        assert_eq!(faults(pin, Some(at)).len(), 1, "{at}");
    }
}
