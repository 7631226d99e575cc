//! Workloads that keep pods running, their autoscalers and their disruption budgets.

use fairlead_metrics::Page;
use fairlead_objects::Cache;
use k8s_openapi::api::{
    apps::v1::{Deployment, StatefulSet, StatefulSetStatus},
    autoscaling::v2::HorizontalPodAutoscaler,
};

use crate::objects::{Objects, Series, distinct, list, statuses, text};

const OBSERVED: &str = "The generation that its controller has seen.";
const CONDITIONS: &str = "1 for each condition's status.";

pub(crate) fn write(cache: &Cache, page: &mut Page) {
    deployments(cache, page);
    stateful_sets(cache, page);
    daemon_sets(cache, page);
    autoscalers(cache, page);
    budgets(cache, page);
}

#[rustfmt::skip]
fn deployments(cache: &Cache, page: &mut Page) {
    Objects::new(page, &cache.deployments, "deployment")
        .created("kube_deployment_created")
        .generation("kube_deployment_metadata_generation")
        .number("kube_deployment_spec_replicas", "Desired pods.", |it| it.spec.replicas)
        .number("kube_deployment_spec_paused", "1 if it is paused.", |it| it.spec.paused)
        .number("kube_deployment_status_observed_generation", OBSERVED, |it| it.status.as_ref()?.observed_generation)
        .number("kube_deployment_status_replicas", "Pods.", |it| it.status.as_ref()?.replicas)
        .number("kube_deployment_status_replicas_ready", "Ready pods.", |it| it.status.as_ref()?.ready_replicas)
        .number("kube_deployment_status_replicas_available", "Available pods.", |it| it.status.as_ref()?.available_replicas)
        .number("kube_deployment_status_replicas_unavailable", "Missing pods.", |it| it.status.as_ref()?.unavailable_replicas)
        .number("kube_deployment_status_replicas_updated", "Updated pods.", |it| it.status.as_ref()?.updated_replicas)
        .gauge("kube_deployment_status_condition", CONDITIONS, deployment_conditions);
    Objects::new(page, &cache.replica_sets, "replicaset")
        .owners("kube_replicaset_owner")
        .number("kube_replicaset_spec_replicas", "Desired pods.", |it| it.spec.replicas)
        .number("kube_replicaset_status_replicas", "Pods.", |it| Some(it.status.as_ref()?.replicas))
        .number("kube_replicaset_status_ready_replicas", "Ready pods.", |it| it.status.as_ref()?.ready_replicas);
}

fn deployment_conditions(deployment: &Deployment, series: &mut Series<'_, '_>) {
    let Some(status) = &deployment.status else {
        return;
    };
    for condition in distinct(list(&status.conditions).iter(), |it| text(&it.type_)) {
        let (reason, name) = (text(&condition.reason), text(&condition.type_));
        for (word, holds) in statuses(text(&condition.status)) {
            let labels = [("reason", reason), ("condition", name), ("status", word)];
            series.add(&labels, holds);
        }
    }
}

#[rustfmt::skip]
fn stateful_sets(cache: &Cache, page: &mut Page) {
    Objects::new(page, &cache.stateful_sets, "statefulset")
        .generation("kube_statefulset_metadata_generation")
        .number("kube_statefulset_replicas", "Desired pods.", |it| it.spec.replicas)
        .number("kube_statefulset_status_observed_generation", OBSERVED, |it| it.status.as_ref()?.observed_generation)
        .number("kube_statefulset_status_replicas", "Pods.", |it| Some(it.status.as_ref()?.replicas))
        .number("kube_statefulset_status_replicas_ready", "Ready pods.", |it| it.status.as_ref()?.ready_replicas)
        .number("kube_statefulset_status_replicas_available", "Available pods.", |it| it.status.as_ref()?.available_replicas)
        .number("kube_statefulset_status_replicas_current", "Pods of the current revision.", |it| it.status.as_ref()?.current_replicas)
        .number("kube_statefulset_status_replicas_updated", "Updated pods.", |it| it.status.as_ref()?.updated_replicas)
        .gauge("kube_statefulset_status_current_revision", "The revision before the update.", |set, series| {
            revision(set, series, |it| text(&it.current_revision));
        })
        .gauge("kube_statefulset_status_update_revision", "The newest revision.", |set, series| {
            revision(set, series, |it| text(&it.update_revision));
        });
}

