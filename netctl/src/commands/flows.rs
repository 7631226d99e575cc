//! `netctl flow`.

pub(crate) mod history;

use std::{
    collections::HashMap,
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use fairlead_views::{
    flows::{Flow, FlowKind},
    merge::{self, OnNode},
    query,
};
use serde::Serialize;

use crate::{
    output::{self, Output},
    source::Source,
    table::{Column, cell, column, print_rows, table, wide},
};

const LIST: &[Column<OnNode<Flow>>] = &[
    column("NODE", |row| cell(&row.node)),
    column("KIND", |row| cell(&row.body.id.kind)),
    column("PROTOCOL", |row| cell(&row.body.id.protocol)),
    wide("VPC", |row| cell(&row.body.id.vpc)),
    column("FROM", |row| cell(&row.body.id.from)),
    column("TO", |row| cell(&row.body.id.to)),
    column("VIA", |row| cell(&row.body.id.via)),
    wide("SERVICE", |row| cell(&row.body.service)),
    column("BACKEND", |row| cell(&row.body.backend_name)),
    column("STATE", |row| cell(&row.body.state)),
    column("IDLE S", |row| cell(&row.body.idle_seconds)),
    column("PACKETS", |row| cell(&row.body.packets)),
    column("BYTES", |row| cell(&row.body.bytes)),
];

const TOP: &[Column<TopRow>] = &[
    column("NODE", |row| cell(&row.node)),
    column("KIND", |row| cell(&row.flow.id.kind)),
    column("PROTOCOL", |row| cell(&row.flow.id.protocol)),
    column("FROM", |row| cell(&row.flow.id.from)),
    column("TO", |row| cell(&row.flow.id.to)),
    column("BACKEND", |row| cell(&row.flow.backend_name)),
    wide("SERVICE", |row| cell(&row.flow.service)),
    column("PACKETS/S", |row| cell(&row.packets_per_second)),
    column("BYTES/S", |row| cell(&row.bytes_per_second)),
    wide("PACKETS", |row| cell(&row.flow.packets)),
    wide("BYTES", |row| cell(&row.flow.bytes)),
];

/// Selects flows.
#[derive(Args)]
pub(crate) struct Filter {
    /// Only flows of this kind.
    #[arg(long, value_enum)]
    kind: Option<Kind>,
    /// Only this Service, NAMESPACE/NAME; the namespace is the context's unless given.
    #[arg(long)]
    service: Option<String>,
    /// Only flows from this client.
    #[arg(long, value_name = "ADDRESS")]
    client: Option<String>,
    /// Only flows to this backend, by name or id.
    #[arg(long)]
    backend: Option<String>,
}

/// The command-line form of [`FlowKind`].
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// A client's flow on the node that balances it, if its service is tracked or its slot moves.
    Tracked,
    /// A client's flow on the node of the backend pod.
    Service,
    /// A client's flow that is translated to a real server and back.
    Nat,
    /// A pod's connection to the outside that uses the node's address.
    Masquerade,
}

/// The options of `flow top`.
#[derive(Args)]
pub(crate) struct Top {
    #[command(flatten)]
    filter: Filter,
    /// The seconds between two tables. Rates are averages over this time.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=60))]
    interval: u64,
    /// The number of tables; 0 runs until interrupted. Defaults to 0 on a terminal, otherwise 1.
    #[arg(long)]
    count: Option<u64>,
    /// The rate to sort by.
    #[arg(long, value_enum, default_value_t = By::Bytes)]
    by: By,
    /// The number of flows per table.
    #[arg(long, default_value_t = 20)]
    lines: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum By {
    Packets,
    Bytes,
}

/// A flow with its rates between two polls.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TopRow {
    #[serde(flatten)]
    flow: Flow,
    node: String,
    packets_per_second: u64,
    bytes_per_second: u64,
}

impl Filter {
    fn query(&self, source: &Source, limit: u32) -> query::Flows {
        let kind = self.kind.map(|kind| match kind {
            Kind::Tracked => FlowKind::Tracked,
            Kind::Service => FlowKind::Service,
            Kind::Nat => FlowKind::Nat,
            Kind::Masquerade => FlowKind::Masquerade,
        });
        query::Flows {
            limit: Some(limit.to_string()),
            kind: kind.map(|kind| kind.to_string()),
            service: self.service.as_deref().map(|name| source.qualified(name)),
            client: self.client.clone(),
            backend: self.backend.clone(),
        }
    }
}

