//! What one object takes of each resource that a quota can limit.
//!
//! Source: `k8s.io/kubernetes/pkg/quota/v1/evaluator/core`.

use fairlead_api::{
    footprint::{self, Side},
    json::{list, number, text},
    kinds::is_extended,
    quantity::Quantity,
};
use jiff::Timestamp;
use serde_json::Value;

use crate::{
    amounts::{self, Amounts},
    default_class::STORAGE_CLASS_ANNOTATION,
    pod,
    write::Kind,
};

pub(super) const PODS: Kind<'_> = ("", "pods");
pub(super) const CLAIMS: Kind<'_> = ("", "persistentvolumeclaims");
const SERVICES: Kind<'_> = ("", "services");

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

/// The kind of the objects that use a resource; `None` if no object does. Events are never counted.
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
        Some(("services", "loadbalancers" | "nodeports")) => Some(SERVICES),
        Some(("requests", "storage")) => Some(CLAIMS),
        Some(("requests", name)) => (is_standard(name) || is_extended(name)).then_some(PODS),
        Some(("limits", name)) => COMPUTE.contains(&name).then_some(PODS),
        _ if COUNTED_BY_PLURAL.contains(&resource) => Some(("", resource)),
        _ => (resource == "pods" || is_standard(resource)).then_some(PODS),
    }
}

/// Objects of all other kinds are only counted.
pub(super) fn depends_on_content(kind: Kind<'_>) -> bool {
    [PODS, SERVICES, CLAIMS].contains(&kind)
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
    let mut usage = of_objects(kind, 1);
    match kind {
        PODS if holds_resources(object, now) => add_pod(&mut usage, object),
        SERVICES => add_service(&mut usage, object),
        CLAIMS => add_claim(&mut usage, object),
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