fn revision(set: &StatefulSet, series: &mut Series<'_, '_>, read: fn(&StatefulSetStatus) -> &str) {
    series.info(&[("revision", set.status.as_ref().map_or("", read))]);
}

#[rustfmt::skip]
fn daemon_sets(cache: &Cache, page: &mut Page) {
    Objects::new(page, &cache.daemon_sets, "daemonset")
        .generation("kube_daemonset_metadata_generation")
        .number("kube_daemonset_status_observed_generation", OBSERVED, |it| it.status.as_ref()?.observed_generation)
        .number("kube_daemonset_status_desired_number_scheduled", "Nodes that should have its pod.", |it| {
            Some(it.status.as_ref()?.desired_number_scheduled)
        })
        .number("kube_daemonset_status_current_number_scheduled", "Nodes that should have its pod, and do.", |it| {
            Some(it.status.as_ref()?.current_number_scheduled)
        })
        .number("kube_daemonset_status_updated_number_scheduled", "Nodes with an updated pod.", |it| {
            it.status.as_ref()?.updated_number_scheduled
        })
        .number("kube_daemonset_status_number_misscheduled", "Nodes that have its pod, and should not.", |it| {
            Some(it.status.as_ref()?.number_misscheduled)
        })
        .number("kube_daemonset_status_number_ready", "Ready pods.", |it| Some(it.status.as_ref()?.number_ready))
        .number("kube_daemonset_status_number_available", "Available pods.", |it| it.status.as_ref()?.number_available)
        .number("kube_daemonset_status_number_unavailable", "Missing pods.", |it| it.status.as_ref()?.number_unavailable);
}

#[rustfmt::skip]
fn autoscalers(cache: &Cache, page: &mut Page) {
    Objects::new(page, &cache.autoscalers, "horizontalpodautoscaler")
        .gauge("kube_horizontalpodautoscaler_info", "Its target.", autoscaler_target)
        .number("kube_horizontalpodautoscaler_spec_min_replicas", "The fewest pods.", |it| it.spec.min_replicas)
        .number("kube_horizontalpodautoscaler_spec_max_replicas", "The most pods.", |it| Some(it.spec.max_replicas))
        .number("kube_horizontalpodautoscaler_status_current_replicas", "Pods.", |it| it.status.as_ref()?.current_replicas)
        .number("kube_horizontalpodautoscaler_status_desired_replicas", "Desired pods.", |it| {
            Some(it.status.as_ref()?.desired_replicas)
        })
        .gauge("kube_horizontalpodautoscaler_status_condition", CONDITIONS, autoscaler_conditions);
}

fn autoscaler_target(scaler: &HorizontalPodAutoscaler, series: &mut Series<'_, '_>) {
    let target = &scaler.spec.scale_target_ref;
    series.info(&[
        ("scaletargetref_api_version", text(&target.api_version)),
        ("scaletargetref_kind", target.kind.as_str()),
        ("scaletargetref_name", target.name.as_str()),
    ]);
}

fn autoscaler_conditions(scaler: &HorizontalPodAutoscaler, series: &mut Series<'_, '_>) {
    let Some(status) = &scaler.status else { return };
    for condition in distinct(list(&status.conditions).iter(), |it| &it.type_) {
        series.condition(&condition.type_, &condition.status);
    }
}

#[rustfmt::skip]
fn budgets(cache: &Cache, page: &mut Page) {
    Objects::new(page, &cache.pod_disruption_budgets, "poddisruptionbudget")
        .number("kube_poddisruptionbudget_status_current_healthy", "Healthy pods.", |it| it.status.as_ref()?.current_healthy)
        .number("kube_poddisruptionbudget_status_desired_healthy", "Pods that must stay.", |it| it.status.as_ref()?.desired_healthy)
        .number("kube_poddisruptionbudget_status_expected_pods", "Counted pods.", |it| it.status.as_ref()?.expected_pods)
        .number("kube_poddisruptionbudget_status_pod_disruptions_allowed", "Pods that may be evicted.", |it| {
            it.status.as_ref()?.disruptions_allowed
        });
}
