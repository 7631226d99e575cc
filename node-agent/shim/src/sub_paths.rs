//! Mounts the `subPath`s that an agent of version 0.1 leaves to the shim: those in memory volumes. A shim meets such
//! an agent after a rollback. Later agents mount every `subPath` themselves.

use std::path::Path;

use fairlead_files::bind_sub_path;
use serde_json::Value;

use crate::mounts::leave_namespace;

/// Followed by a mount's destination, it names the annotation that holds the mount's `subPath`.
const ANNOTATION_PREFIX: &str = "net.fairlead.io/sub-path-of:";

/// Replaces the sources of the annotated mounts of an OCI spec.
pub(super) fn bind(spec: &mut Value, container_dir: &Path) -> Result<(), String> {
    let (annotations, mut count) = (spec["annotations"].clone(), 0);
    for mount in spec["mounts"].as_array_mut().into_iter().flatten() {
        let destination = mount["destination"].as_str().unwrap_or_default();
        let Some(sub_path) = annotations[format!("{ANNOTATION_PREFIX}{destination}")].as_str()
        else {
            continue;
        };
        if count == 0 {
            leave_namespace()?;
        }
        let root = Path::new(mount["source"].as_str().unwrap_or_default());
        let target = container_dir.join(format!("sub-path-{count}"));
        bind_sub_path(root, sub_path, &target)
            .map_err(|error| format!("cannot mount {destination}: {error}"))?;
        mount["source"] = target.to_string_lossy().into();
        count += 1;
    }
    Ok(())
}
