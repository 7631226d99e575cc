use std::{collections::BTreeSet, path::Path, pin::pin, time::Duration};

use fairlead_dns::ClusterDns;
use fairlead_proto_follower::log_output::output::Credentials;
use fairlead_proto_follower::{self as follower, source::Files};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::{
    configuration::{Surroundings, plan},
    connectors::Connector,
    record::Departures,
    report::Reporter,
    *,
};

/// The LogPipeline shop/logs, which has the uid `p` and selects these pods.
fn sent(pods: &[&str], mut spec: Value) -> node::LogPipelines {
    spec["output"] =
        json!({"http": {"url": "http://sink"}, "bearerToken": {"name": "s", "key": "k"}});
    let secret = node::SecretValue {
        namespace: "shop".into(),
        name: "s".into(),
        key: "k".into(),
        value: "token\n".into(),
    };
    let pipeline = node::LogPipeline {
        uid: "p".into(),
        namespace: "shop".into(),
        name: "logs".into(),
        spec_json: spec.to_string().into(),
        secrets: vec![secret],
        pods: pods.iter().map(|uid| (*uid).to_owned()).collect(),
        namespaces: vec!["shop".into()],
        namespace_created_unix_seconds: 60,
        ..node::LogPipeline::default()
    };
    node::LogPipelines {
        pipelines: vec![pipeline],
        deleted: Vec::new(),
    }
}

/// Returns the listed pipelines. The node has the pods `assigned`.
fn advance(record: &mut Record, sent: &node::LogPipelines, assigned: &[&str]) -> Listed {
    let volumes = json!([
        {"name": "logs", "emptyDir": {}},
        {"name": "token", "secret": {"secretName": "s"}},
        {"name": "host", "hostPath": {"path": "/etc"}},
        {"name": "fast", "emptyDir": {"medium": "Memory"}},
        {"name": "claim", "persistentVolumeClaim": {"claimName": "c"}},
        {"name": "shared", "persistentVolumeClaim": {"claimName": "d"}},
    ]);
    let mounts = json!([
        {"name": "host", "mountPath": "/h"},
        {"name": "claim", "mountPath": "/c"},
        {"name": "shared", "mountPath": "/s", "subPath": "web"},
    ]);
    let spec = json!({"containers": [{"name": "a", "volumeMounts": mounts}, {"name": "b"}], "volumes": volumes});
    let pod: Pod = serde_json::from_value(
        json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec}),
    )
    .unwrap();
    let assigned = assigned.iter().map(|uid| {
        (
            *uid,
            Assigned {
                pod: &pod,
                logs: "/log".into(),
                is_of_tenant: false,
            },
        )
    });
    let listed = listed::read(sent, &BTreeMap::new());
    record.advance(&listed, &sent.deleted, &assigned.collect());
    listed
}

/// The log shipper's only pipeline, and its problem.
fn planned(record: &Record, listed: &Listed, has_connector: bool) -> (follower::Pipeline, String) {
    let connector = has_connector.then(|| {
        (
            "p".to_owned(),
            Ok(Connector {
                namespace: "/run/leg".into(),
                addresses: Vec::new(),
            }),
        )
    });
    let dns = ClusterDns {
        domain: "cluster.local".into(),
        addresses: vec![[10, 96, 0, 10].into()],
    };
    let surroundings = Surroundings {
        connectors: &connector.into_iter().collect(),
        dns: Some(&dns),
        access_log: Path::new("/access"),
        flow_log: Path::new("/flows"),
        volume_folder: &|_, name, _| Ok(Path::new("/volumes").join(name)),
        restrained: &BTreeSet::new(),
    };
    let (mut pipelines, mut problems) = plan(record, listed, &surroundings);
    (
        pipelines.remove(0),
        problems.remove("p").unwrap_or_default(),
    )
}

fn keys(pipeline: &follower::Pipeline) -> Vec<&str> {
    pipeline
        .sources
        .iter()
        .map(|source| source.key.as_str())
        .collect()
}

