//! Rounds over a real store.

mod cost;

use std::sync::atomic::{AtomicU32, Ordering};

use fairlead_api::{mute::Mute, notifier::Notifier};
use fairlead_registry::Registry;
use fairlead_store::{Config, Limits, MemberId, Store, Timing};
use fairlead_writer::Writer;
use k8s_openapi::api::core::v1::Namespace;
use serde_json::{from_value, json};
use tempfile::TempDir;
use tokio::time::{self, timeout};

use super::*;

const DEADLINE: Duration = Duration::from_secs(60);

async fn store() -> (Store, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let config = Config {
        data_dir: directory.path().to_owned(),
        member: MemberId(1),
        cluster_id: "test".to_owned(),
        endpoint: "https://127.0.0.1:0".to_owned(),
        tls: None,
        timing: Timing::default(),
        limits: Limits::default(),
    };
    let store = Store::open(config).await.unwrap();
    store.initialize().await.unwrap();
    (store, directory)
}

/// Returns after the first round.
async fn start(store: Store, nodes: NodeSource) -> Doctor {
    let (doctor, informer) = (
        Doctor::default(),
        Informer::new(store, Registry::new(&fairlead_rules::RULES)),
    );
    let mut reports = doctor.report.subscribe();
    tokio::spawn(doctor.run(informer.clone(), nodes, Box::pin(std::future::pending())));
    tokio::spawn(async move { informer.run().await });
    timeout(DEADLINE, reports.changed()).await.unwrap().unwrap();
    doctor
}

#[tokio::test]
async fn panic_costs_one_round() {
    let (store, _directory) = store().await;
    let rounds = AtomicU32::new(0);
    let nodes = move || {
        assert_ne!(rounds.fetch_add(1, Ordering::Relaxed), 1, "a planted bug");
        NodeFacts::default()
    };
    let doctor = start(store, Arc::new(nodes)).await;
    let mut reports = doctor.report.subscribe();
    for has_response in [false, true] {
        time::pause();
        time::advance(pause(0)).await;
        time::resume();
        timeout(DEADLINE, reports.changed()).await.unwrap().unwrap();
        assert_eq!(doctor.respond(None).is_some(), has_response);
        assert!(doctor.findings().borrow().is_some());
    }
}

#[tokio::test]
async fn notifier_that_fails_for_five_minutes_is_found_unless_muted() {
    let (store, _directory) = store().await;
    let writer = Writer::new(store.clone(), &fairlead_rules::RULES);
    for (name, status, minutes) in [
        ("old", "False", 6),
        ("known", "False", 6),
        ("new", "False", 1),
        ("well", "True", 6),
    ] {
        let since = Timestamp::now() - Duration::from_mins(minutes);
        let ready = json!({"type": "Ready", "status": status, "reason": "Why", "message": "refused", "lastTransitionTime": since});
        let spec = json!({"findings": {}, "webhook": {"url": "https://chat.example"}});
        let notifier =
            json!({"metadata": {"name": name}, "spec": spec, "status": {"conditions": [ready]}});
        writer
            .create::<Notifier>(from_value(notifier).unwrap())
            .await
            .unwrap();
    }
    let system = from_value(json!({"metadata": {"name": "kube-system"}})).unwrap();
    writer.create::<Namespace>(system).await.unwrap();
    let until = Timestamp::now() + Duration::from_hours(1);
    let spec = json!({"check": "NotifierFailing", "kind": "Notifier", "name": "known", "until": until, "reason": "moving"});
    let mute = json!({"metadata": {"namespace": "kube-system", "name": "m"}, "spec": spec});
    writer
        .create::<Mute>(from_value(mute).unwrap())
        .await
        .unwrap();
    let doctor = start(store, Arc::new(NodeFacts::default)).await;
    let findings = doctor.findings().borrow().clone().unwrap();
    let failing = findings.iter().filter(|it| it.check == "NotifierFailing");
    let (muted, failing): (Vec<_>, Vec<_>) = failing.partition(|it| it.muted.is_some());
    assert!(
        matches!(&muted[..], [one] if one.subject.name == "known" && !one.needs_person()),
        "{muted:?}"
    );
    let failing = failing.iter();
    let lines =
        Vec::from_iter(failing.map(|it| format!("{} {}: {}", it.severity, it.subject, it.message)));
    let expected = "warning Notifier old: It does not deliver: Why: refused";
    assert!(
        matches!(&lines[..], [line] if line.starts_with(expected)),
        "{lines:?}"
    );
}
