//! What it costs pods to speak to pods and to services, beside the same hosts and links with the kernel alone:
//! veth pairs, routes, its own VXLAN, and nftables rules as kube-proxy writes them. Both are measured in turn,
//! several times, and their medians compared. What [policies](policies) cost, and how soon nodes hear of
//! [changes](scale) and of [routes](ingress), are parts of their own.

#![forbid(unsafe_code)]

mod bandwidth;
mod fairlead;
mod ingress;
mod kernel;
mod measure;
mod policies;
mod report;
mod scale;
mod site;
mod sleep;
mod tiers;

use std::path::{PathBuf, absolute};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum};
use serde_json::{Value, json};
use testbed::{Output, Workspace};

use crate::measure::Figure;
use crate::report::{Report, Side};
use crate::site::{Path, Site};

/// Measures pods' networks.
#[derive(Parser)]
#[command(name = "bench-network")]
struct Options {
    /// Measure these parts only.
    #[arg(long, value_enum, value_delimiter = ',')]
    part: Vec<Part>,
    /// How long each stream, each flood and each series of round trips lasts.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(50..=10_000))]
    milliseconds: u64,
    /// How often everything is measured.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=9))]
    rounds: u32,
    /// How many services there are, one after the other.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 10_000])]
    services: Vec<u32>,
    /// Nodes of the large cluster. Each takes some 200 MiB.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u8).range(1..=200))]
    nodes: u8,
    /// Its pods, ten behind each service.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(10..=20_000))]
    pods: u32,
    /// Its routes.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(10..=16_000))]
    routes: u32,
    /// How many of its pods are changed, one after the other.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(8..=10_000))]
    changes: u32,
    /// How often a sleeping Service is woken.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(2..=10_000))]
    wake_ups: u16,
    /// The folder with Fairlead's programs, in the parts that start a cluster [default: this program's].
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

/// What can be measured alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Pods to pods.
    Pods,
    /// Pods to services.
    Services,
    /// Pods to pods with a thousand rules of policies, and without.
    Policies,
    /// The same with a thousand cluster rules and a thousand names, in a whole cluster.
    Tiers,
    /// How closely pods keep their limits on bandwidth.
    Bandwidth,
    /// How soon a pod's change is in the maps of all nodes of a large cluster.
    Changes,
    /// How soon a changed route of an Ingress is live on all nodes, among 10 and among 10,000 routes.
    Ingress,
    /// How long the first client of a sleeping Service waits.
    Sleep,
}

fn main() -> Result<()> {
    let options = Options::parse();
    ensure!(
        !testbed::skip_without_root(),
        "network namespaces and eBPF programs need root"
    );
    let (time, rounds) = (Duration::from_millis(options.milliseconds), options.rounds);
    let is_wanted = |part| options.part.is_empty() || options.part.contains(&part);
    let mut workspace = Workspace::locate()?;
    if let Some(folder) = &options.programs {
        workspace = workspace.with_binaries(absolute(folder)?);
    }
    let mut report = Report::default();
    if is_wanted(Part::Pods) {
        for path in Path::ALL {
            measure_pods(path, time, rounds, &mut report)?;
        }
    }
    if is_wanted(Part::Services) {
        for services in &options.services {
            measure_services(*services, time, rounds, &mut report)?;
        }
    }
    let mut results = vec![("pods", json!(report.rows()))];
    let mut tables = vec![report.table()];
    if is_wanted(Part::Policies) {
        let rows = policies::measure(time, rounds)?;
        results.push(("policies", json!(rows)));
        tables.push(policies::table(&rows));
    }
    if is_wanted(Part::Tiers) {
        let rows = tiers::measure(&workspace, time, rounds)?;
        results.push(("tiers", json!(rows)));
        tables.push(tiers::table(&rows));
    }
    if is_wanted(Part::Bandwidth) {
        let rows = bandwidth::measure()?;
        results.push(("bandwidth", json!(rows)));
        tables.push(bandwidth::table(&rows));
    }
    if is_wanted(Part::Changes) {
        let outcome = scale::measure(scale::Size {
            nodes: options.nodes,
            pods: options.pods,
            routes: options.routes,
            changes: options.changes,
        })?;
        results.push(("changes", json!(outcome)));
        tables.push(scale::table(&outcome));
    }
    if is_wanted(Part::Ingress) {
        let rows = ingress::measure(&workspace)?;
        results.push(("ingress", json!(rows)));
        tables.push(ingress::table(&rows));
    }
    if is_wanted(Part::Sleep) {
        let rows = sleep::measure(&workspace, options.wake_ups.into())?;
        results.push(("sleep", json!(rows)));
        tables.push(sleep::table(&rows));
    }
    // What was not measured leaves the figures of another run as they are.
    results.retain(|(_, figures)| figures.as_array().is_none_or(|rows| !rows.is_empty()));
    for (name, figures) in &results {
        options.output.save(name, figures)?;
    }
    options.output.print(&Value::from_iter(results), &tables)
}

/// From one pod to another, by its own address.
fn measure_pods(path: Path, time: Duration, rounds: u32, report: &mut Report) -> Result<()> {
    let sites: [(Side, Box<dyn Site>); 2] = [
        (Side::Fairlead, Box::new(fairlead::Fairlead::up(path, 1)?)),
        (Side::Kernel, Box::new(kernel::Kernel::up(path, 1)?)),
    ];
    eprintln!("measure: pod to pod, {}", path.name());
    let _cpu = measure::OneCpu::take()?;
    for _ in 0..rounds {
        for (side, site) in &sites {
            let pair = site.pair();
            let mut add = |what: Figure, value| report.add(path.name(), what, *side, value);
            add(Figure::Throughput, measure::throughput(&pair, time)?);
            let round_trips = measure::round_trips(&pair, pair.server_at, time)?;
            add(Figure::RoundTrips, round_trips.per_second);
            add(Figure::RoundTripMedian, round_trips.median_us);
            add(Figure::Datagrams, measure::datagrams(&pair, time)?);
        }
    }
    Ok(())
}

/// By a ClusterIP, where there are so many services.
fn measure_services(services: u32, time: Duration, rounds: u32, report: &mut Report) -> Result<()> {
    let sites: [(Side, Box<dyn Site>); 2] = [
        (
            Side::Fairlead,
            Box::new(fairlead::Fairlead::up(Path::SameNode, services)?),
        ),
        (
            Side::Kernel,
            Box::new(kernel::Kernel::up(Path::SameNode, services)?),
        ),
    ];
    let name = match services {
        1 => "ClusterIP, 1 service".to_owned(),
        count => format!(
            "ClusterIP, {} services",
            testbed::table::grouped(count.into())
        ),
    };
    eprintln!("measure: {name}");
    let _cpu = measure::OneCpu::take()?;
    for _ in 0..rounds {
        for (side, site) in &sites {
            let pair = site.pair();
            let mut add = |what: Figure, value| report.add(&name, what, *side, value);
            let direct = measure::round_trips(&pair, pair.server_at, time)?;
            let service = measure::round_trips(&pair, pair.service_at, time)?;
            add(Figure::AfterConnect, service.per_second / direct.per_second);
            let direct = measure::connects(&pair, pair.server_at)?;
            let service = measure::connects(&pair, pair.service_at)?;
            add(Figure::Connect, service - direct);
            add(
                Figure::NewConnection,
                measure::new_connections(&pair, pair.service_at)?,
            );
        }
    }
    Ok(())
}
