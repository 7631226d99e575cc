//! The limits on the volumes of a tenant's pod. The agent makes these files and mounts, so no cgroup of the pod
//! counts them. The quota of pods bounds their sum.

use fairlead_podspec::{Budget, ephemeral, roles};
use k8s_openapi::api::core::v1::Pod;

use crate::{has_sub_path, tokens};

const ADVICE: &str = "mount fewer or smaller files; each part of a file's path counts as 4 KiB";
const IN_MEMORY_BYTES: usize = 4 << 20;
/// For the volumes in the [`SecretDir`](crate::SecretDir).
pub(crate) const IN_MEMORY: Budget = Budget::new(
    "the pod's secret, projected and downwardAPI volumes",
    IN_MEMORY_BYTES,
    ADVICE,
);
/// For the other volumes that are made of objects.
pub(crate) const ON_DISK: Budget = Budget::new("the pod's configMap volumes", 16 << 20, ADVICE);
/// The size of that tmpfs. It holds two versions during an update, and the record of the tokens.
pub(crate) const TMPFS_BYTES: u64 = 2 * IN_MEMORY_BYTES as u64 + (1 << 20);
/// Its inodes: for two versions, their links, and the mount points.
pub(crate) const TMPFS_FILES: u64 = 4096;
/// Each token costs a request to a member, and the agent's memory.
pub(crate) const TOKENS_MAX: usize = 16;
/// With a CRI runtime, each `subPath` takes a slot in the node's own table of mounts.
const SUB_PATHS_MAX: usize = 128;
/// The node makes each missing directory of a mount's path and of its `subPath`.
const PATH_PARTS_MAX: usize = 32;
/// Each persistent or CSI volume takes a slot in the node's table of mounts, even if all name one claim.
const MOUNTED_MAX: usize = 32;

/// Refuses a pod with too many persistent and CSI volumes.
pub(crate) fn check_mounted(count: usize) -> Result<(), String> {
    if count > MOUNTED_MAX {
        return Err(format!(
            "a tenant's pod has at most {MOUNTED_MAX} persistent and CSI volumes: name each claim once, and mount that volume several times"
        ));
    }
    Ok(())
}

/// Refuses a pod with too many tokens.
pub(crate) fn check_tokens(pod: &Pod) -> Result<(), String> {
    if tokens::sources(pod).nth(TOKENS_MAX).is_some() {
        return Err(format!(
            "a tenant's pod has at most {TOKENS_MAX} sources of the type serviceAccountToken: mount one volume in several containers"
        ));
    }
    Ok(())
}

/// Refuses a pod whose paths are too deep as they are written. The agent makes their mount points in its own volumes.
pub(crate) fn check_paths(pod: &Pod) -> Result<(), String> {
    let lasting = roles(pod).map(|(_, one)| (&one.volume_mounts, &one.termination_message_path));
    let added = ephemeral::all(pod).map(|one| (&one.volume_mounts, &one.termination_message_path));
    let mut paths = lasting.chain(added).flat_map(|(mounts, message)| {
        let targets = mounts.iter().flatten().map(|mount| &mount.mount_path);
        targets.chain(message)
    });
    paths.try_for_each(|path| check_depth(path))
}

fn check_depth(path: &str) -> Result<(), String> {
    if path.trim_matches('/').split('/').count() > PATH_PARTS_MAX {
        return Err(format!(
            "in a tenant's pod, a mountPath, a subPath or a terminationMessagePath has at most {PATH_PARTS_MAX} parts: choose a shorter one"
        ));
    }
    Ok(())
}

/// Refuses a mount whose expanded paths are too deep, or whose pod has too many `subPath`s.
pub(crate) fn check_mount(pod: &Pod, target: &str, sub_path: Option<&str>) -> Result<(), String> {
    sub_path
        .into_iter()
        .chain([target])
        .try_for_each(check_depth)?;
    let lasting = roles(pod).map(|(_, one)| &one.volume_mounts);
    let lists = lasting.chain(ephemeral::all(pod).map(|one| &one.volume_mounts));
    let with_sub_path = lists.flatten().flatten().filter(|one| has_sub_path(one));
    if sub_path.is_some() && with_sub_path.count() > SUB_PATHS_MAX {
        return Err(format!(
            "a tenant's pod has at most {SUB_PATHS_MAX} mounts with a subPath: mount whole volumes instead"
        ));
    }
    Ok(())
}
