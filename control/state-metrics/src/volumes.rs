//! PersistentVolumes and their claims.

use fairlead_metrics::Page;
use fairlead_objects::Cache;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use crate::{
    objects::{Objects, Series, distinct, list, text},
    resources::{Resources, amount},
};

const VOLUME_PHASES: [&str; 5] = ["Pending", "Available", "Bound", "Released", "Failed"];
const CLAIM_PHASES: [&str; 3] = ["Pending", "Bound", "Lost"];
/// With the value `true`, this label silences kube-prometheus' alerts about a volume that fills up.
const EXCLUSION_LABELS: [&str; 2] = ["excluded-from-alerts", "excluded_from_alerts"];

#[rustfmt::skip]
pub(crate) fn write(cache: &Cache, page: &mut Page) {
    Objects::new(page, &cache.persistent_volumes, "persistentvolume")
        .phases("kube_persistentvolume_status_phase", &VOLUME_PHASES, |it| it.status.as_ref()?.phase.as_deref())
        .number("kube_persistentvolume_capacity_bytes", "Its size.", |it| storage(it.spec.as_ref()?.capacity.as_ref()?));
    Objects::new(page, &cache.persistent_volume_claims, "persistentvolumeclaim")
        .gauge("kube_persistentvolumeclaim_info", "Its class and its volume.", info)
        .gauge("kube_persistentvolumeclaim_access_mode", "Its access modes.", access_modes)
        .gauge("kube_persistentvolumeclaim_labels", "Its label excluded-from-alerts.", exclusion)
        .phases("kube_persistentvolumeclaim_status_phase", &CLAIM_PHASES, |it| it.status.as_ref()?.phase.as_deref())
        .number("kube_persistentvolumeclaim_resource_requests_storage_bytes", "The size that it requests.", |it| {
            storage(it.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?)
        });
}

fn info(claim: &PersistentVolumeClaim, series: &mut Series<'_, '_>) {
    let Some(spec) = &claim.spec else { return };
    series.info(&[
        ("storageclass", text(&spec.storage_class_name)),
        ("volumename", text(&spec.volume_name)),
        ("volumemode", text(&spec.volume_mode)),
    ]);
}

fn access_modes(claim: &PersistentVolumeClaim, series: &mut Series<'_, '_>) {
    let Some(spec) = &claim.spec else { return };
    for mode in distinct(list(&spec.access_modes).iter(), |it| it) {
        series.info(&[("access_mode", mode.as_str())]);
    }
}

fn exclusion(claim: &PersistentVolumeClaim, series: &mut Series<'_, '_>) {
    let labels = claim.metadata.labels.as_ref();
    if let Some(value) = EXCLUSION_LABELS.iter().find_map(|key| labels?.get(*key)) {
        series.info(&[("label_excluded_from_alerts", value.as_str())]);
    }
}

fn storage(resources: &Resources) -> Option<f64> {
    amount(resources.get("storage")?)
}
