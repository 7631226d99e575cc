//! The parts of `/proc` and `/sys` that an unprivileged container cannot read or write. The lists are kubelet's.

use std::fs;
use std::sync::LazyLock;

const CPUS_DIR: &str = "/sys/devices/system/cpu";

/// Interrupt counts, energy counters and thermal events tell what other containers compute.
pub(crate) static MASKED_PATHS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let fixed = [
        "/proc/acpi",
        "/proc/asound",
        "/proc/interrupts",
        "/proc/kcore",
        "/proc/keys",
        "/proc/latency_stats",
        "/proc/timer_list",
        "/proc/timer_stats",
        "/proc/sched_debug",
        "/proc/scsi",
        "/sys/firmware",
        "/sys/devices/virtual/powercap",
    ];
    let cpus = fs::read_dir(CPUS_DIR).into_iter().flatten().flatten();
    let throttles = cpus
        .map(|cpu| cpu.path().join("thermal_throttle"))
        .filter(|path| path.exists())
        .map(|path| path.to_string_lossy().into_owned());
    let fixed = fixed.into_iter().map(str::to_owned);
    fixed.chain(throttles).collect()
});

pub(crate) const READ_ONLY_PATHS: [&str; 5] = [
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
];