fn status(drained: &[&str], sent_records: u64) -> PipelineStatus {
    let drained = drained.iter().map(|key| (*key).to_owned()).collect();
    PipelineStatus {
        key: "p".into(),
        drained,
        sent_records,
        ..PipelineStatus::default()
    }
}

#[test]
fn deleted_pod_stays_across_a_restart_until_it_is_sent() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("record.json");
    let mut record = Record::load(&path);
    advance(&mut record, &sent(&["1"], json!({})), &["1"]);
    std::fs::write(&path, record.encode()).unwrap();

    let mut record = Record::load(&path);
    let listed = advance(&mut record, &node::LogPipelines::default(), &[]);
    let mut departures = Departures::new();
    for has_left in [false, true] {
        departures.insert("1".into(), has_left);
        record.settle(&departures);
        let (pipeline, _) = planned(&record, &listed, false);
        assert_eq!(
            (keys(&pipeline), pipeline.sources[0].ended),
            (vec!["1/a", "1/b"], has_left)
        );
        assert_eq!(pipeline.output, None);
    }
    record.absorb(&status(&["1/a"], 3), &departures);
    assert!(record.has_unsent("1"));
    record.absorb(&status(&["1/a", "1/b"], 5), &departures);
    assert_eq!(record.unreported["p"], (5, 0));
    record.settle(&departures);
    assert!(!record.has_unsent("1") && record.pipelines.is_empty());
}

#[test]
fn deselected_pod_and_deleted_pipeline_go_at_once() {
    let mut record = Record::default();
    advance(&mut record, &sent(&["1", "2"], json!({})), &["1", "2"]);
    advance(&mut record, &sent(&["2"], json!({})), &["1", "2"]);
    assert!(record.pipelines["p"].pods.keys().eq(["2"]));
    let deleted = node::LogPipelines {
        pipelines: Vec::new(),
        deleted: vec!["p".into()],
    };
    advance(&mut record, &deleted, &[]);
    assert!(record.pipelines.is_empty());
}

#[test]
fn only_a_pods_own_files_and_its_namespaces_records_are_read() {
    let files = ["logs", "token", "host", "shared", "absent"]
        .map(|volume| json!({"volume": volume, "path": "*"}));
    let mut record = Record::default();
    let listed = advance(
        &mut record,
        &sent(
            &["1"],
            json!({"containers": ["b"], "files": files, "flows": true}),
        ),
        &["1"],
    );
    let (pipeline, problem) = planned(&record, &listed, true);
    assert_eq!(keys(&pipeline), ["1/b", "1/volume.logs", "flows/shop"]);
    assert!(
        problem.contains("\"shared\"") && pipeline.output.is_some(),
        "{problem}"
    );
    let flows = &pipeline.sources[2];
    assert!(
        matches!(&flows.files, Some(Files::JsonLines(lines)) if lines.namespace_pointers == ["/namespace"])
    );
    assert_eq!(flows.namespace, "shop");
}

#[test]
fn excluded_container_is_not_read() {
    let mut record = Record::default();
    let sent = sent(&["1"], json!({"excludeContainers": ["a"]}));
    let listed = advance(&mut record, &sent, &["1"]);
    assert_eq!(keys(&planned(&record, &listed, true).0), ["1/b"]);
}

#[test]
fn older_record_learns_when_its_namespace_was_created() {
    let old = r#"{"version":1,"pipelines":{"p":{"namespace":"shop","name":"logs","pods":{},
        "accessLogs":[],"flows":["shop"],"counted":[3,0]}},"unreported":{}}"#;
    let mut record: Record = serde_json::from_str(old).unwrap();
    let flows = sent(&[], json!({"flows": true}));
    for (sent, expected) in [(node::LogPipelines::default(), 0), (flows, 60)] {
        let listed = advance(&mut record, &sent, &[]);
        let (pipeline, _) = planned(&record, &listed, true);
        let Some(Files::JsonLines(lines)) = &pipeline.sources[0].files else {
            panic!("{pipeline:?}");
        };
        assert_eq!(lines.namespace_created_unix_seconds, expected);
    }
}

