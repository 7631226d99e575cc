//! The limits of a pod's or a container's group: their values, and their files in v1 and v2.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use fairlead_api::footprint::{self, Amounts, Side};
use fairlead_api::quantity::Quantity;
use fairlead_shim::PodCgroups;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};

use crate::process_limit::enable_controller;

/// The period of CPU quotas.
pub(crate) const CPU_PERIOD_US: i64 = 100_000;
/// The kernel refuses a smaller quota.
const QUOTA_US_MIN: i64 = 1000;
/// The range of `cpu.shares`. A whole processor is 1024.
const SHARES_MIN: i64 = 2;
const SHARES_MAX: i64 = 262_144;
/// The beginning of the names of huge pages.
const HUGE_PAGES: &str = "hugepages-";
/// v1 shows an absent memory limit as a number above this.
const CEILING_MAX: u64 = 1 << 62;

/// What a group may use. `None` is unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The CPU weight, in v1's unit: 1024 for a whole processor.
    pub shares: i64,
    /// The CPU time in each period of 100 ms.
    pub quota_us: Option<i64>,
    /// The limit at which the OOM killer acts.
    pub memory_bytes: Option<i64>,
}

/// The part of [`Limits`] that one controller enforces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// For the controller `cpu`.
    Cpu {
        /// See [`Limits::shares`].
        shares: i64,
        /// See [`Limits::quota_us`].
        quota_us: Option<i64>,
    },
    /// For the controller `memory`.
    Memory {
        /// See [`Limits::memory_bytes`].
        bytes: Option<i64>,
    },
}

impl Limits {
    /// Those of a container with these requests and limits.
    pub fn of_container(resources: Option<&ResourceRequirements>) -> Self {
        Self::new(&[requests(resources), Side::Limits.of(resources)])
    }

    /// Those of a pod with the resources of its spec.
    pub fn of_pod(pod: &Pod) -> Self {
        let own = pod.spec.as_ref().and_then(|spec| spec.resources.as_ref());
        Self::new(&pod_amounts(pod, own, |one, side| {
            side.of(one.resources.as_ref())
        }))
    }

    /// Those of a group with these requests and limits.
    pub fn new([requests, limits]: &[Amounts; 2]) -> Self {
        let milli = |amounts| footprint::of(amounts, "cpu").millis();
        let quota_us = milli(limits).saturating_mul(CPU_PERIOD_US) / 1000;
        let memory_bytes = footprint::of(limits, "memory").value();
        Self {
            shares: shares_of(milli(requests)),
            quota_us: (quota_us > 0).then_some(quota_us.max(QUOTA_US_MIN)),
            memory_bytes: (memory_bytes > 0).then_some(memory_bytes),
        }
    }

    /// The limits that allow all that either of the two allows.
    pub fn widened(self, other: Self) -> Self {
        let wider = |one: Option<i64>, other: Option<i64>| Some(one?.max(other?));
        Self {
            shares: self.shares.max(other.shares),
            quota_us: wider(self.quota_us, other.quota_us),
            memory_bytes: wider(self.memory_bytes, other.memory_bytes),
        }
    }

    /// Gives a pod's group each of these limits that it still lacks, whatever its usage. Makes the group if the runtime
    /// has not. Call it before the first container starts, because [`Limit::write`] refuses a limit that the containers
    /// have already passed. Blocks.
    ///
    /// # Errors
    /// The group cannot be made or written.
    pub fn impose(self, groups: &PodCgroups) -> io::Result<()> {
        for limit in self.parts() {
            if limit.ceiling() < i64::MAX {
                limit.impose(groups)?;
            }
        }
        Ok(())
    }

    /// Memory comes first: only its change can be refused for a reason that lasts.
    pub fn parts(self) -> [Limit; 2] {
        let Self {
            shares,
            quota_us,
            memory_bytes: bytes,
        } = self;
        [Limit::Memory { bytes }, Limit::Cpu { shares, quota_us }]
    }
}