/// Lists the entries of the nodes' flow tables.
pub(crate) async fn list(
    source: &Source,
    filter: &Filter,
    limit: u32,
    output: Output,
) -> anyhow::Result<()> {
    let rows = ask(source, filter, limit).await?;
    print_rows(output, LIST, &rows, "No flow entry matches.")?;
    let mut by_node = rows.chunk_by(|one, next| one.node == next.node);
    if output.is_for_people() && by_node.any(|flows| flows.len() >= limit as usize) {
        eprintln!("A node has reported only {limit} entries. `--limit` asks for more.");
    }
    Ok(())
}

/// Repeatedly prints the flows with the most packets or bytes per second.
pub(crate) async fn top(source: &Source, top: &Top, output: Output) -> anyhow::Result<()> {
    /// Each node reports this many flows: those with the most packets so far.
    const LOOKED_AT: u32 = 20_000;
    let is_terminal = io::stdout().is_terminal() && output.is_for_people();
    let count = top.count.unwrap_or(if is_terminal { 0 } else { 1 });
    let interval = Duration::from_secs(top.interval);
    let mut since = Instant::now();
    let mut before = ask(source, &top.filter, LOOKED_AT).await?;
    let mut shown = 0;
    while count == 0 || shown < count {
        tokio::time::sleep(interval).await;
        let now = ask(source, &top.filter, LOOKED_AT).await?;
        let passed = since.elapsed();
        since = Instant::now();
        let mut busiest = rates(&before, &now, passed);
        busiest.sort_by_key(|flow| {
            std::cmp::Reverse(match top.by {
                By::Packets => flow.packets_per_second,
                By::Bytes => flow.bytes_per_second,
            })
        });
        busiest.truncate(top.lines);
        before = now;
        shown += 1;
        if !output.is_for_people() {
            output::document(output, &busiest)?;
            continue;
        }
        // Move the cursor to the top left corner and clear the screen.
        let clear = if is_terminal { "\x1b[H\x1b[J" } else { "" };
        let rows = table(TOP, &busiest, output == Output::Wide);
        output::write_exactly(&format!("{clear}{rows}"))?;
    }
    Ok(())
}

async fn ask(source: &Source, filter: &Filter, limit: u32) -> anyhow::Result<Vec<OnNode<Flow>>> {
    Ok(merge::by_node(source.view(&filter.query(source, limit)).await?).collect())
}

/// Computes the rates of the flows that had packets between two polls, `passed` apart. All packets
/// of a new flow count.
fn rates(before: &[OnNode<Flow>], now: &[OnNode<Flow>], passed: Duration) -> Vec<TopRow> {
    let known: HashMap<_, _> = before
        .iter()
        .map(|OnNode { body, node }| ((node, &body.id), (body.packets, body.bytes)))
        .collect();
    // A counter that decreased belongs to a new flow with the same addresses.
    let growth = |old: u64, new: u64| new.checked_sub(old).unwrap_or(new);
    let per_second = |count: u64| (count as f64 / passed.as_secs_f64()).round() as u64;
    let mut busy = Vec::new();
    for OnNode { body: flow, node } in now {
        let (old_packets, old_bytes) = known.get(&(node, &flow.id)).copied().unwrap_or_default();
        let packets = growth(old_packets, flow.packets);
        if packets > 0 {
            busy.push(TopRow {
                flow: flow.clone(),
                node: node.clone(),
                packets_per_second: per_second(packets),
                bytes_per_second: per_second(growth(old_bytes, flow.bytes)),
            });
        }
    }
    busy
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::examples::reply;

    fn flow(port: u16, packets: u64) -> OnNode<Flow> {
        let from = format!("192.0.2.7:{port}");
        let flows = json!([{"from": from, "packets": packets, "bytes": packets * 100}]);
        merge::by_node(vec![reply::<query::Flows>(flows)])
            .next()
            .unwrap()
    }

    #[test]
    fn rates_count_the_traffic_between_two_polls() {
        let before = [flow(1, 10), flow(2, 10), flow(4, 50)];
        let now = [flow(1, 30), flow(2, 10), flow(3, 8), flow(4, 4)];
        let busy = rates(&before, &now, Duration::from_secs(2));
        let seen: Vec<_> = busy
            .iter()
            .map(|row| {
                (
                    row.flow.id.from.port(),
                    row.packets_per_second,
                    row.bytes_per_second,
                )
            })
            .collect();
        assert_eq!(seen, [(1, 10, 1_000), (3, 4, 400), (4, 2, 200)]);
        let end = r#""bytes":3000,"node":"node-1","packetsPerSecond":10,"bytesPerSecond":1000}"#;
        let text = serde_json::to_string(&busy[0]).unwrap();
        assert!(text.ends_with(end), "{text}");
    }
}
