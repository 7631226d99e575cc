//! Each case changes a healthy cluster in one way, and names the findings that follow at once or after an hour.

mod tenants;
mod workloads;

use std::sync::Arc;

use control_fixtures::{ago, now, patched, pod, workload};
use fairlead_api::doctor::Check;
use fairlead_objects::{Object, Table};
use fairlead_store::{Description, Reply};
use fairlead_views::{
    doctor::Subject,
    vitals::{Certificate, Reading},
};
use jiff::SignedDuration;
use serde_json::{Value, json};

use super::examine;
use crate::{
    facts::{Facts, MemberFacts, Sender},
    ledger::Ledger,
};

const DAY_S: i64 = 24 * 3600;

fn put<K: Object>(table: &mut Table<K>, object: K) {
    table.set(object.object_name(), Some(Arc::new(object)));
}

fn reading(patch: Value) -> Reading {
    let healthy = json!({
        "disk": {"path": "/d", "capacityBytes": 100_u64 << 30, "availableBytes": 50_u64 << 30},
        "backups": {"intervalS": 3600}, "mtu": 1500,
    });
    Reading {
        vitals: patched(healthy, &[patch]),
        clock_ahead_ms: Some(0),
    }
}

fn description() -> Description {
    Description {
        version: "0.3.0".to_owned(),
        is_leader: false,
        is_cut_off: false,
        is_stopping: false,
        applied: 5000,
        size_bytes: 0,
    }
}

fn put_node(facts: &mut Facts, name: &str, patch: Value) {
    let status = json!({
        "conditions": [{"type": "Ready", "status": "True"}], "nodeInfo": {"kubeletVersion": "v1.37.0+fairlead-0.3.0"},
    });
    let node = json!({"metadata": {"name": name, "creationTimestamp": ago(1)}, "status": status});
    put(&mut facts.objects.nodes, patched(node, &[patch]));
}

fn put_service(facts: &mut Facts, patch: Value) {
    let service = json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": {"selector": {"app": "web"}}});
    put(&mut facts.objects.services, patched(service, &[patch]));
}

fn put_endpoints(facts: &mut Facts, endpoints: Value) {
    let metadata = json!({"namespace": "shop", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}});
    let slice = json!({"metadata": metadata, "addressType": "IPv4", "endpoints": endpoints});
    put(&mut facts.objects.endpoint_slices, patched(slice, &[]));
}

fn healthy() -> Facts {
    let mut facts = Facts {
        now: now(),
        store_bytes: 1 << 20,
        quota_bytes: 100 << 20,
        ..Facts::default()
    };
    facts
        .members
        .extend(["a", "b", "c"].map(|name| MemberFacts {
            name: name.to_owned(),
            is_voter: true,
            reply: Reply::Described(description()),
            reading: Some(reading(json!({}))),
        }));
    for name in ["n1", "n2", "n3"] {
        put_node(&mut facts, name, json!({}));
        facts
            .nodes
            .readings
            .insert(name.to_owned(), Arc::new(reading(json!({}))));
    }
    put(&mut facts.objects.pods, pod("web-1", &[]));
    put_service(&mut facts, json!({}));
    put_endpoints(&mut facts, json!([{"addresses": ["10.0.0.1"]}]));
    facts
}

/// Asserts the findings after `minutes` of the same symptoms. Each expected line is a prefix.
#[track_caller]
fn after(minutes: i64, change: impl FnOnce(&mut Facts), expected: &[&str]) {
    let (mut facts, mut ledger) = (healthy(), Ledger::default());
    change(&mut facts);
    ledger.advance(examine(&facts), now());
    let report = ledger.advance(examine(&facts), now() + SignedDuration::from_mins(minutes));
    let findings = report.findings().into_iter();
    let lines = findings.map(|it| {
        format!(
            "{} {} {}: {}",
            it.severity, it.check, it.subject, it.message
        )
    });
    let lines: Vec<_> = lines.collect();
    let mut pairs = lines.iter().zip(expected);
    assert!(
        lines.len() == expected.len() && pairs.all(|(line, start)| line.starts_with(start)),
        "{lines:#?}"
    );
}

