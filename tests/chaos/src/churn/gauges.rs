//! Measures the programs' memory, disk and open files, and checks that they stay flat.
//!
//! Memory and disk rise and fall with each snapshot. So the peak of the run's last third is compared with the peak of
//! its middle third.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use testbed::cluster::{Cluster, Host};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Gauge {
    /// Resident anonymous memory, in KiB.
    Memory,
    /// A member's raft log on disk, in KiB.
    Log,
    /// All its other files, or those of an agent and its pods, in KiB.
    Disk,
    OpenFiles,
}

impl Gauge {
    /// The highest peak that counts as flat after the peak `earlier`.
    fn limit(self, earlier: u64) -> u64 {
        match self {
            Self::Memory => earlier + earlier / 20 + (4 << 10),
            // The log shrinks by whole files, so its peaks differ. It has 64 MiB on each side of the last snapshot, a
            // file's worth of older entries, and what arrives while a snapshot is written.
            Self::Log => (3 * 64 + 8) << 10,
            Self::Disk => earlier + (1 << 10),
            Self::OpenFiles => earlier + 16,
        }
    }
}

/// Every measurement so far.
#[derive(Default)]
pub(super) struct Gauges(BTreeMap<(Gauge, Host), Vec<u64>>);

impl Gauges {
    pub(super) fn measure(&mut self, cluster: &Cluster) -> Result<()> {
        let (spec, layout) = (cluster.spec(), cluster.layout());
        for host in spec.control_hosts().chain(spec.node_hosts()) {
            let mut note = |gauge, value| self.0.entry((gauge, host)).or_default().push(value);
            let pid = cluster.process(host).context("a host has a program")?.pid;
            let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
            let memory = status.split("RssAnon:").nth(1).context("no RssAnon")?;
            note(Gauge::Memory, first_number(memory)?);
            let files = fs::read_dir(format!("/proc/{pid}/fd"))?.count();
            note(Gauge::OpenFiles, files as u64);
            let data = layout.data(host);
            if let Host::Control(_) = host {
                note(Gauge::Log, disk_kib(&[data.join("store/log")])?);
                note(Gauge::Disk, disk_kib(&[data])?);
            } else {
                let folders = [data, layout.run(host), layout.pod_logs(host)];
                note(Gauge::Disk, disk_kib(&folders)?);
            }
        }
        Ok(())
    }

    /// Each program's memory at the last measurement, in MiB.
    pub(super) fn memory(&self) -> String {
        let memory = (self.0.iter()).filter(|((gauge, _), _)| *gauge == Gauge::Memory);
        let last =
            memory.filter_map(|((_, host), kib)| Some(format!("{host} {}", kib.last()? >> 10)));
        Vec::from_iter(last).join(", ")
    }

    /// Returns a table of the peaks, and the gauges that are not flat.
    pub(super) fn judge(&self) -> (String, Vec<String>) {
        let mut table =
            "peaks of the run's thirds, in KiB or files, and the last one's limit:\n".to_owned();
        let mut grown = Vec::new();
        for ((gauge, host), values) in &self.0 {
            let [first, middle, last] = [0, 1, 2].map(|third| {
                let part = &values[values.len() * third / 3..values.len() * (third + 1) / 3];
                part.iter().copied().max().unwrap_or(0)
            });
            let (name, limit) = (format!("{gauge:?} of {host}"), gauge.limit(middle));
            writeln!(table, "{name:24}{first:9}{middle:9}{last:9}{limit:9}")
                .expect("a string grows");
            if last > limit {
                grown.push(name);
            }
        }
        (table, grown)
    }
}

/// The space that folders take, without the raft log and other file systems inside them.
fn disk_kib(folders: &[PathBuf]) -> Result<u64> {
    let mut du = Command::new("du");
    du.args(["--summarize", "--total", "--one-file-system", "-k"]);
    if !folders[0].ends_with("store/log") {
        du.arg("--exclude=store/log");
    }
    // It fails if a file vanishes meanwhile, but still prints the total.
    let output = String::from_utf8(du.args(folders).output().context("run du")?.stdout)?;
    first_number(output.lines().last().unwrap_or_default())
}

fn first_number(text: &str) -> Result<u64> {
    let word = text.split_whitespace().next().unwrap_or_default();
    word.parse()
        .with_context(|| format!("{word:?} is no number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leak_is_told_from_a_warm_up_and_from_snapshots() {
        for (leak_kib, is_flat) in [(0, true), (200, false)] {
            let kib = |n: u64| n.min(60) * 2000 + n % 35 * 1800 + n * leak_kib;
            let series = (
                (Gauge::Memory, Host::Control(1)),
                (0..360).map(kib).collect(),
            );
            let (table, grown) = Gauges([series].into()).judge();
            assert_eq!(grown.is_empty(), is_flat, "{table}");
        }
    }
}
