//! The memory and CPU time of an idle node and of a whole idle machine, beside Kubernetes. bench/results.md has the
//! method.

#![forbid(unsafe_code)]

mod kubernetes;
mod process;
mod receiver;
mod report;
mod system;
mod window;

use std::fs::{self, File};
use std::path::{self, Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bench_figures::{Output, chosen};
use clap::{Parser, ValueEnum};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use serde_json::{Map, Value, json};
use testbed::{Containerd, Workspace};

use crate::report::Comparison;
use crate::system::System;

/// Measures idle systems. It needs root.
#[derive(Parser)]
#[command(name = "bench-idle")]
struct Options {
    /// Measure these parts only.
    #[arg(long, value_enum, value_delimiter = ',')]
    part: Vec<Part>,
    /// The folder with Fairlead's programs [default: that of this program].
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    /// The length of the measurement. The default holds the agent's rarest job, the comparison of all maps.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// The wait before it. By default, Go's collector has run once since the pods' start.
    #[arg(long, default_value_t = 150)]
    rest_seconds: u64,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// A node with 100 pods, beside kubelet with containerd.
    Node,
    /// A control plane and a node with 20 pods, an Ingress and a log pipeline, beside Kubernetes with Traefik.
    Machine,
}

impl Part {
    const fn pods(self) -> usize {
        match self {
            Self::Node => 100,
            Self::Machine => 20,
        }
    }
}

fn main() -> Result<()> {
    let options = Options::parse();
    ensure!(!testbed::skip_without_root(), "a cluster needs root");
    let mut workspace = Workspace::locate()?;
    if let Some(folder) = &options.programs {
        workspace = workspace.with_binaries(path::absolute(folder)?);
    }
    let (mut results, mut tables) = (Map::new(), Vec::new());
    for part in chosen(&options.part) {
        let comparison = compare(part, &workspace, &options)?;
        tables.extend(comparison.tables());
        let name = format!("{part:?}").to_lowercase();
        results.insert(name, json!(comparison));
        // A later part may fail.
        options.output.save("idle", &json!(results))?;
    }
    options.output.print(&Value::Object(results), &tables)
}

/// Runs both systems side by side, so that one window measures both.
fn compare(part: Part, workspace: &Workspace, options: &Options) -> Result<Comparison> {
    let containerd = Containerd::newer_root(workspace).join("usr/bin");
    for folder in [workspace.binaries(), &workspace.tools(), &containerd] {
        drop_from_page_cache(folder)?;
    }
    let systems = [
        System::fairlead(workspace, part)?,
        System::kubernetes(workspace, part)?,
    ];
    for system in &systems {
        system.deploy()?;
    }
    eprintln!("rest: {} s", options.rest_seconds);
    sleep(Duration::from_secs(options.rest_seconds));
    eprintln!("measure: {} s", options.seconds);
    let [ours, theirs] = window::measure(&systems, options.seconds)?;
    for system in systems {
        system.check().context("after the measurement")?;
        system.down()?;
    }
    Ok(Comparison::new(part, options.seconds, ours, theirs))
}

/// Makes the programs start as after a boot. The kernel maps cached pages around each one that a program touches,
/// so a file that was just written or read would seem to need more memory.
fn drop_from_page_cache(folder: &Path) -> Result<()> {
    for entry in fs::read_dir(folder).with_context(|| format!("list {}", folder.display()))? {
        let path = entry?.path();
        if path.is_file() {
            let file = File::open(&path).with_context(|| format!("open {}", path.display()))?;
            file.sync_all()?;
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
        }
    }
    Ok(())
}
