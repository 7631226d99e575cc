//! Mounts that lie inside other mounts of the same container.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use fairlead_podspec::BindMount;
use fairlead_shim::Root;
use fairlead_volumes::{KeyedLocks, has_sub_path};
use k8s_openapi::api::core::v1::{Container, Pod};

/// How long a volume may take to say whether it is a directory.
pub(super) const LOOK_UP_MAX: Duration = Duration::from_secs(10);

/// A mount's path as an absolute one, without `.`, `..` or a slash too many.
pub(super) fn clean(target: &str) -> String {
    let mut path = PathBuf::from("/");
    for part in Path::new(target).components() {
        if part == Component::ParentDir {
            path.pop();
        } else if let Component::Normal(name) = part {
            path.push(name);
        }
    }
    path.to_string_lossy().into_owned()
}

/// Makes the mount points inside ConfigMaps, Secrets and other projected volumes, as kubelet does. A runtime cannot,
/// because those volumes are read-only. Nothing is written to a read-only volume that is not the agent's own.
///
/// The targets must be [`clean`]. If this fails, the runtime reports the mount that it cannot make.
pub(super) async fn make_mount_points(
    pod: &Pod,
    container: &Container,
    mounts: &[BindMount],
    lookups: &KeyedLocks<PathBuf>,
) {
    let projected = projected_targets(pod, container);
    let mut sorted = Vec::from_iter(mounts);
    sorted.sort_by(|one, other| Path::new(&one.target).cmp(Path::new(&other.target)));
    // The mounts that contain the present one, the outermost first.
    let mut around: Vec<&BindMount> = Vec::new();
    for inner in sorted {
        let target = Path::new(&inner.target);
        while around
            .last()
            .is_some_and(|outer| outer.target == inner.target || !target.starts_with(&outer.target))
        {
            around.pop();
        }
        let outer = around.last().copied();
        around.push(inner);
        let Some(outer) = outer.filter(|outer| projected.contains(&outer.target)) else {
            continue;
        };
        let Ok(below) = target.strip_prefix(&outer.target) else {
            continue;
        };
        let source = inner.source.clone();
        let is_dir = move || fs::metadata(source).map(|found| found.is_dir());
        let is_dir = lookups
            .attempt(inner.source.clone(), LOOK_UP_MAX, is_dir)
            .await;
        let made = (is_dir.flatten())
            .and_then(|is_dir| Root::open(&outer.source, None)?.make(below, is_dir));
        if let Err(error) = made {
            tracing::debug!(target = inner.target, %error, "cannot make a mount point");
        }
    }
}

/// Where the container has a whole volume of files that the agent writes.
fn projected_targets(pod: &Pod, container: &Container) -> BTreeSet<String> {
    let projected = fairlead_api::storage::volumes(pod).filter(|volume| {
        volume.config_map.is_some()
            || volume.secret.is_some()
            || volume.downward_api.is_some()
            || volume.projected.is_some()
    });
    let names = BTreeSet::from_iter(projected.map(|volume| &volume.name));
    // If paths differ only in their spelling, any of those mounts may be the one on top.
    let (whole, others): (Vec<_>, Vec<_>) = (container.volume_mounts.iter().flatten())
        .partition(|mount| names.contains(&mount.name) && !has_sub_path(mount));
    let mut targets = BTreeSet::from_iter(whole.iter().map(|mount| clean(&mount.mount_path)));
    for mount in others {
        targets.remove(&clean(&mount.mount_path));
    }
    targets
}
