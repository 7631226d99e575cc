//! Where a pod's control groups are, on pure v2, pure v1 and hybrid machines alike.
//!
//! On v1 and hybrid machines the limits live in the v1 hierarchies, below a common prefix. Every
//! container is also put into a v2 group of its own: cgroup-BPF programs see only that, and
//! `cgroup.kill` ends everything in it at once.

pub(crate) mod devices;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use fairlead_usage::Group;
use serde::{Deserialize, Serialize};

/// How long a group may stay busy after its last process was killed.
const REMOVE_WAIT_MAX: Duration = Duration::from_secs(2);
/// The group below a pod's in which the shim's steps work for it.
const STEPS_GROUP: &str = "steps";
const SLICE_SUFFIX: &str = ".slice";
/// The v1 controllers from which language runtimes learn their limits.
const VISIBLE_CONTROLLERS: [&str; 5] = ["cpu", "cpuacct", "cpuset", "memory", "pids"];

/// The groups of one pod, or their [parents](Self::parents).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodCgroups {
    /// Mount points of the v1 hierarchies; empty where there are none.
    legacy_mounts: Vec<PathBuf>,
    /// The pod's group, relative to the root of each v1 hierarchy.
    legacy: PathBuf,
    /// The pod's v2 group.
    unified: PathBuf,
    /// Where the v2 hierarchy that holds `unified` is mounted.
    unified_mount: PathBuf,
}

impl PodCgroups {
    /// The groups of the pod `uid` of a node: below `prefix` in v1, below `unified` in v2.
    pub fn of_pod(mounts: &Mounts, prefix: &str, unified: &Path, uid: &str) -> Self {
        let pod = format!("pod{uid}");
        Self {
            legacy_mounts: mounts.legacy.clone(),
            legacy: Path::new(prefix.trim_matches('/')).join(&pod),
            unified: unified.join(&pod),
            unified_mount: mounts.unified.clone(),
        }
    }

    /// The groups of a pod whose runtime leaves cgroups to systemd: the slice `PREFIX-podUID.slice`. Each dash in a
    /// slice's name is one level of groups (systemd.slice(5)).
    pub fn of_slice(mounts: &Mounts, prefix: &str, uid: &str) -> Self {
        let (pod, mut levels, mut path) = (format!("pod{uid}"), Vec::new(), PathBuf::new());
        for part in prefix
            .split('/')
            .filter(|part| !part.is_empty())
            .chain([&*pod])
        {
            levels.push(part.replace(|one: char| !one.is_ascii_alphanumeric(), "_"));
            path.push(levels.join("-") + SLICE_SUFFIX);
        }
        Self {
            legacy_mounts: mounts.legacy.clone(),
            unified: mounts.unified.join(&path),
            legacy: path,
            unified_mount: mounts.unified.clone(),
        }
    }

    /// The groups directly above the pod's.
    pub fn parents(mut self) -> Self {
        self.legacy.pop();
        self.unified.pop();
        self
    }

    /// Whether the pod has a group in any hierarchy.
    pub fn exist(&self) -> bool {
        self.groups().any(|group| group.exists())
    }

    /// Removes those of the groups that hold neither a process nor another group.
    pub fn remove_empty(&self) {
        for group in self.groups() {
            let _missing_or_in_use = fs::remove_dir(group);
        }
    }

    /// The pod's unit, if systemd owns its groups.
    pub fn slice(&self) -> Option<&str> {
        let name = self.legacy.file_name()?.to_str();
        name.filter(|name| name.ends_with(SLICE_SUFFIX))
    }

    /// Whether the pod's v2 group lies below `group`.
    pub fn is_below(&self, group: &Path) -> bool {
        self.unified.starts_with(group)
    }

    /// What `linux.cgroupsPath` of the OCI spec says for a container.
    pub fn oci_path(&self, container: &str) -> PathBuf {
        let pod = if self.legacy_mounts.is_empty() {
            self.unified
                .strip_prefix(&self.unified_mount)
                .unwrap_or(&self.legacy)
        } else {
            &self.legacy
        };
        Path::new("/").join(pod).join(container)
    }

    /// The v2 group a container must be put into by us, because the runtime only knows v1 here.
    /// `None` on a pure v2 machine, where the runtime does it.
    pub(crate) fn unified_to_join(&self, container: &str) -> Option<PathBuf> {
        (!self.legacy_mounts.is_empty()).then(|| self.unified.join(container))
    }

    /// The v2 group of a container, or of something else of the pod's.
    pub(crate) fn unified_of(&self, name: &str) -> PathBuf {
        self.unified.join(name)
    }

    /// The groups that a command joins in a container whose first process is `pid`. In v2 that is the process's own
    /// group: if the container has made groups with controllers, its top group takes no process.
    pub(crate) fn of_process(&self, container: &str, pid: i32) -> Vec<PathBuf> {
        let top = self.unified.join(container);
        let lines = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        let own = lines.lines().find_map(|line| line.strip_prefix("0::/"));
        let own = own.map(|path| self.unified_mount.join(path));
        let legacy = self.legacy_mounts.iter();
        legacy
            .map(|mount| mount.join(&self.legacy).join(container))
            .filter(|group| group.exists())
            .chain([own.filter(|own| own.starts_with(&top)).unwrap_or(top)])
            .collect()
    }

