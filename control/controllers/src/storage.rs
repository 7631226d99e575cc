//! Persistent volumes: binding claims, reclaiming volumes, and attaching them to nodes.
//!
//! Source of the phases, annotations and events: `k8s.io/kubernetes/pkg/controller/volume`.

mod attachment;
mod binder;
mod claim;
mod copies;
mod ephemeral;
mod leftovers;
mod pool_volume;
mod snapshot;
#[cfg(test)]
mod tests;
mod volume;

use fairlead_objects::Object;

pub(crate) use self::{
    attachment::AttachmentController,
    binder::Binder,
    copies::CopiesController,
    ephemeral::EphemeralController,
    pool_volume::{PoolVolumeController, has_lease, is_dead},
    snapshot::SnapshotController,
};

/// Names the provisioner that made a volume, and will delete it.
pub(crate) const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

fn remove_annotation(object: &mut impl Object, key: &str) {
    if let Some(annotations) = &mut object.metadata_mut().annotations {
        annotations.remove(key);
    }
}

/// Adds or removes a finalizer. An object that is being deleted gets no new one.
fn set_finalizer(object: &mut impl Object, finalizer: &str, is_wanted: bool) {
    let may_add = !object.is_terminating();
    let slot = &mut object.metadata_mut().finalizers;
    let is_there = slot.iter().flatten().any(|own| own == finalizer);
    if is_wanted && may_add && !is_there {
        slot.get_or_insert_default().push(finalizer.to_owned());
    } else if !is_wanted && is_there {
        slot.get_or_insert_default().retain(|own| own != finalizer);
        slot.take_if(|finalizers| finalizers.is_empty());
    }
}
