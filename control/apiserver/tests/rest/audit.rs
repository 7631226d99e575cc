//! The audit log of real requests.

use std::{fs, path::Path};

use fairlead_access::audit::{AuditLog, Policy, Rotation};
use http::HeaderName;
use serde_json::{Value, json};
use testkit::Deadline;

use crate::fixture::{ApiResponse, Server, Setting, TIMEOUT};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitManagedFields: true
rules:
  - {level: None, resources: [{resources: [namespaces]}]}
  - {level: RequestResponse, resources: [{resources: [configmaps]}]}
  - {level: Metadata, omitStages: [RequestReceived]}
";

pub(crate) async fn audited(path: &Path) -> Server {
    let rotation = Rotation {
        path: path.to_owned(),
        size_bytes_max: 1 << 20,
        backups_max: 0,
    };
    let log = AuditLog::open(Policy::parse(POLICY.as_bytes()).unwrap(), rotation);
    let setting = Setting {
        audit: Some(log.unwrap()),
        ..Setting::default()
    };
    Server::with(setting).await
}

/// Waits until the log has a matching event of this stage, and returns all matching events.
pub(crate) async fn events(
    path: &Path,
    stage: &str,
    matches: impl Fn(&Value) -> bool,
) -> Vec<Value> {
    let read = async || {
        let text = fs::read_to_string(path).unwrap();
        let events = text
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        events.filter(&matches).collect::<Vec<Value>>()
    };
    let deadline = Deadline::after(TIMEOUT).every_ms(5);
    let found = deadline.until_seen(stage, read, |events| {
        events.iter().any(|event| event["stage"] == stage)
    });
    found.await.unwrap()
}

pub(crate) async fn events_of(path: &Path, response: &ApiResponse) -> Vec<Value> {
    let id = response.header(HeaderName::from_static("audit-id"));
    events(path, "ResponseComplete", |event| event["auditID"] == id).await
}

#[tokio::test]
async fn level_decides_whether_bodies_are_recorded() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    let server = audited(&path).await;
    let object = json!({"metadata": {"name": "a"}, "data": {"key": "c2VjcmV0"}});

    let found = events_of(&path, &server.admin().post(MAPS, &object).await).await;
    let [received, complete] = &found[..] else {
        panic!("{found:?}")
    };
    assert_eq!(received["stage"], "RequestReceived");
    assert_eq!(complete["requestObject"], object);
    let metadata = &complete["responseObject"]["metadata"];
    assert!(metadata["uid"].is_string() && metadata["managedFields"].is_null());

    let mut found = events_of(&path, &server.admin().post(SECRETS, &object).await).await;
    for varying in ["auditID", "requestReceivedTimestamp", "stageTimestamp"] {
        assert!(found[0].as_object_mut().unwrap().remove(varying).is_some());
    }
    let expected = json!({
        "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Metadata",
        "stage": "ResponseComplete", "requestURI": SECRETS, "verb": "create",
        "user": {"username": "admin", "groups": ["system:masters", "system:authenticated"]},
        "sourceIPs": ["127.0.0.1"],
        "objectRef": {"resource": "secrets", "namespace": "default", "name": "a", "apiVersion": "v1"},
        "responseStatus": {"metadata": {}, "code": 201},
        "annotations": {"authorization.k8s.io/decision": "allow"},
    });
    assert_eq!(found, [expected]);
    // The fixture has created namespaces.
    assert_eq!(events(&path, "ResponseComplete", |_| true).await.len(), 3);
}

#[tokio::test]
async fn refusals_impersonation_and_watches_are_recorded() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    let server = audited(&path).await;

    let event = &events_of(&path, &server.stranger().get(SECRETS).await).await[0];
    assert_eq!(event["user"], json!({}));
    assert_eq!(event["responseStatus"]["reason"], "Unauthorized");

    let headers = [
        ("impersonate-user", "jane"),
        ("x-forwarded-for", "192.0.2.1"),
    ];
    let response = server.admin().send("GET", SECRETS, &headers, "").await;
    let event = &events_of(&path, &response).await[0];
    assert_eq!(event["user"]["username"], "admin");
    assert_eq!(event["impersonatedUser"]["username"], "jane");
    assert_eq!(event["sourceIPs"], json!(["192.0.2.1", "127.0.0.1"]));
    assert_eq!(event["responseStatus"]["code"], 403);
    assert_eq!(
        event["annotations"]["authorization.k8s.io/decision"],
        "forbid"
    );

    let watch = server.admin().watch(&format!("{SECRETS}?watch=true")).await;
    let is_watch = |event: &Value| event["verb"] == "watch";
    assert_eq!(events(&path, "ResponseStarted", is_watch).await.len(), 1);
    drop(watch);
    assert_eq!(events(&path, "ResponseComplete", is_watch).await.len(), 2);
}