#[test]
fn record_without_the_names_of_claims_keeps_its_sources() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("record.json");
    let old = r#"{"version":1,"pipelines":{"old":{"namespace":"shop","name":"audit","pods":{"1":{"namespace":"shop",
        "name":"web","labels":{},"usesHostNetwork":false,"containers":{},"volumes":{"claim":{"kind":"Mounted",
        "patterns":["*"]}},"reading":"Following","refusedVolume":null,"isAssigned":true,"hasEnded":false}},
        "accessLogs":[],"flows":[],"namespaceCreatedUnixSeconds":0,"counted":[0,0]}},"unreported":{}}"#;
    std::fs::write(&path, old).unwrap();
    let (pipeline, _) = planned(&Record::load(&path), &Listed::new(), false);
    assert_eq!(keys(&pipeline), ["1/volume.claim"]);
}

#[test]
fn mounts_are_read_to_their_end_and_then_left_out() {
    let files = ["logs", "fast", "claim"].map(|volume| json!({"volume": volume, "path": "*"}));
    let sent = sent(&["1"], json!({"containerLogs": false, "files": files}));
    let all = ["1/volume.claim", "1/volume.fast", "1/volume.logs"];
    for is_sent in [true, false] {
        let mut record = Record::default();
        advance(&mut record, &sent, &["1"]);
        assert!(record.advance_volumes("1", Reading::Finishing));
        let listed = advance(&mut record, &sent, &["1"]);
        let (pipeline, problem) = planned(&record, &listed, true);
        assert_eq!((keys(&pipeline), &*problem), (all.to_vec(), ""));
        assert!(pipeline.sources.iter().all(|source| source.ended));

        let drained = if is_sent { &all[..] } else { &all[1..] };
        record.absorb(&status(drained, 0), &Departures::new());
        assert_eq!(record.is_finishing("1"), !is_sent);
        record.advance_volumes("1", Reading::Over);
        assert!(!record.advance_volumes("1", Reading::Finishing));
        assert_eq!(keys(&planned(&record, &listed, true).0), ["1/volume.logs"]);
    }
}

#[tokio::test(start_paused = true)]
async fn mount_with_unsent_lines_waits_until_the_follower_drops_it() {
    let files = json!({"files": [{"volume": "claim", "path": "*"}]});
    let mut state = State::default();
    advance(&mut state.record, &sent(&["1"], files), &["1"]);
    state.statuses.insert("p".into(), status(&[], 0));
    let (state, changed) = (Mutex::new(state), Notify::new());
    let mut finished = pin!(finish_volumes(&state, &changed, "1"));

    let early = timeout(LAST_LINES_WAIT + STOP_WAIT / 2, &mut finished).await;
    assert!(early.is_err());
    lock(&state).statuses.get_mut("p").unwrap().generation += 1;
    timeout(2 * POLL_PERIOD, finished).await.unwrap();
}

#[test]
fn pipeline_waits_until_its_connector_has_the_policies_of_a_deleted_pod() {
    let mut record = Record::default();
    advance(&mut record, &sent(&["1"], json!({})), &["1"]);
    let guard = |pods: Vec<node::PodLabels>| Some(node::GuardedPods { pods });
    for (guarded, must_wait) in [
        (None, false),
        (guard(Vec::new()), true),
        (guard(vec![node::PodLabels::default()]), false),
    ] {
        let mut sent = sent(&[], json!({}));
        sent.pipelines[0].guarded = guarded;
        assert_eq!(record.unguarded(&sent).contains("p"), must_wait);
    }
    assert!(
        record
            .unguarded(&node::LogPipelines::default())
            .contains("p")
    );
}

