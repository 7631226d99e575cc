//! The counters of one cgroup, of version 1 or 2.

use std::io;
use std::path::{Path, PathBuf};

use crate::kernel_file::{field, number, read, try_read};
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
        self.counters_for(Detail::All)
    }

    /// Opens only the files that `detail` needs. The other counters are 0.
    pub(crate) fn counters_for(&self, detail: Detail) -> io::Result<Counters> {
        match self {
            Self::Unified(dir) => unified(dir, detail),
            Self::Legacy {
                cpu,
                cpuacct,
                memory,
                ..
            } => legacy(cpu, cpuacct, memory, detail),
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

fn unified(dir: &Path, detail: Detail) -> io::Result<Counters> {
    let usage_bytes = number(&try_read(dir, "memory.current")?);
    let [cpu, memory] = ["cpu.stat", "memory.stat"].map(|name| read(dir, name));
    let swap = read_if(detail >= Detail::Containers, dir, "memory.swap.current");
    Ok(Counters {
        cpu_ns: field(&cpu, "usage_usec") * 1000,
        periods: field(&cpu, "nr_periods"),
        throttled_periods: field(&cpu, "nr_throttled"),
        usage_bytes,
        working_set_bytes: usage_bytes.saturating_sub(field(&memory, "inactive_file")),
        rss_bytes: field(&memory, "anon"),
        cache_bytes: field(&memory, "file"),
        swap_bytes: number(&swap),
        faults: ["pgfault", "pgmajfault"].map(|name| field(&memory, name)),
        limit_bytes: limit(&read_if(detail == Detail::All, dir, "memory.max")),
    })
}

fn legacy(cpu: &Path, cpuacct: &Path, memory: &Path, detail: Detail) -> io::Result<Counters> {
    let usage_bytes = number(&try_read(memory, "memory.usage_in_bytes")?);
    let limit_bytes = limit(&read_if(
        detail == Detail::All,
        memory,
        "memory.limit_in_bytes",
    ));
    let cpu = read_if(detail >= Detail::Containers, cpu, "cpu.stat");
    let memory = read(memory, "memory.stat");
    Ok(Counters {
        cpu_ns: number(&read(cpuacct, "cpuacct.usage")),
        periods: field(&cpu, "nr_periods"),
        throttled_periods: field(&cpu, "nr_throttled"),
        usage_bytes,
        working_set_bytes: usage_bytes.saturating_sub(field(&memory, "total_inactive_file")),
        rss_bytes: field(&memory, "total_rss"),
        cache_bytes: field(&memory, "total_cache"),
        swap_bytes: field(&memory, "total_swap"),
        faults: ["total_pgfault", "total_pgmajfault"].map(|name| field(&memory, name)),
        limit_bytes,
    })
}

/// Without a limit, version 2 shows `max`, and version 1 a number near 2⁶³.
fn limit(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|bytes| *bytes < 1 << 62)
}

fn read_if(is_needed: bool, dir: &Path, name: &str) -> String {
    if is_needed {
        read(dir, name)
    } else {
        String::new()
    }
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
        assert_eq!(unified(dir, Detail::All).unwrap(), expected);
        assert_eq!(legacy(dir, dir, dir, Detail::All).unwrap(), expected);
    }
}
