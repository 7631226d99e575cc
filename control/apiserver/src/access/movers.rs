//! A run's pods are root in any namespace, and its claims count towards no quota. So only the controller writes them,
//! and no client does, not even an administrator.

use fairlead_api::{
    kinds::{PERSISTENT_VOLUME_CLAIM, POD, VOLUME_BACKUP_RUN},
    metadata,
    status::Status,
    volume_backup::mover::IMAGE,
};
use fairlead_plugins::movers::{has_image, is_owned_by_run};
use fairlead_registry::{Context, Deletion, Propagation, Subject};
use serde_json::Value;

use crate::response;

/// Orphaned claims would no longer hold one of the namespace's slots, which are their only bound.
const NO_ORPHANS: &str = "its pods and claims must end with it: delete it without --cascade=orphan";

/// Checks a client's write.
pub(super) fn check_write(context: &Context<'_>, new: &Value) -> Result<(), Status> {
    let Subject { resource, name, .. } = context.subject;
    if *resource == *VOLUME_BACKUP_RUN && metadata::finalizers(new).contains(&"orphan") {
        return Err(resource.forbidden_because(name, NO_ORPHANS));
    }
    if *resource != *POD && *resource != *PERSISTENT_VOLUME_CLAIM {
        return Ok(());
    }
    let stored = context.snapshot.get(&context.subject.key());
    let stored = stored.map(|entry| &*entry.value);
    // Most stored objects are not worth decoding.
    let text = stored.and_then(|json| std::str::from_utf8(json).ok());
    let may_be_own = text.is_some_and(|it| it.contains("VolumeBackupRun") || it.contains(IMAGE));
    if !may_be_own && !is_owned_by_run(new) {
        return Ok(());
    }
    let mut old = stored.map_or(Ok(Value::Null), response::decode)?;
    context.spell_as_go(&mut old);
    refusal(&old, new).map_or(Ok(()), |why| Err(resource.forbidden_because(name, why)))
}

/// Checks a client's deletion.
pub(crate) fn check_propagation(subject: &Subject<'_>, deletion: &Deletion) -> Result<(), Status> {
    let is_orphaning = matches!(deletion.propagation, Some(Propagation::Orphan));
    if is_orphaning && *subject.resource == *VOLUME_BACKUP_RUN {
        return Err(subject.resource.forbidden_because(subject.name, NO_ORPHANS));
    }
    Ok(())
}

/// `old` is null for a new pod or claim.
fn refusal(old: &Value, new: &Value) -> Option<&'static str> {
    let owners = "/metadata/ownerReferences";
    let was_owned = is_owned_by_run(old);
    if (was_owned || is_owned_by_run(new)) && old.pointer(owners) != new.pointer(owners) {
        return Some(
            "metadata.ownerReferences: only the cluster decides what a VolumeBackupRun controls: create or delete the run",
        );
    }
    ((was_owned || has_image(old)) && old["spec"] != new["spec"])
        .then_some("spec: it does the work of a VolumeBackupRun, and cannot be changed: delete the run to cancel it")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn client_neither_makes_nor_changes_what_a_run_controls() {
        let pod = |kind: &str, image: &str, node: &str| {
            let owner = json!({"apiVersion": "net.fairlead.io/v1alpha1", "kind": kind, "name": "a", "uid": "u", "controller": true});
            json!({"metadata": {"ownerReferences": [owner]}, "spec": {"containers": [{"image": image}], "nodeName": node}})
        };
        let (run, other) = ("VolumeBackupRun", "Trigger");
        let (owners, spec) = (Some("metadata.ownerReferences"), Some("spec"));
        let mut labelled = pod(run, IMAGE, "");
        labelled["metadata"]["labels"] = json!({"a": "b"});
        for (old, new, expected) in [
            (Value::Null, pod(other, "b", ""), None),
            (Value::Null, pod(run, "b", ""), owners),
            (pod(other, "b", ""), pod(run, "b", ""), owners),
            (pod(run, "b", ""), pod(other, "b", ""), owners),
            (pod(run, "b", ""), pod(run, "c", ""), spec),
            (pod(other, IMAGE, ""), pod(other, IMAGE, "n1"), spec),
            (pod(run, IMAGE, ""), labelled, None),
        ] {
            let field = refusal(&old, &new).and_then(|why| why.split(':').next());
            assert_eq!(field, expected, "{old} {new}");
        }
    }
}
