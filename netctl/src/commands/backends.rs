//! `netctl backend`.

use anyhow::bail;
use fairlead_views::{
    merge::{self, BackendOnNode, MergedBackend},
    query,
    services::Mode,
};
use serde::Serialize;

use crate::{
    names::endpoint,
    output::{self, Output},
    source::Source,
    table::{Column, cell, column, print_rows, table, wide},
};

const LIST: &[Column<BackendRow>] = &[
    column("SERVICE", |row| cell(&row.backend.service())),
    column("BACKEND", |row| cell(&row.backend.name)),
    wide("ID", |row| cell(&row.backend.id)),
    column("ADDRESS", |row| cell(&row.endpoint)),
    column("NODE", |row| cell(&row.backend.node())),
    column("MODE", |row| cell(&row.modes)),
    wide("WHY", |row| cell(&row.reasons)),
    column("STATE", |row| cell(&row.backend.state)),
    column("WEIGHT", |row| weight(&row.backend)),
    column("SLOTS", |row| cell(&row.backend.slots)),
    column("CONNECTIONS", |row| {
        cell(&row.backend.totals.map(|totals| totals.connections))
    }),
    column("PACKETS", |row| {
        cell(&row.backend.totals.map(|totals| totals.packets))
    }),
    column("PACKETS/S", |row| {
        cell(&row.backend.rates.map(|rates| rates.packets_per_second))
    }),
    wide("BYTES/S", |row| {
        cell(&row.backend.rates.map(|rates| rates.bytes_per_second))
    }),
];

/// The weight that counts now. During a slow start the full weight follows: `0.3 of 1`.
pub(super) fn weight(backend: &MergedBackend) -> String {
    match backend.weight.zip(backend.slow_start_percent) {
        Some((full, percent)) => {
            let present = f64::from(full) * f64::from(percent) / 100.0;
            format!("{present} of {full}")
        }
        None => cell(&backend.weight),
    }
}

const BY_NODE: &[Column<BackendOnNode>] = &[
    column("  SEEN FROM", |row| format!("  {}", row.node)),
    column("MODE", |row| cell(&row.mode)),
    column("WHY", |row| cell(&row.reason)),
    column("STATE", |row| cell(&row.state)),
    column("SLOTS", |row| cell(&row.slots)),
    column("CONNECTIONS", |row| {
        cell(&row.totals.map(|totals| totals.connections))
    }),
    column("OPEN", |row| cell(&row.active_connections)),
    column("ELSEWHERE", |row| cell(&row.connections_elsewhere)),
    column("PACKETS", |row| {
        cell(&row.totals.map(|totals| totals.packets))
    }),
    column("PACKETS/S", |row| {
        cell(&row.rates.map(|rates| rates.packets_per_second))
    }),
    column("BYTES/S", |row| {
        cell(&row.rates.map(|rates| rates.bytes_per_second))
    }),
];

/// A backend with the values of its computed columns.
#[derive(Serialize)]
pub(super) struct BackendRow {
    #[serde(flatten)]
    pub(super) backend: MergedBackend,
    pub(super) endpoint: String,
    pub(super) percent: String,
    /// The distinct forwarding modes of the nodes.
    pub(super) modes: Vec<Mode>,
    pub(super) reasons: Vec<String>,
}

impl BackendRow {
    pub(super) fn new(backend: MergedBackend) -> Self {
        // Every pod is local to its own node, so that mode is shown only if there is no other.
        let is_local = |report: &BackendOnNode| report.mode == Some(Mode::Local);
        let is_only_local = backend.nodes.iter().all(is_local);
        let reports = backend.nodes.iter();
        let reports = reports.filter(|report| is_only_local || !is_local(report));
        Self {
            endpoint: endpoint(backend.address, backend.port),
            percent: format!("{:.1} %", backend.share * 100.0),
            modes: unique(reports.clone().filter_map(|report| report.mode)),
            reasons: unique(reports.filter_map(|report| report.reason.clone())),
            backend,
        }
    }

    fn matches(&self, wanted: &str) -> bool {
        self.backend.name.as_deref() == Some(wanted)
            || self.endpoint == wanted
            || wanted.parse() == Ok(self.backend.address)
            || wanted.parse() == Ok(self.backend.id)
    }
}

/// Lists all backends, or those of one Service.
pub(crate) async fn list(
    source: &Source,
    service: Option<&str>,
    output: Output,
) -> anyhow::Result<()> {
    let query = query::Backends {
        service: service.map(|name| source.qualified(name)),
        connections: None,
    };
    let rows = fetch(source, &query).await?;
    let empty = match service {
        Some(service) => format!(
            "No backend of service {} is in the maps.",
            source.qualified(service)
        ),
        None => "No backend is in the maps.".to_owned(),
    };
    print_rows(output, LIST, &rows, &empty)
}

/// Shows one backend, selected by name, address or id, as each node sees it.
pub(crate) async fn show(source: &Source, backend: &str, output: Output) -> anyhow::Result<()> {
    let query = query::Backends {
        service: None,
        connections: query::yes(),
    };
    let mut found = fetch(source, &query).await?;
    found.retain(|row| row.matches(backend));
    if found.is_empty() {
        bail!("no node's maps have a backend {backend:?} (see `netctl backend ls`)");
    }
    if !output.is_for_people() {
        return output::document(output, &found);
    }
    let texts: Vec<String> = found.iter().map(describe).collect();
    output::write(&texts.join("\n"))
}

async fn fetch(source: &Source, query: &query::Backends) -> anyhow::Result<Vec<BackendRow>> {
    let backends = merge::backends(source.view(query).await?);
    Ok(backends.into_iter().map(BackendRow::new).collect())
}

fn describe(row: &BackendRow) -> String {
    let backend = &row.backend;
    let whereabouts = match &backend.location {
        Some(location) if location.is_server => "outside the cluster".to_owned(),
        _ => format!("on {}", backend.node().unwrap_or("?")),
    };
    let mut text = format!(
        "{} ({}), {whereabouts}, of {}\n",
        backend.name.as_deref().unwrap_or("?"),
        row.endpoint,
        backend.service().unwrap_or("?")
    );
    let totals = backend.totals.unwrap_or_default();
    let weight = backend.weight.map(|weight| weight.to_string());
    text.push_str(&format!(
        "  id {}, weight {}, {}; {} connections, {} packets, {} bytes so far\n",
        backend.id,
        weight.as_deref().unwrap_or("null"),
        backend.state,
        totals.connections,
        totals.packets,
        totals.bytes
    ));
    text.push_str(&table(BY_NODE, &backend.nodes, true));
    text
}

fn unique<T: PartialEq>(values: impl Iterator<Item = T>) -> Vec<T> {
    let mut unique = Vec::new();
    for value in values {
        if !unique.contains(&value) {
            unique.push(value);
        }
    }
    unique
}
