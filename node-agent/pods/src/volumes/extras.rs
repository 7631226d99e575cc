//! What a container gets of its volumes beyond plain bind mounts: devices, and mounts that it shares with the node.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use k8s_openapi::api::core::v1::Container;
use serde_json::{Value, json};

use super::{VolumeError, Volumes};
use crate::shim::grafts::{self, Graft};

impl Volumes<'_> {
    /// Completes a container's OCI spec.
    pub(crate) fn complete(
        &self,
        container: &Container,
        spec: &mut Value,
    ) -> Result<(), VolumeError> {
        let unusable = |volume: &str, why| VolumeError::Unusable {
            volume: volume.to_owned(),
            why,
        };
        for device in container.volume_devices.iter().flatten() {
            let record = self.record(&device.name)?;
            let found = fs::metadata(&record.path)
                .ok()
                .filter(|found| found.file_type().is_block_device());
            let number = found
                .ok_or_else(|| {
                    unusable(
                        &device.name,
                        format!("{} is not a block device", record.path.display()),
                    )
                })?
                .rdev();
            let (major, minor, user) = (
                libc::major(number),
                libc::minor(number),
                spec["process"]["user"].clone(),
            );
            let (mode, access) = if record.read_only {
                (0o440, "r")
            } else {
                (0o660, "rw")
            };
            let node = json!({
                "path": Path::new("/").join(&device.device_path), "type": "b", "major": major, "minor": minor,
                "fileMode": mode, "uid": user["uid"], "gid": user["gid"],
            });
            push(&mut spec["linux"]["devices"], node);
            let rule = json!({"allow": true, "type": "b", "major": major, "minor": minor, "access": access});
            push(&mut spec["linux"]["resources"]["devices"], rule);
        }
        let mut grafts = Vec::new();
        for mount in container.volume_mounts.iter().flatten() {
            let is_shared = mount.mount_propagation.as_deref() == Some("Bidirectional");
            let target = Path::new("/").join(&mount.mount_path);
            // The runtime would replace the node's `/dev/ptmx` while it fills the container's `/dev`.
            let covers_devices = target == Path::new("/dev");
            let Some(mounts) = spec["mounts"]
                .as_array_mut()
                .filter(|_| is_shared || covers_devices)
            else {
                continue;
            };
            let destination =
                |one: &Value| Path::new("/").join(one["destination"].as_str().unwrap_or_default());
            let Some(position) = mounts
                .iter()
                .position(|one| one["type"] == "bind" && destination(one) == target)
            else {
                continue;
            };
            let source = mounts[position]["source"]
                .as_str()
                .unwrap_or_default()
                .to_owned();
            if is_shared && !is_on_shared_mount(&source) {
                let why = format!(
                    "path {source} is not on a shared mount: run `mount --make-rshared /` on the node"
                );
                return Err(unusable(&mount.name, why));
            }
            if covers_devices {
                mounts.remove(position);
            } else if let Some(below) = mounts
                .iter()
                .map(destination)
                .find(|one| one.starts_with(&target) && *one != target)
            {
                return Err(unusable(
                    &mount.name,
                    format!("{} is below a Bidirectional mount", below.display()),
                ));
            }
            grafts.push(Graft {
                source: source.into(),
                target,
                is_shared,
                read_only: mount.read_only == Some(true),
            });
        }
        grafts::annotate(spec, grafts);
        Ok(())
    }
}

fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(items) => items.push(item),
        None => *list = json!([item]),
    }
}

fn is_on_shared_mount(path: &str) -> bool {
    let (Ok(path), Ok(table)) = (
        fs::canonicalize(path),
        fs::read_to_string("/proc/self/mountinfo"),
    ) else {
        return false;
    };
    let mounts = table.lines().filter_map(|line| {
        let point = line.split(' ').nth(4)?.replace("\\040", " ");
        let is_shared = line.split(" - ").next()?.contains(" shared:");
        path.starts_with(&point).then_some((point.len(), is_shared))
    });
    mounts
        .max_by_key(|(length, _)| *length)
        .is_some_and(|(_, is_shared)| is_shared)
}
