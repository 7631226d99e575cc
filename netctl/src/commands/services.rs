//! `netctl service`.

use anyhow::bail;
use fairlead_views::{
    merge::{self, MergedFrontend, MergedService, TableOnNode},
    query,
    services::Guard,
};
use serde::Serialize;

use super::backends::BackendRow;
use crate::{
    names::endpoint,
    output::{self, Output},
    source::Source,
    table::{Column, cell, column, print_rows, table, wide},
};

const LIST: &[Column<ServiceRow>] = &[
    column("SERVICE", |row| cell(&row.service.spec.name)),
    wide("ID", |row| cell(&row.service.spec.id)),
    column("FRONTENDS", |row| cell(&row.frontend_names)),
    wide("ANNOUNCED BY", |row| cell(&row.announced_by)),
    column("SCHEDULER", |row| cell(&row.service.spec.scheduler)),
    column("FORWARDING", |row| cell(&row.service.spec.forwarding)),
    column("BACKENDS", |row| cell(&row.backend_count)),
    wide("SLOTS", |row| cell(&row.slots)),
    wide("MOVING", |row| cell(&row.moving)),
    column("CONNECTIONS", |row| {
        cell(&row.service.stats.totals.connections)
    }),
    column("PACKETS", |row| cell(&row.service.stats.totals.packets)),
    column("BYTES", |row| cell(&row.service.stats.totals.bytes)),
    column("PACKETS/S", |row| {
        cell(&row.service.stats.rates.packets_per_second)
    }),
    wide("BYTES/S", |row| {
        cell(&row.service.stats.rates.bytes_per_second)
    }),
    wide("CONNECTIONS/S", |row| {
        cell(&row.service.stats.rates.connections_per_second)
    }),
    column("DROPS", |row| cell(&row.service.stats.drops)),
    wide("RESETS", |row| cell(&row.service.stats.resets)),
];

const BACKENDS: &[Column<BackendRow>] = &[
    column("  BACKEND", |row| {
        format!("  {}", row.backend.name.as_deref().unwrap_or("-"))
    }),
    wide("ID", |row| cell(&row.backend.id)),
    column("ADDRESS", |row| cell(&row.endpoint)),
    column("NODE", |row| cell(&row.backend.node())),
    column("MODE", |row| cell(&row.modes)),
    wide("WHY", |row| cell(&row.reasons)),
    column("STATE", |row| cell(&row.backend.state)),
    column("WEIGHT", |row| super::backends::weight(&row.backend)),
    wide("SLOTS", |row| cell(&row.backend.slots)),
    column("SHARE", |row| cell(&row.percent)),
    column("CONNECTIONS", |row| {
        cell(&row.backend.totals.map(|totals| totals.connections))
    }),
    column("OPEN", |row| cell(&row.backend.active_connections)),
    column("PACKETS", |row| {
        cell(&row.backend.totals.map(|totals| totals.packets))
    }),
    column("PACKETS/S", |row| {
        cell(&row.backend.rates.map(|rates| rates.packets_per_second))
    }),
    wide("BYTES/S", |row| {
        cell(&row.backend.rates.map(|rates| rates.bytes_per_second))
    }),
    wide("CONNECTIONS/S", |row| {
        cell(&row.backend.rates.map(|rates| rates.connections_per_second))
    }),
];

/// A service with the values of its computed columns.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServiceRow {
    #[serde(flatten)]
    service: MergedService,
    frontend_names: Vec<String>,
    announced_by: Vec<String>,
    backend_count: usize,
    /// The size of the first node's table.
    slots: Option<u32>,
    moving: Option<u32>,
}

impl ServiceRow {
    fn new(service: MergedService) -> Self {
        let frontends = service.frontends.iter();
        let table = service.tables.first();
        Self {
            frontend_names: frontends.clone().map(frontend_name).collect(),
            announced_by: frontends
                .flat_map(|frontend| frontend.announced_by.clone())
                .collect(),
            backend_count: service.backends.len(),
            slots: table.map(|table| table.counts.slots),
            moving: table.map(|table| table.counts.moving),
            service,
        }
    }
}

