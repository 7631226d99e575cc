//! The counters of one cgroup, of version 1 or 2.

use std::io;
use std::path::{Path, PathBuf};

use crate::KeptFiles;
use crate::kept_files::Reader;
use crate::kernel_file::{field, fields, number, read};

/// The kernel charges memory in batches of 256 KiB for each CPU, so a group's usage is seldom more exact than this.
const NEGLIGIBLE_BYTES: u64 = 512 << 10;

/// How much of a pod a sample reads. Opening and reading files is most of a scrape's cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Detail {
    /// No file.
    Names,
    /// Processor time and working set, of the pod and its containers.
    Resource,
    /// The containers' processor time, throttling and working set, and the pod's interfaces.
    Rates,
    /// The containers' counters and disks, and the pod's interfaces.
    Containers,
    /// Everything but the disks.
    All,
}

/// A cgroup.
#[derive(Clone, Debug)]
pub enum Group {
    /// Its directory in the hierarchy of version 2.
    Unified(PathBuf),
    /// Its directories in the hierarchies of version 1. That of an absent controller is empty.
    Legacy {
        /// Throttling.
        cpu: PathBuf,
        /// Processor time.
        cpuacct: PathBuf,
        /// Memory.
        memory: PathBuf,
        /// Reads and writes.
        blkio: PathBuf,
        /// Threads.
        pids: PathBuf,
    },
}

/// A cgroup's counters. A counter that the kernel lacks is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Processor time.
    pub cpu_ns: u64,
    /// The periods of a CPU quota in which it ran.
    pub periods: u64,
    /// Those in which it reached the quota.
    pub throttled_periods: u64,
    /// The time for which the quota has held it up.
    pub throttled_ns: u64,
    /// The CPU quota and its period, in microseconds, if it has one.
    pub quota_us: Option<[u64; 2]>,
    /// Its processes that the kernel has killed for lack of memory.
    pub oom_kills: u64,
    /// All memory, with the file cache.
    pub usage_bytes: u64,
    /// The same without the file cache that the kernel drops first.
    pub working_set_bytes: u64,
    /// Anonymous memory.
    pub rss_bytes: u64,
    /// The file cache.
    pub cache_bytes: u64,
    /// Memory that is swapped out.
    pub swap_bytes: u64,
    /// All page faults, and the major ones.
    pub faults: [u64; 2],
    /// The memory limit, if there is one.
    pub limit_bytes: Option<u64>,
}

impl Default for Group {
    fn default() -> Self {
        Self::Unified(PathBuf::new())
    }
}

impl Group {
    /// Reads all counters.
    ///
    /// # Errors
    /// The group is gone, or has no memory controller.
    pub fn counters(&self) -> io::Result<Counters> {
        KeptFiles::default().of("", |files| self.counters_for(Detail::All, files))
    }

