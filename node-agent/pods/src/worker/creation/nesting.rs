//! Mounts that lie inside other mounts of the same container.

use std::fs;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use fairlead_podspec::BindMount;
use fairlead_shim::Root;
use fairlead_volumes::KeyedLocks;
use k8s_openapi::api::core::v1::{Container, Pod};

/// How long a volume may take to say whether it is a directory.
const LOOK_UP_MAX: Duration = Duration::from_secs(10);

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
    for inner in mounts {
        let around = mounts.iter().filter_map(|outer| {
            let below = Path::new(&inner.target).strip_prefix(&outer.target).ok()?;
            (outer.target != inner.target).then_some((outer, below))
        });
        let Some((outer, below)) = around.max_by_key(|(outer, _)| outer.target.len()) else {
            continue;
        };
        if !is_projected(pod, container, &outer.target) {
            continue;
        }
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

/// Whether the container has a whole volume of files that the agent writes at `target`.
fn is_projected(pod: &Pod, container: &Container, target: &str) -> bool {
    let mut mounts = container.volume_mounts.iter().flatten();
    let Some(mount) = mounts.find(|mount| clean(&mount.mount_path) == target) else {
        return false;
    };
    let mut parts = [&mount.sub_path, &mount.sub_path_expr]
        .into_iter()
        .flatten();
    let mut volumes = pod.spec.iter().flat_map(|spec| &spec.volumes).flatten();
    parts.all(String::is_empty)
        && volumes.any(|volume| {
            volume.name == mount.name
                && (volume.config_map.is_some()
                    || volume.secret.is_some()
                    || volume.downward_api.is_some()
                    || volume.projected.is_some())
        })
}