#[test]
fn pipeline_of_a_namespace_sends_only_through_its_connector() {
    let mut record = Record::default();
    let listed = advance(&mut record, &sent(&["1"], json!({})), &["1"]);
    let (pipeline, problem) = planned(&record, &listed, false);
    assert_eq!(
        (pipeline.output, &*problem),
        (None, "its VPC connector is not connected")
    );
    let (pipeline, _) = planned(&record, &listed, true);
    let network = pipeline.network.unwrap();
    assert_eq!(
        (&*network.namespace_path, &*network.search_domains[0]),
        ("/run/leg", "shop.svc.cluster.local")
    );
    assert_eq!(
        pipeline.output.unwrap().credentials,
        Some(Credentials::BearerToken("token".into()))
    );
    assert!(
        !String::from_utf8(record.encode())
            .unwrap()
            .contains("token")
    );
}

#[test]
fn follower_gets_the_rules_for_dropped_lines() {
    let mut record = Record::default();
    let spec = json!({"drop": {"patterns": ["a"], "belowLevel": "Info"}});
    let listed = advance(&mut record, &sent(&["1"], spec), &["1"]);
    let (pipeline, _) = planned(&record, &listed, true);
    assert!(pipeline.output.is_some());
    let rules = pipeline.drop.unwrap();
    assert_eq!((&*rules.patterns[0], &*rules.below_level), ("a", "Info"));
}

#[test]
fn record_without_drops_goes_on_counting_and_reports_them_once() {
    let old = r#"{"version":1,"pipelines":{"p":{"namespace":"shop","name":"logs","pods":{},
        "accessLogs":[],"flows":["shop"],"counted":[3,0]}},"unreported":{"p":[2,0]}}"#;
    let mut state = State {
        record: serde_json::from_str(old).unwrap(),
        ..State::default()
    };
    for (dropped_records, expected) in [(4, (2, 4)), (9, (0, 5)), (9, (0, 0))] {
        let counts = PipelineStatus {
            dropped_records,
            ..status(&[], 3)
        };
        state.record.absorb(&counts, &Departures::new());
        state.record = serde_json::from_slice(&state.record.encode()).unwrap();
        let unsent = Reporter::default().next(&mut state, &BTreeMap::new(), Instant::now());
        let mut report = node::LogReport::default();
        add_unsent(&mut report, unsent.unwrap());
        let own = report.pipelines.pop().unwrap_or_default();
        assert_eq!((own.sent_lines, own.dropped_lines), expected);
    }
}

#[test]
fn claims_are_reported_at_once_and_figures_rarely() {
    let (mut state, mut reporter, connectors, start) = (
        State::default(),
        Reporter::default(),
        BTreeMap::new(),
        Instant::now(),
    );
    assert_eq!(reporter.next(&mut state, &connectors, start), None);
    advance(&mut state.record, &sent(&["1"], json!({})), &["1"]);
    assert!(
        reporter
            .next(&mut state, &connectors, start)
            .unwrap()
            .pipelines[0]
            .claim
            .is_some()
    );
    let counts = PipelineStatus {
        missed_lines: 1,
        ..status(&[], 7)
    };
    state.record.absorb(&counts, &Departures::new());
    // The agent is killed before it has reported them.
    state.record = serde_json::from_slice(&state.record.encode()).unwrap();
    state.record.absorb(&counts, &Departures::new());
    assert_eq!(reporter.next(&mut state, &connectors, start), None);
    let later = start + Duration::from_secs(60);
    let unsent = reporter.next(&mut state, &connectors, later).unwrap();
    state.record.pipelines.clear();
    let mut report = reporter.next(&mut state, &connectors, later).unwrap();
    add_unsent(&mut report, unsent);
    let rows = report
        .pipelines
        .iter()
        .map(|one| (one.claim.is_some(), one.sent_lines, one.missed_lines));
    assert_eq!(BTreeSet::from_iter(rows), [(false, 7, 1)].into());
}

