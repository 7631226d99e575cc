//! Watches all processes of both systems for a time.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use testbed::ProcessId;

use crate::process;
use crate::report::Costs;
use crate::system::System;

/// Memory is the mean of samples this far apart, because a Go program's heap rises and falls.
const SAMPLE_PERIOD_S: u32 = 30;
/// The row of the kernel's memory.
const EBPF: &str = "eBPF maps and programs";

/// The name and the CPU time so far of each process, by its id.
type Times = BTreeMap<i32, (String, Duration)>;

pub(crate) fn measure(systems: &[System; 2], seconds: u32) -> Result<[Costs; 2]> {
    let samples = seconds.div_ceil(SAMPLE_PERIOD_S);
    let mut both = [Costs::new(), Costs::new()];
    let (began, before) = (Instant::now(), [times(&systems[0])?, times(&systems[1])?]);
    for _ in 0..samples {
        sleep(Duration::from_secs(seconds.into()) / samples);
        for (system, costs) in systems.iter().zip(&mut both) {
            add_memory(system, 1.0 / f64::from(samples), costs)?;
        }
    }
    let elapsed = began.elapsed();
    for ((system, costs), before) in systems.iter().zip(&mut both).zip(&before) {
        add_cpu(before, &times(system)?, elapsed, costs);
    }
    Ok(both)
}

fn times(system: &System) -> Result<Times> {
    let times = read_all(system, process::cpu_time)?.into_iter();
    Ok(times.map(|(pid, name, time)| (pid, (name, time))).collect())
}

/// A process that has ended is missing from `after`. Its parent has got its time.
fn add_cpu(before: &Times, after: &Times, elapsed: Duration, costs: &mut Costs) {
    for (pid, (name, time)) in after {
        let earlier = before.get(pid).map_or(Duration::ZERO, |(_, time)| *time);
        let cost = costs.entry(name.clone()).or_default();
        cost.processes += 1;
        cost.cpu_percent += 100.0 * time.saturating_sub(earlier).div_duration_f64(elapsed);
    }
}

fn add_memory(system: &System, weight: f64, costs: &mut Costs) -> Result<()> {
    let megabytes = |bytes: u64| weight * bytes as f64 / 1e6;
    let mut ebpf_bytes = BTreeMap::new();
    for (_, name, memory) in read_all(system, process::memory)? {
        let cost = costs.entry(name).or_default();
        cost.anonymous_mb += megabytes(memory.anonymous_bytes);
        cost.file_mb += megabytes(memory.file_bytes);
        ebpf_bytes.extend(memory.ebpf_bytes);
    }
    if !ebpf_bytes.is_empty() {
        let cost = costs.entry(EBPF.to_owned()).or_default();
        cost.kernel_mb += megabytes(ebpf_bytes.values().sum());
    }
    Ok(())
}

/// The id, the name and a figure of each process that counts.
fn read_all<T>(system: &System, read: fn(i32) -> Result<T>) -> Result<Vec<(i32, String, T)>> {
    let mut all = Vec::new();
    for pid in system.processes() {
        match process::name(pid).and_then(|name| Ok((name, read(pid)?))) {
            Ok((name, figure)) if system.counts(&name) => all.push((pid, name, figure)),
            Ok(_) => {}
            Err(error) => {
                // A process loses its memory a moment before it ends.
                sleep(Duration::from_secs(1));
                ensure!(ProcessId::of(pid).is_none(), "process {pid}: {error:#}");
            }
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_that_of_the_window_by_program() {
        let times = |all: &[(i32, &str, u64)]| -> Times {
            let all = all.iter();
            all.map(|(pid, name, s)| (*pid, ((*name).to_owned(), Duration::from_secs(*s))))
                .collect()
        };
        let before = times(&[(1, "shim", 50), (2, "shim", 70), (3, "ended", 9)]);
        let after = times(&[(1, "shim", 51), (2, "shim", 72), (4, "new", 2)]);
        let mut costs = Costs::new();
        add_cpu(&before, &after, Duration::from_secs(8), &mut costs);
        let found = costs.iter();
        let found = found.map(|(name, cost)| (name.as_str(), cost.processes, cost.cpu_percent));
        assert_eq!(Vec::from_iter(found), [("new", 1, 25.0), ("shim", 2, 37.5)]);
    }
}
