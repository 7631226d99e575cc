use control_fixtures::{
    ago, now, patched,
    storage::{bound, claim, put, taken, user, volume, world},
};
use fairlead_api::{
    network::SILENT_SINCE,
    storage::{copies::PoolVolume, pool},
};
use fairlead_objects::Cache;
use fairlead_store::Pauses;
use serde_json::{Value, json};

use super::plan::Seen;

/// The nodes `n1` to `n3`, each with its seconds of silence. `n3` has a pool with space. The claim has one pod.
fn cluster(silences: [i64; 3], pod_node: &str) -> Cache {
    let mut cache = world();
    for (name, seconds) in ["n1", "n2", "n3"].into_iter().zip(silences) {
        let mut node = json!({"metadata": {"name": name}});
        if seconds > 0 {
            node["metadata"]["annotations"] = json!({SILENT_SINCE: ago(seconds)});
        }
        put(&mut cache.nodes, patched(node, &[]));
    }
    let free = json!({"metadata": {"name": "n3"}, "status": {"sizeBytes": 1 << 30}});
    put(&mut cache.storage_pools, patched(free, &[]));
    let source = json!({"spec": {"csi": {"driver": pool::DRIVER, "volumeHandle": "v"}}});
    put(
        &mut cache.persistent_volumes,
        volume("v", &[source, taken()]),
    );
    put(&mut cache.persistent_volume_claims, claim(&[bound()]));
    put(
        &mut cache.pods,
        user("db", json!({"spec": {"nodeName": pod_node}})),
    );
    cache
}

/// The reports of `n1` and `n2`, where they differ from a good, connected copy.
fn copies(first: Value, second: Value) -> Value {
    let copy = |node: &str, patch: Value| -> Value {
        let good = json!({"node": node, "disk": "UpToDate", "sizeBytes": 1, "isConnected": true});
        patched(good, &[patch])
    };
    json!({"status": {"copies": [copy("n1", first), copy("n2", second)]}})
}

fn record(patches: &[Value]) -> PoolVolume {
    let base = json!({
        "metadata": {"name": "v"},
        "spec": {"nodes": ["n1", "n2"], "port": 28_000, "sizeBytes": 1, "rebuildAfterSeconds": 60},
        "status": {"epoch": 1, "primary": "n1", "current": ["n1", "n2"], "state": "Healthy"},
    });
    patched(patched(base, &[copies(json!({}), json!({}))]), patches)
}

#[test]
fn pause_of_the_member_is_no_silence_of_the_primary() {
    let cache = cluster([63, 0, 0], "n1");
    for (pauses, primary) in [
        (Pauses::default(), "n2"),
        (Pauses::between(ago(61), ago(1)), "n1"),
    ] {
        let mut volume = record(&[copies(json!({}), json!({"isConnected": false}))]);
        Seen::new(&volume, &cache, now(), &pauses).plan(&mut volume);
        assert_eq!(volume.status.primary, primary);
    }
}

/// `PRIMARY/PREVIOUS/CURRENT`, the state, the events, the evictions, and the seconds until the next pass.
fn outcome(volume: &mut PoolVolume, cache: &Cache) -> String {
    let plan = Seen::new(volume, cache, now(), &Pauses::default()).plan(volume);
    let (status, current) = (&volume.status, volume.status.current.concat());
    let mut words = vec![
        format!("{}/{}/{current}", status.primary, status.previous),
        format!("{:?}", status.state),
    ];
    words.extend(plan.events.iter().map(|event| event.1.to_owned()));
    words.extend(plan.evictions.iter().map(|(_, grace)| format!("{grace:?}")));
    words.extend(plan.again.map(|delay| delay.as_secs().to_string()));
    words.join(" ")
}