/// The requests and the limits of a pod's group, with its overhead. `own` are its pod-level resources, and `share`
/// returns a container's amounts. Without a limit of its own, a pod is limited only if all its containers are.
pub fn pod_amounts(
    pod: &Pod,
    own: Option<&ResourceRequirements>,
    share: impl Fn(&Container, Side) -> Amounts,
) -> [Amounts; 2] {
    let [mut requests, mut limits] =
        [Side::Requests, Side::Limits].map(|side| footprint::total(pod, |one| share(one, side)));
    for (_, container) in fairlead_podspec::roles(pod) {
        let of_container = share(container, Side::Limits);
        limits.retain(|name, _| footprint::of(&of_container, name).nanos() > 0);
    }
    requests.extend(Side::Requests.of(own));
    limits.extend(
        Side::Limits
            .of(own)
            .into_iter()
            .filter(|(_, most)| most.nanos() > 0),
    );
    let mut overhead = footprint::overhead(pod);
    footprint::add(&mut requests, &overhead);
    overhead.retain(|name, _| limits.contains_key(name));
    footprint::add(&mut limits, &overhead);
    [requests, limits]
}

/// A container's resources, with the pod-level limit of each resource that it does not limit itself.
pub fn with_pod_limits(
    own: &ResourceRequirements,
    of_pod: &ResourceRequirements,
) -> ResourceRequirements {
    let (mut effective, own_limits) = (own.clone(), Side::Limits.of(Some(own)));
    for (name, most) in of_pod.limits.iter().flatten() {
        // A limit of 0 means no limit for CPU and memory, but no pages for huge pages.
        let is_limited = |own: &Quantity| own.nanos() > 0 || name.starts_with(HUGE_PAGES);
        if !own_limits.get(name).is_some_and(is_limited) {
            effective
                .limits
                .get_or_insert_default()
                .insert(name.clone(), most.clone());
        }
    }
    effective
}

/// Writes a pod's own limits of huge pages to its group, so that its containers share them.
///
/// # Errors
/// `NotFound` if the group does not exist.
pub fn limit_huge_pages(groups: &PodCgroups, limits: &Amounts) -> io::Result<()> {
    let Some(group) = groups.of_controller("hugetlb") else {
        return Ok(());
    };
    let suffix = if groups.is_unified() {
        "max"
    } else {
        "limit_in_bytes"
    };
    for (name, most) in limits {
        if let Some(size) = name
            .strip_prefix(HUGE_PAGES)
            .filter(|_| groups.limits_huge_pages())
        {
            let name = format!("hugetlb.{}.{suffix}", size.replace('i', "B"));
            write_file(&group, &name, &most.value().to_string())?;
        }
    }
    Ok(())
}

/// Gives a tenant's group, if it exists, the CPU weight of one pod that requests `cpu_millis`.
///
/// # Errors
/// The weight cannot be written.
pub fn weigh_tenant(groups: &PodCgroups, cpu_millis: i64) -> io::Result<()> {
    let Some(group) = groups.of_controller("cpu") else {
        return Ok(());
    };
    let shares = shares_of(cpu_millis);
    let written = if groups.is_unified() {
        write_file(&group, "cpu.weight", &weight(shares).to_string())
    } else {
        write_file(&group, "cpu.shares", &shares.to_string())
    };
    match written {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn shares_of(cpu_millis: i64) -> i64 {
    (cpu_millis.saturating_mul(1024) / 1000).clamp(SHARES_MIN, SHARES_MAX)
}

/// A limit without a request is also the request.
fn requests(resources: Option<&ResourceRequirements>) -> Amounts {
    let mut requests = Side::Limits.of(resources);
    requests.extend(Side::Requests.of(resources));
    requests
}

impl Limit {
    /// The name of the resource, and of its controller.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Cpu { .. } => "cpu",
            Self::Memory { .. } => "memory",
        }
    }

    /// The quota or the bytes, for comparing two limits of one resource.
    pub fn ceiling(self) -> i64 {
        let (Self::Cpu { quota_us: most, .. } | Self::Memory { bytes: most }) = self;
        most.unwrap_or(i64::MAX)
    }

    /// Writes the limit to a container's group, or of the pod's.
    ///
    /// # Errors
    /// `NotFound` if the group does not exist. A memory limit below the group's usage is refused, because v2 would
    /// kill a process for it.
    pub fn write(self, groups: &PodCgroups, container: Option<&str>) -> io::Result<()> {
        let mut group = groups
            .of_controller(self.resource())
            .ok_or(io::ErrorKind::NotFound)?;
        group.extend(container);
        if let Self::Memory { bytes: Some(bytes) } = self {
            let used = groups
                .counted(container)
                .counters()?
                .working_set_bytes
                .cast_signed();
            if used >= bytes {
                let why = format!("memory limit ({bytes}) below current usage ({used})");
                return Err(io::Error::other(why));
            }
        }
        for (name, text) in files(self, !groups.is_unified()) {
            write_file(&group, name, &text)?;
        }
        match groups.slice() {
            Some(slice) => crate::systemd::keep(container.unwrap_or(slice), &properties(self)),
            None => Ok(()),
        }
    }

    fn impose(self, groups: &PodCgroups) -> io::Result<()> {
        let (controller, is_unified) = (self.resource(), groups.is_unified());
        let is_offered = !is_unified || groups.has_unified(controller);
        let Some(group) = groups.of_controller(controller).filter(|_| is_offered) else {
            return Ok(());
        };
        let texts = files(self, !is_unified);
        // A limit that the group has belongs to the resizes.
        if (texts.last()).is_some_and(|(name, _)| has_ceiling(&group.join(name))) {
            return Ok(());
        }
        if let Some(slice) = groups.slice() {
            return crate::systemd::keep(slice, &properties(self));
        }
        fs::create_dir_all(&group)?;
        if is_unified {
            enable_controller(&group, controller)?;
        }
        for (name, text) in texts {
            write_file(&group, name, &text)?;
        }
        Ok(())
    }
}