    /// Moves the calling step below the pod's groups, so that their limits hold for its further work.
    pub(crate) fn join_as_step(&self) -> io::Result<()> {
        let limiting = ["cpu", "memory", "pids"].into_iter();
        let legacy = limiting.filter_map(|controller| self.legacy_of(controller));
        legacy.chain([self.unified.clone()]).try_for_each(|pod| {
            let group = pod.join(STEPS_GROUP);
            fs::create_dir_all(&group)?;
            fs::write(group.join("cgroup.procs"), std::process::id().to_string())
        })
    }

    /// The groups that a container finds below `/sys/fs/cgroup`, each with its name there. The name of the only
    /// group of a v2 machine is empty. A privileged container finds the whole v2 hierarchy.
    pub fn visible_to(&self, container: &str, is_privileged: bool) -> Vec<(&'static str, PathBuf)> {
        if self.is_unified() {
            let (all, own) = (self.unified_mount.clone(), self.unified.join(container));
            return vec![("", if is_privileged { all } else { own })];
        }
        VISIBLE_CONTROLLERS
            .into_iter()
            .filter_map(|name| Some((name, self.legacy_of(name)?.join(container))))
            .collect()
    }

    /// Where the usage of a container, or of the whole pod, is counted.
    pub fn counted(&self, container: Option<&str>) -> Group {
        let below = |pod: PathBuf| pod.join(container.unwrap_or_default());
        if self.is_unified() {
            return Group::Unified(below(self.unified.clone()));
        }
        let [cpu, cpuacct, memory, blkio, pids] = ["cpu", "cpuacct", "memory", "blkio", "pids"]
            .map(|controller| self.legacy_of(controller).map(below).unwrap_or_default());
        Group::Legacy {
            cpu,
            cpuacct,
            memory,
            blkio,
            pids,
        }
    }

    /// Whether the machine has only version 2.
    pub fn is_unified(&self) -> bool {
        self.legacy_mounts.is_empty()
    }

    /// Whether runtimes can limit huge pages. They use only version 1 where it is mounted.
    pub fn limits_huge_pages(&self) -> bool {
        self.legacy_of("hugetlb").is_some() || self.has_unified("hugetlb")
    }

    /// Whether the machine has only version 2, with this controller.
    pub fn has_unified(&self, controller: &str) -> bool {
        let all = || fs::read_to_string(self.unified_mount.join("cgroup.controllers"));
        self.is_unified()
            && all().is_ok_and(|all| all.split_whitespace().any(|one| one == controller))
    }

    /// The pod's group that has the files of a controller; `None` if the machine lacks that controller.
    pub fn of_controller(&self, controller: &str) -> Option<PathBuf> {
        if self.is_unified() {
            Some(self.unified.clone())
        } else {
            self.legacy_of(controller)
        }
    }

    /// The pod's group in the v1 hierarchy of a controller. A shared hierarchy has a name like `cpu,cpuacct`.
    fn legacy_of(&self, controller: &str) -> Option<PathBuf> {
        let mount = self.legacy_mounts.iter().find(|mount| {
            let names = mount.file_name().and_then(|name| name.to_str());
            names.is_some_and(|names| names.split(',').any(|name| name == controller))
        })?;
        Some(mount.join(&self.legacy))
    }

    /// Kills every process of a container.
    pub(crate) fn kill_container(&self, container: &str) -> io::Result<()> {
        kill(&self.unified.join(container))
    }

    /// Kills every process of the pod.
    pub fn kill_pod(&self) -> io::Result<()> {
        kill(&self.unified)
    }

    /// Removes a container's groups. Its processes must have ended.
    pub fn remove_container(&self, container: &str) -> io::Result<()> {
        self.groups()
            .try_for_each(|pod| remove_tree(&pod.join(container)))
    }

    /// Removes the pod's groups and all below them.
    pub fn remove_pod(&self) -> io::Result<()> {
        self.groups().try_for_each(|pod| remove_tree(&pod))
    }

    /// Whether the kernel's OOM killer ended a process of the container.
    pub fn oom_killed(&self, container: &str) -> bool {
        let counters = self
            .legacy_mounts
            .iter()
            .map(|mount| {
                mount
                    .join(&self.legacy)
                    .join(container)
                    .join("memory.oom_control")
            })
            .chain([self.unified.join(container).join("memory.events")]);
        counters
            .filter_map(|path| fs::read_to_string(path).ok())
            .any(|text| {
                text.lines()
                    .filter_map(|line| line.strip_prefix("oom_kill "))
                    .any(|count| count.trim() != "0")
            })
    }

