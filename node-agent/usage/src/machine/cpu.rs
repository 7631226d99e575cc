//! Each CPU's time by mode.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use fairlead_metrics::{Page, Type};

use crate::kernel_file::number;
use crate::sample::TICK_NS;

/// The columns of proc_stat(5).
const MODES: [&str; 8] = [
    "user", "nice", "system", "idle", "iowait", "irq", "softirq", "steal",
];
/// A count that falls by more than these 3 s was reset, because its CPU was plugged in again.
const STEP_BACK_TICKS_MAX: u64 = 300;

/// The ticks that were last shown, by CPU. The kernel's `iowait` and `idle` can step back, and Prometheus would take
/// that for a reset and count the whole value again.
#[derive(Debug, Default)]
pub(crate) struct CpuTimes(Mutex<HashMap<String, [u64; MODES.len()]>>);

impl CpuTimes {
    pub(super) fn write(&self, page: &mut Page, stat: &str) {
        let mut shown = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let help = "The time that a CPU spent in a mode.";
        let mut family = page.family("node_cpu_seconds_total", Type::Counter, help);
        let lines = stat.lines();
        let cpus = lines.filter_map(|line| line.strip_prefix("cpu")?.split_once(' '));
        // The line without a number is the sum.
        for (cpu, columns) in cpus.filter(|(cpu, _)| !cpu.is_empty()) {
            let shown = shown.entry(cpu.to_owned()).or_default();
            let columns = columns.split_ascii_whitespace().map(number);
            for ((mode, shown), ticks) in MODES.into_iter().zip(shown).zip(columns) {
                if ticks > *shown || *shown - ticks > STEP_BACK_TICKS_MAX {
                    *shown = ticks;
                }
                let seconds = (*shown * TICK_NS) as f64 / 1e9;
                family.sample(&[("cpu", cpu), ("mode", mode)], seconds);
            }
        }
    }
}
