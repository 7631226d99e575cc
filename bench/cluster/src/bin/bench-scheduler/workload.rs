//! The nodes and pods of the benchmark, after the templates of Kubernetes' `test/integration/scheduler_perf`.

use clap::ValueEnum;
use serde::Serialize;
use serde_json::{Value, json};

const HOST: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";

/// The name of the profile that places the pods.
pub(crate) const PROFILE: &str = "bench";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Workload {
    /// Requests alone.
    Basic,
    /// No two pods of a colour on one node.
    AntiAffinity,
    /// The same as a preference.
    PreferredAntiAffinity,
    /// All pods of a colour in one zone.
    Affinity,
    /// Three zones, with a skew of 5 at most.
    Spread,
    /// The same as a preference.
    PreferredSpread,
}

impl Workload {
    /// Pods per second.
    pub(crate) const fn aim(self) -> u64 {
        match self {
            Self::Basic => 2_000,
            _ => 1_000,
        }
    }

    pub(crate) fn pod(self, number: u32, nodes: u32) -> Value {
        // As in scheduler_perf, pods that keep apart take two nodes in five.
        let colour = match self {
            Self::AntiAffinity | Self::Affinity => number / (nodes * 2 / 5).max(1),
            _ => 0,
        };
        let labels = json!({"color": format!("c{colour}")});
        let amounts = json!({"cpu": "100m", "memory": "500Mi"});
        let container = json!({
            "name": "pause", "image": "pause", "ports": [{"containerPort": 80}],
            "resources": {"requests": amounts, "limits": amounts},
        });
        let term =
            |key: &str| json!({"topologyKey": key, "labelSelector": {"matchLabels": labels}});
        let required =
            |key: &str| json!({"requiredDuringSchedulingIgnoredDuringExecution": [term(key)]});
        let spread = |otherwise: &str| {
            let mut constraint = term(ZONE);
            constraint["maxSkew"] = 5.into();
            constraint["whenUnsatisfiable"] = otherwise.into();
            json!({"topologySpreadConstraints": [constraint]})
        };
        let mut spec = match self {
            Self::Basic => json!({}),
            Self::AntiAffinity => json!({"affinity": {"podAntiAffinity": required(HOST)}}),
            Self::PreferredAntiAffinity => json!({"affinity": {"podAntiAffinity": {
                "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": term(HOST)}],
            }}}),
            Self::Affinity => json!({"affinity": {"podAffinity": required(ZONE)}}),
            Self::Spread => spread("DoNotSchedule"),
            Self::PreferredSpread => spread("ScheduleAnyway"),
        };
        spec["containers"] = json!([container]);
        spec["schedulerName"] = PROFILE.into();
        json!({"metadata": {"name": format!("pod-{number}"), "labels": labels}, "spec": spec})
    }
}

pub(crate) fn node(number: u32) -> Value {
    let name = format!("node-{number}");
    json!({
        "metadata": {"name": name, "labels": {HOST: name, ZONE: format!("zone-{}", number % 3)}},
        "status": {
            "capacity": {"pods": "110", "cpu": "4", "memory": "32Gi"},
            "conditions": [{"type": "Ready", "status": "True"}],
        },
    })
}