#[test]
fn sources_of_a_namespaces_pipeline_have_a_limit() {
    let mut record = Record::default();
    let listed = advance(&mut record, &sent(&["1", "2"], json!({})), &["1", "2"]);
    let (whole, _) = planned(&record, &listed, true);
    let mut pods = record
        .pipelines
        .values_mut()
        .flat_map(|it| it.pods.values_mut());
    let last = pods.next_back().unwrap();
    last.labels.insert("large".into(), "x".repeat(3 << 20));
    let (cut, problem) = planned(&record, &listed, true);
    assert_eq!(2 * cut.sources.len(), whole.sources.len());
    assert!(problem.contains("more than 3 MiB"), "{problem}");
}

/// The pipeline `p` follows 100 pods with 50 kB of labels each. `q`, of another namespace, follows one without labels.
fn record_with_large_labels() -> Record {
    let uids = Vec::from_iter((0..100).map(|number| format!("{number:03}")));
    let uids = Vec::from_iter(uids.iter().map(String::as_str));
    let (mut both, mut other) = (sent(&uids, json!({})), sent(&["000"], json!({})));
    other.pipelines[0].uid = "q".into();
    other.pipelines[0].namespace = "bank".into();
    both.pipelines.extend(other.pipelines);
    let mut record = Record::default();
    advance(&mut record, &both, &uids);
    for (uid, pod) in &mut record.pipelines.get_mut("p").unwrap().pods {
        pod.labels.insert(uid.clone(), "x".repeat(50_000));
    }
    record
}

#[test]
fn large_labels_cannot_make_a_report_undeliverable() {
    let mut state = State {
        record: record_with_large_labels(),
        ..State::default()
    };
    let report = Reporter::default().next(&mut state, &BTreeMap::new(), Instant::now());
    let statuses = report.unwrap().pipelines.into_iter();
    let claimed = Vec::from_iter(statuses.map(|status| status.claim.unwrap().pods.len()));
    assert_eq!(claimed, [20, 1]);
}

#[test]
fn deleted_pods_with_unsent_lines_have_a_limit() {
    let mut record = record_with_large_labels();
    record.settle(&Departures::new());
    assert_eq!(record.pipelines["p"].pods.len(), 100);
    advance(&mut record, &sent(&[], json!({})), &[]);
    record.settle(&Departures::new());
    let kept = ["p", "q"].map(|uid| record.pipelines[uid].pods.len());
    assert_eq!(kept, [81, 1]);
}

#[test]
fn tenants_large_pods_leave_capacity_in_a_cluster_pipeline() {
    let pod = |namespace: &str, label_bytes: usize| -> Pod {
        let metadata = json!({"namespace": namespace, "name": "web", "labels": {"a": "x".repeat(label_bytes)}});
        let containers = Vec::from_iter((0..60).map(|name| json!({"name": name.to_string()})));
        serde_json::from_value(json!({"metadata": metadata, "spec": {"containers": containers}}))
            .unwrap()
    };
    let (loud, quiet) = (pod("loud", 50_000), pod("quiet", 1));
    let mut record = Record::default();
    // The first pods are deleted with unsent lines, and still count.
    for uids in [["1", "2", "3", "q"], ["4", "5", "6", "q"]] {
        let mut sent = sent(&uids, json!({}));
        sent.pipelines[0].namespace.clear();
        let assigned = uids.map(|uid| {
            let pod = if uid == "q" { &quiet } else { &loud };
            (
                uid,
                Assigned {
                    pod,
                    logs: "/log".into(),
                    is_of_tenant: true,
                },
            )
        });
        let listed = listed::read(&sent, &BTreeMap::new());
        record.advance(&listed, &[], &assigned.into());
        assert_eq!(
            Vec::from_iter(record.pipelines["p"].pods.keys()),
            ["1", "2", "q"]
        );
        let (_, problem) = planned(&record, &Listed::default(), false);
        assert!(problem.contains("of the tenant loud"), "{problem}");
    }
}
