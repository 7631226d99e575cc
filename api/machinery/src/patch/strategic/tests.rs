use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde_json::json;

use super::*;
use crate::fixture::{DEPLOYMENT, POD, SERVICE};

fn check(resource: &Resource, base: Value, patch: Value, expect: Value) {
    let merged = strategic_merge(resource, &base, &patch).expect("merged");
    assert_eq!(merged.value, expect, "{patch}");
}

fn pod(containers: Value) -> Value {
    json!({ "spec": { "containers": containers } })
}

#[test]
fn lists_with_a_merge_key_merge_item_by_item() {
    check(
        &POD,
        pod(json!([{ "name": "a", "image": "1" }, { "name": "b", "image": "1" }])),
        pod(json!([{ "name": "b", "image": "2" }, { "name": "c", "image": "3" }])),
        pod(json!([
            { "name": "a", "image": "1" },
            { "name": "b", "image": "2" },
            { "name": "c", "image": "3" },
        ])),
    );
    check(
        &SERVICE,
        json!({ "spec": { "ports": [{ "port": 80, "name": "a" }] } }),
        json!({ "spec": { "ports": [{ "port": 80, "targetPort": 8080 }] } }),
        json!({ "spec": { "ports": [{ "port": 80, "name": "a", "targetPort": 8080 }] } }),
    );
}

#[test]
fn new_items_come_before_those_the_patch_does_not_name() {
    let [a, b, c] = ["a", "b", "c"].map(|name| json!({ "name": name }));
    for (base, patch, expect) in [
        (json!([a]), json!([b]), json!([b, a])),
        (json!([a, b]), json!([c, b]), json!([c, a, b])),
        (json!([a, b]), json!([b, a]), json!([b, a])),
    ] {
        check(&POD, pod(base), pod(patch), pod(expect));
    }
}

#[test]
fn lists_without_one_are_replaced() {
    check(
        &POD,
        pod(json!([{ "name": "a", "args": ["x", "y"] }])),
        pod(json!([{ "name": "a", "args": ["z"] }])),
        pod(json!([{ "name": "a", "args": ["z"] }])),
    );
}

#[test]
fn directives_delete_and_replace() {
    check(
        &POD,
        pod(json!([{ "name": "a" }, { "name": "b" }])),
        pod(json!([{ "name": "a", "$patch": "delete" }])),
        pod(json!([{ "name": "b" }])),
    );
    check(
        &POD,
        pod(json!([{ "name": "a" }, { "name": "b" }])),
        pod(json!([{ "$patch": "replace" }, { "name": "c" }])),
        pod(json!([{ "name": "c" }])),
    );
    check(
        &POD,
        json!({ "metadata": { "labels": { "a": "1" } } }),
        json!({ "metadata": { "labels": { "$patch": "replace", "b": "2" } } }),
        json!({ "metadata": { "labels": { "b": "2" } } }),
    );
}

#[test]
fn retained_keys_drop_the_others() {
    check(
        &DEPLOYMENT,
        json!({ "spec": { "strategy": { "type": "RollingUpdate", "rollingUpdate": { "maxSurge": 1 } } } }),
        json!({ "spec": { "strategy": { "$retainKeys": ["type"], "type": "Recreate" } } }),
        json!({ "spec": { "strategy": { "type": "Recreate" } } }),
    );
}

#[test]
fn primitive_lists_merge_as_sets_and_delete_by_value() {
    check(
        &POD,
        json!({ "metadata": { "finalizers": ["a", "b"] } }),
        json!({ "metadata": { "finalizers": ["c"], "$deleteFromPrimitiveList/finalizers": ["a"] } }),
        json!({ "metadata": { "finalizers": ["c", "b"] } }),
    );
}

