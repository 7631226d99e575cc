//! The time that flow history adds to a pod's packet, as `bench-dataplane` measures it.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use bench_figures::table::Table;
use serde::{Deserialize, Serialize};
use testbed::Workspace;

/// The cases without flow history, and their titles.
const CASES: [(&str, &str); 11] = [
    ("pod_to_pod", "to a pod of the same node"),
    ("pod_to_node", "to another node"),
    ("node_to_pod", "from another node"),
    ("node_to_pod_syn", "a SYN from another node"),
    ("pod_to_node_syn", "a SYN to another node"),
    ("pod_to_pod_syn", "a SYN to a pod of the same node"),
    ("client_to_pod", "from a VIP's client"),
    ("pod_to_client", "to a VIP's client"),
    ("host_to_pod", "from the host"),
    ("host_to_high_port", "from the host, to port 50051"),
    ("node_to_high_port_syn", "a SYN to port 50051"),
];
/// Follows the name of a case with flow history.
const ON: &str = "_history";
/// The same program is up to 30 ns faster or slower from one load to the next.
const LOADS: usize = 16;

/// Each figure is the mean over the loads of their fastest trials, with the floor.
#[derive(Serialize)]
pub(crate) struct Cost {
    packet: &'static str,
    family: &'static str,
    off_ns: i64,
    on_ns: i64,
}

#[derive(Deserialize)]
struct Row {
    case: String,
    family: String,
    ns_min: i64,
}

pub(crate) fn measure(workspace: &Workspace) -> Result<Vec<Cost>> {
    let cases = CASES.map(|(case, _)| format!("{case},{case}{ON}"));
    let done = Command::new(workspace.binary("bench-dataplane")?)
        .args("--part packets --services 1 --trials 20 --packets 10000 --json".split(' '))
        .args(["--case", &cases.join(",")])
        .arg("--object")
        .arg(workspace.target().join("bpf/measured.o"))
        .args(["--loads", &LOADS.to_string()])
        .stderr(Stdio::inherit())
        .output()
        .context("run bench-dataplane")?;
    ensure!(done.status.success(), "bench-dataplane has failed");
    let rows: Vec<Row> = serde_json::from_slice(&done.stdout)?;
    let mut costs = Vec::new();
    for (case, packet) in CASES {
        for family in ["ipv4", "ipv6"] {
            let ns = |case: &str| {
                let own = (rows.iter()).filter(|row| row.case == case && row.family == family);
                let sum: i64 = own.map(|row| row.ns_min).sum();
                ensure!(sum > 0, "bench-dataplane lacks the case {case}");
                Ok((sum as f64 / LOADS as f64).round() as i64)
            };
            costs.push(Cost {
                packet,
                family,
                off_ns: ns(case)?,
                on_ns: ns(&format!("{case}{ON}"))?,
            });
        }
    }
    Ok(costs)
}

pub(crate) fn table(costs: &[Cost]) -> Table {
    let columns = ["a pod's packet", "family", "off", "on", "added"];
    let mut table = Table::new("Flow history, ns per packet", columns);
    for cost in costs {
        table.add([
            cost.packet.to_owned(),
            cost.family.to_owned(),
            cost.off_ns.to_string(),
            cost.on_ns.to_string(),
            format!("{:+}", cost.on_ns - cost.off_ns),
        ]);
    }
    table
}