#[track_caller]
fn lasting(change: impl FnOnce(&mut Facts), expected: &[&str]) {
    after(60, change, expected);
}

#[track_caller]
fn on_node(patch: Value, expected: &[&str]) {
    let change = |facts: &mut Facts| {
        facts
            .nodes
            .readings
            .insert("n1".to_owned(), Arc::new(reading(patch)));
    };
    lasting(change, expected);
}

fn unready(seconds: i64, container: Value) -> Value {
    let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": ago(seconds)});
    let base = json!({"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0});
    let container: Value = patched(base, &[container]);
    json!({"status": {"conditions": [ready], "containerStatuses": [container]}})
}

fn no_image(seconds: i64) -> Value {
    let waiting = json!({"reason": "ImagePullBackOff", "message": "not found"});
    unready(seconds, json!({"state": {"waiting": waiting}}))
}

#[test]
fn healthy_cluster_has_no_symptom_even_before_any_reading() {
    let mut facts = healthy();
    assert!(examine(&facts).is_empty());
    facts.nodes.readings.clear();
    facts.members[0].reading = None;
    assert!(examine(&facts).is_empty());
}

#[test]
fn passing_states_are_no_findings() {
    let change = |facts: &mut Facts| {
        put_node(facts, "joined", json!({"status": null}));
        facts.members[2].reply = Reply::Silent;
        put_endpoints(facts, json!([]));
        let starting = unready(45, json!({"state": {"running": {}}}));
        put(&mut facts.objects.pods, pod("web-1", &[starting]));
        let rolling = json!({"spec": {"replicas": 3}, "status": {"replicas": 1}});
        put(&mut facts.objects.stateful_sets, workload(&[rolling]));
    };
    after(0, change, &[]);
}

#[test]
fn peer_without_any_session_is_critical() {
    for (established, severity) in [(0, "critical"), (2, "warning")] {
        let ready = json!({
            "type": "Ready", "status": "False", "reason": "SessionDown", "message": "node n1: refused",
            "lastTransitionTime": ago(5),
        });
        let status = json!({"nodes": 3, "established": established, "conditions": [ready]});
        let peer = json!({"metadata": {"name": "tor"}, "status": status});
        let change =
            |facts: &mut Facts| put(&mut facts.objects.bgp_peers, patched(peer.clone(), &[]));
        after(0, change, &[]);
        lasting(
            change,
            &[&format!(
                "{severity} BgpFailing BGPPeer tor: {established} of 3 nodes have a session: node n1: refused"
            )],
        );
    }
}

#[test]
fn members_are_checked() {
    lasting(
        |facts| facts.members[2].reply = Reply::Silent,
        &[
            "critical MemberDown Member c: It does not answer the leader. 2 of 3 voters serve. One more",
        ],
    );
    let behind = Reply::Described(Description {
        applied: 1,
        ..description()
    });
    lasting(
        |facts| facts.members[1].reply = behind,
        &["warning MemberBehind Member b: This voter is 4999"],
    );
    lasting(|facts| facts.members.truncate(2), &["info EvenMembers"]);
    lasting(
        |facts| facts.store_bytes = 96 << 20,
        &["critical StoreFilling"],
    );
    for (backups, expected) in [
        (
            json!({"error": "no space"}),
            "It has no backup yet. The last attempt failed: no space",
        ),
        (
            json!({"writtenS": ago(3 * DAY_S).as_second()}),
            "Its newest backup is 3d old.",
        ),
    ] {
        lasting(
            |facts| facts.members[0].reading = Some(reading(json!({"backups": backups}))),
            &[&format!("warning BackupFailing Member a: {expected}")],
        );
    }
    let off = |member: &mut MemberFacts| member.reading = Some(reading(json!({"backups": null})));
    lasting(|facts| off(&mut facts.members[0]), &[]);
    lasting(
        |facts| facts.members.iter_mut().for_each(off),
        &["info BackupsOff"],
    );
}

#[test]
fn only_an_unsupported_skew_of_versions_needs_a_person() {
    for (version, severity) in [
        ("v0.2.0-fairlead", "info"),
        ("v1.37.0+fairlead-0.3.1", "info"),
        ("v0.1.0-fairlead", "warning"),
        ("v1.38.0+fairlead-0.4.0", "warning"),
    ] {
        let patch = json!({"status": {"nodeInfo": {"kubeletVersion": version}}});
        lasting(
            |facts| put_node(facts, "n1", patch),
            &[&format!(
                "{severity} VersionsDiffer Cluster: Members run 0.3.0 (a, b, c). Agents run"
            )],
        );
    }
}

#[test]
fn disks_and_certificates_are_checked() {
    on_node(
        json!({"disk": {"availableBytes": 10_u64 << 30}}),
        &["warning DiskFilling Node n1"],
    );
    on_node(
        json!({"disk": {"availableBytes": 0}}),
        &["critical DiskFilling"],
    );
    on_node(json!({"disk": {"capacityBytes": 1_u64 << 42}}), &[]);
    on_node(
        json!({"disk": {"inodes": 100, "inodesFree": 5}}),
        &["warning DiskFilling"],
    );
    let certificate = |name: &str, days: i64, left: i64| Certificate {
        name: name.to_owned(),
        begin_s: ago((days - left) * DAY_S).as_second(),
        end_s: ago(-left * DAY_S).as_second(),
    };
    let own = |name, days, left| json!({"certificates": [certificate(name, days, left)]});
    on_node(own("node", 365, 120), &[]);
    on_node(own("node", 365, 80), &["warning CertificateExpiring"]);
    on_node(own("ca", 3650, 400), &[]);
    on_node(own("ca", 3650, 300), &["warning CertificateExpiring"]);
    let expired = (
        Subject::new("Secret", "shop", "tls"),
        certificate("tls.crt", 90, -2),
    );
    lasting(
        |facts| facts.served.push(expired),
        &[
            "critical CertificateExpiring Secret shop/tls: The certificate `tls.crt` expired 2d ago.",
        ],
    );
}

#[test]
fn leader_with_a_wrong_clock_blames_only_itself() {
    let change = |facts: &mut Facts| {
        let others = facts.members[1..].iter_mut().flat_map(|it| &mut it.reading);
        for reading in others.chain(facts.nodes.readings.values_mut().map(Arc::make_mut)) {
            reading.clock_ahead_ms = Some(-60_000);
        }
    };
    lasting(
        change,
        &["warning ClockSkewed Member a: Its clock is 60s ahead"],
    );
}

#[test]
fn filter_of_sources_is_one_finding_and_warns_only_of_lost_replies() {
    let filtered = |reasons: [&'static str; 2]| {
        move |facts: &mut Facts| {
            for (name, reason) in ["n1", "n2"].into_iter().zip(reasons) {
                let conditions = json!([
                    {"type": "SourcesFiltered", "status": "True", "reason": reason, "message": "it is so"},
                    {"type": "Ready", "status": "True"},
                ]);
                put_node(facts, name, json!({"status": {"conditions": conditions}}));
            }
        }
    };
    after(
        0,
        filtered(["FallsBackToNat"; 2]),
        &["info SourcesFiltered"],
    );
    let lost = filtered(["FallsBackToNat", "RepliesLost"]);
    after(0, lost, &["warning SourcesFiltered"]);
}

#[test]
fn nodes_are_checked() {
    let lost = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
    let change = |facts: &mut Facts| {
        put_node(facts, "n1", lost);
        put(&mut facts.objects.pods, pod("web-1", &[no_image(900)]));
    };
    lasting(
        change,
        &["warning NodeNotReady Node n1: Its agent has no session"],
    );
    let conditions =
        json!([{"type": "Ready", "status": "True"}, {"type": "DiskPressure", "status": "True"}]);
    lasting(
        |facts| put_node(facts, "n1", json!({"status": {"conditions": conditions}})),
        &["warning NodePressure Node n1: It has DiskPressure"],
    );
    for (reason, expected) in [
        (
            "ProxyPortsClosed",
            "warning PortsClosed Node n1: It reports: It is shut.",
        ),
        ("MonitoringPortsClosed", "info PortsClosed Node n1"),
    ] {
        let closed = json!({"type": "PortsClosed", "status": "True", "reason": reason, "message": "It is shut. Open it."});
        let conditions = json!([{"type": "Ready", "status": "True"}, closed]);
        lasting(
            |facts| put_node(facts, "n1", json!({"status": {"conditions": conditions}})),
            &[expected],
        );
    }
    let progress = json!({
        "node": "n1", "desiredGeneration": 9, "acknowledgedGeneration": 7, "connected": true, "lagMs": 45_000, "error": "",
        "connectedAt": "2026-01-01T00:00:00Z",
    });
    lasting(
        |facts| facts.nodes.progress.push(patched(progress, &[])),
        &["warning NodeBehind"],
    );
    on_node(
        json!({"tables": [{"name": "routes", "used": 90, "capacity": 100}]}),
        &["warning TableFilling Node n1: Its table `routes` is 90 %"],
    );
    on_node(json!({"mtu": 9000}), &["warning MtuDiffers Node n1"]);
    on_node(
        json!({"overlaps": ["10.244.1.254/24 on docker0"]}),
        &["warning RangeOverlaps Node n1: Its network 10.244.1.254/24 on docker0"],
    );
    let rate = |name: &str, count: u64| json!([{"name": name, "perMinute": count}]);
    on_node(
        json!({"untracked": rate("FlowTableFull", 9)}),
        &["warning FlowsUntracked"],
    );
    on_node(
        json!({"drops": rate("SnatExhausted", 2)}),
        &["warning PacketsDropped"],
    );
    on_node(json!({"drops": rate("UnknownBackend", 2)}), &[]);
    on_node(
        json!({"drops": rate("PolicyIngress", 9000)}),
        &["info PacketsDropped"],
    );
}

#[test]
fn encryption_that_fails_or_stalls_is_found() {
    let fault = json!({"type": "EncryptionUnavailable", "status": "True", "message": "its kernel lacks WireGuard"});
    let conditions = json!([{"type": "Ready", "status": "True"}, fault]);
    lasting(
        |facts| put_node(facts, "n1", json!({"status": {"conditions": conditions}})),
        &["warning EncryptionFailing Node n1: It cannot encrypt, because its kernel lacks"],
    );
    let stalled = "warning EncryptionFailing Vpc default: Encryption stays in the phase Greeting";
    for (seconds, expected) in [(30, &[][..]), (300, &[stalled])] {
        let status =
            json!({"phase": "Greeting", "since": ago(seconds), "message": "waiting for node n1"});
        let vpc =
            json!({"metadata": {"name": "default"}, "spec": {}, "status": {"encryption": status}});
        lasting(
            |facts| put(&mut facts.objects.vpcs, patched(vpc, &[])),
            expected,
        );
    }
}

#[test]
fn ready_node_without_a_key_is_found_while_others_encrypt() {
    let key = |generation: u32| format!("{generation}:{}=", "A".repeat(43));
    let found = "warning EncryptionFailing Node n1: Its annotation net.fairlead.io/public-keys";
    for (phase, keys, ready_seconds, expected) in [
        ("Encrypted", key(2), 300, &[][..]),
        ("Encrypted", key(1), 300, &[found]),
        ("Encrypted", String::new(), 300, &[found]),
        ("Encrypted", String::new(), 30, &[]),
        ("MakingKeys", key(1), 300, &[]),
        ("Plain", String::new(), 300, &[]),
    ] {
        let change = |facts: &mut Facts| {
            let status = json!({"encryption": {"phase": phase, "keyGeneration": 2}});
            let vpc = json!({"metadata": {"name": "default"}, "spec": {}, "status": status});
            put(&mut facts.objects.vpcs, patched(vpc, &[]));
            let since = ago(ready_seconds);
            let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": since});
            for (name, keys) in [("n1", keys), ("n2", key(2)), ("n3", key(2))] {
                let metadata = json!({"annotations": {"net.fairlead.io/public-keys": keys}});
                let node = json!({"metadata": metadata, "status": {"conditions": [ready]}});
                put_node(facts, name, node);
            }
        };
        lasting(change, expected);
    }
}

#[test]
fn services_are_checked() {
    lasting(
        |facts| {
            put_endpoints(facts, json!([]));
            put_service(facts, json!({"spec": {"selector": {"app": "api"}}}));
        },
        &["warning ServiceWithoutPods Service shop/web: No running pod has the labels app=api"],
    );
    lasting(
        |facts| {
            put_endpoints(
                facts,
                json!([{"addresses": [], "conditions": {"ready": false}}]),
            )
        },
        &["warning ServiceWithoutPods Service shop/web: None of its pods is ready."],
    );
    let change = |facts: &mut Facts| {
        put_endpoints(facts, json!([]));
        put(
            &mut facts.objects.deployments,
            workload(&[json!({"spec": {"replicas": 0}})]),
        );
    };
    lasting(change, &["info ServiceWithoutPods"]);
    let balancer =
        |class: Value| json!({"spec": {"type": "LoadBalancer", "loadBalancerClass": class}});
    lasting(
        |facts| put_service(facts, balancer(Value::Null)),
        &["warning ServiceWithoutAddress"],
    );
    lasting(|facts| put_service(facts, balancer(json!("other"))), &[]);
    lasting(
        |facts| put_service(facts, balancer(json!("io.cilium/l2-announcer"))),
        &["warning ServiceWithoutAddress"],
    );
    let rejected = json!({"status": {"conditions": [failed("net.fairlead.io/Published")]}});
    lasting(
        |facts| put_service(facts, rejected),
        &["warning ServiceSetAside"],
    );
}

#[test]
fn lost_carrier_and_unannounced_vip_are_found() {
    let uplinks = r#"[{"name":"eth0","carrier":true},{"name":"eth1","carrier":false}]"#;
    let pulled = json!({"metadata": {"annotations": {"net.fairlead.io/uplinks": uplinks}}});
    lasting(
        |facts| put_node(facts, "n1", pulled),
        &["warning CarrierLost Node n1: It has no carrier on eth1."],
    );
    let unannounced = json!({"status": {"conditions": [failed("net.fairlead.io/Announced")]}});
    after(
        0,
        |facts| put_service(facts, unannounced),
        &["critical VipUnannounced Service shop/web"],
    );
}

fn failed(kind: &str) -> Value {
    json!({"type": kind, "status": "False", "reason": "Why", "message": "refused", "lastTransitionTime": ago(1)})
}

#[test]
fn crash_loop_lasts_through_short_runs_and_ends_with_a_long_one() {
    let last = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled", "startedAt": ago(500), "finishedAt": ago(495)}});
    let found =
        "warning CrashLoop Any shop/web: Pod web-1, one of 2, runs out of memory: its container c";
    for (state, expected) in [
        (
            json!({"waiting": {"reason": "CrashLoopBackOff"}}),
            &[found][..],
        ),
        (json!({"running": {"startedAt": ago(3)}}), &[found][..]),
        (
            json!({"running": {"startedAt": ago(300)}}),
            &["warning OutOfMemory"][..],
        ),
    ] {
        let status = unready(
            1,
            json!({"restartCount": 5, "state": state, "lastState": last}),
        );
        let change = |facts: &mut Facts| {
            for name in ["web-1", "web-2"] {
                put(
                    &mut facts.objects.pods,
                    pod(name, std::slice::from_ref(&status)),
                );
            }
        };
        lasting(change, expected);
    }
}

#[test]
fn remedy_never_quotes_a_node() {
    let mut facts = healthy();
    let closed =
        json!({"type": "PortsClosed", "status": "True", "message": "It is shut. Run `its text`."});
    let conditions = json!([{"type": "Ready", "status": "True"}, closed]);
    put_node(
        &mut facts,
        "n1",
        json!({"status": {"conditions": conditions}}),
    );
    let state = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    let status = unready(
        1,
        json!({"name": "its text", "restartCount": 5, "state": state}),
    );
    put(&mut facts.objects.pods, pod("web-1", &[status]));
    let symptoms = examine(&facts);
    for check in [Check::PortsClosed, Check::CrashLoop] {
        let symptom = symptoms.iter().find(|it| it.check == check).unwrap();
        assert!(!symptom.remedy.contains("its text"), "{symptom:?}");
    }
}

#[test]
fn crash_loop_points_to_the_log_only_if_the_program_has_run() {
    for (reason, command) in [
        ("Error", "kubectl logs"),
        ("StartError", "kubectl describe"),
    ] {
        let state = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        let last = json!({"terminated": {"exitCode": 128, "reason": reason}});
        let status = unready(
            1,
            json!({"restartCount": 5, "state": state, "lastState": last}),
        );
        let mut facts = healthy();
        put(&mut facts.objects.pods, pod("web-1", &[status]));
        let mut ledger = Ledger::default();
        ledger.advance(examine(&facts), now());
        let report = ledger.advance(examine(&facts), now() + SignedDuration::from_mins(60));
        let findings = report.findings();
        assert!(findings[0].remedy.contains(command), "{reason}");
    }
}

#[test]
fn stuck_rollout_names_the_cause() {
    let cause =
        "Pod web-1 cannot start its container c: ImagePullBackOff: the registry has no image";
    let change = |facts: &mut Facts| {
        let late =
            json!({"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded"});
        let deployment = json!({"metadata": {"uid": "top"}, "status": {"conditions": [late]}});
        put(&mut facts.objects.deployments, workload(&[deployment]));
        let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "top", "controller": true});
        let set = json!({"metadata": {"ownerReferences": [owner]}});
        put(&mut facts.objects.replica_sets, workload(&[set]));
        put(&mut facts.objects.pods, pod("web-1", &[no_image(5)]));
    };
    after(
        0,
        change,
        &[&format!(
            "warning RolloutStuck Deployment shop/web: It has updated 0 of 1 pods. {cause}"
        )],
    );
    let change = |facts: &mut Facts| {
        put(
            &mut facts.objects.stateful_sets,
            workload(&[json!({"status": {"replicas": 1}})]),
        );
        put(&mut facts.objects.pods, pod("web-1", &[no_image(900)]));
    };
    let of_pod = format!("warning PodStuck Any shop/web: {cause}");
    after(0, change, &[&of_pod]);
}

