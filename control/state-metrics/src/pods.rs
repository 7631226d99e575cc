//! Pods and their containers. They make most of the page, so no series says that a pod is not in a phase.

use std::sync::Arc;

use fairlead_metrics::{Number, Page, Type};
use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStatus, Pod, PodCondition, ResourceRequirements,
};

use crate::{
    objects::{Objects, Series, boolean, distinct, list, statuses, text},
    resources::{LastAmounts, Resources},
};

/// The most requests of one pod, and the most limits. Each series repeats the names of the pod and of its node.
const AMOUNTS_MAX: usize = 256;

/// Upstream's values of the label `reason`. It calls any other reason of a status `Other`.
const REASONS: [&str; 8] = [
    "Evicted",
    "NodeAffinity",
    "NodeLost",
    "PreemptionByScheduler",
    "SchedulingGated",
    "Shutdown",
    "TerminationByKubelet",
    "UnexpectedAdmissionError",
];

type Statuses = fn(&Pod) -> Option<&[ContainerStatus]>;
type Reason = fn(&ContainerStatus) -> Option<&str>;

/// The names of the restarts' metric and of those for [`STATES`], and the containers that they describe.
const CONTAINERS: [(&str, [&str; 3], Statuses); 2] = [
    (
        "kube_pod_container_status_restarts_total",
        [
            "kube_pod_container_status_waiting_reason",
            "kube_pod_container_status_terminated_reason",
            "kube_pod_container_status_last_terminated_reason",
        ],
        |pod| pod.status.as_ref()?.container_statuses.as_deref(),
    ),
    (
        "kube_pod_init_container_status_restarts_total",
        [
            "kube_pod_init_container_status_waiting_reason",
            "kube_pod_init_container_status_terminated_reason",
            "kube_pod_init_container_status_last_terminated_reason",
        ],
        |pod| pod.status.as_ref()?.init_container_statuses.as_deref(),
    ),
];

#[rustfmt::skip]
const STATES: [(&str, Reason); 3] = [
    ("Why a container waits.", |it| Some(text(&it.state.as_ref()?.waiting.as_ref()?.reason))),
    ("Why a container has ended.", |it| end_reason(it.state.as_ref()?)),
    ("Why a container's previous run ended.", |it| end_reason(it.last_state.as_ref()?)),
];

