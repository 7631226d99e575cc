//! How long writes wait when the leader dies or restarts, while the CPUs are full, and while a member writes a
//! backup or a snapshot.

#![forbid(unsafe_code)]

mod busy;
mod faults;
mod members;
mod stalls;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use bench_api::Programs;
use clap::{Parser, ValueEnum};
use serde_json::{Map, Value, json};
use testbed::{Output, Workspace};

/// Measures the interruptions of writes.
#[derive(Parser)]
#[command(name = "bench-failover")]
struct Options {
    /// Measure these parts only.
    #[arg(long, value_enum, value_delimiter = ',')]
    part: Vec<Part>,
    /// How often each fault happens.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    #[command(flatten)]
    spinning: busy::Spinning,
    /// The size of the store that is backed up. The disk needs six times as much.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=2_000))]
    store_mb: u32,
    /// The folder with kube-apiserver and etcd, instead of target/tools/bin. Without them, only Fairlead is measured.
    #[arg(long, value_name = "FOLDER")]
    kubernetes: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The leader of three members is killed, falls silent, and restarts; the same for etcd's.
    Faults,
    /// Other threads fill the CPUs, and the elections of three members are counted; the same for etcd's.
    Busy,
    /// One member writes and removes backups and snapshots of a large store.
    Stalls,
}

fn main() -> Result<()> {
    let options = Options::parse();
    ensure!(
        !testbed::skip_without_root(),
        "a network namespace needs root"
    );
    let is_wanted = |part| options.part.is_empty() || options.part.contains(&part);
    let (mut results, mut tables) = (Map::new(), Vec::new());
    let mut programs = None;
    if is_wanted(Part::Faults) || is_wanted(Part::Busy) {
        let folder = match options.kubernetes {
            Some(folder) => folder,
            None => Workspace::locate()?.tools(),
        };
        programs = Programs::find(&folder);
        if programs.is_none() {
            let folder = folder.display();
            eprintln!("{folder} lacks kube-apiserver or etcd, so only Fairlead is measured");
        }
    }
    if is_wanted(Part::Faults) {
        let faults = faults::measure(programs.as_ref(), options.rounds)?;
        tables.push(faults.table());
        results.insert("faults".to_owned(), json!(faults));
    }
    if is_wanted(Part::Busy) {
        let busy = busy::measure(programs.as_ref(), options.spinning)?;
        tables.push(busy.table());
        results.insert("busy".to_owned(), json!(busy));
    }
    if is_wanted(Part::Stalls) {
        let stalls = stalls::measure(options.store_mb)?;
        tables.push(stalls.table());
        results.insert("stalls".to_owned(), json!(stalls));
    }
    let results = Value::Object(results);
    options.output.save("failover", &results)?;
    options.output.print(&results, &tables)
}