/// Lists all service ports.
pub(crate) async fn list(source: &Source, output: Output) -> anyhow::Result<()> {
    let services = merge::services(source.view(&query::Services::default()).await?);
    let rows: Vec<_> = services.into_iter().map(ServiceRow::new).collect();
    print_rows(output, LIST, &rows, "No service is in the maps.")
}

/// Shows the settings, traffic and backends of each port of one Service.
pub(crate) async fn show(source: &Source, service: &str, output: Output) -> anyhow::Result<()> {
    let service = source.qualified(service);
    let query = query::Services {
        service: Some(service.clone()),
        connections: query::yes(),
    };
    let services = merge::services(source.view(&query).await?);
    if services.is_empty() {
        bail!(
            "service {service} is in no node's maps. `netctl service ls` shows the names, as NAMESPACE/NAME"
        );
    }
    if !output.is_for_people() {
        return output::document(output, &services);
    }
    let ports: Vec<String> = services
        .into_iter()
        .map(|service| describe(service, output == Output::Wide))
        .collect();
    output::write(&ports.join("\n"))
}

fn describe(service: MergedService, is_wide: bool) -> String {
    let (spec, stats) = (&service.spec, &service.stats);
    let mut text = format!("{}\n", spec.name.as_deref().unwrap_or("(unnamed)"));
    let mut line = |subject: &str, said: String| {
        text.push_str(&format!("  {subject:<11} {said}\n"));
    };
    for frontend in &service.frontends {
        let (scope, nodes) = (frontend.scope, &frontend.announced_by);
        let announced = if nodes.is_empty() {
            String::new()
        } else {
            format!(", announced by {}", nodes.join(", "))
        };
        line(
            "frontend",
            format!("{} ({scope}{announced})", frontend_name(frontend)),
        );
    }
    let tracked = if spec.tracked {
        "every flow is tracked"
    } else {
        "flows are tracked while their slot moves"
    };
    let scheduler = spec.scheduler.as_deref().unwrap_or("unknown");
    let affinity = match spec.affinity_seconds {
        Some(seconds) => format!(", clients keep their backend for {seconds} s"),
        None => String::new(),
    };
    line("scheduler", format!("{scheduler}, {tracked}{affinity}"));
    let local = if spec.local_only {
        ", only to backends on the receiving node"
    } else {
        ""
    };
    let forwarding = spec.forwarding.as_deref().unwrap_or("unknown");
    line("forwarding", format!("{forwarding}{local}"));
    if let Some(format) = &spec.quic {
        line("quic", format!("routed by connection id: {format}"));
        for backend in &service.backends {
            let (id, name) = (cell(&backend.quic_server_id), cell(&backend.name));
            line("server id", format!("{id}: {name}"));
        }
    }
    if spec.asleep {
        let said = "new connections wake it, and wait for a pod";
        line("asleep", said.to_owned());
    }
    for rule in spec.guard.iter().flat_map(guard_rules) {
        line("guard", rule);
    }
    for TableOnNode { node, counts } in &service.tables {
        let said = format!(
            "{} at {node}: {} stable, {} moving, {} settling",
            counts.slots, counts.stable, counts.moving, counts.settling
        );
        line("slots", said);
    }
    let traffic = format!(
        "{} connections, {} packets, {} bytes",
        stats.totals.connections, stats.totals.packets, stats.totals.bytes
    );
    line("so far", traffic);
    let rates = format!(
        "{} connections, {} packets, {} bytes a second",
        stats.rates.connections_per_second,
        stats.rates.packets_per_second,
        stats.rates.bytes_per_second
    );
    line("now", rates);
    let drops: Vec<String> = stats
        .drops_by_reason
        .iter()
        .map(|(reason, packets)| format!("{packets} {reason}"))
        .collect();
    let drops = match (drops.is_empty(), stats.drops) {
        (true, 0) => "none".to_owned(),
        (true, drops) => drops.to_string(),
        (false, _) => drops.join(", "),
    };
    line("dropped", drops);
    if service.backends.is_empty() {
        line("backends", "none".to_owned());
        return text;
    }
    let rows: Vec<_> = service.backends.into_iter().map(BackendRow::new).collect();
    text.push_str(&table(BACKENDS, &rows, is_wide));
    text
}

