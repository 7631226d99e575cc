//! `/metrics/node`: the machine, under the names, labels and units of Prometheus' node-exporter.

mod clock;
mod cpu;
mod disks;
mod hardware;
mod mounts;
mod network;
#[cfg(test)]
mod tests;

use std::path::Path;

use fairlead_metrics::Page;
use fairlead_metrics::Type::{Counter, Gauge, Untyped};

pub(crate) use self::cpu::CpuTimes;
pub use self::mounts::{Mount, MountTable};
use crate::Sample;
use crate::kernel_file::{find_field, read};

/// The lines of proc_meminfo(5) that are shown.
const MEMORY: [(&str, &str); 8] = [
    ("node_memory_MemTotal_bytes", "MemTotal:"),
    ("node_memory_MemFree_bytes", "MemFree:"),
    ("node_memory_MemAvailable_bytes", "MemAvailable:"),
    ("node_memory_Buffers_bytes", "Buffers:"),
    ("node_memory_Cached_bytes", "Cached:"),
    ("node_memory_Slab_bytes", "Slab:"),
    ("node_memory_SwapTotal_bytes", "SwapTotal:"),
    ("node_memory_SwapFree_bytes", "SwapFree:"),
];

/// A gauge's name and help, its file below `/proc`, and its index among that file's words.
#[rustfmt::skip]
const WORDS: [(&str, &str, &str, usize); 7] = [
    ("node_load1", "The load average of 1 minute.", "loadavg", 0),
    ("node_load5", "The load average of 5 minutes.", "loadavg", 1),
    ("node_load15", "The load average of 15 minutes.", "loadavg", 2),
    ("node_filefd_allocated", "Open files.", "sys/fs/file-nr", 0),
    ("node_filefd_maximum", "The limit on open files.", "sys/fs/file-nr", 2),
    ("node_nf_conntrack_entries", "Netfilter's tracked connections.", "sys/net/netfilter/nf_conntrack_count", 0),
    ("node_nf_conntrack_entries_limit", "The limit on those.", "sys/net/netfilter/nf_conntrack_max", 0),
];

/// Reads `proc` and `sys` below `root`, and takes the file systems from `sample`.
pub(crate) fn page(root: &Path, sample: &Sample, cpu_times: &CpuTimes) -> String {
    let (proc, sys) = (root.join("proc"), root.join("sys"));
    let mut page = Page::default();
    let stat = read(&proc, "stat");
    cpu_times.write(&mut page, &stat);
    if let Some(second) = find_field(&stat, "btime") {
        page.family("node_boot_time_seconds", Gauge, "The boot, in Unix time.")
            .sample(&[], second);
    }
    for (name, key) in [
        ("node_context_switches_total", "ctxt"),
        ("node_intr_total", "intr"),
    ] {
        if let Some(count) = find_field(&stat, key) {
            page.family(name, Counter, "A field of /proc/stat.")
                .sample(&[], count);
        }
    }
    for (name, help, file, index) in WORDS {
        let text = read(&proc, file);
        let word = text.split_ascii_whitespace().nth(index);
        if let Some(value) = word.and_then(|word| word.parse::<f64>().ok()) {
            page.family(name, Gauge, help).sample(&[], value);
        }
    }
    write_memory(&mut page, &proc);
    disks::write(&mut page, &proc);
    mounts::write(&mut page, &sample.mounts);
    network::write(&mut page, &proc, &sys);
    hardware::write(&mut page, &sys);
    clock::write(&mut page);
    write_versions(&mut page);
    page.finish()
}

fn write_memory(page: &mut Page, proc: &Path) {
    let (memory, events) = (read(proc, "meminfo"), read(proc, "vmstat"));
    for (name, key) in MEMORY {
        if let Some(kibibytes) = find_field(&memory, key) {
            page.family(name, Gauge, "A field of /proc/meminfo.")
                .sample(&[], kibibytes * 1024);
        }
    }
    for (name, key) in [
        ("node_vmstat_pgmajfault", "pgmajfault"),
        ("node_vmstat_oom_kill", "oom_kill"),
    ] {
        if let Some(count) = find_field(&events, key) {
            page.family(name, Untyped, "A field of /proc/vmstat.")
                .sample(&[], count);
        }
    }
}

fn write_versions(page: &mut Page) {
    if let Ok(system) = nix::sys::utsname::uname() {
        let labels = [
            ("domainname", system.domainname()),
            ("machine", system.machine()),
            ("nodename", system.nodename()),
            ("release", system.release()),
            ("sysname", system.sysname()),
            ("version", system.version()),
        ];
        let labels = labels.map(|(name, value)| (name, value.to_str().unwrap_or_default()));
        page.family("node_uname_info", Gauge, "The fields of uname(2).")
            .sample(&labels, 1);
    }
    page.family("node_exporter_build_info", Gauge, "The agent's version.")
        .sample(&[("version", env!("CARGO_PKG_VERSION"))], 1);
}
