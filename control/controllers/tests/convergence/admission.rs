//! Controllers behind a webhook, which is served over TLS on loopback.

use base64::{Engine, prelude::BASE64_STANDARD};
use fairlead_api::{
    k8s_openapi::api::{
        apps::v1::{DaemonSet, Deployment, StatefulSet},
        batch::v1::{CronJob, Job},
        core::v1::{ConfigMap, Event, Namespace, Pod, ServiceAccount},
    },
    ownership::Manager,
};
use fairlead_objects::{Object, ObjectName};
use fairlead_registry::{Author, Context, Subject};
use fairlead_rules::kinds::{self, MUTATING_WEBHOOK_CONFIGURATION};
use fairlead_writer::Grace;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::{
    Cluster, deployment, https, web, within,
    workloads::{job, workload},
};

/// Returns the members of the response to an `AdmissionRequest`; `None` never answers.
type Responder = fn(&Value) -> Option<Value>;

impl Cluster {
    /// Serves and registers a mutating webhook. The channel reports each call.
    async fn webhook(
        &self,
        operation: &str,
        resource: &str,
        respond: Responder,
    ) -> mpsc::UnboundedReceiver<()> {
        let (client_config, calls) = serve(respond);
        let configuration = json!({"webhooks": [{
            "name": "test.example.com",
            "clientConfig": client_config,
            "rules": [{"operations": [operation], "apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource]}],
            "timeoutSeconds": 30,
            "admissionReviewVersions": ["v1beta1"],
        }]});
        let store = self.writer.store();
        let context = Context {
            subject: Subject {
                resource: &MUTATING_WEBHOOK_CONFIGURATION,
                namespace: None,
                name: "test",
            },
            author: Author::ControlPlane,
            manager: Manager::named("test"),
            snapshot: &store.snapshot(),
            now: jiff::Timestamp::now(),
        };
        let decision = fairlead_registry::create(&context, configuration).unwrap();
        store.commit(decision.transaction(&context)).await.unwrap();
        calls
    }

    async fn remove_webhook(&self) {
        let (kind, name) = (&MUTATING_WEBHOOK_CONFIGURATION, ObjectName::cluster("test"));
        self.writer
            .delete(kind, &name, None, Grace::Pod)
            .await
            .unwrap();
    }

    /// Waits for a condition of the Deployment `web` and for an event, both with this reason. Returns the
    /// condition's type and the event's message.
    async fn failure(&self, reason: &str) -> (String, String) {
        self.until(reason, || {
            let conditions = self
                .writer
                .get::<Deployment>(&web())
                .unwrap()?
                .status?
                .conditions?;
            let condition = conditions
                .into_iter()
                .find(|found| found.reason.as_deref() == Some(reason))?;
            let event = self
                .list::<Event>()
                .into_iter()
                .find(|found| found.reason.as_deref() == Some(reason))?;
            Some((json!(condition.type_).as_str()?.to_owned(), event.message?))
        })
        .await
    }
}

fn serve(respond: Responder) -> (Value, mpsc::UnboundedReceiver<()>) {
    let (called, calls) = mpsc::unbounded_channel();
    let (address, authority) = https::serve(move |_, review| {
        let _unheard = called.send(());
        Some(json!({"response": respond(&review["request"])?}))
    });
    let client_config = json!({"url": format!("https://{address}/"), "caBundle": BASE64_STANDARD.encode(authority)});
    (client_config, calls)
}

fn deny(_: &Value) -> Option<Value> {
    Some(json!({"allowed": false, "status": {"code": 403, "reason": "Forbidden", "message": "no"}}))
}

const DENIED: &str = "admission webhook \"test.example.com\" denied the request: no";

#[tokio::test]
async fn webhook_injects_a_sidecar_into_a_replica_sets_pod() {
    let cluster = Cluster::start().await;
    let inject: Responder = |request| {
        let sidecar =
            json!({"name": "sidecar", "image": "proxy", "args": [request["userInfo"]["username"]]});
        let patch = json!([{"op": "add", "path": "/spec/containers/-", "value": sidecar}]);
        Some(json!({"allowed": true, "patch": BASE64_STANDARD.encode(patch.to_string())}))
    };
    cluster.webhook("CREATE", "pods", inject).await;
    cluster.create::<Deployment>(deployment(1, "web:1")).await;
    let pod = cluster.until("a pod", || cluster.list::<Pod>().pop()).await;
    let sidecar = json!(pod.spec.unwrap().containers[1]);
    assert_eq!(
        sidecar["args"][0],
        "system:serviceaccount:kube-system:replicaset-controller"
    );
    assert_eq!(sidecar["terminationMessagePolicy"], "File");
}

#[tokio::test]
async fn refused_create_is_reported_and_tried_again() {
    for (resource, reason, condition, beginning) in [
        ("pods", "FailedCreate", "ReplicaFailure", "Error creating: "),
        (
            "replicasets",
            "ReplicaSetCreateError",
            "Progressing",
            "Failed to create new replica set \"web-",
        ),
    ] {
        let cluster = Cluster::start().await;
        cluster.webhook("CREATE", resource, deny).await;
        cluster.create::<Deployment>(deployment(2, "web:1")).await;
        let (kind, message) = cluster.failure(reason).await;
        assert_eq!(kind, condition);
        assert!(
            message.starts_with(beginning) && message.ends_with(DENIED),
            "{message}"
        );
        cluster.remove_webhook().await;
        let has_both = || (cluster.list::<Pod>().len() == 2).then_some(());
        cluster.until("both pods", has_both).await;
    }
}

#[tokio::test]
async fn hanging_webhook_stalls_no_other_controller() {
    let cluster = Cluster::start().await;
    let mut calls = cluster.webhook("CREATE", "pods", |_| None).await;
    cluster.create::<Deployment>(deployment(1, "web:1")).await;
    within("a call", calls.recv()).await;
    cluster
        .create::<Namespace>(json!({"metadata": {"name": "shop"}}))
        .await;
    cluster
        .exists::<ServiceAccount>(&ObjectName::new("shop", "default"))
        .await;
    assert!(cluster.list::<Pod>().is_empty() && calls.is_empty());
}

#[tokio::test]
async fn refused_deletion_keeps_the_namespace_and_says_why() {
    let (cluster, shop) = (Cluster::start().await, ObjectName::cluster("shop"));
    cluster
        .create::<Namespace>(json!({"metadata": {"name": "shop"}}))
        .await;
    let account = ObjectName::new("shop", "default");
    cluster.exists::<ServiceAccount>(&account).await;
    cluster
        .create::<ConfigMap>(json!({"metadata": {"name": "a", "namespace": "shop"}}))
        .await;
    cluster.webhook("DELETE", "configmaps", deny).await;
    cluster
        .writer
        .delete(&kinds::NAMESPACE, &shop, None, Grace::Pod)
        .await
        .unwrap();
    let failure = || {
        let conditions = cluster
            .writer
            .get::<Namespace>(&shop)
            .unwrap()?
            .status?
            .conditions?;
        let is_failure =
            |reason: &Option<String>| reason.as_deref() == Some("ContentDeletionFailed");
        conditions
            .into_iter()
            .find(|condition| is_failure(&condition.reason))?
            .message
    };
    let message = cluster.until("the failure shows", failure).await;
    assert_eq!(
        message,
        format!("Failed to delete all resource types, 1 remaining: {DENIED}")
    );
    assert_eq!(
        cluster.writer.get::<ServiceAccount>(&account).unwrap(),
        None
    );
    cluster.remove_webhook().await;
    let is_gone = || {
        cluster
            .writer
            .get::<Namespace>(&shop)
            .unwrap()
            .is_none()
            .then_some(())
    };
    cluster.until("the namespace is gone", is_gone).await;
}

/// Creates the suspended CronJob `web`, which has missed a run, and its finished Job `old`.
async fn overdue_cron_job(cluster: &Cluster, kept: u8) {
    let template = json!({"spec": job(json!({"suspend": true}))["spec"]});
    let mut cron_job = workload(
        json!({"schedule": "@yearly", "suspend": true, "successfulJobsHistoryLimit": kept, "jobTemplate": template}),
    );
    cron_job["status"] = json!({"lastScheduleTime": "2000-01-01T00:00:00Z"});
    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": "web", "controller": true, "uid": cluster.create::<CronJob>(cron_job).await.uid()});
    let mut old = job(json!({"managedBy": "example.com/none"}));
    old["metadata"] = json!({"name": "old", "namespace": "default", "ownerReferences": [owner]});
    let old = cluster.create::<Job>(old).await.object_name();
    let complete = json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}});
    cluster.patch::<Job>(&old, complete).await;
}