    fn groups(&self) -> impl Iterator<Item = PathBuf> {
        self.legacy_mounts
            .iter()
            .map(|mount| mount.join(&self.legacy))
            .chain([self.unified.clone()])
    }
}

/// Where the machine has its hierarchies mounted.
#[derive(Clone, Debug)]
pub struct Mounts {
    legacy: Vec<PathBuf>,
    unified: PathBuf,
}

impl Mounts {
    /// Reads them from this process' mount table.
    pub fn discover() -> io::Result<Self> {
        Ok(Self::parse(&fs::read_to_string("/proc/self/mounts")?))
    }

    /// Reads them from a table in the form of `/proc/self/mounts`.
    pub fn parse(mounts: &str) -> Self {
        let mut legacy = Vec::new();
        let mut unified = PathBuf::from("/sys/fs/cgroup");
        for line in mounts.lines() {
            let mut fields = line.split(' ').skip(1);
            let (Some(target), Some(kind)) = (fields.next(), fields.next()) else {
                continue;
            };
            match kind {
                "cgroup" => legacy.push(PathBuf::from(target)),
                "cgroup2" => unified = PathBuf::from(target),
                _ => continue,
            }
        }
        Self { legacy, unified }
    }

    /// Removes the groups a node made for its pods, which must be gone.
    pub fn remove_node(&self, prefix: &str, unified: &Path) -> io::Result<()> {
        let prefix = Path::new(prefix.trim_matches('/'));
        for mount in &self.legacy {
            let node = mount.join(prefix);
            remove_tree(&node)?;
            // The prefix' own parents ("fairlead/CLUSTER") go with their last node.
            let parents = prefix
                .ancestors()
                .skip(1)
                .filter(|path| !path.as_os_str().is_empty());
            for parent in parents {
                if fs::remove_dir(mount.join(parent)).is_err() {
                    break;
                }
            }
        }
        for entry in read_dir_if_any(unified)? {
            if entry.file_name().to_string_lossy().starts_with("pod") && entry.path().is_dir() {
                remove_tree(&entry.path())?;
            }
        }
        Ok(())
    }
}

fn kill(group: &Path) -> io::Result<()> {
    match fs::write(group.join("cgroup.kill"), "1") {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Removes a group and those below it; waits for killed processes to leave it.
fn remove_tree(group: &Path) -> io::Result<()> {
    for entry in read_dir_if_any(group)? {
        if entry.file_type()?.is_dir() {
            remove_tree(&entry.path())?;
        }
    }
    let deadline = Instant::now() + REMOVE_WAIT_MAX;
    loop {
        match fs::remove_dir(group) {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {
                if Instant::now() >= deadline {
                    return Err(error);
                }
                std::thread::sleep(Duration::from_millis(2));
            }
            Err(error) => return Err(error),
        }
    }
}

fn read_dir_if_any(path: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HYBRID: &str = "\
tmpfs /sys/fs/cgroup tmpfs rw 0 0
cgroup /sys/fs/cgroup/cpu cgroup rw,cpu 0 0
cgroup /sys/fs/cgroup/memory cgroup rw,memory 0 0
cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0
";

    #[test]
    fn hybrid_machine_joins_both_hierarchies() {
        let mounts = Mounts::parse(HYBRID);
        let unified = Path::new("/sys/fs/cgroup/unified/fairlead/a/node-1");
        let groups = PodCgroups::of_pod(&mounts, "fairlead/a/node-1", unified, "42");
        assert_eq!(
            groups.oci_path("c"),
            Path::new("/fairlead/a/node-1/pod42/c")
        );
        assert_eq!(groups.unified_to_join("c"), Some(unified.join("pod42/c")));
    }

    #[test]
    fn slice_has_one_group_for_each_dash() {
        let mounts = Mounts::parse("cgroup2 /sys/fs/cgroup cgroup2 rw 0 0\n");
        let groups = PodCgroups::of_slice(&mounts, "fairlead/node-1", "4-2");
        assert_eq!(groups.slice(), Some("fairlead-node_1-pod4_2.slice"));
        assert_eq!(
            groups.oci_path("c.scope"),
            Path::new("/fairlead.slice/fairlead-node_1.slice/fairlead-node_1-pod4_2.slice/c.scope")
        );
        let plain = PodCgroups::of_pod(&mounts, "fairlead", Path::new("/sys/fs/cgroup"), "4-2");
        assert_eq!(plain.slice(), None);
    }

    #[test]
    fn pure_v2_machine_leaves_the_joining_to_the_runtime() {
        let mounts = Mounts::parse("cgroup2 /sys/fs/cgroup cgroup2 rw 0 0\n");
        let unified = Path::new("/sys/fs/cgroup/fairlead/node-1");
        let groups = PodCgroups::of_pod(&mounts, "ignored", unified, "42");
        assert_eq!(groups.oci_path("c"), Path::new("/fairlead/node-1/pod42/c"));
        assert_eq!(groups.unified_to_join("c"), None);
    }
}
