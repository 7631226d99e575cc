//! The causes of workloads' faults. The catalogue in `tests/cluster` proves the remedies on a real cluster.

mod doubts;
mod peers;
mod programs;
mod quiet;
mod slips;
mod webhooks;

use bytes::Bytes;
use fairlead_api::resource::{Definition, Schema};
use fairlead_objects::{ObjectName, Serialized};
use fairlead_store::Key;
use fairlead_views::doctor::Finding;

use super::*;
use crate::complaints::Complaint;

/// The findings that need a person after the same symptoms have lasted this long.
fn alarms(seconds: i64, change: impl FnOnce(&mut Facts)) -> Vec<Finding> {
    let (mut facts, mut ledger) = (healthy(), Ledger::default());
    change(&mut facts);
    ledger.advance(examine(&facts), now());
    let later = now() + SignedDuration::from_secs(seconds);
    let mut findings = ledger.advance(examine(&facts), later).findings();
    findings.retain(Finding::needs_person);
    findings
}

/// Asserts one finding after 30 s that has all `parts`, or none if there are no parts.
#[track_caller]
fn soon(change: impl FnOnce(&mut Facts), parts: &[&str]) {
    let texts = Vec::from_iter(alarms(30, change).iter().map(|it| {
        let (evidence, affects) = (it.evidence.join(" "), it.affects.iter());
        let affects = String::from_iter(affects.map(|it| format!(" <{}>", it.subject)));
        format!(
            "{} {}: {} {evidence} {}{affects}",
            it.check, it.subject, it.message, it.remedy
        )
    }));
    assert_eq!(texts.len(), usize::from(!parts.is_empty()), "{texts:#?}");
    for part in parts {
        assert!(texts[0].contains(part), "{part:?} is not in {}", texts[0]);
    }
}

fn store(facts: &mut Facts, key: &Key, object: Value) {
    let json = Serialized(Bytes::from(object.to_string()));
    facts.objects.others.set(key, Some(Arc::new(json)));
}

/// An event about the container `c` of the object with this name and uid.
fn event(facts: &mut Facts, (name, uid): (&str, &str), reason: &str, message: &str) {
    let about = json!({"uid": uid, "fieldPath": "spec.containers{c}"});
    let event = json!({"involvedObject": about, "type": "Warning", "reason": reason, "message": message, "lastTimestamp": ago(2)});
    store(
        facts,
        &Key::object("", "events", Some("shop"), &format!("{name}.{reason}")),
        event,
    );
}

fn owned_by(kind: &str, name: &str, uid: &str) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": uid, "controller": true});
    json!({"metadata": {"ownerReferences": [owner]}})
}

/// The pod `web-1` of a DaemonSet, with the container `c`.
fn put_pod(facts: &mut Facts, container: Value, status: Value, more: Value) {
    let container: Value = patched(json!({"name": "c", "image": "shop/web:2"}), &[container]);
    let spec = json!({"spec": {"containers": [container]}});
    let patches = [
        owned_by("DaemonSet", "web", "owner"),
        spec,
        unready(45, status),
        more,
    ];
    put(&mut facts.objects.pods, pod("web-1", &patches));
}

fn waits(reason: &str, message: &str) -> Value {
    json!({"state": {"waiting": {"reason": reason, "message": message}}})
}

fn ended(restarts: i32, reason: &str, code: i32, message: &str) -> Value {
    let end = json!({"reason": reason, "exitCode": code, "message": message, "startedAt": ago(9), "finishedAt": ago(1)});
    let status = json!({"restartCount": restarts, "lastState": {"terminated": end}});
    patched(waits("CrashLoopBackOff", ""), &[status])
}