/// [`Kept`](crate::Kept) relies on two rules: every call writes all metrics, even empty ones, and a pod's series depend
/// only on that pod.
pub(crate) fn write(pods: &[&Arc<Pod>], page: &mut Page) {
    let mut pods = Objects::of(page, pods, "pod").with_uid();
    #[rustfmt::skip]
    pods.gauge("kube_pod_info", "Its place and its controller.", info)
        .owners("kube_pod_owner")
        .gauge("kube_pod_status_phase", "1 for its phase.", phase)
        .gauge("kube_pod_status_ready", "The status of its condition Ready.", ready)
        .gauge("kube_pod_status_scheduled", "1 for the status of its condition PodScheduled.", scheduled)
        .gauge("kube_pod_status_qos_class", "1 for its class of quality.", quality)
        .gauge("kube_pod_container_info", "A container's image.", images)
        .gauge("kube_pod_container_status_ready", "1 if a container is ready.", |pod, series| {
            per_container(pod, series, |it| Some(it.ready));
        })
        .gauge("kube_pod_container_status_running", "1 if a container runs.", |pod, series| {
            per_container(pod, series, |it| Some(it.state.as_ref().is_some_and(|it| it.running.is_some())));
        });

    let (name, mut last) = ("kube_pod_container_resource_requests", Vec::new());
    pods.gauge(name, "A container's requests.", |pod, series| {
        resources(pod, series, &mut last, |it| it.requests.as_ref());
    });
    let name = "kube_pod_container_resource_limits";
    pods.gauge(name, "A container's limits.", |pod, series| {
        resources(pod, series, &mut last, |it| it.limits.as_ref());
    });

    for (restarts, _, containers) in CONTAINERS {
        let help = "A container's restarts.";
        pods.family(restarts, Type::Counter, help, |pod, series| {
            for container in containers(pod).unwrap_or_default() {
                let name = container.name.as_str();
                series.add(&[("container", name)], container.restart_count);
            }
        });
    }

    // Each metric is a walk through all pods, and most pods have none of the following.
    #[rustfmt::skip]
    pods.retain(has_reason)
        .gauge("kube_pod_status_reason", "Why it does not run.", reasons)
        .gauge("kube_pod_status_unschedulable", "1 if the scheduler has not placed it.", unschedulable)
        .time("kube_pod_deletion_timestamp", "When its grace period ends.", |it| it.metadata.deletion_timestamp.as_ref())
        .gauge("kube_pod_container_status_waiting", "1 while a container waits.", |pod, series| {
            per_container(pod, series, |it| it.state.as_ref()?.waiting.as_ref().map(|_| true));
        })
        .gauge("kube_pod_container_status_terminated", "1 once a container has ended.", |pod, series| {
            per_container(pod, series, |it| it.state.as_ref()?.terminated.as_ref().map(|_| true));
        })
        .gauge("kube_pod_container_status_last_terminated_exitcode", "The status of a container's previous run.", |pod, series| {
            per_container(pod, series, |it| Some(it.last_state.as_ref()?.terminated.as_ref()?.exit_code));
        });
    for (_, names, containers) in CONTAINERS {
        for (name, (help, reason)) in names.into_iter().zip(STATES) {
            pods.gauge(name, help, |pod, series| {
                for container in containers(pod).unwrap_or_default() {
                    if let Some(reason) = reason(container) {
                        series.info(&[("container", container.name.as_str()), ("reason", reason)]);
                    }
                }
            });
        }
    }
}

/// Whether a pod is being deleted, or it or a container may have a reason to show.
fn has_reason(pod: &Pod) -> bool {
    let tells = |it: &PodCondition| it.status == "False" || REASONS.contains(&text(&it.reason));
    let mut containers = CONTAINERS
        .into_iter()
        .flat_map(|(_, _, containers)| containers(pod).unwrap_or_default());
    pod.metadata.deletion_timestamp.is_some()
        || pod.status.as_ref().is_some_and(|it| it.reason.is_some())
        || conditions(pod).iter().any(tells)
        || containers.any(|it| STATES.into_iter().any(|(_, reason)| reason(it).is_some()))
}

fn info(pod: &Pod, series: &mut Series<'_, '_>) {
    let (spec, status) = (pod.spec.as_ref(), pod.status.as_ref());
    let mut owners = list(&pod.metadata.owner_references).iter();
    let controller = owners.find(|owner| owner.controller == Some(true));
    let (kind, name) = controller.map_or(("", ""), |it| (it.kind.as_str(), it.name.as_str()));
    let priority_class = spec.map_or("", |it| text(&it.priority_class_name));
    series.info(&[
        ("host_ip", status.map_or("", |it| text(&it.host_ip))),
        ("pod_ip", status.map_or("", |it| text(&it.pod_ip))),
        ("node", spec.map_or("", |it| text(&it.node_name))),
        ("created_by_kind", kind),
        ("created_by_name", name),
        ("priority_class", priority_class),
        ("host_network", boolean(spec.and_then(|it| it.host_network))),
    ]);
}

fn phase(pod: &Pod, series: &mut Series<'_, '_>) {
    if let Some(phase) = pod.status.as_ref().and_then(|it| it.phase.as_deref()) {
        series.info(&[("phase", phase)]);
    }
}

fn ready(pod: &Pod, series: &mut Series<'_, '_>) {
    let Some(ready) = conditions(pod).iter().find(|it| it.type_ == "Ready") else {
        return;
    };
    for (word, holds) in statuses(&ready.status) {
        // The alert KubePodNotReady looks for a 0 under `true`.
        if holds || word == "true" {
            series.add(&[("condition", word)], holds);
        }
    }
}

