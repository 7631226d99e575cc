//! What one object takes of each resource that a quota can limit.
//!
//! Source: `k8s.io/kubernetes/pkg/quota/v1/evaluator/core`.

use fairlead_api::{
    decode::{self, FieldValidation},
    device_claims::{CLASS_RESOURCE_PREFIX, DEVICES_MAX},
    footprint::{self, Side},
    json::{list, number, text},
    kinds::is_extended,
    quantity::Quantity,
    tenant::{POLICY_ENTRIES, SERVICE_PORTS},
    traffic_policy::EXTRA_RULES,
};
use jiff::Timestamp;
use serde_json::Value;

use crate::{
    amounts::{self, Amounts},
    default_class::STORAGE_CLASS_ANNOTATION,
    movers, pod,
    write::Kind,
};

pub(super) const PODS: Kind<'_> = ("", "pods");
pub(super) const CLAIMS: Kind<'_> = ("", "persistentvolumeclaims");
const SERVICES: Kind<'_> = ("", "services");
pub(super) const DEVICE_CLAIMS: Kind<'_> = ("resource.k8s.io", "resourceclaims");
const POLICIES: Kind<'_> = ("networking.k8s.io", "networkpolicies");

/// Core resources whose plural also names their count.
const COUNTED_BY_PLURAL: [&str; 6] = [
    "configmaps",
    "persistentvolumeclaims",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
];
const COMPUTE: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
const STORAGE: &str = "requests.storage";
const OF_STORAGE_CLASS: &str = ".storageclass.storage.k8s.io/";
pub(super) const OF_DEVICE_CLASS: &str = ".deviceclass.resource.k8s.io/devices";
/// The entries of a policy that a lookup among the pods of all namespaces counts for.
const LOOKUP_ENTRIES: usize = 100;
/// Rules in an annotation count as at least one entry for this many bytes, because each reading parses them.
const ENTRY_BYTES: usize = 16;

/// The kind of the objects that use a resource; `None` if no object does. Events are never counted.
/// ResourceClaims [add to](super::claimed) some resources of pods.
pub(super) fn kind_of(resource: &str) -> Option<Kind<'_>> {
    if let Some(counted) = resource.strip_prefix("count/") {
        let (plural, group) = counted.split_once('.').unwrap_or((counted, ""));
        let is_event = plural == "events" && matches!(group, "" | "events.k8s.io");
        return (!is_event).then_some((group, plural));
    }
    if let Some((_, of_class)) = resource.split_once(OF_STORAGE_CLASS) {
        return [CLAIMS.1, STORAGE].contains(&of_class).then_some(CLAIMS);
    }
    match resource.split_once('.') {
        _ if resource.ends_with(OF_DEVICE_CLASS) => Some(DEVICE_CLAIMS),
        _ if resource == SERVICE_PORTS => Some(SERVICES),
        _ if resource == POLICY_ENTRIES => Some(POLICIES),
        Some(("services", "loadbalancers" | "nodeports")) => Some(SERVICES),
        Some(("requests", "storage")) => Some(CLAIMS),
        Some(("requests", name)) if name.starts_with(CLASS_RESOURCE_PREFIX) => Some(PODS),
        Some(("requests", name)) => (is_standard(name) || is_extended(name)).then_some(PODS),
        Some(("limits", name)) => COMPUTE.contains(&name).then_some(PODS),
        _ if COUNTED_BY_PLURAL.contains(&resource) => Some(("", resource)),
        _ => (resource == "pods" || is_standard(resource)).then_some(PODS),
    }
}

/// Objects of all other kinds are only counted.
pub(super) fn depends_on_content(kind: Kind<'_>) -> bool {
    [PODS, SERVICES, CLAIMS, DEVICE_CLAIMS, POLICIES].contains(&kind)
}

/// What `count` objects of a kind use by existing.
pub(super) fn of_objects((group, plural): Kind<'_>, count: usize) -> Amounts {
    let count = Quantity::count(count);
    let dot = if group.is_empty() { "" } else { "." };
    let mut usage = Amounts::from([(format!("count/{plural}{dot}{group}"), count)]);
    if group.is_empty() && COUNTED_BY_PLURAL.contains(&plural) {
        usage.insert(plural.to_owned(), count);
    }
    usage
}

pub(super) fn of(kind: Kind<'_>, object: &Value, now: Timestamp) -> Amounts {
    // Otherwise a namespace that uses half of its storage could not restore. Only two runs have a claim at a time.
    if kind == CLAIMS && movers::is_owned_by_run(object) {
        return Amounts::new();
    }
    let mut usage = of_objects(kind, 1);
    match kind {
        PODS if holds_resources(object, now) => add_pod(&mut usage, object),
        SERVICES => add_service(&mut usage, object),
        CLAIMS => add_claim(&mut usage, object),
        DEVICE_CLAIMS => add_devices(&mut usage, object),
        POLICIES => add_policy(&mut usage, object),
        _ => {}
    }
    usage
}

