//! The figures of each cluster, and their table.

use bench_cluster::cluster::Size;
use serde::Serialize;
use testbed::table::{Table, grouped};

use crate::phases::{Churn, Cost, Failover};

/// A run that stops early has only the figures of its finished phases.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outcome {
    nodes: u32,
    members: u32,
    pods: u32,
    services: u32,
    pub(crate) joining: Option<Cost>,
    pub(crate) starting_pods: Option<Cost>,
    pub(crate) adding_services: Option<Cost>,
    /// The shared parts that one node has received by then.
    pub(crate) received_bytes: Option<u64>,
    pub(crate) rest: Option<Cost>,
    pub(crate) churn: Option<Churn>,
    pub(crate) resident_bytes: Option<u64>,
    pub(crate) peak_resident_bytes: Option<u64>,
    /// Before the leader's death.
    pub(crate) sessions_lost: Option<u64>,
    pub(crate) failover: Option<Failover>,
    /// Why the run has stopped early.
    pub(crate) stop: Option<String>,
}

impl Outcome {
    pub(crate) fn new(size: Size, members: u32) -> Self {
        Self {
            nodes: size.nodes,
            members,
            pods: size.pods(),
            services: size.services(),
            ..Self::default()
        }
    }
}

type Cell = fn(&Outcome) -> Option<String>;

const ROWS: &[(&str, Cell)] = &[
    ("members", |one| Some(one.members.to_string())),
    ("pods", |one| Some(grouped(one.pods.into()))),
    ("Services", |one| Some(grouped(one.services.into()))),
    ("time to join, s", |one| one.joining.map(time)),
    ("to start the pods, s", |one| one.starting_pods.map(time)),
    ("to add the Services, s", |one| {
        one.adding_services.map(time)
    }),
    ("CPU for each node that joins, ms", |one| {
        Some(each(one.joining?, one.nodes))
    }),
    ("for each pod, ms", |one| {
        Some(each(one.starting_pods?, one.pods))
    }),
    ("for each Service, ms", |one| {
        Some(each(one.adding_services?, one.services))
    }),
    ("at rest, % of a core", |one| one.rest.map(share)),
    ("at 50 pod changes a second", |one| {
        Some(share(one.churn.as_ref()?.cost))
    }),
    ("leader's memory, MB", |one| {
        one.resident_bytes.map(megabytes)
    }),
    ("its peak, MB", |one| one.peak_resident_bytes.map(megabytes)),
    ("state sent to each node, kB", |one| {
        Some(grouped(one.received_bytes? / 1_000))
    }),
    ("change to last acknowledgement, p50 ms", |one| {
        Some(grouped(one.churn.as_ref()?.p50_ms))
    }),
    ("p99 ms", |one| Some(grouped(one.churn.as_ref()?.p99_ms))),
    ("sessions lost", |one| one.sessions_lost.map(grouped)),
    ("leader's death to last session, ms", |one| {
        Some(grouped(one.failover.as_ref()?.sessions_ms))
    }),
    ("to last acknowledgement, ms", |one| {
        Some(grouped(one.failover.as_ref()?.current_ms))
    }),
    ("nodes that needed a snapshot", |one| {
        Some(one.failover.as_ref()?.snapshots.to_string())
    }),
    ("VIPs moved", |one| {
        let failover = one.failover.as_ref()?;
        Some(format!("{} of {}", failover.vips_moved, failover.vips))
    }),
    ("stopped early", |one| one.stop.clone()),
];

/// A row without any figure is left out.
pub(crate) fn table(outcomes: &[Outcome]) -> Table {
    let sizes = outcomes
        .iter()
        .map(|one| format!("{} nodes", grouped(one.nodes.into())));
    let title = "Scale (CPU: the leader's, and in brackets the simulated nodes' and clients')";
    let mut table = Table::new(title, [String::new()].into_iter().chain(sizes));
    for (title, cell) in ROWS {
        let cells = Vec::from_iter(outcomes.iter().map(cell));
        if cells.iter().any(Option::is_some) {
            let cells = cells.into_iter().map(Option::unwrap_or_default);
            table.add([(*title).to_owned()].into_iter().chain(cells));
        }
    }
    table
}

fn time(cost: Cost) -> String {
    format!("{:.1}", cost.time_s)
}

fn each(cost: Cost, count: u32) -> String {
    let [leader, own] =
        [cost.leader_cpu_s, cost.own_cpu_s].map(|cpu_s| cpu_s * 1e3 / f64::from(count));
    format!("{leader:.2} ({own:.2})")
}

fn share(cost: Cost) -> String {
    let [leader, own] =
        [cost.leader_cpu_s, cost.own_cpu_s].map(|cpu_s| cpu_s * 100.0 / cost.time_s);
    format!("{leader:.0} ({own:.0})")
}

fn megabytes(bytes: u64) -> String {
    grouped(bytes / 1_000_000)
}
