use std::sync::Arc;

use control_fixtures::{in_phase, names, now, patched, terminating, workload};
use serde_json::{Value, json};

use super::*;

fn set(spec: Value) -> StatefulSet {
    workload(&[
        json!({"spec": {"replicas": 3, "serviceName": "all"}}),
        json!({"spec": spec}),
    ])
}

/// A cache with these pods, and with the revision `old` of an earlier template.
fn cache(pods: Vec<Pod>) -> Cache {
    let mut cache = Cache::with([], pods);
    let earlier =
        set(json!({"template": {"spec": {"containers": [{"name": "c", "image": "old"}]}}}));
    let mut revision = plan(&earlier, &Cache::default(), now()).history.newest;
    revision.metadata.name = Some("old".to_owned());
    cache
        .controller_revisions
        .set(revision.object_name(), Some(Arc::new(revision)));
    cache
}

/// `states` has a letter for each ordinal: `N`ew or `O`ld, in lower case if not ready; `T`erminating, `F`ailed, or
/// `.` for none.
fn check(spec: Value, states: &str) -> Plan {
    let mut set = set(spec);
    let newest = plan(&set, &Cache::default(), now())
        .status
        .update_revision
        .unwrap();
    set.status = Some(patched(json!({"currentRevision": "old"}), &[]));
    let pod = |(ordinal, state): (usize, char)| {
        let revision = json!({"metadata": {"labels": {REVISION_LABEL: if "Oo".contains(state) { "old" } else { newest.as_str() }}}});
        let condition = match state {
            '.' => return None,
            'n' | 'o' => in_phase("Running"),
            'F' => in_phase("Failed"),
            'T' => terminating(),
            _ => json!({}),
        };
        Some(control_fixtures::pod(
            &format!("web-{ordinal}"),
            &[revision, condition],
        ))
    };
    plan(
        &set,
        &cache(states.chars().enumerate().filter_map(pod).collect()),
        now(),
    )
}

#[test]
fn pods_start_stop_and_change_in_order() {
    let rolling = |rolling: Value| json!({"updateStrategy": {"rollingUpdate": rolling}});
    let (ordered, parallel) = (json!({}), json!({"podManagementPolicy": "Parallel"}));
    let (partition, two) = (
        rolling(json!({"partition": 2})),
        rolling(json!({"maxUnavailable": 2})),
    );
    let mut parallel_two = two.clone();
    parallel_two["podManagementPolicy"] = "Parallel".into();
    let mut too_young = parallel_two.clone();
    too_young["minReadySeconds"] = 500.into();
    let on_delete = json!({"updateStrategy": {"type": "OnDelete"}});
    let from_one = json!({"ordinals": {"start": 1}});
    let huge = json!({"replicas": i32::MAX});
    for (spec, states, expected) in [
        (&ordered, "...", "+0"),
        (&ordered, "n..", ""),
        (&ordered, "N.N", "+1"),
        (&ordered, "NT.", ""),
        (&ordered, "NF.", "-1"),
        (&huge, "N", "+1"),
        (&parallel, "n..", "+1 +2"),
        (&ordered, "NNNNN", "-4"),
        (&ordered, "NNNNT", ""),
        (&ordered, "nNNNN", ""),
        (&ordered, "NNNnn", ""),
        (&ordered, "NNNNn", "-4"),
        (&parallel, "nNNNN", "-4 -3"),
        (&from_one, "NNN.", "+3"),
        (&from_one, "NNNN", "-0"),
        (&ordered, "OOO", "-2"),
        (&ordered, "OOn", ""),
        (&ordered, "OON", "-1"),
        (&parallel, "OO.", "+2"),
        (&parallel, "OoN", "-1"),
        (&partition, "OON", ""),
        (&two, "OOO", "-2 -1"),
        (&parallel_two, "ooo", "-2 -1"),
        (&parallel_two, "oon", "-1"),
        (&parallel_two, "onT", ""),
        (&parallel_two, "ooO", "-1 -0"),
        (&parallel_two, "OOn", "-1"),
        (&too_young, "OOO", ""),
        (&on_delete, "OOO", ""),
    ] {
        let plan = check(spec.clone(), states);
        let deleted = names(&plan.delete)
            .into_iter()
            .map(|name| name.replace("web", ""));
        let created = plan
            .create
            .iter()
            .map(|pod| pod.object_name().name.replace("web-", "+"));
        assert_eq!(
            Vec::from_iter(deleted.chain(created)).join(" "),
            expected,
            "{spec} {states}"
        );
    }
}