/// If a quota limits CPU or memory, every container must state its share, unless the pod has resources of its own.
pub(super) fn require_stated(kind: Kind<'_>, pod: &Value, hard: &Amounts) -> Result<(), String> {
    if kind != PODS || footprint::has_pod_level(pod) {
        return Ok(());
    }
    let mut missing = Vec::new();
    for resource in hard.keys() {
        let (side, name) = resource.split_once('.').unwrap_or(("requests", resource));
        if !matches!((side, name), ("requests" | "limits", "cpu" | "memory")) {
            continue;
        }
        let mut silent: Vec<&str> = pod::sized_containers(pod)
            .filter(|container| container["resources"][side][name].is_null())
            .map(|container| text(container, "/name"))
            .collect();
        silent.sort_unstable();
        if !silent.is_empty() {
            missing.push(format!("{resource} for: {}", silent.join(",")));
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!("must specify {}", missing.join("; ")))
}

/// The limits of a quota that a pod would escape, because a node takes 0 or nothing for no limit.
pub(super) fn escaped_limits<'a>(pod: &Value, hard: &'a Amounts) -> Vec<&'a str> {
    let of_pod = Side::Limits.of_json(&pod["spec"]);
    let is_escaped = |name: &str| match of_pod.get(name) {
        Some(limit) => *limit <= Quantity::ZERO,
        None => pod::sized_containers(pod)
            .any(|container| amounts::of(&Side::Limits.of_json(container), name) <= Quantity::ZERO),
    };
    let names = hard.keys().filter_map(|key| key.strip_prefix("limits."));
    Vec::from_iter(names.filter(|name| COMPUTE.contains(name) && is_escaped(name)))
}

fn is_standard(name: &str) -> bool {
    COMPUTE.contains(&name) || name.starts_with("hugepages-")
}

/// A pod on a lost node never ends, so a deleted pod stops counting one grace period after its deadline.
fn holds_resources(pod: &Value, now: Timestamp) -> bool {
    let deadline = text(pod, "/metadata/deletionTimestamp").parse::<Timestamp>();
    let grace_s = number(pod, "/metadata/deletionGracePeriodSeconds");
    let is_overdue =
        deadline.is_ok_and(|deadline| now.as_second() - deadline.as_second() > grace_s);
    !is_overdue && !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
}

fn add_pod(usage: &mut Amounts, pod: &Value) {
    usage.insert("pods".to_owned(), Quantity::count(1));
    let overhead = amounts::read(&pod["spec"]["overhead"]);
    let mut requests = footprint::total_held_json(pod, Side::Requests);
    amounts::add(&mut requests, &overhead);
    for (name, amount) in requests {
        if is_standard(&name) {
            usage.insert(name.clone(), amount);
        }
        usage.insert(format!("requests.{name}"), amount);
    }
    for (name, amount) in footprint::total_held_json(pod, Side::Limits) {
        usage.insert(
            format!("limits.{name}"),
            amount + amounts::of(&overhead, &name),
        );
    }
}

fn add_service(usage: &mut Amounts, service: &Value) {
    let ports = list(service, "/spec/ports");
    let kind = text(service, "/spec/type");
    let node_ports = match kind {
        "LoadBalancer" if service["spec"]["allocateLoadBalancerNodePorts"] == false => {
            let given = ports.iter().filter(|port| number(port, "/nodePort") != 0);
            given.count()
        }
        "LoadBalancer" | "NodePort" => ports.len(),
        _ => 0,
    };
    let balancers = usize::from(kind == "LoadBalancer");
    for (name, count) in [("nodeports", node_ports), ("loadbalancers", balancers)] {
        usage.insert(format!("services.{name}"), Quantity::count(count));
    }
    usage.insert(SERVICE_PORTS.to_owned(), Quantity::count(ports.len()));
}

fn add_policy(usage: &mut Amounts, policy: &Value) {
    let mut entries = entries_of(&policy["spec"]);
    if let Some(text) = policy["metadata"]["annotations"][EXTRA_RULES].as_str() {
        let extra = decode::apply_patch(text.as_bytes(), FieldValidation::Strict);
        let of_rules = extra.map_or(0, |(rules, _)| entries_of(&rules));
        entries += of_rules.max(text.len() / ENTRY_BYTES);
    }
    usage.insert(POLICY_ENTRIES.to_owned(), Quantity::count(entries));
}

/// A rule that looks beyond its namespace compiles to a list that grows with the cluster. So does each peer that names
/// nodes or a Service.
fn entries_of(spec: &Value) -> usize {
    let mut lookups = 0;
    for (rules, peers) in [("/ingress", "/from"), ("/egress", "/to")] {
        for rule in list(spec, rules) {
            let is_egress = peers == "/to";
            let peers = list(rule, peers);
            let with = |key: &str| peers.iter().filter(|peer| !peer[key].is_null()).count();
            let mut ports = list(rule, "/ports").iter();
            let seeks_name =
                is_egress && peers.is_empty() && ports.any(|it| it["port"].is_string());
            let is_wide = seeks_name || with("namespaceSelector") > 0;
            lookups += usize::from(is_wide) + with("nodes") + with("service");
        }
    }
    values(spec) + LOOKUP_ENTRIES * lookups
}