    /// The group `name` below this one.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        let below = |dir: &PathBuf| {
            if dir.as_os_str().is_empty() {
                PathBuf::new()
            } else {
                dir.join(name)
            }
        };
        match self {
            Self::Unified(dir) => Self::Unified(below(dir)),
            Self::Legacy {
                cpu,
                cpuacct,
                memory,
                blkio,
                pids,
            } => Self::Legacy {
                cpu: below(cpu),
                cpuacct: below(cpuacct),
                memory: below(memory),
                blkio: below(blkio),
                pids: below(pids),
            },
        }
    }

    /// Reads only the files that `detail` needs. The other counters are 0.
    pub(crate) fn counters_for(
        &self,
        detail: Detail,
        files: &mut Reader<'_>,
    ) -> io::Result<Counters> {
        match self {
            _ if detail == Detail::Resource => self.resources(&[], files),
            _ if detail == Detail::Rates => self.rates(files),
            Self::Unified(dir) => unified(dir, files),
            Self::Legacy {
                cpu,
                cpuacct,
                memory,
                ..
            } => legacy(cpu, cpuacct, memory, files),
        }
    }

    /// Reads the processor time and the working set. If the groups `below` hold nearly all of its memory, it takes
    /// their file cache for its own, because `memory.stat` is by far the dearest file.
    pub(crate) fn resources(
        &self,
        below: &[Counters],
        files: &mut Reader<'_>,
    ) -> io::Result<Counters> {
        let (memory, usage, inactive) = match self {
            Self::Unified(dir) => (dir, "memory.current", "inactive_file"),
            Self::Legacy { memory, .. } => (memory, "memory.usage_in_bytes", "total_inactive_file"),
        };
        let usage_bytes = number(&files.try_read(memory, usage)?);
        let below_bytes: u64 = below.iter().map(|one| one.usage_bytes).sum();
        let is_explained =
            !below.is_empty() && usage_bytes.abs_diff(below_bytes) <= NEGLIGIBLE_BYTES;
        let inactive_bytes = if is_explained {
            below_bytes - below.iter().map(|one| one.working_set_bytes).sum::<u64>()
        } else {
            field(&files.read(memory, "memory.stat"), inactive)
        };
        let cpu_ns = match self {
            Self::Unified(dir) => field(&files.read(dir, "cpu.stat"), "usage_usec") * 1000,
            Self::Legacy { cpuacct, .. } => number(&files.read(cpuacct, "cpuacct.usage")),
        };
        Ok(Counters {
            cpu_ns,
            usage_bytes,
            working_set_bytes: usage_bytes.saturating_sub(inactive_bytes),
            ..Counters::default()
        })
    }

    /// Reads [`Self::resources`] and the throttling.
    fn rates(&self, files: &mut Reader<'_>) -> io::Result<Counters> {
        let resources = self.resources(&[], files)?;
        let (Self::Unified(dir) | Self::Legacy { cpu: dir, .. }) = self;
        let [periods, throttled_periods] =
            fields(&files.read(dir, "cpu.stat"), ["nr_periods", "nr_throttled"]);
        Ok(Counters {
            periods,
            throttled_periods,
            ..resources
        })
    }

    /// Its processes, without those of the groups below it.
    pub(crate) fn processes(&self) -> u64 {
        let (Self::Unified(dir) | Self::Legacy { memory: dir, .. }) = self;
        read(dir, "cgroup.procs").lines().count() as u64
    }

    /// Its threads, with those of the groups below it.
    pub fn tasks(&self) -> u64 {
        let (Self::Unified(dir) | Self::Legacy { pids: dir, .. }) = self;
        number(&read(dir, "pids.current"))
    }
}

fn unified(dir: &Path, files: &mut Reader<'_>) -> io::Result<Counters> {
    let usage_bytes = number(&files.try_read(dir, "memory.current")?);
    let [cpu_us, periods, throttled_periods, throttled_us] = fields(
        &files.read(dir, "cpu.stat"),
        ["usage_usec", "nr_periods", "nr_throttled", "throttled_usec"],
    );
    let [inactive_bytes, rss_bytes, cache_bytes, faults, major_faults] = fields(
        &files.read(dir, "memory.stat"),
        ["inactive_file", "anon", "file", "pgfault", "pgmajfault"],
    );
    let quota = files.read(dir, "cpu.max");
    let quota_us = quota
        .split_once(' ')
        .and_then(|(quota, period)| Some([limit(quota)?, number(period)]));
    Ok(Counters {
        cpu_ns: cpu_us * 1000,
        periods,
        throttled_periods,
        throttled_ns: throttled_us * 1000,
        quota_us,
        oom_kills: field(&files.read(dir, "memory.events"), "oom_kill"),
        usage_bytes,
        working_set_bytes: usage_bytes.saturating_sub(inactive_bytes),
        rss_bytes,
        cache_bytes,
        swap_bytes: number(&files.read(dir, "memory.swap.current")),
        faults: [faults, major_faults],
        limit_bytes: limit(&files.read(dir, "memory.max")),
    })
}

