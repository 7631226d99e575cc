//! The counters of one cgroup, of version 1 or 2.

use std::io;
use std::path::{Path, PathBuf};

use crate::KeptFiles;
use crate::kept_files::Reader;
use crate::kernel_file::{fields, number, read};
use crate::sample::Detail;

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
            Self::Unified(dir) => unified(dir, detail, files),
            Self::Legacy {
                cpu,
                cpuacct,
                memory,
                ..
            } => legacy(cpu, cpuacct, memory, detail, files),
        }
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

fn unified(dir: &Path, detail: Detail, files: &mut Reader<'_>) -> io::Result<Counters> {
    let usage_bytes = number(&files.try_read(dir, "memory.current")?);
    let [cpu_us, periods, throttled_periods] = fields(
        &files.read(dir, "cpu.stat"),
        ["usage_usec", "nr_periods", "nr_throttled"],
    );
    let [inactive_bytes, rss_bytes, cache_bytes, faults, major_faults] = fields(
        &files.read(dir, "memory.stat"),
        ["inactive_file", "anon", "file", "pgfault", "pgmajfault"],
    );
    let swap =
        (detail >= Detail::Containers).then(|| number(&files.read(dir, "memory.swap.current")));
    let most = (detail == Detail::All).then(|| limit(&files.read(dir, "memory.max")));
    Ok(Counters {
        cpu_ns: cpu_us * 1000,
        periods,
        throttled_periods,
        usage_bytes,
        working_set_bytes: usage_bytes.saturating_sub(inactive_bytes),
        rss_bytes,
        cache_bytes,
        swap_bytes: swap.unwrap_or(0),
        faults: [faults, major_faults],
        limit_bytes: most.flatten(),
    })
}

fn legacy(
    cpu: &Path,
    cpuacct: &Path,
    memory: &Path,
    detail: Detail,
    files: &mut Reader<'_>,
) -> io::Result<Counters> {
    let usage_bytes = number(&files.try_read(memory, "memory.usage_in_bytes")?);
    let cpu = (detail >= Detail::Containers).then(|| files.read(cpu, "cpu.stat"));
    let [periods, throttled_periods] =
        fields(&cpu.unwrap_or_default(), ["nr_periods", "nr_throttled"]);
    #[rustfmt::skip]
    let [inactive_bytes, rss_bytes, cache_bytes, swap_bytes, faults, major_faults] = fields(
        &files.read(memory, "memory.stat"),
        ["total_inactive_file", "total_rss", "total_cache", "total_swap", "total_pgfault", "total_pgmajfault"],
    );
    let most = (detail == Detail::All).then(|| limit(&files.read(memory, "memory.limit_in_bytes")));
    Ok(Counters {
        cpu_ns: number(&files.read(cpuacct, "cpuacct.usage")),
        periods,
        throttled_periods,
        usage_bytes,
        working_set_bytes: usage_bytes.saturating_sub(inactive_bytes),
        rss_bytes,
        cache_bytes,
        swap_bytes,
        faults: [faults, major_faults],
        limit_bytes: most.flatten(),
    })
}

/// Without a limit, version 2 shows `max`, and version 1 a number near 2⁶³.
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
            ("cpu.stat", "usage_usec 7\nnr_periods 5\nnr_throttled 2\n"),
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
            assert_eq!(unified(dir, Detail::All, files).unwrap(), expected);
            assert_eq!(legacy(dir, dir, dir, Detail::All, files).unwrap(), expected);
        });
    }
}