fn scheduled(pod: &Pod, series: &mut Series<'_, '_>) {
    let condition = conditions(pod).iter().find(|it| it.type_ == "PodScheduled");
    let words = condition.into_iter().flat_map(|it| statuses(&it.status));
    for (word, _) in words.filter(|(_, holds)| *holds) {
        series.info(&[("condition", word)]);
    }
}

fn quality(pod: &Pod, series: &mut Series<'_, '_>) {
    if let Some(class) = pod.status.as_ref().and_then(|it| it.qos_class.as_deref()) {
        series.info(&[("qos_class", class)]);
    }
}

fn images(pod: &Pod, series: &mut Series<'_, '_>) {
    let specs = pod.spec.as_ref().map_or(&[][..], |it| &it.containers);
    for container in container_statuses(pod) {
        let spec = specs.iter().find(|it| it.name == container.name);
        series.info(&[
            ("container", container.name.as_str()),
            ("image_spec", spec.map_or("", |it| text(&it.image))),
            ("image", container.image.as_str()),
            ("image_id", container.image_id.as_str()),
            ("container_id", text(&container.container_id)),
        ]);
    }
}

/// A series for each container that has a value.
fn per_container<N: Number>(
    pod: &Pod,
    series: &mut Series<'_, '_>,
    read: fn(&ContainerStatus) -> Option<N>,
) {
    for container in container_statuses(pod) {
        if let Some(value) = read(container) {
            series.add(&[("container", container.name.as_str())], value);
        }
    }
}

fn reasons(pod: &Pod, series: &mut Series<'_, '_>) {
    let is_known = |reason: &&str| REASONS.contains(reason);
    let own = pod.status.as_ref().and_then(|it| it.reason.as_deref());
    let own = own.filter(|reason| !reason.is_empty());
    let own = own.map(|reason| if is_known(&reason) { reason } else { "Other" });
    let others = conditions(pod).iter().map(|it| text(&it.reason));
    for reason in distinct(own.into_iter().chain(others.filter(is_known)), |it| it) {
        series.info(&[("reason", reason)]);
    }
}

fn unschedulable(pod: &Pod, series: &mut Series<'_, '_>) {
    let is_refusal = |it: &PodCondition| it.type_ == "PodScheduled" && it.status == "False";
    if conditions(pod).iter().any(is_refusal) {
        series.info(&[]);
    }
}

/// `last` has an entry for each index in a pod's list of containers.
fn resources<'a>(
    pod: &'a Pod,
    series: &mut Series<'_, '_>,
    last: &mut Vec<LastAmounts<'a>>,
    read: fn(&ResourceRequirements) -> Option<&Resources>,
) {
    let Some(spec) = &pod.spec else { return };
    last.resize_with(last.len().max(spec.containers.len()), LastAmounts::default);
    let mut capacity = AMOUNTS_MAX;
    for (container, last) in spec.containers.iter().zip(last) {
        for (resource, unit, amount) in last.of(container.resources.as_ref().and_then(read)) {
            if capacity == 0 {
                return;
            }
            capacity -= 1;
            let labels = [
                ("container", container.name.as_str()),
                ("node", text(&spec.node_name)),
                ("resource", &**resource),
                ("unit", *unit),
            ];
            series.add(&labels, *amount);
        }
    }
}

fn conditions(pod: &Pod) -> &[PodCondition] {
    let status = pod.status.as_ref();
    status.map(|it| list(&it.conditions)).unwrap_or_default()
}

fn container_statuses(pod: &Pod) -> &[ContainerStatus] {
    let status = pod.status.as_ref();
    status.map_or(&[], |it| list(&it.container_statuses))
}

fn end_reason(state: &ContainerState) -> Option<&str> {
    Some(text(&state.terminated.as_ref()?.reason))
}
