use fairlead_runtime::KeptLogs;
use fairlead_shim::protocol::ContainerRecord;
use jiff::SignedDuration;
use serde_json::json;

use super::*;

pub(in crate::logs) fn open(dir: &Path) -> LogStore {
    let store = LogStore::open(dir, |_| false);
    store.set_namespace_uids(HashMap::new());
    store
}

/// Notes a pod of the namespace `shop`, whose container `app` runs with these attempts.
pub(in crate::logs) fn note(store: &LogStore, dir: &Path, name: &str, attempts: &[u32]) {
    let pod = json!({
        "metadata": {"uid": format!("{name}-uid"), "labels": {"app": name}, "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"containers": [{"name": "app"}]},
    });
    let runs = Vec::from_iter(attempts.iter().map(|attempt| ContainerState {
        record: ContainerRecord {
            name: "app".to_owned(),
            attempt: *attempt,
            ..ContainerRecord::default()
        },
        phase: Phase::Running {
            pid: 1,
            started_at: Timestamp::UNIX_EPOCH,
        },
    }));
    let dir = dir.join(format!("shop_{name}_{name}-uid"));
    store.note(&dir, &serde_json::from_value(pod).unwrap(), &runs);
}

fn write(dir: &Path, file: &str, text: &str) -> PathBuf {
    let path = dir.join(file);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, text).unwrap();
    path
}

fn trim_after(store: &LogStore, hours: u32) {
    let mut settings = Settings::default();
    (
        settings.eviction.disk_percent,
        settings.eviction.inodes_percent,
    ) = (0, 0);
    store.trim(
        &settings,
        Timestamp::now() + SignedDuration::from_hours(hours.into()),
    );
}

#[test]
fn earlier_runs_expire_and_the_last_two_stay() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, store) = (dir.path(), open(dir.path()));
    let logs = [0, 1, 2].map(|run| write(dir, &format!("shop_a_a-uid/app/{run}.log"), "x"));
    // After a reboot, the runtime has none of them.
    note(&store, dir, "a", &[]);
    trim_after(&store, 1);
    assert!(logs[0].exists());
    trim_after(&store, 1000);
    assert_eq!(logs.map(|log| log.exists()), [false, true, true]);
}

#[test]
fn unsent_log_outlasts_a_sent_one() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, store) = (dir.path(), open(dir.path()));
    let logs = ["sent", "unsent"].map(|name| {
        let log = write(dir, &format!("shop_{name}_{name}-uid/app/0.log"), "x");
        note(&store, dir, name, &[0]);
        store.depart(&format!("{name}-uid"));
        log
    });
    store.hold(|pod, _| pod.name == "unsent");
    let bounds = KeptLogs::default();
    trim_after(&store, bounds.hours);
    assert_eq!(logs.map(|log| log.exists()), [false, true]);
    trim_after(&store, bounds.unsent_hours);
    assert_eq!(fs::read_dir(dir).unwrap().count(), 0);
}

#[test]
fn records_of_version_1_and_damaged_ones_open() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let record = r#"{"version":1,"namespace":"shop","namespaceUid":"n","name":"a","uid":"1","labels":{"app":"web"},
        "owners":[["Job","j"]],"containers":["app"],"created":"2026-01-01T00:00:00Z","departed":null,
        "runs":[{"container":"app","attempt":0,"hasEnded":false,"keptSince":null,"bytes":0}]}"#;
    write(dir, "shop_a_1/pod.json", record);
    write(dir, "shop_b_2/pod.json", "");
    write(dir, "shop_b_2/app/7.log.20260101-000000", "x");
    let kubelets = write(dir, "shop_c_3/app/0.log", "x");
    let store = open(dir);
    let [whole, damaged] = <[_; 2]>::try_from(store.pods()).unwrap();
    assert_eq!((&*whole.namespace_uid, &*whole.labels["app"]), ("n", "web"));
    assert_eq!(whole.owners, [("Job".to_owned(), "j".to_owned())]);
    assert!(whole.departed.is_some() && whole.runs[0].has_ended);
    assert_eq!((&*damaged.name, damaged.runs[0].attempt), ("b", 7));
    trim_after(&store, 1000);
    assert!(store.pods().is_empty() && kubelets.exists());
}

#[test]
fn static_pod_that_returns_begins_a_new_file() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, store) = (dir.path(), open(dir.path()));
    let log = write(dir, "shop_a_a-uid/app/0.log", "x");
    note(&store, dir, "a", &[0]);
    store.depart("a-uid");
    let deleted = json!({
        "metadata": {"uid": "a-uid", "deletionTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"containers": []},
    });
    store.note(dir, &serde_json::from_value(deleted).unwrap(), &[]);
    assert!(log.exists(), "a deleted pod does not return");
    note(&store, dir, "a", &[0]);
    trim_after(&store, 1000);
    assert!(!log.exists() && store.pods()[0].departed.is_none());
    assert_eq!(log_file::rotated(&log).unwrap().len(), 1);
}

#[test]
fn record_stays_small_whatever_owners_a_pod_names() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, store) = (dir.path().join("shop_a_1"), open(dir.path()));
    let owner =
        |name: &str| json!({"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": "u"});
    let mut owners = vec![owner(&"x".repeat(100_000))];
    owners.resize(256, owner("j"));
    let pod =
        json!({"metadata": {"uid": "1", "ownerReferences": owners}, "spec": {"containers": []}});
    store.note(&dir, &serde_json::from_value(pod).unwrap(), &[]);
    assert!(dir.join("pod.json").metadata().unwrap().len() < 1024);
    assert_eq!(store.pods()[0].owners[0].1, "j");
}
