//! The memory of a process and of the machine.

use std::fs;

use anyhow::{Context, Result};

pub(crate) fn resident_bytes(process_id: u32) -> Result<u64> {
    bytes(&format!("/proc/{process_id}/status"), "VmRSS:")
}

pub(crate) fn peak_resident_bytes(process_id: u32) -> Result<u64> {
    bytes(&format!("/proc/{process_id}/status"), "VmHWM:")
}

/// The memory that the machine can still give without swapping.
pub(crate) fn available_bytes() -> Result<u64> {
    bytes("/proc/meminfo", "MemAvailable:")
}

/// A line of proc_pid_status(5) or proc_meminfo(5).
fn bytes(path: &str, title: &str) -> Result<u64> {
    let text = fs::read_to_string(path).with_context(|| format!("read {path}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(title));
    let kib = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    Ok(kib.with_context(|| format!("{path} has no {title}"))? * 1024)
}