/// A list within a list counts as a lookup. The annotation's reader takes it for the fields of a rule, a peer or a port.
fn values(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => {
            let lists = items.iter().filter(|item| item.is_array()).count();
            LOOKUP_ENTRIES * lists + items.iter().map(values).sum::<usize>()
        }
        Value::Object(members) => members.values().map(values).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

/// A volume that has been expanded holds its allocated size, even if the request was lowered again.
fn add_claim(usage: &mut Amounts, claim: &Value) {
    let sizes = [
        &claim["spec"]["resources"]["requests"],
        &claim["status"]["allocatedResources"],
    ];
    let sizes = sizes
        .into_iter()
        .filter_map(|list| Quantity::from_json(&list["storage"]).ok());
    let size = sizes.max().unwrap_or(Quantity::ZERO).rounded_up();
    usage.insert(STORAGE.to_owned(), size);
    let annotated = claim["metadata"]["annotations"][STORAGE_CLASS_ANNOTATION].as_str();
    let class = annotated.unwrap_or(text(claim, "/spec/storageClassName"));
    for (name, amount) in [(CLAIMS.1, Quantity::count(1)), (STORAGE, size)] {
        usage.insert(format!("{class}{OF_STORAGE_CLASS}{name}"), amount);
    }
}

/// A request counts for the most that it may get of each class, whatever it has got.
fn add_devices(usage: &mut Amounts, claim: &Value) {
    for request in list(claim, "/spec/devices/requests") {
        let mut most = Amounts::new();
        for way in list(request, "/firstAvailable")
            .iter()
            .chain(request.get("exactly"))
        {
            let count = match text(way, "/allocationMode") {
                "All" => DEVICES_MAX,
                _ => usize::try_from(number(way, "/count")).unwrap_or(0),
            };
            let class = format!("{}{OF_DEVICE_CLASS}", text(way, "/deviceClassName"));
            let larger = amounts::of(&most, &class).max(Quantity::count(count));
            most.insert(class, larger);
        }
        amounts::add(usage, &most);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claim_counts_the_most_devices_that_it_may_get_of_each_class() {
        let some = |class: &str, count: u8| json!({"deviceClassName": class, "count": count});
        let requests = json!([
            {"exactly": some("gpu.a.io", 2)},
            {"firstAvailable": [some("gpu.a.io", 1), some("gpu.a.io", 3), some("small", 4)]},
            {"exactly": {"deviceClassName": "nic", "allocationMode": "All"}},
        ]);
        let claim = json!({"spec": {"devices": {"requests": requests}}});
        let usage = of(DEVICE_CLAIMS, &claim, Timestamp::UNIX_EPOCH);
        for (class, count) in [("gpu.a.io", 5), ("small", 4), ("nic", 32)] {
            let resource = format!("{class}{OF_DEVICE_CLASS}");
            assert_eq!(kind_of(&resource), Some(DEVICE_CLAIMS));
            assert_eq!(usage[&resource], Quantity::count(count), "{class}");
        }
    }

    #[test]
    fn policy_pays_for_its_values_and_for_each_look_beyond_its_namespace() {
        let (own, all) = (json!({"podSelector": {}}), json!({"namespaceSelector": {}}));
        let named = json!([{"port": "a"}, {"port": "b"}]);
        for (spec, entries) in [
            (json!({"ingress": [{"from": [own]}]}), 6),
            (json!({"ingress": [{"from": [all]}]}), 106),
            (json!({"ingress": [{"ports": named}]}), 8),
            (json!({"egress": [{"ports": named}]}), 108),
            (json!({"egress": [{"to": [own], "ports": named}]}), 11),
            (json!({"egress": [{"to": [all], "ports": named}]}), 111),
        ] {
            let usage = of(POLICIES, &json!({"spec": spec}), Timestamp::UNIX_EPOCH);
            assert_eq!(usage[POLICY_ENTRIES], Quantity::count(entries), "{spec}");
        }
    }

    #[test]
    fn temporary_claim_of_a_run_counts_nothing() {
        for (kind, is_free) in [("VolumeBackupRun", true), ("VolumeBackup", false)] {
            let owner = json!({"apiVersion": "net.fairlead.io/v1alpha1", "kind": kind, "name": "a", "uid": "u", "controller": true});
            let claim = json!({"metadata": {"ownerReferences": [owner]}});
            assert_eq!(
                of(CLAIMS, &claim, Timestamp::UNIX_EPOCH).is_empty(),
                is_free
            );
        }
    }

    #[test]
    fn rules_in_the_annotation_count_too() {
        for (extra, entries) in [
            ("egress: [{to: [{service: {name: db}}]}]", 108),
            ("ingress: [[[[null, {}]]]]", 308),
        ] {
            let policy = json!({"metadata": {"annotations": {EXTRA_RULES: extra}}, "spec": {}});
            let usage = of(POLICIES, &policy, Timestamp::UNIX_EPOCH);
            assert_eq!(usage[POLICY_ENTRIES], Quantity::count(entries), "{extra}");
        }
    }
}
