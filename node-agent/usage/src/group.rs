//! The counters of one cgroup, of version 1 or 2.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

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
    /// Reads and writes of block devices.
    pub operations: [u64; 2],
    /// The bytes that those read and wrote.
    pub transferred_bytes: [u64; 2],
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
        match self {
            Self::Unified(dir) => unified(dir),
            Self::Legacy {
                cpu,
                cpuacct,
                memory,
                blkio,
                ..
            } => legacy(cpu, cpuacct, memory, blkio),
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

fn unified(dir: &Path) -> io::Result<Counters> {
    let usage_bytes = number(&fs::read_to_string(dir.join("memory.current"))?);
    let [cpu, memory, io] = ["cpu.stat", "memory.stat", "io.stat"].map(|name| read(dir, name));
    // A line is `8:0 rbytes=1 wbytes=2 rios=3 wios=4`.
    let total = |key| {
        io.split_whitespace()
            .filter_map(|word| word.strip_prefix(key))
            .map(number)
            .sum()
    };
    Ok(Counters {
        cpu_ns: field(&cpu, "usage_usec") * 1000,
        periods: field(&cpu, "nr_periods"),
        throttled_periods: field(&cpu, "nr_throttled"),
        usage_bytes,
        working_set_bytes: usage_bytes.saturating_sub(field(&memory, "inactive_file")),
        rss_bytes: field(&memory, "anon"),
        cache_bytes: field(&memory, "file"),
        swap_bytes: number(&read(dir, "memory.swap.current")),
        faults: ["pgfault", "pgmajfault"].map(|name| field(&memory, name)),
        limit_bytes: limit(&read(dir, "memory.max")),
        operations: ["rios=", "wios="].map(total),
        transferred_bytes: ["rbytes=", "wbytes="].map(total),
    })
}

fn legacy(cpu: &Path, cpuacct: &Path, memory: &Path, blkio: &Path) -> io::Result<Counters> {
    let usage_bytes = number(&fs::read_to_string(memory.join("memory.usage_in_bytes"))?);
    let limit_bytes = limit(&read(memory, "memory.limit_in_bytes"));
    let (cpu, memory) = (read(cpu, "cpu.stat"), read(memory, "memory.stat"));
    // A line is `8:0 Read 1`.
    let totals = |name| {
        let text = read(blkio, name);
        [" Read ", " Write "].map(|key| {
            let values = text.lines().filter_map(|line| line.split_once(key));
            values.map(|(_, value)| number(value)).sum()
        })
    };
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
        operations: totals("blkio.throttle.io_serviced_recursive"),
        transferred_bytes: totals("blkio.throttle.io_service_bytes_recursive"),
    })
}

/// Without a limit, version 2 shows `max`, and version 1 a number near 2⁶³.
fn limit(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|bytes| *bytes < 1 << 62)
}

pub(crate) fn read(dir: &Path, name: &str) -> String {
    fs::read_to_string(dir.join(name)).unwrap_or_default()
}

pub(crate) fn number(text: &str) -> u64 {
    text.trim().parse().unwrap_or(0)
}

/// The number behind `name`, in lines of a name and a number.
pub(crate) fn field(text: &str, name: &str) -> u64 {
    let value = text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        (words.next() == Some(name)).then(|| words.next())?
    });
    value.map_or(0, number)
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
            (
                "io.stat",
                "8:0 rbytes=10 wbytes=20 rios=1 wios=2\n8:1 rbytes=1 wbytes=0 rios=1 wios=0\n",
            ),
            (
                "blkio.throttle.io_serviced_recursive",
                "8:0 Read 1\n8:0 Write 2\n8:1 Read 1\nTotal 4\n",
            ),
            (
                "blkio.throttle.io_service_bytes_recursive",
                "8:0 Read 11\n8:0 Write 20\n",
            ),
        ] {
            fs::write(folder.path().join(name), text).unwrap();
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
            operations: [2, 2],
            transferred_bytes: [11, 20],
        };
        let dir = folder.path();
        assert_eq!(unified(dir).unwrap(), expected);
        assert_eq!(legacy(dir, dir, dir, dir).unwrap(), expected);
    }
}