#[test]
fn pod_below_the_partition_returns_as_it_was() {
    for (states, name, image) in [("O.N", "web-1", "old"), ("OO.", "web-2", "new")] {
        let pod = json!(
            check(
                json!({"updateStrategy": {"rollingUpdate": {"partition": 2}}}),
                states
            )
            .create[0]
        );
        let spec = &pod["spec"];
        assert_eq!(
            json!([
                spec["hostname"],
                spec["subdomain"],
                spec["containers"][0]["image"]
            ]),
            json!([name, "all", image])
        );
    }
}

#[test]
fn revision_becomes_current_when_all_pods_are_ready() {
    for (states, is_done, current) in [
        ("ONN", false, Some(1)),
        ("nNN", false, None),
        ("NNN", true, Some(3)),
    ] {
        let status = check(json!({}), states).status;
        assert_eq!(
            (
                status.current_revision == status.update_revision,
                status.current_replicas
            ),
            (is_done, current),
            "{states}"
        );
    }
}

#[test]
fn retention_policy_chooses_the_owner_of_a_claim() {
    for (when_deleted, when_scaled, expected) in [
        ("Retain", "Retain", vec![]),
        ("Delete", "Retain", vec!["owner", "owner"]),
        ("Retain", "Delete", vec!["web-1"]),
        ("Delete", "Delete", vec!["owner", "web-1"]),
    ] {
        let set = set(json!({
            "replicas": 1,
            "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": when_deleted, "whenScaled": when_scaled},
        }));
        let first = plan(&set, &Cache::default(), now());
        assert_eq!(
            json!(first.create[0])["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"],
            "data-web-0"
        );
        assert_eq!(
            first.volume_claims[0].metadata.name.as_deref(),
            Some("data-web-0")
        );
        let mut cache = cache(vec![
            control_fixtures::pod("web-0", &[]),
            control_fixtures::pod("web-1", &[]),
        ]);
        for name in ["data-web-0", "data-web-1"] {
            let stored: PersistentVolumeClaim = patched(
                json!({"metadata": {"name": name, "namespace": "shop"}}),
                &[],
            );
            cache
                .persistent_volume_claims
                .set(stored.object_name(), Some(Arc::new(stored)));
        }
        let hand_over = plan(&set, &cache, now()).hand_over;
        let owners = hand_over.iter().flat_map(|(_, owners)| owners).flatten();
        assert_eq!(
            Vec::from_iter(owners.map(|owner| owner.uid.as_str())),
            expected
        );
    }
}

#[test]
fn extreme_values_keep_a_pass_within_its_bounds() {
    let rolling = json!({"rollingUpdate": {"partition": 1, "maxUnavailable": "50%"}});
    let set = set(
        json!({"minReadySeconds": 10, "podManagementPolicy": "Parallel", "updateStrategy": rolling}),
    );
    let pods = ["web-0", "web-1", "web-2"].map(|name| control_fixtures::pod(name, &[]));
    let mut cache = cache(pods.to_vec());
    for set in control_fixtures::extremes(&set) {
        assert!(plan(&set, &cache, now()).create.len() <= BURST);
    }
    for pod in control_fixtures::extremes(&pods[2]) {
        cache.pods.set(pod.object_name(), Some(Arc::new(pod)));
        assert_eq!(plan(&set, &cache, now()).status.replicas, 3);
    }
}

#[test]
fn large_template_is_copied_only_a_few_times_in_a_pass() {
    let template =
        json!({"spec": {"containers": [{"name": "c", "env": vec![json!({"name": "A"}); 2000]}]}});
    let spec = json!({"replicas": 1000, "podManagementPolicy": "Parallel", "template": template});
    let created = check(spec, "").create.len();
    assert!((1..10).contains(&created), "{created}");
}
