//! Which endpoints of a manual or a tenant's slice reach the nodes and their proxies.

use fairlead_api::{
    network::Vpc,
    tenancy::{SEPARATION, SETTINGS_NAMESPACE, STRICT, TENANT},
};
use k8s_openapi::api::core::v1::Namespace;

use super::*;

const OWN: &str = "10.244.0.2";
const FOREIGN: &str = "10.244.0.3";
const NAMED: &str = "10.244.0.4";
const OUTSIDE: &str = "192.0.2.7";

fn put_pod(cache: &mut Cache, namespace: &str, name: &str, address: &str, phase: &str) {
    let pod = json!({
        "metadata": {"name": name, "namespace": namespace, "uid": name},
        "status": {"phase": phase, "podIP": address, "podIPs": [{"ip": address}]},
    });
    set::<Pod>(&mut cache.pods, pod);
}

fn label(cache: &mut Cache, namespace: &str, key: &str, value: &str) {
    let labelled = json!({"metadata": {"name": namespace, "labels": {key: value}}});
    set::<Namespace>(&mut cache.namespaces, labelled);
}

fn shop() -> Cache {
    let mut cache = Cache::default();
    let vpc = json!({
        "apiVersion": "net.fairlead.io/v1alpha1", "kind": "Vpc",
        "metadata": {"name": "default"}, "spec": {"cidrs": ["10.244.0.0/16"]},
    });
    set::<Vpc>(&mut cache.vpcs, vpc);
    put_pod(&mut cache, "shop", "own", OWN, "Running");
    put_pod(&mut cache, "bank", "foreign", FOREIGN, "Running");
    put_pod(&mut cache, "bank", "named", NAMED, "Running");
    let target = json!({"kind": "Pod", "namespace": "bank", "name": "named"});
    let slice = json!({
        "metadata": {"name": "manual", "namespace": "shop", "labels": {SERVICE_LABEL: "web"}},
        "addressType": "IPv4",
        "endpoints": [
            {"addresses": [OWN]}, {"addresses": [FOREIGN]},
            {"addresses": [NAMED], "targetRef": target}, {"addresses": [OUTSIDE]},
        ],
    });
    set::<EndpointSlice>(&mut cache.endpoint_slices, slice);
    cache
}

/// The addresses that the further steps of a compilation see.
fn published(memory: &mut Memory, cache: &Cache) -> Vec<String> {
    let mut cache = cache.clone();
    memory.compile_proxies(&mut cache);
    let slices = cache.endpoint_slices.iter();
    let endpoints = slices.flat_map(|slice| slice.endpoints.iter().flatten());
    endpoints.flat_map(|one| one.addresses.clone()).collect()
}

#[test]
fn namespaces_trust_level_decides_whose_pods_count() {
    let (mut memory, mut cache) = (Memory::default(), shop());
    let all = [OWN, FOREIGN, NAMED, OUTSIDE];
    assert_eq!(published(&mut memory, &cache), all);
    label(&mut cache, SETTINGS_NAMESPACE, SEPARATION, STRICT);
    assert_eq!(published(&mut memory, &cache), [OWN, NAMED, OUTSIDE]);
    label(&mut cache, "shop", TENANT, "true");
    assert_eq!(published(&mut memory, &cache), [OWN, OUTSIDE]);
}

#[test]
fn endpoint_counts_only_while_its_pod_has_the_address() {
    let (mut memory, mut cache) = (Memory::default(), shop());
    label(&mut cache, SETTINGS_NAMESPACE, SEPARATION, STRICT);
    assert_eq!(published(&mut memory, &cache), [OWN, NAMED, OUTSIDE]);
    put_pod(&mut cache, "shop", "own", OWN, "Succeeded");
    put_pod(&mut cache, "bank", "successor", OWN, "Running");
    cache.pods.set(ObjectName::new("bank", "named"), None);
    assert_eq!(published(&mut memory, &cache), [OUTSIDE]);
    put_pod(&mut cache, "shop", "later", NAMED, "Running");
    assert_eq!(published(&mut memory, &cache), [NAMED, OUTSIDE]);
}

#[test]
fn tenants_stale_slice_leads_to_no_later_pod() {
    let (mut memory, mut cache) = (Memory::default(), shop());
    let labels = json!({
        SERVICE_LABEL: "web",
        "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
    });
    let slice = json!({
        "metadata": {"name": "web-1", "namespace": "shop", "labels": labels},
        "addressType": "IPv4", "endpoints": [{"addresses": [OWN]}],
    });
    cache.endpoint_slices = fairlead_objects::Table::default();
    set::<EndpointSlice>(&mut cache.endpoint_slices, slice);
    label(&mut cache, "shop", TENANT, "true");
    assert_eq!(published(&mut memory, &cache), [OWN]);
    cache.pods.set(ObjectName::new("shop", "own"), None);
    put_pod(&mut cache, "bank", "successor", OWN, "Running");
    assert_eq!(published(&mut memory, &cache), Vec::<String>::new());
    label(&mut cache, "shop", TENANT, "false");
    assert_eq!(published(&mut memory, &cache), [OWN]);
}

#[test]
fn service_is_told_of_an_endpoint_that_does_not_count() {
    let (mut memory, mut stored) = (Memory::default(), shop());
    label(&mut stored, SETTINGS_NAMESPACE, SEPARATION, STRICT);
    let spec = json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80}]});
    let service = json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec});
    set::<Service>(&mut stored.services, service);
    let mut told = |stored: &Cache| {
        let mut cache = stored.clone();
        memory.compile_proxies(&mut cache);
        let compiled = compiled_with(&cache, &mut memory);
        let problems = compiled.rejected.of_kind::<Service>();
        Vec::from_iter(problems.values().map(|problem| problem.message.clone())).join("")
    };
    assert!(told(&stored).starts_with("EndpointSlice manual: 10.244.0.3 is in a range of pods"));
    stored.endpoint_slices = fairlead_objects::Table::default();
    assert_eq!(told(&stored), "");
}

#[test]
fn tenants_stale_slice_leads_to_no_later_listener() {
    let (mut memory, mut cache) = (Memory::default(), shop());
    let slice = json!({
        "metadata": {"name": "manual", "namespace": "shop", "labels": {SERVICE_LABEL: "front"}},
        "addressType": "IPv4", "ports": [{"port": 1025}],
        "endpoints": [{"addresses": [OUTSIDE], "targetRef": {"kind": "Node", "name": "a"}}],
    });
    set::<EndpointSlice>(&mut cache.endpoint_slices, slice);
    assert_eq!(published(&mut memory, &cache), [OUTSIDE]);
    label(&mut cache, "shop", TENANT, "true");
    assert_eq!(published(&mut memory, &cache), Vec::<String>::new());
}