fn legacy(
    cpu: &Path,
    cpuacct: &Path,
    memory: &Path,
    files: &mut Reader<'_>,
) -> io::Result<Counters> {
    let usage_bytes = number(&files.try_read(memory, "memory.usage_in_bytes")?);
    let [periods, throttled_periods, throttled_ns] = fields(
        &files.read(cpu, "cpu.stat"),
        ["nr_periods", "nr_throttled", "throttled_time"],
    );
    #[rustfmt::skip]
    let [inactive_bytes, rss_bytes, cache_bytes, swap_bytes, faults, major_faults] = fields(
        &files.read(memory, "memory.stat"),
        ["total_inactive_file", "total_rss", "total_cache", "total_swap", "total_pgfault", "total_pgmajfault"],
    );
    let quota = limit(&files.read(cpu, "cpu.cfs_quota_us"));
    Ok(Counters {
        cpu_ns: number(&files.read(cpuacct, "cpuacct.usage")),
        periods,
        throttled_periods,
        throttled_ns,
        quota_us: quota.map(|quota| [quota, number(&files.read(cpu, "cpu.cfs_period_us"))]),
        oom_kills: field(&files.read(memory, "memory.oom_control"), "oom_kill"),
        usage_bytes,
        working_set_bytes: usage_bytes.saturating_sub(inactive_bytes),
        rss_bytes,
        cache_bytes,
        swap_bytes,
        faults: [faults, major_faults],
        limit_bytes: limit(&files.read(memory, "memory.limit_in_bytes")),
    })
}

/// Without a limit, version 2 shows `max`, and version 1 shows -1 or a number near 2⁶³.
fn limit(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|bytes| *bytes < 1 << 62)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_give_the_same_counters() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            (
                "cpu.stat",
                "usage_usec 7\nnr_periods 5\nnr_throttled 2\nthrottled_usec 3\nthrottled_time 3000\n",
            ),
            ("cpu.max", "50000 100000\n"),
            ("cpu.cfs_quota_us", "50000\n"),
            ("cpu.cfs_period_us", "100000\n"),
            ("memory.events", "oom 4\noom_kill 1\n"),
            ("memory.oom_control", "oom_kill_disable 0\noom_kill 1\n"),
            ("cpuacct.usage", "7000\n"),
            ("memory.current", "100\n"),
            ("memory.usage_in_bytes", "100\n"),
            ("memory.swap.current", "9\n"),
            ("memory.max", "200\n"),
            ("memory.limit_in_bytes", "200\n"),
            (
                "memory.stat",
                "anon_thp 1\nanon 60\nfile 40\ninactive_file 30\npgfault 8\npgmajfault 3\n\
                 total_pgfault 8\ntotal_pgmajfault 3\n\
                 total_rss 60\ntotal_cache 40\ntotal_swap 9\ntotal_inactive_file 30\n",
            ),
        ] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let expected = Counters {
            cpu_ns: 7000,
            periods: 5,
            throttled_periods: 2,
            throttled_ns: 3000,
            quota_us: Some([50_000, 100_000]),
            oom_kills: 1,
            usage_bytes: 100,
            working_set_bytes: 70,
            rss_bytes: 60,
            cache_bytes: 40,
            swap_bytes: 9,
            faults: [8, 3],
            limit_bytes: Some(200),
        };
        let dir = folder.path();
        KeptFiles::default().of("", |files| {
            assert_eq!(unified(dir, files).unwrap(), expected);
            assert_eq!(legacy(dir, dir, dir, files).unwrap(), expected);
        });
        let old = Group::Legacy {
            cpu: PathBuf::new(),
            cpuacct: dir.to_owned(),
            memory: dir.to_owned(),
            blkio: PathBuf::new(),
            pids: PathBuf::new(),
        };
        for group in [Group::Unified(dir.to_owned()), old] {
            let found = KeptFiles::default().of("", |files| group.resources(&[], files).unwrap());
            assert_eq!((found.cpu_ns, found.working_set_bytes), (7000, 70));
        }
    }

    #[test]
    fn pods_own_file_cache_is_read_unless_it_is_negligible() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name, text| std::fs::write(folder.path().join(name), text).unwrap();
        let pod = Group::Unified(folder.path().to_owned());
        let container = Counters {
            usage_bytes: 5_000_000,
            working_set_bytes: 3_000_000,
            ..Counters::default()
        };
        // An ended container has left this much inactive cache.
        for (left, expected) in [(0, 6_000_000), (4_096, 6_004_096), (600_000, 6_000_000)] {
            write("memory.current", format!("{}\n", 10_000_000 + left));
            write(
                "memory.stat",
                format!("inactive_file {}\n", 4_000_000 + left),
            );
            let found = KeptFiles::default().of("", |files| pod.resources(&[container; 2], files));
            assert_eq!(found.unwrap().working_set_bytes, expected, "{left}");
        }
    }
}
