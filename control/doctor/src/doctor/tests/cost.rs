//! Measures a round over 30,000 pods. Compare its figures between two commits, on one machine.

use std::sync::Mutex;

use fairlead_store::{Expect, Key, Op, RevisionedBytes, Transaction};
use serde_json::Value;

use super::*;

const NODES: usize = 300;
const WORKLOADS: usize = 3000;
const REPLICAS: usize = 10;
const THEN: &str = "2026-01-01T00:00:00Z";

#[tokio::test]
#[ignore = "a measurement: cargo test -p fairlead-doctor cost -- --ignored --nocapture"]
async fn round_over_30_000_pods() {
    let (store, _directory) = store().await;
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    let nodes = (0..NODES).map(|index| put("v1/Node", "", &format!("n{index}"), ready.clone()));
    commit(&store, nodes.collect()).await;
    for first in (0..WORKLOADS).step_by(20) {
        commit(
            &store,
            (first..first + 20)
                .flat_map(|it| workload(it, false))
                .collect(),
        )
        .await;
    }
    let begun = Arc::new(Mutex::new(cpu_time()));
    let clock = Arc::clone(&begun);
    let nodes = move || {
        *clock.lock().unwrap() = cpu_time();
        NodeFacts::default()
    };
    let (doctor, informer) = (
        Doctor::default(),
        Informer::new(store.clone(), Registry::new(&fairlead_rules::RULES)),
    );
    let mut reports = doctor.report.subscribe();
    tokio::spawn(doctor.run(
        informer.clone(),
        Arc::new(nodes),
        Box::pin(std::future::pending()),
    ));
    tokio::spawn(async move { informer.run().await });
    reports.changed().await.unwrap();
    println!("first round: {:?}", cpu_time() - *begun.lock().unwrap());
    for broken in [0, 30, 300] {
        for index in 0..broken {
            commit(&store, workload(index, true)).await;
        }
        let mut times = Vec::new();
        for _ in 0..15 {
            time::pause();
            time::advance(pause(usize::MAX)).await;
            time::resume();
            reports.changed().await.unwrap();
            times.push(cpu_time() - *begun.lock().unwrap());
        }
        times.sort();
        println!(
            "{broken} workloads crash: least {:?}, median {:?}",
            times[0], times[7]
        );
        let response = doctor.respond(None).unwrap();
        assert_eq!(
            response.iter().any(|it| it.check == "CrashLoop"),
            broken > 0
        );
    }
}

/// Of this thread, which runs the rounds. Other work on the machine does not count.
fn cpu_time() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(text.split(' ').next().unwrap().parse().unwrap())
}

/// A Deployment with its ReplicaSet, pods, events, Service, slice, ConfigMap and Secret.
fn workload(index: usize, crashes: bool) -> Vec<Op> {
    let (namespace, name) = (format!("team-{}", index % 100), format!("web-{index}"));
    let put = |kind: &str, name: &str, object: Value| put(kind, &namespace, name, object);
    let owned = |kind: &str| json!({"ownerReferences": [{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": format!("{kind}{name}"), "controller": true}]});
    let labels = json!({"app": name});
    let sources = json!([{"configMapRef": {"name": name}}, {"secretRef": {"name": name}}]);
    let mut spec = json!({"containers": [{"name": "web", "image": "web:1", "envFrom": sources}]});
    let set = json!({"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}});
    let endpoints = Vec::from_iter((0..REPLICAS).map(|replica| {
        let pod = json!({"kind": "Pod", "name": format!("{name}-{replica}")});
        json!({"addresses": ["10.244.0.1"], "targetRef": pod})
    }));
    let slice = json!({"metadata": {"labels": {"kubernetes.io/service-name": name}}, "addressType": "IPv4", "endpoints": endpoints});
    let mut all = vec![
        put(
            "apps/v1/Deployment",
            &name,
            json!({"spec": set, "status": {"conditions": [{"type": "Available", "status": "True"}]}}),
        ),
        put(
            "apps/v1/ReplicaSet",
            &name,
            json!({"metadata": owned("Deployment"), "spec": set, "status": {"replicas": REPLICAS}}),
        ),
        put(
            "v1/Service",
            &name,
            json!({"spec": {"selector": labels, "ports": [{"port": 80}]}}),
        ),
        put("discovery.k8s.io/v1/EndpointSlice", &name, slice),
        put("v1/ConfigMap", &name, json!({"data": {"a": "b"}})),
        put("v1/Secret", &name, json!({"data": {"a": "Yg=="}})),
    ];
    let mut container = json!({"name": "web", "image": "", "imageID": "", "ready": !crashes, "restartCount": 0, "state": {"running": {"startedAt": THEN}}});
    if crashes {
        container["restartCount"] = 9.into();
        container["state"] = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        container["lastState"] = json!({"terminated": {"exitCode": 1, "reason": "Error", "startedAt": THEN, "finishedAt": THEN}});
    }
    let ready = json!({"type": "Ready", "status": if crashes { "False" } else { "True" }, "lastTransitionTime": THEN});
    let status =
        json!({"phase": "Running", "conditions": [ready], "containerStatuses": [container]});
    for replica in 0..REPLICAS {
        let (pod, mut metadata) = (format!("{name}-{replica}"), owned("ReplicaSet"));
        metadata["labels"] = labels.clone();
        spec["nodeName"] = format!("n{}", (index + replica) % NODES).into();
        all.push(put(
            "v1/Pod",
            &pod,
            json!({"metadata": metadata, "spec": spec, "status": status}),
        ));
        let event = json!({"involvedObject": {"uid": format!("Pod{pod}")}, "reason": "Started", "lastTimestamp": THEN});
        all.push(put("v1/Event", &format!("{pod}.1"), event));
    }
    all
}

/// `kind` is an `apiVersion`, a slash and a kind.
fn put(kind: &str, namespace: &str, name: &str, mut object: Value) -> Op {
    const HOLE: &str = "@revision@";
    let (version, kind) = kind.rsplit_once('/').unwrap();
    let group = version.split_once('/').map_or("", |(group, _)| group);
    let namespace = Some(namespace).filter(|it| !it.is_empty());
    (object["apiVersion"], object["kind"]) = (version.into(), kind.into());
    let uid = format!("{kind}{name}");
    for (key, value) in [
        ("name", name),
        ("uid", &uid),
        ("creationTimestamp", THEN),
        ("resourceVersion", HOLE),
    ] {
        object["metadata"][key] = value.into();
    }
    if let Some(namespace) = namespace {
        object["metadata"]["namespace"] = namespace.into();
    }
    let json = object.to_string();
    let (head, tail) = json.split_once(HOLE).unwrap();
    Op::Put {
        key: Key::object(group, &format!("{}s", kind.to_lowercase()), namespace, name),
        expect: Expect::Any,
        value: RevisionedBytes {
            head: head.to_owned().into(),
            tail: tail.to_owned().into(),
        },
        index: Arc::default(),
    }
}

async fn commit(store: &Store, ops: Vec<Op>) {
    let checks = Vec::new();
    store.commit(Transaction { checks, ops }).await.unwrap();
}