#[test]
fn the_order_directive_orders_and_keeps_what_the_server_added() {
    check(
        &POD,
        pod(json!([{ "name": "sidecar" }, { "name": "a" }, { "name": "b" }])),
        json!({ "spec": {
                "$setElementOrder/containers": [{ "name": "b" }, { "name": "a" }, { "name": "new" }],
                "containers": [{ "name": "new", "image": "x" }],
            } }),
        pod(json!([
            { "name": "sidecar" },
            { "name": "b" },
            { "name": "a" },
            { "name": "new", "image": "x" },
        ])),
    );
    check(
        &POD,
        pod(json!([{ "name": "a" }, { "name": "b" }])),
        json!({ "spec": { "$setElementOrder/containers": [{ "name": "b" }, { "name": "a" }] } }),
        pod(json!([{ "name": "b" }, { "name": "a" }])),
    );
}

#[test]
fn null_removes_and_a_missing_merge_key_is_refused() {
    check(
        &DEPLOYMENT,
        json!({ "spec": { "paused": true, "replicas": 1 } }),
        json!({ "spec": { "paused": null } }),
        json!({ "spec": { "replicas": 1 } }),
    );
    let refused = strategic_merge(&POD, &pod(json!([])), &pod(json!([{ "image": "x" }])));
    assert_eq!(refused.expect_err("no key").code, 400);
}

#[test]
fn lists_beyond_the_limit_are_refused() {
    let items =
        |count: usize| -> Value { (0..count).map(|name| json!({ "name": name })).collect() };
    let (longest, one) = (pod(items(ITEMS_MAX)), pod(items(1)));
    check(&POD, longest.clone(), one.clone(), longest);
    let repeated = json!({ "name": "a", "env": items(ITEMS_MAX / 4) });
    let again = json!({ "name": "a", "env": [] });
    for (base, patch) in [
        (one, pod(items(ITEMS_MAX + 1))),
        (pod(json!([repeated])), pod(vec![again; 20].into())),
    ] {
        let refused = strategic_merge(&POD, &base, &patch).unwrap_err();
        assert!(refused.message.contains("lists of at most 5000 items"));
    }
}

#[test]
fn random_patch_of_a_list_is_ordered_and_idempotent() {
    for seed in 0..300 {
        let random = &mut StdRng::seed_from_u64(seed);
        let [mut old, mut new] = [[1, 2, 3, 4, 5, 6]; 2].map(Vec::from);
        for names in [&mut old, &mut new] {
            names.shuffle(random);
            names.truncate(random.random_range(0..=6));
        }
        let with = |names: &[u64], key: &str| {
            pod(names
                .iter()
                .map(|name| json!({ "name": name, key: "x" }))
                .collect())
        };
        let patch = with(&new, "workingDir");
        let once = strategic_merge(&POD, &with(&old, "image"), &patch)
            .unwrap()
            .value;
        let items = once["spec"]["containers"].as_array().unwrap();
        let names = |has_image: Option<bool>, has_directory: bool| -> Vec<u64> {
            let chosen = items.iter().filter(|item| {
                item["workingDir"].is_string() == has_directory
                    && has_image.is_none_or(|has| item["image"].is_string() == has)
            });
            chosen.map(|item| item["name"].as_u64().unwrap()).collect()
        };
        let unnamed = old.iter().copied().filter(|name| !new.contains(name));
        let shared = new.iter().copied().filter(|name| old.contains(name));
        assert_eq!(names(None, true), new, "seed {seed}");
        assert_eq!(names(None, false), Vec::from_iter(unnamed), "seed {seed}");
        assert_eq!(
            names(Some(true), true),
            Vec::from_iter(shared),
            "seed {seed}"
        );
        check(&POD, once.clone(), patch, once);
    }
}

#[test]
fn repeated_merge_of_a_large_list_is_refused() {
    let env = json!([{ "name": "v", "value": "x".repeat(1 << 20) }]);
    let base = pod(json!([{ "name": "a", "env": env }]));
    let again = json!({ "name": "a", "env": [] });
    let refused = strategic_merge(&POD, &base, &pod(vec![again; 100].into())).unwrap_err();
    assert!(refused.message.contains("at most 64 MiB of lists"));
}
