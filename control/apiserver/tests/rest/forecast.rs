//! Dry runs get the warnings of a forecaster, on any member.

use std::time::Duration;

use async_trait::async_trait;
use fairlead_access::Action;
use fairlead_api::resource::Resource;
use fairlead_apiserver::{Forecaster, Permissions};
use fairlead_objects::DryRun;
use http::header::WARNING;
use serde_json::{Value, json};

use crate::{
    fixture::{ApiResponse, Server},
    members::leader_and_follower,
};

const TEMPLATES: &str = "/api/v1/namespaces/default/podtemplates";

/// Repeats what it is asked about PodTemplates. It never answers for one named `slow`.
pub(crate) struct Echo;

#[async_trait]
impl Forecaster for Echo {
    fn covers(&self, resource: &Resource) -> bool {
        resource.kind == "PodTemplate"
    }

    async fn warnings(&self, writes: &[DryRun], may: &Permissions<'_>, _: Duration) -> Vec<String> {
        if writes[0].name().name == "slow" {
            return std::future::pending().await;
        }
        let described = writes.iter().map(|write| {
            let verb = if write.is_deletion { "delete" } else { "put" };
            format!("{verb} {}", write.name().name)
        });
        let hidden = if may(&Action::Path("get", "/hidden")) {
            ""
        } else {
            " in part"
        };
        vec![Vec::from_iter(described).join(", ") + hidden]
    }
}

fn template(name: &str, image: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": name},
        "template": {"spec": {"containers": [{"name": "c", "image": image}]}},
    })
}

#[track_caller]
fn warnings(response: ApiResponse) -> Vec<String> {
    assert!(response.code < 300, "{}", response.text);
    let values = response.headers.get_all(WARNING).iter();
    let texts = values.map(|value| {
        value
            .to_str()
            .unwrap()
            .split('"')
            .nth(1)
            .unwrap()
            .to_owned()
    });
    texts.collect()
}

#[tokio::test]
async fn only_a_dry_run_that_changes_something_gets_a_forecast() {
    let (leader, follower) = leader_and_follower().await;
    for name in ["a", "b"] {
        let created = leader.admin().post(TEMPLATES, &template(name, "old")).await;
        assert_eq!(warnings(created), [""; 0]);
    }
    let (all, one) = (
        format!("{TEMPLATES}?dryRun=All"),
        format!("{TEMPLATES}/a?dryRun=All"),
    );
    let (new, json) = (template("a", "new"), [("content-type", "application/json")]);
    for client in [leader.admin(), follower.admin()] {
        assert_eq!(
            warnings(client.post(&all, &template("c", "new")).await),
            ["put c"]
        );
        assert_eq!(warnings(client.put(&one, &new).await), ["put a"]);
        let labels = json!({"metadata": {"labels": {"x": "y"}}}).to_string();
        let merge = [("content-type", "application/merge-patch+json")];
        assert_eq!(
            warnings(client.send("PATCH", &one, &merge, &labels).await),
            ["put a"]
        );
        assert_eq!(
            warnings(client.send("PATCH", &one, &merge, "{}").await),
            [""; 0]
        );
        let apply = [("content-type", "application/apply-patch+yaml")];
        let path = format!("{one}&fieldManager=test&force=true");
        assert_eq!(
            warnings(client.send("PATCH", &path, &apply, &new.to_string()).await),
            ["put a"]
        );
        // kubectl asks for a deletion's dry run in the body.
        let path = format!("{TEMPLATES}/a");
        let deleted = client
            .send("DELETE", &path, &json, r#"{"dryRun": ["All"]}"#)
            .await;
        assert_eq!(warnings(deleted), ["delete a"]);
        assert_eq!(warnings(client.delete(&all).await), ["delete a, delete b"]);
        let other = json!({"metadata": {"name": "c"}});
        let other = client
            .post("/api/v1/namespaces/default/configmaps?dryRun=All", &other)
            .await;
        assert_eq!(warnings(other), [""; 0]);
    }
}

#[tokio::test]
async fn forecast_has_the_writers_rights() {
    let (leader, follower) = leader_and_follower().await;
    let rules = json!([
        {"apiGroups": [""], "resources": ["podtemplates"], "verbs": ["create"]},
        {"nonResourceURLs": ["/fairlead/v1/*"], "verbs": ["post"]},
    ]);
    let role = json!({"metadata": {"name": "writer"}, "rules": rules});
    let binding = json!({
        "metadata": {"name": "writer"}, "subjects": [{"kind": "Group", "name": "writers"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "writer"},
    });
    for (plural, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
        let path = format!("/apis/rbac.authorization.k8s.io/v1/{plural}");
        leader.admin().post(&path, &object).await.expect(201);
    }
    for member in [&leader, &follower] {
        let jane = member.client("jane", Some("writers"));
        let created = jane
            .post(&format!("{TEMPLATES}?dryRun=All"), &template("a", "new"))
            .await;
        assert_eq!(warnings(created), ["put a in part"]);
        let question =
            json!({"user": "admin", "groups": ["system:masters"], "writes": [], "waitMs": 1});
        jane.post("/fairlead/v1/forecast", &question)
            .await
            .expect(403);
    }
}

#[tokio::test]
async fn late_forecast_does_not_fail_the_request() {
    let server = Server::start().await;
    let path = format!("{TEMPLATES}?dryRun=All&timeout=2s");
    let created = server.admin().post(&path, &template("slow", "new")).await;
    let expected = "the effects of this change were not checked: it took too long";
    assert_eq!(warnings(created), [expected]);
}