fn has_ceiling(file: &Path) -> bool {
    let text = fs::read_to_string(file).unwrap_or_default();
    let most = text.split_whitespace().next().unwrap_or_default();
    most.parse::<u64>().is_ok_and(|most| most < CEILING_MAX)
}

fn write_file(group: &Path, name: &str, text: &str) -> io::Result<()> {
    let file = fs::File::options()
        .write(true)
        .truncate(true)
        .open(group.join(name));
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| io::Error::new(error.kind(), format!("{name} to {text}: {error}")))
}

/// The last file holds the ceiling.
fn files(limit: Limit, is_legacy: bool) -> Vec<(&'static str, String)> {
    let unlimited = if is_legacy { "-1" } else { "max" };
    let text = |most: Option<i64>| most.map_or(unlimited.to_owned(), |most| most.to_string());
    match (limit, is_legacy) {
        (Limit::Memory { bytes }, true) => vec![("memory.limit_in_bytes", text(bytes))],
        (Limit::Memory { bytes }, false) => vec![("memory.max", text(bytes))],
        (Limit::Cpu { shares, quota_us }, true) => vec![
            ("cpu.shares", shares.to_string()),
            ("cpu.cfs_quota_us", text(quota_us)),
        ],
        (Limit::Cpu { shares, quota_us }, false) => vec![
            ("cpu.weight", weight(shares).to_string()),
            ("cpu.max", format!("{} {CPU_PERIOD_US}", text(quota_us))),
        ],
    }
}

/// As in systemd.resource-control(5). An empty value lifts a limit.
fn properties(limit: Limit) -> Vec<String> {
    match limit {
        Limit::Memory { bytes } => {
            let bytes = bytes.map_or("infinity".to_owned(), |bytes| bytes.to_string());
            vec![format!("MemoryMax={bytes}")]
        }
        Limit::Cpu { shares, quota_us } => {
            let permille = quota_us.map(|quota_us| quota_us / (CPU_PERIOD_US / 1000));
            let quota = permille.map(|it| format!("{}.{}%", it / 10, it % 10));
            vec![
                format!("CPUWeight={}", weight(shares)),
                format!("CPUQuota={}", quota.unwrap_or_default()),
            ]
        }
    }
}

/// The curve by which OCI runtimes map shares to `cpu.weight`: it joins the least, default and largest values.
pub(crate) fn weight(shares: i64) -> i64 {
    if shares <= SHARES_MIN {
        return 1;
    }
    let log = (shares as f64).log2();
    let exponent = (log * log + 125.0 * log) / 612.0 - 7.0 / 34.0;
    (10f64.powf(exponent).ceil() as i64).clamp(1, 10_000)
}

#[cfg(test)]
mod tests {
    use fairlead_shim::Mounts;

    use super::*;