#[test]
fn container_that_cannot_run_has_its_cause_and_remedy() {
    let pull = |response: &str| {
        waits(
            "ImagePullBackOff",
            &format!("Failed to pull image \"shop/web:2\": {response}"),
        )
    };
    let memory = |limit: &str| json!({"resources": {"limits": {"memory": limit}}});
    let variable = json!({"env": [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "pw"}}}]});
    let none = || json!({});
    #[rustfmt::skip]
    let cases = [
        (none(), pull("GET x: 404 Not Found"), &["PodStuck DaemonSet shop/web", "has no image shop/web:2", r#""image":"IMAGE""#][..]),
        (none(), pull("GET x: 401 Unauthorized"), &["has no pull secret", "create secret docker-registry"]),
        (none(), pull("no match for platform linux/amd64"), &["architecture"]),
        (none(), pull("GET x: 429 Too Many Requests"), &[]),
        (none(), pull("connection refused"), &[]),
        (none(), waits("ContainerCreating", ""), &[]),
        (none(), waits("CreateContainerConfigError", "container has runAsNonRoot"), &[r#""runAsUser":65532"#]),
        (none(), waits("CreateContainerConfigError", r#"key pw of secret "db" is not UTF-8 text"#), &["without base64", r#"db -n shop -p '{"stringData":{"pw":"VALUE"}}"#]),
        (none(), waits("CreateContainerConfigError", r#"key pw of configmap "db" is not UTF-8 text"#), &["Read the events"]),
        (variable, waits("CreateContainerConfigError", ""), &["Secret db does not exist", "generic db -n shop --from-literal=pw=VALUE"]),
        (none(), ended(1, "StartError", 128, "exec: \"x\": executable file not found"), &["CrashLoop", "not found in the image"]),
        (none(), ended(1, "StartError", 128, "exec /x: exec format error"), &["another architecture"]),
        (none(), ended(1, "StartError", 128, "exec /x: argument list too long"), &["too long for the kernel", r#""enableServiceLinks":false"#]),
        (memory("100Mi"), ended(2, "OOMKilled", 137, ""), &["CrashLoop", "limit of 100Mi", r#""memory":"200Mi""#]),
        (memory("128m"), ended(2, "OOMKilled", 137, ""), &["thousandths", r#""memory":"128Mi""#]),
        (memory("128m"), ended(1, "StartError", 128, "no cgroup"), &["cannot start at its limit of 128m", r#""memory":"128Mi""#]),
        (memory("512"), ended(1, "StartError", 128, "no cgroup"), &["bytes without a unit", r#""memory":"512Mi""#]),
        (none(), ended(2, "Error", 127, ""), &["a command or a library was not found"]),
        (none(), ended(2, "Error", 1, ""), &[]),
    ];
    for (container, status, parts) in cases {
        soon(|facts| put_pod(facts, container, status, none()), parts);
    }
}

#[test]
fn rare_kill_for_memory_is_reported_until_the_next_is_overdue() {
    for (ran_s, ago_s, parts) in [
        (700, 60, &["OutOfMemory"][..]),
        (700, 4000, &[]),
        (9000, 4000, &["OutOfMemory"]),
    ] {
        let end = json!({"reason": "OOMKilled", "exitCode": 137, "startedAt": ago(ago_s + ran_s), "finishedAt": ago(ago_s)});
        let status = json!({"ready": true, "restartCount": 1, "state": {"running": {"startedAt": ago(ago_s)}}, "lastState": {"terminated": end}});
        let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        soon(|facts| put_pod(facts, json!({}), status, ready), parts);
    }
}

#[test]
fn failing_probe_is_told_from_a_slow_start() {
    let refused = "dial tcp 10.0.0.1:80: Connection refused";
    let deaf = |listening: &[u16], loopback: &[u16]| json!({"unheard": [80], "listening": listening, "loopback": loopback, "forS": 30});
    #[rustfmt::skip]
    let cases = [
        ("HTTP probe failed with statuscode: 404", json!({}), &["readiness probe", "path is wrong", "asks for /up"][..]),
        ("HTTP probe failed with statuscode: 503", json!({}), &[]),
        (refused, json!({}), &[]),
        (refused, deaf(&[9090], &[]), &[]),
        (refused, deaf(&[8080], &[]), &["listens at 8080", r#""readinessProbe":{"httpGet":{"port":8080}}"#]),
        (refused, deaf(&[], &[80]), &["only on the loopback"]),
    ];
    for (text, deaf, parts) in cases {
        let ports = json!([{"containerPort": 80}, {"containerPort": 9090}]);
        let container =
            json!({"ports": ports, "readinessProbe": {"httpGet": {"path": "/up", "port": 80}}});
        let change = |facts: &mut Facts| {
            put_pod(
                facts,
                container,
                json!({"state": {"running": {}}}),
                json!({}),
            );
            event(
                facts,
                ("web-1", "web-1"),
                "Unhealthy",
                &format!("Readiness probe failed: {text}"),
            );
            facts
                .deaf_pods
                .insert(ObjectName::new("shop", "web-1"), patched(deaf, &[]));
        };
        soon(change, parts);
    }
}

#[test]
fn killing_probe_is_named_without_its_commands_output() {
    let change = |facts: &mut Facts| {
        let container = json!({"livenessProbe": {"exec": {"command": ["check"]}}});
        put_pod(facts, container, ended(3, "Completed", 0, ""), json!({}));
        event(
            facts,
            ("web-1", "web-1"),
            "Killing",
            "Container c failed liveness probe",
        );
        event(
            facts,
            ("web-1", "web-1"),
            "Unhealthy",
            "Liveness probe failed: exit code 3: hunter2",
        );
    };
    soon(change, &["CrashLoop", "liveness probe", "status 3"]);
    assert!(!json!(alarms(0, change)).to_string().contains("hunter2"));
}

#[test]
fn pod_without_a_node_has_its_reason() {
    let large = json!({"resources": {"requests": {"cpu": "64"}}});
    let claim = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]});
    #[rustfmt::skip]
    let cases = [
        (large, json!({}), "3 Insufficient cpu", &["64 of cpu, which is more than any node has"][..]),
        (json!({}), json!({"nodeSelector": {"disk": "ssd"}}), "affinity/selector", &["label disk=ssd", r#"{"disk":null}"#]),
        (json!({}), json!({}), "3 node(s) had untolerated taint {its: text}", &[r#""key":"KEY""#]),
        (json!({}), json!({}), "3 node(s) didn't have free ports", &["hostPort"]),
        (json!({}), json!({}), "3 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod", &["a claim of its own"]),
        (json!({}), claim, "not found", &["claim data does not exist"]),
        (json!({}), json!({}), "3 Too many pods", &[]),
    ];
    for (container, mut spec, message, parts) in cases {
        spec["nodeName"] = Value::Null;
        let verdict = json!({"type": "PodScheduled", "status": "False", "message": message});
        let more = json!({"metadata": {"creationTimestamp": ago(45)}, "spec": spec, "status": {"phase": "Pending", "conditions": [verdict]}});
        soon(|facts| put_pod(facts, container, json!({}), more), parts);
    }
}

#[test]
fn lack_of_devices_is_named_before_the_other_nodes_faults() {
    let scarce = "2 cannot allocate all claims";
    let updating = "2 cannot allocate all claims while a pool of devices is incomplete";
    let elsewhere = "2 resourceclaim not available on the node";
    for (verdict, has_slice, expected) in [
        (scarce, false, "no driver has published any"),
        (scarce, true, "the free devices that it claims"),
        (updating, true, "ResourceSlices are incomplete"),
        (elsewhere, true, "shares a ResourceClaim"),
    ] {
        let message = format!("1 Insufficient cpu, {verdict}");
        let verdict = json!({"type": "PodScheduled", "status": "False", "message": message});
        let more = json!({"spec": {"nodeName": null}, "status": {"phase": "Pending", "conditions": [verdict]}});
        let found = alarms(150, |facts| {
            put_pod(facts, json!({}), json!({}), more);
            if has_slice {
                let slice = json!({"metadata": {"name": "s"}});
                put(&mut facts.objects.resource_slices, patched(slice, &[]));
            }
        });
        assert!(found[0].message.contains(expected), "{}", found[0].message);
    }
}

#[test]
fn one_cause_is_one_finding() {
    let class = |facts: &mut Facts| {
        let claim = json!({"metadata": {"namespace": "shop", "name": "data"}, "spec": {"storageClassName": "gp2"}});
        put(
            &mut facts.objects.persistent_volume_claims,
            patched(claim, &[]),
        );
        let spec = json!({"nodeName": null, "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]});
        let verdict = json!({"type": "PodScheduled", "status": "False", "message": "unbound immediate PersistentVolumeClaims"});
        put_pod(
            facts,
            json!({}),
            json!({}),
            json!({"spec": spec, "status": {"conditions": [verdict]}}),
        );
    };
    soon(
        class,
        &[
            "ClaimPending",
            "StorageClass gp2 does not exist",
            "<DaemonSet shop/web>",
        ],
    );
    let shared = |facts: &mut Facts| {
        for name in ["api", "web"] {
            let spec =
                json!({"spec": {"volumes": [{"name": "v", "configMap": {"name": "setings"}}]}});
            let patches = [
                owned_by("DaemonSet", name, name),
                spec,
                unready(45, waits("ContainerCreating", "")),
            ];
            put(&mut facts.objects.pods, pod(name, &patches));
        }
        store(
            facts,
            &Key::object("", "configmaps", Some("shop"), "settings"),
            json!({}),
        );
    };
    soon(
        shared,
        &[
            "DaemonSet shop/api:",
            "settings exists",
            "<DaemonSet shop/web>",
        ],
    );
    let dead = |facts: &mut Facts| {
        let ready = json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": ago(900)});
        put_node(facts, "n1", json!({"status": {"conditions": [ready]}}));
        let nodes = Vec::from_iter(facts.objects.nodes.iter().map(|it| (**it).clone()));
        facts.objects = fairlead_objects::Cache::with(nodes, [pod("web-1", &[no_image(900)])]);
        put(
            &mut facts.objects.stateful_sets,
            workload(&[json!({"status": {"replicas": 1}})]),
        );
    };
    soon(
        dead,
        &["NodeNotReady", "<StatefulSet shop/web>", "<Pod shop/web-1>"],
    );
}

#[test]
fn rollout_that_brought_the_fault_is_named_and_undone() {
    let findings = alarms(0, |facts| {
        for (revision, ready) in [(1, 1), (2, 0)] {
            let metadata = json!({
                "name": format!("web-r{revision}"), "uid": format!("r{revision}"),
                "annotations": {"deployment.kubernetes.io/revision": revision.to_string()},
            });
            let containers = json!([{"name": "c", "image": format!("shop/web:{revision}")}]);
            let set = json!({"metadata": metadata, "spec": {"template": {"spec": {"containers": containers}}}, "status": {"replicas": 1, "readyReplicas": ready}});
            put(
                &mut facts.objects.replica_sets,
                workload(&[set, owned_by("Deployment", "web", "top")]),
            );
        }
        put_pod(
            facts,
            json!({}),
            waits("ErrImagePull", "404 Not Found"),
            owned_by("ReplicaSet", "web-r2", "r2"),
        );
    });
    assert_eq!(
        findings[0].changes[0].what,
        "revision 2 changed the image of c to shop/web:2"
    );
    let first = findings[0].remedy.split('`').nth(1);
    assert_eq!(
        first,
        Some("kubectl rollout undo deployment web -n shop --to-revision=1")
    );
}

#[test]
fn refused_pods_have_the_refusers_name() {
    #[rustfmt::skip]
    let cases = [
        ("error looking up service account shop/robot", &["RolloutStuck", "create serviceaccount robot -n shop"][..]),
        ("exceeded quota: team, requested: pods=1, used: pods=4, limited: pods=4", &["4 of 4 pods", r#"{"pods":"6"}"#]),
        ("failed quota: team: must specify requests.memory for: c", &[r#"{"memory":"MEMORY"}"#]),
        ("maximum cpu usage per Container is 500m, but limit is 2", &[r#"{"limits":{"cpu":"500m"}}"#]),
        ("violates PodSecurity \"restricted:latest\": runAsNonRoot != true (a), seccompProfile (b)", &["RuntimeDefault"]),
        ("violates PodSecurity \"baseline:latest\": privileged (c)", &["Remove that"]),
        ("failed calling webhook \"a.example\": refused", &["WebhookFailing", "does not exist", "<StatefulSet shop/web>"]),
        ("the store is busy", &[]),
    ];
    for (message, parts) in cases {
        let change = |facts: &mut Facts| {
            let container = json!({"name": "c", "resources": {"limits": {"cpu": "2"}}});
            let template =
                json!({"spec": {"serviceAccountName": "robot", "containers": [container]}});
            let set = json!({"spec": {"template": template}, "status": {"replicas": 0}});
            facts.objects.pods = Table::default();
            put(&mut facts.objects.stateful_sets, workload(&[set]));
            let quota = json!({"metadata": {"namespace": "shop", "name": "team"}, "spec": {"hard": {"pods": "4"}}, "status": {"used": {"pods": "4"}}});
            put(&mut facts.objects.resource_quotas, patched(quota, &[]));
            if message.contains("webhook") {
                let webhook = json!({"name": "a.example", "clientConfig": {"service": {"namespace": "x", "name": "y"}}});
                let key = Key::object(
                    "admissionregistration.k8s.io",
                    "validatingwebhookconfigurations",
                    None,
                    "a",
                );
                store(facts, &key, json!({"webhooks": [webhook]}));
            }
            event(facts, ("web", "owner"), "FailedCreate", message);
        };
        soon(change, parts);
    }
}

#[test]
fn tenants_event_accuses_no_webhook() {
    for is_tenant in [false, true] {
        let findings = alarms(900, |facts| {
            let labels = json!({fairlead_api::tenancy::TENANT: is_tenant.then_some("true")});
            let namespace = json!({"metadata": {"name": "shop"}});
            put(
                &mut facts.objects.namespaces,
                patched(namespace, &[json!({"metadata": {"labels": labels}})]),
            );
            facts.objects.pods = Table::default();
            put(
                &mut facts.objects.stateful_sets,
                workload(&[json!({"status": {"replicas": 0}})]),
            );
            let key = Key::object(
                "admissionregistration.k8s.io",
                "validatingwebhookconfigurations",
                None,
                "a",
            );
            store(facts, &key, json!({"webhooks": [{"name": "a.example"}]}));
            event(
                facts,
                ("web", "owner"),
                "FailedCreate",
                "failed calling webhook \"a.example\": refused",
            );
        });
        let accuses = findings.iter().any(|it| it.check == "WebhookFailing");
        assert_eq!(accuses, !is_tenant, "{findings:?}");
    }
}

#[test]
fn cron_job_is_judged_by_its_last_run() {
    let run = |age_s: i64, kind: &str| {
        let end = json!({"type": kind, "status": "True", "reason": "BackoffLimitExceeded", "lastTransitionTime": ago(age_s)});
        let metadata = json!({"name": format!("run-{age_s}"), "uid": age_s.to_string(), "creationTimestamp": ago(age_s)});
        json!({"metadata": metadata, "status": {"active": 1, "conditions": [end]}})
    };
    #[rustfmt::skip]
    let cases = [
        (vec![run(90, "Failed"), run(900, "Complete")], false, &["JobFailing CronJob shop/web", "run-90"][..]),
        (vec![run(90, "Complete"), run(900, "Failed")], false, &[]),
        (vec![run(90, "Failed")], true, &[]),
        (vec![run(170, "Running")], false, &[]),
        (vec![run(250, "Running")], false, &["has not ended", "delete job run-250"]),
        (vec![patched(run(400, "Running"), &[json!({"spec": {"activeDeadlineSeconds": 900, "template": {}}})])], false, &[]),
        (vec![run(4000, "Running")], false, &["has not ended", "delete job run-4000"]),
    ];
    for (runs, suspend, parts) in cases {
        let change = |facts: &mut Facts| {
            let spec = json!({"schedule": "* * * * *", "concurrencyPolicy": "Forbid", "suspend": suspend, "jobTemplate": {}});
            put(
                &mut facts.objects.cron_jobs,
                workload(&[json!({"spec": spec})]),
            );
            for run in runs {
                put(
                    &mut facts.objects.jobs,
                    workload(&[run, owned_by("CronJob", "web", "owner")]),
                );
            }
        };
        soon(change, parts);
    }
}

#[test]
fn budget_blocks_only_if_all_its_pods_are_ready() {
    for (healthy, desired, parts) in [(2, 2, &["DrainBlocked"][..]), (1, 2, &[]), (1, 1, &[])] {
        let status = json!({"expectedPods": 2, "currentHealthy": healthy, "desiredHealthy": desired, "disruptionsAllowed": 0});
        let budget = workload(&[json!({"status": status})]);
        soon(
            |facts| put(&mut facts.objects.pod_disruption_budgets, budget),
            parts,
        );
    }
}

#[test]
fn node_speaks_only_of_its_own_pods() {
    for (node, count) in [("n1", 1), ("n2", 0)] {
        let throttled =
            json!([{"namespace": "shop", "pod": "web-1", "container": "c", "percent": 90}]);
        let reading = Arc::new(reading(json!({"strains": {"throttled": throttled}})));
        let findings = alarms(120, |facts| {
            drop(facts.nodes.readings.insert(node.to_owned(), reading))
        });
        assert_eq!(findings.len(), count, "{findings:?}");
    }
}

#[test]
fn object_of_any_kind_is_heard() {
    let unready = |reason: &str| json!({"status": {"conditions": [{"type": "Ready", "status": "False", "reason": reason, "message": "why"}]}});
    let runs = |results: [&str; 2]| json!({"status": {"runs": results.map(|it| json!({"number": 7, "result": it}))}});
    let held = |finalizer: &str| json!({"metadata": {"deletionTimestamp": ago(40), "finalizers": [finalizer]}});
    #[rustfmt::skip]
    let cases = [
        ("example.com", unready("InstallFailed"), &["ObjectFailing Thing shop/a", "InstallFailed: why", "describe things.example.com a"][..]),
        ("example.com", unready("Provisioning"), &[]),
        ("example.com", patched(unready("InstallFailed"), &[json!({"spec": {"suspend": true}})]), &[]),
        ("example.com", json!({"status": "broken", "spec": 7}), &[]),
        ("net.fairlead.io", runs(["Skipped", "RolledBack"]), &["Its last run, 7, has not succeeded"]),
        ("net.fairlead.io", runs(["Succeeded", "Failed"]), &[]),
        ("", held("example.com/hold"), &["DeletionStuck", r#"--type=merge -p '{"metadata":{"finalizers":[]}}'"#]),
        ("", held("foregroundDeletion"), &[]),
        ("example.com", held("example.com/hold"), &[]),
    ];
    for (group, object, parts) in cases {
        let Schema::Builtin(schema) = fairlead_rules::kinds::POD.schema else {
            panic!("a pod is built in")
        };
        let kind = Definition::bare(group, "v1", "Thing", "things", Schema::Builtin(schema));
        let object: Value = patched(
            json!({"metadata": {"namespace": "shop", "name": "a"}}),
            &[object],
        );
        let complaint = Complaint::read(&kind, object.to_string().as_bytes());
        soon(
            |facts| facts.complaints.extend(complaint.map(Arc::new)),
            parts,
        );
    }
}