/// In the order in which a packet meets them.
fn guard_rules(guard: &Guard) -> impl Iterator<Item = String> {
    let lists = |verb, names: &[String]| {
        (!names.is_empty()).then(|| format!("{verb} the sources in {}", names.join(", ")))
    };
    let limit = |unit, rate: Option<u32>| {
        Some(format!("limits each source's {unit} to {} a second", rate?))
    };
    let cookies = guard.syn_cookies.as_ref();
    let rules = [
        lists("exempts", &guard.exempt_lists),
        lists("blocks", &guard.block_lists),
        lists("allows only", &guard.allow_lists),
        limit("connections", guard.connections_per_second),
        limit("packets", guard.packets_per_second),
        cookies.map(|when| format!("SYN cookies: {when}")),
    ];
    rules.into_iter().flatten()
}

fn frontend_name(frontend: &MergedFrontend) -> String {
    let mut endpoint = endpoint(&frontend.address, frontend.port);
    endpoint.extend(frontend.last_port.map(|last| format!("-{last}")));
    format!("{endpoint}/{}", frontend.protocol)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::examples::reply;

    #[test]
    fn service_shows_announcer_traffic_and_backend_modes() {
        let backend = |id: u32, node: &str, mode: &str, open: Option<u32>| {
            json!({
                "id": id, "name": format!("hello-{id}"), "address": "10.244.1.10", "port": 8080,
                "node": node, "mode": mode, "state": "active", "weight": 1, "share": 0.5,
                "connections": 2, "activeConnections": open, "packets": 20, "packetsPerSecond": 4,
            })
        };
        let services = json!([{
            "name": "hello/hello:http",
            "frontends": [{"address": "198.18.100.1", "port": 80, "scope": "external"}],
            "scheduler": "wlc", "forwarding": "auto", "tracked": true, "affinitySeconds": null,
            "guard": {"blockLists": ["spam", "scans"], "packetsPerSecond": 50, "synCookies": "auto"},
            "table": {"slots": 251, "stable": 250, "moving": 1, "settling": 0},
            "connections": 4, "packets": 40, "bytes": 4000,
            "connectionsPerSecond": 1, "packetsPerSecond": 8, "bytesPerSecond": 800,
            "dropsByReason": {"NoBackend": 3}, "drops": 3,
            "backends": [backend(1, "local", "local", Some(1)), backend(2, "node-2", "dr", None)],
        }]);
        let mut service = merge::services(vec![reply::<query::Services>(services)]).remove(0);
        service.frontends[0].announced_by = vec!["node-2".to_owned()];
        let local = service.backends[0].nodes[0].clone();
        service.backends[1].nodes.push(local);
        assert_eq!(
            describe(service, false),
            "\
hello/hello:http
  frontend    198.18.100.1:80/TCP (external, announced by node-2)
  scheduler   wlc, every flow is tracked
  forwarding  auto
  guard       blocks the sources in spam, scans
  guard       limits each source's packets to 50 a second
  guard       SYN cookies: auto
  slots       251 at node-1: 250 stable, 1 moving, 0 settling
  so far      4 connections, 40 packets, 4000 bytes
  now         1 connections, 8 packets, 800 bytes a second
  dropped     3 NoBackend
  BACKEND   ADDRESS            NODE     MODE    STATE    WEIGHT   SHARE    CONNECTIONS   OPEN   PACKETS   PACKETS/S
  hello-1   10.244.1.10:8080   node-1   local   active   1        50.0 %   2             1      20        4
  hello-2   10.244.1.10:8080   node-2   dr      active   1        50.0 %   2             -      20        4
"
        );
    }
}