    /// The test machine decides which version the tests with real containers cover, so v2's files are plain here.
    #[test]
    fn v2_group_gets_weight_max_and_no_limit_below_its_usage() {
        let node = tempfile::tempdir().unwrap();
        let group = node.path().join("pod42/c");
        fs::create_dir_all(&group).unwrap();
        for (name, text) in [
            ("cpu.weight", ""),
            ("cpu.max", ""),
            ("memory.max", ""),
            ("memory.current", "9000\n"),
            ("memory.stat", "anon 4000\ninactive_file 5000\n"),
        ] {
            fs::write(group.join(name), text).unwrap();
        }
        let groups = PodCgroups::of_pod(&Mounts::parse(""), "", node.path(), "42");
        let cpu = |shares, quota_us| Limit::Cpu { shares, quota_us };
        let memory = |bytes| Limit::Memory { bytes };
        for (limit, name, expected) in [
            (cpu(2, None), "cpu.weight", "1"),
            (cpu(1024, None), "cpu.weight", "100"),
            (cpu(262_144, None), "cpu.weight", "10000"),
            (cpu(2, None), "cpu.max", "max 100000"),
            (cpu(2, Some(2000)), "cpu.max", "2000 100000"),
            (memory(None), "memory.max", "max"),
            (memory(Some(4096)), "memory.max", "4096"),
        ] {
            limit.write(&groups, Some("c")).unwrap();
            assert_eq!(fs::read_to_string(group.join(name)).unwrap(), expected);
        }
        let refused = memory(Some(3000)).write(&groups, Some("c")).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "memory limit (3000) below current usage (4000)"
        );
    }

    #[test]
    fn pods_group_gets_its_first_limits_whatever_its_usage() {
        let node = tempfile::tempdir().unwrap();
        let (root, group) = (node.path(), node.path().join("pod42"));
        fs::create_dir(&group).unwrap();
        fs::write(root.join("cgroup.controllers"), "cpu memory").unwrap();
        for (name, text) in [
            ("cgroup.controllers", "cpu"),
            ("cpu.weight", "100"),
            ("cpu.max", "max 100000"),
            ("memory.max", "max"),
            ("memory.current", "9000"),
        ] {
            fs::write(group.join(name), text).unwrap();
        }
        let mounts = Mounts::parse(&format!("cgroup2 {} cgroup2 rw 0 0\n", root.display()));
        let groups = PodCgroups::of_pod(&mounts, "", root, "42");
        for (quota_us, memory_bytes, expected) in [
            (None, None, ["max 100000", "max"]),
            (None, Some(4096), ["max 100000", "4096"]),
            (Some(2000), Some(8192), ["2000 100000", "4096"]),
        ] {
            let limits = Limits {
                shares: 2,
                quota_us,
                memory_bytes,
            };
            limits.impose(&groups).unwrap();
            let found = ["cpu.max", "memory.max"].map(|name| fs::read_to_string(group.join(name)));
            assert_eq!(found.map(Result::unwrap), expected);
        }
        let passed_on = fs::read_to_string(root.join("cgroup.subtree_control"));
        assert_eq!(passed_on.unwrap(), "+memory");
    }

    #[test]
    fn v1_spells_an_absent_limit_as_a_number() {
        let node = tempfile::tempdir().unwrap();
        let file = node.path().join("limit");
        for (text, expected) in [("-1", false), ("9223372036854771712", false), ("0", true)] {
            fs::write(&file, text).unwrap();
            assert_eq!(has_ceiling(&file), expected, "{text}");
        }
    }

    #[test]
    fn pod_level_huge_pages_limit_the_pods_group() {
        let node = tempfile::tempdir().unwrap();
        let file = node.path().join("pod42/hugetlb.2MB.max");
        fs::create_dir(node.path().join("pod42")).unwrap();
        fs::write(&file, "max").unwrap();
        fs::write(node.path().join("cgroup.controllers"), "cpu hugetlb\n").unwrap();
        let mounts = Mounts::parse(&format!(
            "cgroup2 {} cgroup2 rw 0 0\n",
            node.path().display()
        ));
        let limits = footprint::read_json(&serde_json::json!({"cpu": "1", "hugepages-2Mi": "4Mi"}));
        limit_huge_pages(&PodCgroups::of_pod(&mounts, "", node.path(), "42"), &limits).unwrap();
        assert_eq!(fs::read_to_string(file).unwrap(), "4194304");
    }

    #[test]
    fn limits_become_properties() {
        let cpu = |shares, quota_us| Limit::Cpu { shares, quota_us };
        for (limit, expected) in [
            (Limit::Memory { bytes: None }, "MemoryMax=infinity"),
            (Limit::Memory { bytes: Some(4096) }, "MemoryMax=4096"),
            (cpu(2, None), "CPUWeight=1 CPUQuota="),
            (cpu(1024, Some(125_500)), "CPUWeight=100 CPUQuota=125.5%"),
        ] {
            assert_eq!(properties(limit).join(" "), expected);
        }
    }
}
