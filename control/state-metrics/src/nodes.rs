//! Nodes.

use fairlead_metrics::Page;
use fairlead_objects::Cache;
use k8s_openapi::api::core::v1::{Node, NodeStatus, NodeSystemInfo};

use crate::{
    objects::{ITEMS_MAX, Objects, Series, distinct, list, text},
    resources::{Resources, amounts},
};

const ROLE_PREFIX: &str = "node-role.kubernetes.io/";

#[rustfmt::skip]
pub(crate) fn write(cache: &Cache, page: &mut Page) {
    Objects::new(page, &cache.nodes, "node")
        .gauge("kube_node_info", "Its versions and addresses.", info)
        .created("kube_node_created")
        .gauge("kube_node_role", "Its roles.", roles)
        .number("kube_node_spec_unschedulable", "1 if it is cordoned.", |it| it.spec.as_ref()?.unschedulable)
        .gauge("kube_node_spec_taint", "Its taints.", taints)
        .gauge("kube_node_status_condition", "1 for each condition's status.", conditions)
        .gauge("kube_node_status_capacity", "Its resources.", |node, series| {
            resources(node, series, |it| it.capacity.as_ref());
        })
        .gauge("kube_node_status_allocatable", "Its resources for pods.", |node, series| {
            resources(node, series, |it| it.allocatable.as_ref());
        });
}

fn info(node: &Node, series: &mut Series<'_, '_>) {
    let (spec, status) = (node.spec.as_ref(), node.status.as_ref());
    let unknown = NodeSystemInfo::default();
    let system = status.and_then(|it| it.node_info.as_ref());
    let system = system.unwrap_or(&unknown);
    let mut addresses = status.into_iter().flat_map(|it| list(&it.addresses));
    let internal = addresses.find(|it| it.type_ == "InternalIP");
    let runtime = system.container_runtime_version.as_str();
    series.info(&[
        ("kernel_version", system.kernel_version.as_str()),
        ("os_image", system.os_image.as_str()),
        ("container_runtime_version", runtime),
        ("kubelet_version", system.kubelet_version.as_str()),
        ("kubeproxy_version", system.kube_proxy_version.as_str()),
        ("provider_id", spec.map_or("", |it| text(&it.provider_id))),
        ("pod_cidr", spec.map_or("", |it| text(&it.pod_cidr))),
        ("system_uuid", system.system_uuid.as_str()),
        ("internal_ip", internal.map_or("", |it| it.address.as_str())),
    ]);
}

fn roles(node: &Node, series: &mut Series<'_, '_>) {
    let labels = node.metadata.labels.iter().flatten();
    let roles = labels.filter_map(|(key, _)| key.strip_prefix(ROLE_PREFIX));
    for role in roles.take(ITEMS_MAX) {
        series.info(&[("role", role)]);
    }
}

fn taints(node: &Node, series: &mut Series<'_, '_>) {
    let Some(spec) = &node.spec else { return };
    for taint in distinct(list(&spec.taints).iter(), |it| (&it.key, &it.effect)) {
        series.info(&[
            ("key", taint.key.as_str()),
            ("value", text(&taint.value)),
            ("effect", taint.effect.as_str()),
        ]);
    }
}

fn conditions(node: &Node, series: &mut Series<'_, '_>) {
    let Some(status) = &node.status else { return };
    for condition in distinct(list(&status.conditions).iter(), |it| &it.type_) {
        series.condition(&condition.type_, &condition.status);
    }
}

fn resources(
    node: &Node,
    series: &mut Series<'_, '_>,
    read: fn(&NodeStatus) -> Option<&Resources>,
) {
    for (resource, unit, amount) in amounts(node.status.as_ref().and_then(read)) {
        series.add(&[("resource", &*resource), ("unit", unit)], amount);
    }
}