#[test]
fn pipeline_that_is_not_ready_is_found() {
    for (status, verb) in [("False", "does"), ("Unknown", "may")] {
        let sender = Sender {
            check: Check::LogPipelineFailing,
            subject: Subject::new("LogPipeline", "shop", "all"),
            conditions: vec![patched(failed("Ready"), &[json!({"status": status})])],
        };
        let found = format!(
            "warning LogPipelineFailing LogPipeline shop/all: It {verb} not deliver: Why: refused"
        );
        lasting(|facts| facts.senders.push(sender), &[found.as_str()]);
    }
}

#[test]
fn missing_secret_is_told_within_a_minute_and_an_outage_is_not() {
    for (reason, found) in [
        ("SecretMissing", &["warning LogPipelineFailing"][..]),
        ("Failing", &[]),
    ] {
        let ready = json!({"reason": reason, "lastTransitionTime": now()});
        let sender = Sender {
            check: Check::LogPipelineFailing,
            subject: Subject::new("LogPipeline", "shop", "all"),
            conditions: vec![patched(failed("Ready"), &[ready])],
        };
        after(1, |facts| facts.senders.push(sender), found);
    }
}

#[test]
fn failed_upgrade_is_named_until_a_later_one_exists() {
    let put_upgrade = |facts: &mut Facts, age_s: i64, phase: &str| {
        let metadata = json!({"name": phase.to_lowercase(), "creationTimestamp": ago(age_s)});
        let upgrade = json!({"metadata": metadata, "status": {"phase": phase, "message": "why"}});
        put(&mut facts.objects.upgrades, patched(upgrade, &[]));
    };
    lasting(
        |facts| put_upgrade(facts, 9, "Failed"),
        &["warning UpgradeStopped"],
    );
    let retried = |facts: &mut Facts| {
        put_upgrade(facts, 9, "Failed");
        put_upgrade(facts, 5, "Installing");
    };
    lasting(retried, &[]);
}
