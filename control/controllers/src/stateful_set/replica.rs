//! What belongs to one ordinal of a StatefulSet: a pod, and a volume claim for each template.

use std::collections::BTreeSet;

use fairlead_objects::{Object, ObjectName};
use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{
            PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Volume,
        },
    },
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};

use crate::workload::{history::REVISION_LABEL, owner_reference, pod_of};

/// The ordinal in a pod's name; `None` if the name is none that the set gives.
pub(super) fn ordinal(set: &StatefulSet, pod: &Pod) -> Option<i64> {
    let digits = pod
        .metadata
        .name
        .as_deref()?
        .strip_prefix(set.metadata.name.as_deref()?)?
        .strip_prefix('-')?;
    let ordinal: u32 = digits.parse().ok()?;
    (ordinal.to_string() == digits).then_some(ordinal.into())
}

/// The pod of an ordinal, made from the template of `revision`.
pub(super) fn pod(
    set: &StatefulSet,
    ordinal: i64,
    revision: &str,
    template: &PodTemplateSpec,
) -> Pod {
    let mut pod = pod_of(set, template);
    let name = pod_name(set, ordinal);
    pod.metadata.labels.get_or_insert_default().extend([
        (REVISION_LABEL.to_owned(), revision.to_owned()),
        (
            "statefulset.kubernetes.io/pod-name".to_owned(),
            name.clone(),
        ),
        (
            "apps.kubernetes.io/pod-index".to_owned(),
            ordinal.to_string(),
        ),
    ]);
    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(name.clone());
    spec.subdomain = set
        .spec
        .service_name
        .clone()
        .filter(|service| !service.is_empty());
    let templates = set.spec.volume_claim_templates.iter().flatten();
    let mut claimed = BTreeSet::new();
    // Of several templates with one name, the last decides the volume's position.
    let volumes = templates.rev().map(|template| template.object_name().name);
    let volumes = Vec::from_iter(volumes.filter(|volume| claimed.insert(volume.clone())));
    if let Some(own) = &mut spec.volumes {
        own.retain(|own| !claimed.contains(&own.name));
    }
    for volume in volumes.into_iter().rev() {
        let source = PersistentVolumeClaimVolumeSource {
            claim_name: format!("{volume}-{name}"),
            read_only: None,
        };
        spec.volumes.get_or_insert_default().push(Volume {
            name: volume,
            persistent_volume_claim: Some(source),
            ..Volume::default()
        });
    }
    pod.metadata.name = Some(name);
    pod
}

/// The names of an ordinal's volume claims.
pub(super) fn claim_names(set: &StatefulSet, ordinal: i64) -> impl Iterator<Item = ObjectName> {
    let templates = set.spec.volume_claim_templates.iter().flatten();
    templates.map(move |template| {
        ObjectName::new(set.namespace_name(), claim_name(set, template, ordinal))
    })
}

fn claim_name(set: &StatefulSet, template: &PersistentVolumeClaim, ordinal: i64) -> String {
    format!("{}-{}", template.object_name().name, pod_name(set, ordinal))
}

/// The volume claims of an ordinal, as they are created.
pub(super) fn volume_claims(
    set: &StatefulSet,
    ordinal: i64,
) -> impl Iterator<Item = PersistentVolumeClaim> {
    set.spec
        .volume_claim_templates
        .iter()
        .flatten()
        .map(move |template| {
            let mut labels = template.metadata.labels.clone().unwrap_or_default();
            labels.extend(set.spec.selector.match_labels.clone().unwrap_or_default());
            PersistentVolumeClaim {
                metadata: ObjectMeta {
                    name: Some(claim_name(set, template, ordinal)),
                    namespace: set.metadata.namespace.clone(),
                    labels: Some(labels),
                    annotations: template.metadata.annotations.clone(),
                    owner_references: keeper(set, None).map(|owner| vec![owner]),
                    ..ObjectMeta::default()
                },
                spec: template.spec.clone(),
                status: None,
            }
        })
}

/// The owners that the retention policy gives a claim of `pod`. The garbage collector then deletes the claim with
/// its owner. Other owners stay, and a claim that something else controls is left to that.
pub(super) fn owners(
    set: &StatefulSet,
    pod: &Pod,
    is_surplus: bool,
    volume_claim: &PersistentVolumeClaim,
) -> Option<Vec<OwnerReference>> {
    let mut owners = volume_claim
        .metadata
        .owner_references
        .clone()
        .unwrap_or_default();
    owners.retain(|owner| owner.uid != set.uid() && owner.uid != pod.uid());
    if owners.iter().all(|owner| owner.controller != Some(true)) {
        owners.extend(keeper(set, is_surplus.then_some(pod)));
    }
    (!owners.is_empty()).then_some(owners)
}

/// The owner with which a claim is deleted. `surplus` is the claim's pod, if scaling removes that pod.
fn keeper(set: &StatefulSet, surplus: Option<&Pod>) -> Option<OwnerReference> {
    let policy = set.spec.persistent_volume_claim_retention_policy.as_ref()?;
    match surplus {
        Some(pod) if policy.when_scaled.as_deref() == Some("Delete") => Some(owner_reference(pod)),
        Some(_) | None => {
            (policy.when_deleted.as_deref() == Some("Delete")).then(|| owner_reference(set))
        }
    }
}

fn pod_name(set: &StatefulSet, ordinal: i64) -> String {
    format!("{}-{ordinal}", set.object_name().name)
}
