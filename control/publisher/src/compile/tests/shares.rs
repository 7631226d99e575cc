//! One namespace fills a node's state.

use bytes::Bytes;
use fairlead_api::kinds::CONFIG_MAP;

use super::*;
use crate::shares::PODS_BYTES_MAX;

/// Adds the pods `names` of the namespace `noisy` to the node of `shop`'s pod `a`.
fn with_noisy(names: &[String], change: impl Fn(&str, &mut Value)) -> Cache {
    let noisy = names.iter().map(|name| {
        let mut value = json!({
            "metadata": {"name": name, "namespace": "noisy", "uid": name, "labels": {"app": name}},
            "spec": {"nodeName": "n1", "containers": [{"name": "c"}]},
        });
        change(name, &mut value);
        serde_json::from_value(value).unwrap()
    });
    let volumes = json!({"volumes": [{"name": "v", "configMap": {"name": "settings"}}]});
    let pods = noisy.chain([pod("a", "n1", volumes)]);
    let mut cache = Cache::with([node("n1", "198.18.0.101", "10.244.0.0/24")], pods);
    set_config_map(&mut cache, "settings", Some("{}"));
    cache
}

#[test]
fn pods_with_too_many_objects_wait_and_others_stay() {
    let names = Vec::from_iter((100..400).map(|number| format!("p{number}")));
    let mut cache = with_noisy(&names, |name, pod| {
        pod["spec"]["volumes"] = json!([{"name": "v", "configMap": {"name": name}}]);
        if name == "p399" {
            pod["status"] = json!({"startTime": "2020-01-01T00:00:00Z"});
        }
    });
    let large = Bytes::from(vec![b' '; 1 << 20]);
    let key = |name: &str| ObjectName::new("noisy", name).key(&CONFIG_MAP);
    for name in &names {
        let object = Arc::new(Serialized(large.clone()));
        cache.others.set(&key(name), Some(object));
    }
    let mut memory = Memory::default();
    let state = compiled_with(&cache, &mut memory);
    let workload = &state.workloads["n1"];
    let bytes: usize = workload.objects.values().map(Bytes::len).sum();
    assert!(bytes <= PODS_BYTES_MAX, "{bytes}");
    let has = |name: &str| workload.pods.keys().any(|key| key.1 == name);
    assert!(has("a") && has("p100") && has("p399") && !has("p398"));
    assert_eq!(workload.objects.len(), workload.pods.len());
    let waiting = state.crowded_out.of_kind::<Pod>();
    assert_eq!(waiting.len(), 301 - workload.pods.len());
    assert!(waiting.values().all(|one| one.message.contains("192 MiB")));

    // Objects that the node has not got count too.
    for name in &names[150..] {
        cache.others.set(&key(name), None);
    }
    let state = compiled_with(&cache, &mut memory);
    assert_eq!(state.workloads["n1"].pods.len(), 301);
    assert_eq!(state.crowded_out.count(), 0);
}

#[test]
fn pods_with_too_many_rules_are_cut_off_and_others_are_not() {
    let names = Vec::from_iter((0..500).map(|number| format!("p{number}")));
    let mut cache = with_noisy(&names, |_, _| {});
    for (namespace, count) in [("noisy", 4_000), ("shop", 5_000)] {
        let block = |host: u32| json!({"ipBlock": {"cidr": format!("11.100.{}.{}/32", host / 250, host % 250)}});
        let from = Vec::from_iter((0..count).map(block));
        let policy = json!({
            "metadata": {"name": "many", "namespace": namespace},
            "spec": {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{"from": from}]},
        });
        set(&mut cache.network_policies, policy);
    }
    let state = compiled(&cache);
    let policies = &state.workloads["n1"].policies;
    let cut_off = state.crowded_out.of_kind::<Pod>();
    assert!(cut_off.keys().all(|name| name.namespace == "noisy"));
    let closed = policies
        .values()
        .filter(|rules| rules.isolates_egress && !rules.admin_egress.is_empty());
    assert!(!cut_off.is_empty() && closed.count() == cut_off.len());
}
