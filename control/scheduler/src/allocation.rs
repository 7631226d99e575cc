//! Scores a node by how full it would be.
//!
//! Source: `k8s.io/kubernetes/pkg/scheduler/framework/plugins/noderesources`.

use serde::Deserialize;

use crate::{
    node_info::{NodeInfo, PodInfo},
    requests::Amounts,
    scaling::as_f64,
};

/// A resource, and how much it counts.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Resource {
    name: String,
    #[serde(default = "one")]
    pub(crate) weight: u8,
}

/// The `scoringStrategy` of a profile.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Strategy {
    #[serde(rename = "type")]
    kind: Kind,
    resources: Vec<Resource>,
    requested_to_capacity_ratio: Option<Curve>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
enum Kind {
    LeastAllocated,
    MostAllocated,
    RequestedToCapacityRatio,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Curve {
    shape: Vec<Point>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Point {
    /// From 0 to 100.
    utilization: u8,
    /// From 0 to 10.
    score: u8,
}

const fn one() -> u8 {
    1
}

impl Resource {
    pub(crate) fn usual() -> Vec<Self> {
        let resource = |name: &str| Self {
            name: name.to_owned(),
            weight: 1,
        };
        vec![resource("cpu"), resource("memory")]
    }

    /// The share that would be in use. `None` if the node has none, or it is a device that the pod does not need.
    fn share(&self, wanted: &Amounts, held: &Amounts, info: &NodeInfo) -> Option<f64> {
        let (wanted, all) = (wanted.get(&self.name), info.allocatable.get(&self.name));
        let matters = wanted > 0 || matches!(&*self.name, "cpu" | "memory" | "ephemeral-storage");
        let used = held.get(&self.name).saturating_add(wanted);
        (matters && all > 0).then(|| (as_f64(used) / as_f64(all)).min(1.0))
    }
}

impl Default for Strategy {
    fn default() -> Self {
        Self {
            kind: Kind::LeastAllocated,
            resources: Resource::usual(),
            requested_to_capacity_ratio: None,
        }
    }
}

impl Strategy {
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let is_weighted = |resource: &Resource| (1..=100).contains(&resource.weight);
        if self.resources.is_empty() || !self.resources.iter().all(is_weighted) {
            return Err("scoringStrategy.resources: list some, with weights from 1 to 100");
        }
        match (self.kind, &self.requested_to_capacity_ratio) {
            (Kind::LeastAllocated | Kind::MostAllocated, None) => Ok(()),
            (Kind::RequestedToCapacityRatio, Some(curve)) if curve.is_valid() => Ok(()),
            _ => Err(
                "scoringStrategy.requestedToCapacityRatio: the type of that name, and no other, needs a shape \
                 with rising utilizations up to 100 and scores up to 10",
            ),
        }
    }

    /// From 0 to 1.
    pub(crate) fn score(&self, wanted: &PodInfo, info: &NodeInfo) -> f64 {
        let (mut sum, mut weights) = (0.0, 0.0);
        for resource in &self.resources {
            let Some(share) = resource.share(&wanted.scored, &info.scored, info) else {
                continue;
            };
            let score = match (&self.requested_to_capacity_ratio, self.kind) {
                (Some(curve), _) => curve.at(share * 100.0) / 10.0,
                (None, Kind::MostAllocated) => share,
                (None, _) => 1.0 - share,
            };
            sum += score * f64::from(resource.weight);
            weights += f64::from(resource.weight);
        }
        sum / f64::max(weights, 1.0)
    }
}

impl Curve {
    fn is_valid(&self) -> bool {
        let points = &self.shape;
        !points.is_empty()
            && points.is_sorted_by(|one, next| one.utilization < next.utilization)
            && points
                .iter()
                .all(|point| point.utilization <= 100 && point.score <= 10)
    }

    /// Straight between the points, and level beyond them.
    fn at(&self, utilization: f64) -> f64 {
        let next = self
            .shape
            .partition_point(|point| f64::from(point.utilization) < utilization);
        let [(x0, y0), (x1, y1)] = [next.saturating_sub(1), next.min(self.shape.len() - 1)]
            .map(|index| self.shape[index])
            .map(|point| (f64::from(point.utilization), f64::from(point.score)));
        y0 + (y1 - y0) * (utilization - x0) / f64::max(x1 - x0, 1.0)
    }
}

/// 1 if the same share of all `resources` would be in use, and less by the standard deviation of the shares.
pub(crate) fn balance(resources: &[Resource], wanted: &PodInfo, info: &NodeInfo) -> f64 {
    let (mut count, mut sum, mut squares) = (0.0, 0.0, 0.0);
    for share in resources
        .iter()
        .filter_map(|one| one.share(&wanted.requests, &info.requested, info))
    {
        (count, sum, squares) = (count + 1.0, sum + share, squares + share * share);
    }
    let count = f64::max(count, 1.0);
    1.0 - f64::max(squares / count - (sum / count).powi(2), 0.0).sqrt()
}

/// Whether a pod asks for any of `resources`. If not, it changes no node's balance.
pub(crate) fn is_needed(resources: &[Resource], wanted: &PodInfo) -> bool {
    resources
        .iter()
        .any(|resource| wanted.requests.get(&resource.name) > 0)
}
