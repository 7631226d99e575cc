//! Namespaces and their quotas.

use fairlead_metrics::Page;
use fairlead_objects::Cache;
use k8s_openapi::api::core::v1::ResourceQuota;

use crate::{
    objects::{ITEMS_MAX, Objects, Series},
    resources::amount,
};

#[rustfmt::skip]
pub(crate) fn write(cache: &Cache, page: &mut Page) {
    Objects::new(page, &cache.namespaces, "namespace")
        .created("kube_namespace_created")
        .phases("kube_namespace_status_phase", &["Active", "Terminating"], |it| it.status.as_ref()?.phase.as_deref());
    Objects::new(page, &cache.resource_quotas, "resourcequota")
        .gauge("kube_resourcequota", "A quota's limits and their use.", quota);
}

/// Unlike the other metrics, this one keeps the resources' spelling.
fn quota(quota: &ResourceQuota, series: &mut Series<'_, '_>) {
    let Some(status) = &quota.status else { return };
    for (kind, resources) in [("hard", &status.hard), ("used", &status.used)] {
        for (resource, quantity) in resources.iter().flatten().take(ITEMS_MAX) {
            if let Some(amount) = amount(quantity) {
                series.add(&[("resource", resource.as_str()), ("type", kind)], amount);
            }
        }
    }
}