#[tokio::test]
async fn cron_job_whose_next_job_is_refused_still_deletes_old_ones() {
    let cluster = Cluster::start().await;
    overdue_cron_job(&cluster, 1).await;
    cluster.webhook("CREATE", "jobs", deny).await;
    let resumed = json!({"spec": {"suspend": false, "successfulJobsHistoryLimit": 0}});
    cluster.patch::<CronJob>(&web(), resumed).await;
    let is_gone = || cluster.list::<Job>().is_empty().then_some(());
    cluster.until("the old Job is gone", is_gone).await;
}

#[tokio::test]
async fn refused_deletion_stops_no_creation() {
    let cluster = Cluster::start().await;
    let protect: Responder = |request| match request["name"].as_str() {
        Some("web-2" | "old") => deny(request),
        _ => Some(json!({"allowed": true})),
    };
    cluster.webhook("DELETE", "*", protect).await;
    let count = |wanted: usize| (cluster.list::<Pod>().len() == wanted).then_some(());

    let set = workload(json!({"replicas": 3, "podManagementPolicy": "Parallel"}));
    cluster.create::<StatefulSet>(set).await;
    cluster.until("three pods", || count(3)).await;
    let moved = json!({"spec": {"replicas": 1, "ordinals": {"start": 5}}});
    cluster.patch::<StatefulSet>(&web(), moved).await;
    let has_moved = || {
        let names = cluster
            .list::<Pod>()
            .into_iter()
            .map(|pod| pod.object_name().name);
        names.eq(["web-2", "web-5"]).then_some(())
    };
    cluster
        .until("only the protected pod stays", has_moved)
        .await;

    // The DaemonSet adopts a pod that has no node, and tries to delete it.
    let daemons = workload(
        json!({"selector": {"matchLabels": {"app": "daemon"}}, "template": {"metadata": {"labels": {"app": "daemon"}}}}),
    );
    let mut old = daemons["spec"]["template"].clone();
    let named = json!({"metadata": {"name": "old", "namespace": "default"}});
    json_patch::merge(&mut old, &named);
    old["spec"]["schedulerName"] = "none".into();
    cluster.create::<Pod>(old).await;
    cluster.node("n1", "10").await;
    cluster.create::<DaemonSet>(daemons).await;
    cluster.until("the node has its pod", || count(4)).await;

    overdue_cron_job(&cluster, 0).await;
    cluster
        .patch::<CronJob>(&web(), json!({"spec": {"suspend": false}}))
        .await;
    cluster
        .until("the next Job", || {
            (cluster.list::<Job>().len() >= 2).then_some(())
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn object_adopted_during_its_collection_stays() {
    static ADOPTED: std::sync::Barrier = std::sync::Barrier::new(2);
    let cluster = Cluster::start().await;
    let wait_for_the_adoption: Responder = |_| {
        tokio::task::block_in_place(|| ADOPTED.wait());
        Some(json!({"allowed": true}))
    };
    let mut calls = cluster
        .webhook("DELETE", "configmaps", wait_for_the_adoption)
        .await;
    let owner = |name: &str, uid: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid});
    let new: ConfigMap = cluster
        .create(json!({"metadata": {"name": "new", "namespace": "default"}}))
        .await;
    let (old, new) = (owner("old", "gone"), owner("new", new.uid()));
    let data: ConfigMap = cluster
        .create(
            json!({"metadata": {"name": "data", "namespace": "default", "ownerReferences": [old]}}),
        )
        .await;
    within("the deletion is under way", calls.recv()).await;
    let name = data.object_name();
    cluster
        .patch::<ConfigMap>(&name, json!({"metadata": {"ownerReferences": [old, new]}}))
        .await;
    ADOPTED.wait();
    let has_one_owner = || {
        let data = cluster
            .writer
            .get::<ConfigMap>(&name)
            .unwrap()
            .expect("it stays");
        (json!(data.metadata.owner_references) == json!([new])).then_some(())
    };
    cluster
        .until("the next pass takes the old owner off", has_one_owner)
        .await;
}
