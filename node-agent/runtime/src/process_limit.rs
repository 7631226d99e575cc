//! The limit on a pod's processes and threads.

use std::fs;
use std::io;
use std::path::Path;

use fairlead_shim::PodCgroups;

use crate::Settings;

const CONTROLLER: &str = "pids";
/// By default, a pod gets one in this many of the machine's processes.
const DEFAULT_PARTS: u32 = 8;
/// Elasticsearch refuses to start with fewer.
const DEFAULT_MIN: u32 = 4096;
/// The kernel refuses a higher limit.
const LIMIT_MAX: u32 = 1 << 22;

/// Limits the processes of a pod. Makes the pod's group if the runtime has not, so that no container starts without the
/// limit. Blocks.
///
/// # Errors
/// The group cannot be made or written.
pub fn limit_processes(groups: &PodCgroups, settings: &Settings) -> io::Result<()> {
    let most = settings.processes.unwrap_or_else(|| {
        let read = |name| fs::read_to_string(Path::new("/proc/sys/kernel").join(name));
        let limits = ["pid_max", "threads-max"].into_iter();
        let limits = limits.filter_map(|name| read(name).ok()?.trim().parse().ok());
        default_limit(limits.min().unwrap_or(0))
    });
    let is_offered = !groups.is_unified() || groups.has_unified(CONTROLLER);
    let group = groups.of_controller(CONTROLLER);
    let Some(group) = group.filter(|_| is_offered && most > 0) else {
        return Ok(());
    };
    let (file, most) = (group.join("pids.max"), most.min(LIMIT_MAX).to_string());
    if fs::read_to_string(&file).is_ok_and(|text| text.trim() == most) {
        return Ok(());
    }
    if let Some(slice) = groups.slice() {
        return crate::systemd::keep(slice, &[format!("TasksMax={most}")]);
    }
    fs::create_dir_all(&group)?;
    if groups.is_unified() {
        enable_controller(&group)?;
    }
    fs::write(file, most)
}

fn default_limit(of_machine: u32) -> u32 {
    (of_machine / DEFAULT_PARTS).max(DEFAULT_MIN)
}

/// In v2, a group has a controller only if all groups above it pass that on.
fn enable_controller(group: &Path) -> io::Result<()> {
    let own = fs::read_to_string(group.join("cgroup.controllers"))?;
    if own.split_whitespace().any(|name| name == CONTROLLER) {
        return Ok(());
    }
    let parent = group.parent().ok_or(io::ErrorKind::NotFound)?;
    enable_controller(parent)?;
    fs::write(parent.join("cgroup.subtree_control"), "+pids")
}

#[cfg(test)]
mod tests {
    use fairlead_shim::Mounts;

    use super::*;

    #[test]
    fn default_grows_with_the_machine() {
        let limits = [0, 32_768, 126_000, 4_194_304].map(default_limit);
        assert_eq!(limits, [4096, 4096, 15_750, 524_288]);
    }

    #[test]
    fn version_2_passes_the_controller_down_to_the_pod() {
        let root = tempfile::tempdir().unwrap();
        let read = |path: &str| fs::read_to_string(root.path().join(path)).ok();
        fs::create_dir_all(root.path().join("node/pod42")).unwrap();
        for (group, own) in [("", "cpu pids"), ("node", "cpu"), ("node/pod42", "")] {
            fs::write(root.path().join(group).join("cgroup.controllers"), own).unwrap();
        }
        let mounts = format!("cgroup2 {} cgroup2 rw 0 0\n", root.path().display());
        let node = root.path().join("node");
        let groups = PodCgroups::of_pod(&Mounts::parse(&mounts), "", &node, "42");
        for (most, expected) in [(0, None), (70, Some("70"))] {
            let settings = Settings {
                processes: Some(most),
                ..Settings::default()
            };
            limit_processes(&groups, &settings).unwrap();
            assert_eq!(read("node/pod42/pids.max").as_deref(), expected);
        }
        for path in ["cgroup.subtree_control", "node/cgroup.subtree_control"] {
            assert_eq!(read(path).as_deref(), Some("+pids"));
        }
    }
}
