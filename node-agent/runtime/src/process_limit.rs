//! The limits on the processes and threads of a pod, and of a tenant's pods together.

use std::fs;
use std::io;
use std::path::Path;

use fairlead_shim::PodCgroups;
use fairlead_usage::MachineSample;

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
    let most = pod_limit(settings, &MachineSample::take());
    let is_offered = !groups.is_unified() || groups.has_unified(CONTROLLER);
    let group = groups.of_controller(CONTROLLER);
    let Some(group) = group.filter(|_| is_offered && most > 0) else {
        return Ok(());
    };
    let (file, most) = (group.join("pids.max"), most.to_string());
    if fs::read_to_string(&file).is_ok_and(|text| text.trim() == most) {
        return Ok(());
    }
    if let Some(slice) = groups.slice() {
        return crate::systemd::keep(slice, &[format!("TasksMax={most}")]);
    }
    fs::create_dir_all(&group)?;
    if groups.is_unified() {
        enable_controller(&group, CONTROLLER)?;
    }
    fs::write(file, most)
}

/// Divides one tenant's share among its groups, `parents`, and those of its `pods` that are below none of them. Usually one
/// group gets all of it. The share depends on the rest of the machine, so call this again at intervals, and before a pod
/// starts. Blocks.
///
/// # Errors
/// A limit cannot be written.
pub fn share_processes(
    parents: &[PodCgroups],
    pods: &[PodCgroups],
    settings: &Settings,
) -> io::Result<()> {
    let machine = MachineSample::take();
    let of_pod = pod_limit(settings, &machine);
    // A tenant's group outlives its pods, so a limit that was turned off must be lifted there.
    let (pods, configured) = match of_pod {
        0 => (&pods[..0], Some(0)),
        _ => (pods, settings.tenant_processes),
    };
    let parents = parents.iter().map(|parent| (parent, LIMIT_MAX));
    let all = parents.chain(pods.iter().map(|pod| (pod, of_pod)));
    let groups = all.filter_map(|(one, ceiling)| {
        let group = one.of_controller(CONTROLLER)?;
        let used = fs::read_to_string(group.join("pids.current")).ok()?;
        let used = used.trim().parse::<u64>().ok()?;
        Some((group.join("pids.max"), used, u64::from(ceiling)))
    });
    let groups = Vec::from_iter(groups);
    let used = groups.iter().map(|(_, used, _)| used).sum();
    let free = machine.tasks_max.saturating_sub(machine.tasks);
    let budget = budget_of_each(configured, free, used, groups.len());
    for (file, used, ceiling) in groups {
        let most = used.saturating_add(budget).min(ceiling).to_string();
        // Otherwise the pod has just gone.
        if fs::read_to_string(&file).is_ok_and(|text| text.trim() != most)
            && let Err(error) = fs::write(&file, most)
            && file.exists()
        {
            return Err(error);
        }
    }
    Ok(())
}

/// How many processes each of a tenant's `groups` may add. By default, a tenant thus never has more than are `free`, and
/// every further tenant finds capacity.
fn budget_of_each(configured: Option<u32>, free: u64, used: u64, groups: usize) -> u64 {
    let share = match configured {
        Some(0) => u64::MAX,
        Some(most) => most.into(),
        None => free.midpoint(used),
    };
    share.saturating_sub(used) / groups.max(1) as u64
}

/// 0 means none.
fn pod_limit(settings: &Settings, machine: &MachineSample) -> u32 {
    let of_machine = u32::try_from(machine.tasks_max).unwrap_or(u32::MAX);
    let most = settings.processes.unwrap_or(default_limit(of_machine));
    most.min(LIMIT_MAX)
}

fn default_limit(of_machine: u32) -> u32 {
    (of_machine / DEFAULT_PARTS).max(DEFAULT_MIN)
}

/// In v2, a group has a controller only if all groups above it pass that on.
pub(crate) fn enable_controller(group: &Path, controller: &str) -> io::Result<()> {
    let own = fs::read_to_string(group.join("cgroup.controllers"))?;
    if own.split_whitespace().any(|name| name == controller) {
        return Ok(());
    }
    let parent = group.parent().ok_or(io::ErrorKind::NotFound)?;
    enable_controller(parent, controller)?;
    let file = parent.join("cgroup.subtree_control");
    fs::write(file, format!("+{controller}"))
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
    fn tenants_pods_divide_what_is_left_of_its_share() {
        for (configured, free, used, pods, expected) in [
            (None, 1_000, 0, 1, 500),
            (None, 800, 200, 10, 30),
            (None, 500, 500, 10, 0),
            (None, 100, 500, 10, 0),
            (Some(300), 1_000, 200, 2, 50),
            (Some(0), 0, 0, 1, u64::MAX),
        ] {
            let budget = budget_of_each(configured, free, used, pods);
            assert_eq!(budget, expected, "{configured:?} {free} {used} {pods}");
        }
    }

    #[test]
    fn pod_outside_its_tenants_group_counts_towards_the_share() {
        let node = tempfile::tempdir().unwrap();
        let dirs = ["tenant", "podold"].map(|name| node.path().join(name));
        for (dir, used) in dirs.iter().zip(["200", "20"]) {
            fs::create_dir(dir).unwrap();
            fs::write(dir.join("pids.current"), used).unwrap();
            fs::write(dir.join("pids.max"), "max").unwrap();
        }
        let mounts = Mounts::parse("");
        let parent = PodCgroups::of_pod(&mounts, "", &dirs[0], "new").parents();
        let old = PodCgroups::of_pod(&mounts, "", node.path(), "old");
        let (parents, pods) = ([parent], [old]);
        for (of_pod, expected) in [(100, ["240", "60"]), (0, ["4194304", "60"])] {
            let settings = Settings {
                processes: Some(of_pod),
                tenant_processes: Some(300),
                ..Settings::default()
            };
            share_processes(&parents, &pods, &settings).unwrap();
            let files = dirs.each_ref().map(|dir| dir.join("pids.max"));
            let limits = files.map(|file| fs::read_to_string(file).unwrap());
            assert_eq!(limits, expected);
        }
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
