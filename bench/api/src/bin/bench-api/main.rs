//! The speed and the memory of the API server: real members with their logs on disk, and ConfigMaps of 1 KB.

#![forbid(unsafe_code)]

mod comparison;
mod costs;
mod memory;
mod requests;
mod setting;
mod watchers;

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum};
use serde_json::{Map, Value, json};
use testbed::Output;

/// Measures the API server.
#[derive(Parser)]
#[command(name = "bench-api")]
struct Options {
    /// Measure these parts only.
    #[arg(long, value_enum, value_delimiter = ',')]
    part: Vec<Part>,
    /// Measure these kinds of request only, in the parts that have them.
    #[arg(long, value_enum, value_delimiter = ',')]
    request: Vec<requests::Verb>,
    /// How long each kind of request is sent.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(50..=10_000))]
    milliseconds: u64,
    /// How often each rate is measured; the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    rounds: u8,
    /// How many clients watch the same kind.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    watchers: u32,
    /// How many objects are stored when the memory is measured.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    objects: u32,
    #[command(flatten)]
    comparison: comparison::Options,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Requests per second with a token and RBAC, beside kube-apiserver with etcd.
    Comparison,
    /// Requests per second of an administrator.
    Requests,
    /// The member's CPU time for a request, with and without each optional step.
    Costs,
    /// The time from a change to its event at many watchers.
    Watchers,
    /// Memory and CPU at rest, and memory with many objects.
    Memory,
}

fn main() -> Result<()> {
    let options = Options::parse();
    ensure!(
        !testbed::skip_without_root(),
        "a network namespace needs root"
    );
    let is_wanted = |part| options.part.is_empty() || options.part.contains(&part);
    let pace = requests::Pace {
        time: Duration::from_millis(options.milliseconds),
        rounds: options.rounds,
    };
    let (mut results, mut tables) = (Map::new(), Vec::new());
    if is_wanted(Part::Comparison) {
        let comparison = comparison::measure(&options.comparison, &options.request, pace)?;
        tables.push(comparison.table());
        results.insert("comparison".to_owned(), json!(comparison));
    }
    if is_wanted(Part::Requests) {
        let rates = requests::measure(&options.request, pace)?;
        tables.push(requests::table(&rates));
        results.insert("requests".to_owned(), json!(rates));
    }
    if is_wanted(Part::Costs) {
        let costs = costs::measure(&options.request, pace)?;
        tables.push(costs::table(&costs));
        results.insert("costs".to_owned(), json!(costs));
    }
    if is_wanted(Part::Watchers) {
        let delays = watchers::measure(options.watchers)?;
        tables.push(delays.table());
        results.insert("watchers".to_owned(), json!(delays));
    }
    if is_wanted(Part::Memory) {
        let footprint = memory::measure(options.objects)?;
        tables.push(footprint.table());
        results.insert("memory".to_owned(), json!(footprint));
    }

    let results = Value::Object(results);
    options.output.save("api", &results)?;
    options.output.print(&results, &tables)
}
