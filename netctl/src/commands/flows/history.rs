//! `netctl flow history`.

use anyhow::anyhow;
use clap::Args;
use fairlead_views::moment;
use fairlead_views::{
    history::{Filter, History, Selector},
    merge::{self, MergedFlow, OnNode},
    query,
};
use jiff::Timestamp;

use crate::{
    output::Output,
    source::Source,
    table::{Column, cell, column, print_rows, wide},
};

const COLUMNS: &[Column<MergedFlow>] = &[
    column("FROM", |row| row.from.to_string()),
    column("TO", |row| row.to.to_string()),
    column("PROTOCOL", |row| cell(&row.protocol)),
    column("PORT", |row| cell(&row.port)),
    column("VERDICT", |row| cell(&row.verdict)),
    column("POLICIES", |row| {
        cell(&(&row.egress_policies | &row.ingress_policies))
    }),
    column("PACKETS", |row| cell(&row.counts.all_packets())),
    column("BYTES", |row| cell(&row.counts.all_bytes())),
    wide("REPLY BYTES", |row| cell(&row.counts.reply_bytes)),
    wide("FIRST", |row| cell(&row.since)),
    column("LAST", |row| cell(&row.time)),
    wide("NODES", |row| cell(&row.nodes)),
];

/// The options of `flow history`.
#[derive(Args)]
pub(crate) struct Options {
    /// Only traffic after this time: an age such as 12h, or a time such as 2026-12-28T22:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    since: Option<Timestamp>,
    /// Only traffic before this time, in the same form.
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    until: Option<Timestamp>,
    /// Only these clients: KIND/NAME, NAMESPACE/KIND/NAME, a namespace, an address or a CIDR.
    #[arg(long, value_name = "PEER")]
    from: Option<String>,
    /// Only these servers, in the same form.
    #[arg(long, value_name = "PEER")]
    to: Option<String>,
    /// Only this port of servers.
    #[arg(long)]
    port: Option<u16>,
    /// Only flows that policies denied.
    #[arg(long)]
    denied: bool,
    /// Only flows that policies in audit mode would deny. With --denied, both kinds.
    #[arg(long)]
    audited: bool,
    /// Only flows whose client or server is in this namespace. Workloads in --from and --to are also looked up in this
    /// namespace.
    #[arg(long, short)]
    namespace: Option<String>,
}

/// Lists the flows of all nodes, each once.
pub(crate) async fn run(source: &Source, options: Options, output: Output) -> anyhow::Result<()> {
    let query = query::FlowHistory {
        since: options.since.map(|time| time.to_string()),
        until: options.until.map(|time| time.to_string()),
        from: options.from,
        to: options.to,
        namespace: options.namespace,
        port: options.port.map(|port| port.to_string()),
        denied: options.denied.then(query::yes).flatten(),
        audited: options.audited.then(query::yes).flatten(),
    };
    let filter = Filter::parse(&query).map_err(|problem| anyhow!("--{problem}"))?;
    let replies = source.view(&query).await?;
    for OnNode { body, node } in &replies {
        for gap in gaps(body) {
            crate::output::warn(&format!("node {node}: {gap}"));
        }
    }
    let flows = merge::flow_history(&replies);
    // A deleted namespace may still have flows.
    if flows.is_empty()
        && let Some(namespace) = &query.namespace
    {
        source.ensure_exists("namespace", namespace).await?;
    }
    print_rows(output, COLUMNS, &flows, &no_match(&filter))
}

/// Says how the options were read, because an empty response to a mistake would look like good news.
fn no_match(filter: &Filter) -> String {
    let ends = [("--from", &filter.from), ("--to", &filter.to)].into_iter();
    let ends = ends.filter_map(|(option, selector)| Some(hint(option, selector.as_ref()?)));
    let port = "--port is the pods' port, not the Service's. The cluster's DNS has 6453.";
    let hints = Vec::from_iter(ends.chain(filter.port.map(|_| port.to_owned())));
    if hints.is_empty() {
        return "No recorded flow matches.".to_owned();
    }
    let hints = hints.join("\n  ");
    format!("No recorded flow matches. If you expected one:\n  {hints}")
}

fn hint(option: &str, selector: &Selector) -> String {
    match selector {
        Selector::Namespace(name) => format!(
            "{option} takes {name} for a namespace. Anything else needs its kind, as in deployment/{name} or node/{name}."
        ),
        Selector::Addresses(_) => format!(
            "{option} finds only the addresses of nodes and outside hosts. For a pod or a Service, name its workload."
        ),
        Selector::Named { name, .. } => {
            format!("{option} takes {name} for KIND/NAME. Leave it out to see the recorded names.")
        }
    }
}

/// The reasons why a node's reply may be incomplete.
pub(crate) fn gaps(history: &History) -> Vec<String> {
    let overflows = [
        (
            history.summarized_packets,
            "are in summaries, without their peer or port",
        ),
        (history.lost_packets, "are in no record"),
    ];
    let overflows = overflows.into_iter().filter(|(packets, _)| *packets > 0);
    let overflows = overflows
        .map(|(packets, fate)| format!("it had too many flows, so {packets} packets {fate}"));
    let files = history
        .unreadable
        .iter()
        .map(|file| format!("cannot read {file}"));
    overflows.chain(files).collect()
}
