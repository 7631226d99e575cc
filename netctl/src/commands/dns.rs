//! `netctl dns` and `netctl policy names`: the nodes' DNS servers.

use anyhow::bail;
use fairlead_views::{
    dns::{Counter, Summary},
    merge::{self, OnNode},
    policies::LearnedName,
    query,
};
use serde::Serialize;

use crate::{
    output::Output,
    source::Source,
    table::{Column, cell, column, print_rows, wide},
};

const SUMMARIES: &[Column<SummaryRow>] = &[
    column("NODE", |row| cell(&row.node)),
    column("DOMAIN", |row| cell(&row.summary.domain)),
    column("SERVICES", |row| cell(&row.services)),
    column("QUERIES", |row| cell(&row.queries)),
    column("CLUSTER", |row| cell(&row.cluster)),
    column("CACHE HITS", |row| cell(&row.cache_hits)),
    column("FORWARDED", |row| cell(&row.forwarded)),
    column("FAILED", |row| cell(&row.failed)),
    wide("CACHED", |row| cell(&row.summary.cached)),
    wide("ASKED AT", |row| cell(&row.summary.listen)),
    wide("UPSTREAMS", |row| cell(&row.summary.upstreams)),
];

const COUNTERS: &[Column<CounterRow>] = &[
    column("NODE", |row| cell(&row.node)),
    column("COUNTER", |row| cell(&row.counter)),
    column("COUNT", |row| cell(&row.count)),
];

const ANSWERS: &[Column<RecordRow>] = &[
    column("NODE", |row| cell(&row.node)),
    column("STATUS", |row| cell(&row.status)),
    column("SECTION", |row| cell(&row.section)),
    column("RECORD", |row| cell(&row.record)),
];

const LEARNED: &[Column<OnNode<LearnedName>>] = &[
    column("NODE", |row| cell(&row.node)),
    column("PATTERN", |row| cell(&row.body.pattern)),
    column("NAME", |row| cell(&row.body.name)),
    column("ADDRESS", |row| cell(&row.body.address)),
    column("EXPIRES", |row| {
        cell(&row.body.expires_in_seconds.map(|left| format!("{left}s")))
    }),
    column("VPC", |row| cell(&row.body.vpc)),
    wide("CLIENTS", |row| cell(&row.body.clients)),
];

/// A node's DNS server, with the counters that have their own column.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SummaryRow {
    #[serde(flatten)]
    summary: Summary,
    services: usize,
    queries: u64,
    node: String,
    cluster: Option<u64>,
    cache_hits: Option<u64>,
    forwarded: Option<u64>,
    failed: Option<u64>,
}

/// One counter of one node.
#[derive(Serialize)]
struct CounterRow {
    node: String,
    counter: String,
    count: u64,
}

/// One record of one node's reply.
#[derive(Serialize)]
struct RecordRow {
    node: String,
    status: String,
    section: &'static str,
    record: String,
}

/// Lists each node's DNS server.
pub(crate) async fn list(source: &Source, output: Output) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for OnNode { body, node } in source.view(&query::Dns {}).await? {
        let queries = [Counter::QueriesUdp, Counter::QueriesTcp].into_iter();
        rows.push(SummaryRow {
            services: body.zones.iter().map(|zone| zone.services).sum(),
            queries: queries.filter_map(|counter| body.count(counter)).sum(),
            node,
            cluster: body.count(Counter::Cluster),
            cache_hits: body.count(Counter::CacheHits),
            forwarded: body.count(Counter::Forwarded),
            failed: body.count(Counter::ServerFailure),
            summary: body,
        });
    }
    rows.sort_by(|a, b| a.node.cmp(&b.node));
    print_rows(output, SUMMARIES, &rows, "No node answers for names.")
}

/// Lists each node's counters. `all` includes those that are zero.
pub(crate) async fn counters(source: &Source, all: bool, output: Output) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for OnNode { body, node } in source.view(&query::Dns {}).await? {
        for (counter, &count) in body.counters.iter() {
            if all || count != 0 {
                rows.push(CounterRow {
                    node: node.clone(),
                    counter: counter.to_owned(),
                    count,
                });
            }
        }
    }
    print_rows(output, COUNTERS, &rows, "Nothing was asked yet.")
}

/// Lists the names in egress rules, with the addresses that each node has learned.
pub(crate) async fn policy_names(source: &Source, output: Output) -> anyhow::Result<()> {
    let mut rows = Vec::from_iter(merge::by_node(source.view(&query::PolicyNames {}).await?));
    rows.sort_by(|a, b| (&a.body.pattern, &a.node).cmp(&(&b.body.pattern, &b.node)));
    print_rows(
        output,
        LEARNED,
        &rows,
        "No pod has an egress rule with names.",
    )
}

/// Shows the reply that each node would give to a pod in `vpc`.
pub(crate) async fn query(
    source: &Source,
    name: &str,
    kind: &str,
    vpc: Option<&str>,
    output: Output,
) -> anyhow::Result<()> {
    for text in [name, kind] {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte);
        if text.is_empty() || !text.bytes().all(is_plain) {
            bail!("{text:?} is no name, and no type of records");
        }
    }
    let query = query::DnsLookup {
        name: Some(name.to_owned()),
        r#type: Some(kind.to_owned()),
        vpc: vpc.map(str::to_owned),
    };
    let mut rows = Vec::new();
    for OnNode { mut body, node } in source.view(&query).await? {
        // An empty reply still needs a row for its status.
        if body.answers.is_empty() && body.authorities.is_empty() {
            body.answers.push("none".to_owned());
        }
        for (section, records) in [("answer", body.answers), ("authority", body.authorities)] {
            rows.extend(records.into_iter().map(|record| RecordRow {
                node: node.clone(),
                status: body.status.clone(),
                section,
                record,
            }));
        }
    }
    print_rows(output, ANSWERS, &rows, "No node answers for names.")
}
