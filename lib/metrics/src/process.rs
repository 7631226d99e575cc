//! The `process_` metrics that Prometheus' client libraries have in common, read from proc(5).

use std::fs;

use crate::{
    Page,
    Type::{Counter, Gauge},
};

/// `USER_HZ`, which is 100 on x86-64 and arm64.
const TICKS_PER_SECOND: f64 = 100.0;

/// Writes this process's metrics. Those that /proc does not tell are left out.
pub fn write_process(page: &mut Page) {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let (stat, status) = (read("/proc/self/stat"), read("/proc/self/status"));
    let seconds = |number| stat_field(&stat, number).map(|ticks| ticks / TICKS_PER_SECOND);
    let bytes = |key| after(&status, key).map(|kilobytes| kilobytes * 1024.0);
    let sum = |a: Option<f64>, b: Option<f64>| Some(a? + b?);
    let cpu = sum(seconds(14), seconds(15));
    let start = sum(after(&read("/proc/stat"), "btime"), seconds(22));
    let open = open_descriptors().map(|count| count as f64);
    let most = after(&read("/proc/self/limits"), "Max open files");
    #[rustfmt::skip]
    let metrics = [
        ("process_cpu_seconds_total", Counter, "User and system CPU time.", cpu),
        ("process_resident_memory_bytes", Gauge, "Resident memory.", bytes("VmRSS:")),
        ("process_virtual_memory_bytes", Gauge, "Virtual memory.", bytes("VmSize:")),
        ("process_start_time_seconds", Gauge, "When the process started, in Unix time.", start),
        ("process_open_fds", Gauge, "Open file descriptors.", open),
        ("process_max_fds", Gauge, "The limit on open file descriptors.", most),
    ];
    for (name, kind, help, value) in metrics {
        if let Some(value) = value {
            page.family(name, kind, help).sample(&[], value);
        }
    }
}

/// Since Linux 6.2 the directory's size is the count. A listing takes time for each descriptor.
fn open_descriptors() -> Option<u64> {
    let dir = "/proc/self/fd";
    match fs::metadata(dir).ok()?.len() {
        0 => Some(fs::read_dir(dir).ok()?.count() as u64),
        count => Some(count),
    }
}

/// A field of /proc/PID/stat, numbered from 1. The second is a name that may contain anything.
fn stat_field(stat: &str, number: usize) -> Option<f64> {
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_whitespace().nth(number - 3)?.parse().ok()
}

/// The first number on the line that begins with `key`.
fn after(text: &str, key: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(key))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_with_brackets_does_not_shift_the_fields() {
        assert_eq!(stat_field("7 (a) b) S 1 7", 4), Some(1.0));
    }
}
