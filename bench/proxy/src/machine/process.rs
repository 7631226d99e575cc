//! A process's usage, by `/proc`.

use std::{fs, time::Duration};

use anyhow::{Context, Result};

/// The time of its present threads, in the kernel too. On the loopback, a sender's time includes the packet's delivery.
pub fn cpu_time(pid: u32) -> Result<Duration> {
    let mut sum = Duration::ZERO;
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        // A thread may have ended since the listing.
        if let Ok(text) = fs::read_to_string(thread?.path().join("schedstat")) {
            sum += Duration::from_nanos(text.split(' ').next().unwrap_or_default().parse()?);
        }
    }
    Ok(sum)
}

/// A line of its `status`, such as `VmRSS`.
pub fn memory_kib(pid: u32, field: &str) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let value = (status.lines()).find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    let value = value.with_context(|| format!("process {pid} has no {field}"))?;
    Ok(value.trim().trim_end_matches(" kB").parse()?)
}
