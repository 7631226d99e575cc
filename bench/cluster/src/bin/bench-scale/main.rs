//! Real members and many simulated nodes: the time, CPU and memory that a cluster takes to fill and to run, the time from
//! a pod's change to the last acknowledgement, and the leader's death. Several sizes show whether a cost grows faster
//! than the cluster.

#![forbid(unsafe_code)]

mod leader;
mod memory;
mod outcome;
mod phases;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench_api::Control;
use bench_cluster::cluster::{self, Joined, PODS_PER_NODE, PROGRESS_PERIOD, Size};
use clap::Parser;
use serde_json::json;
use testbed::Output;
use tokio::time::sleep;

use self::leader::Leader;
use self::outcome::Outcome;
use self::phases::Cost;

/// How often the limits are checked.
const LOOK_PERIOD: Duration = Duration::from_millis(200);

/// Measures a control plane with many nodes.
#[derive(Parser)]
#[command(name = "bench-scale")]
struct Options {
    /// The sizes of the clusters. Each has one member.
    #[arg(long, value_delimiter = ',', default_value = "100,1000,5000", value_parser = clap::value_parser!(u32).range(10..=5_000))]
    nodes: Vec<u32>,
    /// The pods of each node.
    #[arg(long, default_value_t = PODS_PER_NODE, value_parser = clap::value_parser!(u32).range(1..=100))]
    pods_per_node: u32,
    /// The size of a further cluster, which has three members and loses its leader.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(10..=5_000))]
    failover_nodes: u32,
    /// Leaves out the cluster of three members.
    #[arg(long)]
    one_member: bool,
    /// Stops a cluster, and keeps its figures so far, once the machine has less memory available.
    #[arg(long, default_value_t = 2_000)]
    spare_memory_mb: u64,
    /// Does the same after so many minutes.
    #[arg(long, default_value_t = 20)]
    minutes: u64,
    #[command(flatten)]
    output: Output,
}

fn main() -> Result<()> {
    let options = Options::parse();
    ensure!(
        !testbed::skip_without_root(),
        "a network namespace needs root"
    );
    let mut clusters = Vec::from_iter(options.nodes.iter().map(|nodes| (*nodes, 1)));
    if !options.one_member {
        clusters.push((options.failover_nodes, 3));
    }
    cluster::allow_connections(clusters.iter().map(|(nodes, _)| *nodes).max().unwrap_or(0))?;
    let (mut outcomes, mut has_failed) = (Vec::new(), false);
    for (nodes, members) in clusters {
        let size = Size {
            nodes,
            pods_per_node: options.pods_per_node,
        };
        let mut outcome = Outcome::new(size, members);
        if let Err(error) = run(&options, size, members, &mut outcome) {
            eprintln!("error: {error:#}");
            (outcome.stop, has_failed) = (Some("by an error".to_owned()), true);
        }
        outcomes.push(outcome);
        // A later cluster may take the machine down.
        options.output.save("scale", &json!(outcomes))?;
    }
    options
        .output
        .print(&json!(outcomes), &[outcome::table(&outcomes)])?;
    ensure!(!has_failed, "a cluster has failed; its error is above");
    Ok(())
}

fn run(options: &Options, size: Size, members: u32, outcome: &mut Outcome) -> Result<()> {
    let mut control = Control::start_with(&cluster::RANGES, &[])?;
    for _ in 1..members {
        control.grow()?;
    }
    control.run(async || {
        let joined = Joined::new();
        let stop = tokio::select! {
            measured = measure(&control, size, &joined, outcome) => return measured,
            stop = watch(options, &control, &joined) => stop?,
        };
        eprintln!("note: stopped {stop}");
        let pods = joined
            .get()
            .into_iter()
            .flatten()
            .map(|node| node.record().pods);
        outcome.stop = Some(format!("{stop}, at {} pods", pods.sum::<usize>()));
        outcome.peak_resident_bytes = memory::peak_resident_bytes(control.process_ids()[0]).ok();
        Ok(())
    })
}

/// Prints the progress until a limit is reached, and returns which.
async fn watch(options: &Options, control: &Control, joined: &Joined) -> Result<&'static str> {
    let (began, mut printed) = (Instant::now(), Instant::now());
    loop {
        sleep(LOOK_PERIOD).await;
        if memory::available_bytes()? / 1_000_000 < options.spare_memory_mb {
            return Ok("for lack of memory");
        }
        if began.elapsed().as_secs() / 60 >= options.minutes {
            return Ok("for lack of time");
        }
        if printed.elapsed() >= PROGRESS_PERIOD {
            printed = Instant::now();
            cluster::print_progress(control, joined, began);
        }
    }
}

/// Writes each phase's figures into `outcome` as soon as it has them.
async fn measure(
    control: &Control,
    size: Size,
    joined: &Joined,
    outcome: &mut Outcome,
) -> Result<()> {
    let (login, first_member) = (&control.login, || control.cpu_time());
    let (cost, nodes) = Cost::of(first_member, cluster::join(control, size.nodes, joined)).await?;
    outcome.joining = Some(cost);
    let (cost, ()) = Cost::of(first_member, cluster::start_pods(login, size, nodes)).await?;
    outcome.starting_pods = Some(cost);
    let (cost, ()) = Cost::of(first_member, cluster::add_services(login, size, nodes)).await?;
    outcome.adding_services = Some(cost);
    let received: usize = nodes.iter().map(|node| node.record().shared_bytes).sum();
    outcome.received_bytes = Some((received / nodes.len()) as u64);

    let leader = phases::settle(control, nodes).await?;
    outcome.rest = Some(phases::rest(&leader).await?);
    let churn = phases::churn(control, &leader, nodes, size).await;
    outcome.resident_bytes = Some(leader.resident_bytes()?);
    outcome.peak_resident_bytes = Some(leader.peak_resident_bytes()?);
    let sessions: usize = nodes.iter().map(|node| node.record().sessions.len()).sum();
    outcome.sessions_lost = Some((sessions - nodes.len()) as u64);
    outcome.churn = Some(churn?);
    ensure!(
        Leader::of(control, nodes).is_some_and(|now| now.member == leader.member),
        "the leader has changed during the measurements"
    );
    if control.process_ids().len() > 1 {
        outcome.failover = Some(phases::failover(control, &leader, nodes).await?);
    }
    Ok(())
}