#[test]
fn primary_changes_only_for_a_reason_and_to_a_current_copy() {
    let none = || json!({});
    let cut = || copies(none(), json!({"isConnected": false}));
    let alone = |node: &str| json!({"status": {"primary": node, "current": [node], "degradedSince": ago(5)}});
    let order = json!({"spec": {"force": {"node": "n2", "epoch": 1}}});
    let broken = json!({"disk": "Diskless", "problem": "the pool is full"});
    let (in_use, mixed) = (json!({"isPrimary": true}), json!({"disk": "Inconsistent"}));
    for (silences, pod, patches, expected) in [
        ([0, 0, 0], "n1", vec![], "n1//n1n2 Healthy"),
        ([4, 0, 0], "n1", vec![cut()], "n1//n1n2 Degraded 6"),
        (
            [10, 0, 0],
            "n1",
            vec![cut()],
            "n2/n1/n2 Unavailable FailedOver CopyLost",
        ),
        ([10, 0, 0], "n1", vec![], "n1//n1n2 Degraded"),
        ([10, 10, 0], "n1", vec![cut()], "n1//n1n2 Unavailable"),
        (
            [10, 0, 0],
            "n1",
            vec![cut(), alone("n1")],
            "n1//n1 Unavailable",
        ),
        (
            [10, 0, 0],
            "n1",
            vec![cut(), alone("n1"), order],
            "n2/n1/n2 Unavailable FailedOver",
        ),
        (
            [0, 0, 0],
            "n1",
            vec![copies(broken, none())],
            "n2/n1/n2 Unavailable FailedOver CopyLost",
        ),
        ([0, 0, 0], "n2", vec![], "n2/n1/n1n2 Unavailable"),
        (
            [0, 0, 0],
            "n2",
            vec![copies(in_use, none())],
            "n1//n1n2 Healthy",
        ),
        (
            [10, 0, 0],
            "n1",
            vec![cut(), alone("n2")],
            "n2//n2 Degraded Immediate 55",
        ),
        (
            [0, 0, 0],
            "n1",
            vec![cut(), alone("n2")],
            "n2//n2 Degraded Pod",
        ),
        (
            [0, 0, 0],
            "n1",
            vec![copies(none(), mixed), alone("n1")],
            "n1//n1 Syncing",
        ),
        (
            [0, 0, 0],
            "n1",
            vec![json!({"status": {"degradedSince": ago(5)}})],
            "n1//n1n2 Healthy CopyCurrent",
        ),
        (
            [0, 0, 0],
            "n1",
            vec![json!({"status": null})],
            "n1//n1n2 Creating",
        ),
    ] {
        let found = outcome(&mut record(&patches), &cluster(silences, pod));
        assert_eq!(found, expected, "{silences:?} {pod} {patches:?}");
    }
}

#[test]
fn copy_that_stays_away_is_replaced_if_the_other_is_good() {
    let away = json!({"status": {"current": ["n1"], "degradedSince": ago(60)}});
    let never = json!({"spec": {"rebuildAfterSeconds": 0}});
    let large = json!({"spec": {"sizeBytes": 1 << 30}});
    let doubtful = copies(json!({"disk": "Consistent"}), json!({}));
    for (patch, expected, second) in [
        (json!({}), "n1//n1 Degraded CopyReplaced", "n3"),
        (never, "n1//n1 Degraded", "n2"),
        (large, "n1//n1 Degraded 30", "n2"),
        (doubtful, "n1//n1 Unavailable", "n2"),
    ] {
        let mut volume = record(&[away.clone(), patch]);
        assert_eq!(outcome(&mut volume, &cluster([0, 60, 0], "n1")), expected);
        assert_eq!(volume.spec.nodes, ["n1", second]);
        assert!(volume.concerns("n2"));
    }
}

#[test]
fn single_copy_is_as_well_as_its_node() {
    let single = json!({
        "spec": {"nodes": ["n1"], "port": null},
        "status": {"current": ["n1"], "copies": [{"node": "n1", "disk": "UpToDate", "sizeBytes": 1}]},
    });
    for (silence, expected) in [(0, "n1//n1 Healthy"), (10, "n1//n1 Unavailable")] {
        let mut volume = record(std::slice::from_ref(&single));
        assert_eq!(
            outcome(&mut volume, &cluster([silence, 0, 0], "n1")),
            expected
        );
    }
}
