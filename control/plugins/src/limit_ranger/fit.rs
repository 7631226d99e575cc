//! Fits a tenant's default limits to a pod. Nobody has chosen them, so they should neither refuse nor evict it: its
//! quota is the bound.

use fairlead_api::{
    footprint::Side,
    json::{list, text},
    quantity::Quantity,
};
use serde_json::Value;

use crate::{
    amounts::{self, Amounts},
    pod,
};

const DISK: &str = "ephemeral-storage";

pub(super) struct Fit<'a> {
    /// The items of all the namespace's ranges.
    bounds: Vec<&'a Value>,
    pod_limits: Amounts,
    container_count: i128,
    /// How much of the `emptyDir`s' stated sizes no container's limit covers yet.
    uncovered_disk: Quantity,
}

impl<'a> Fit<'a> {
    pub(super) fn new(pod: &Value, ranges: &'a [Value]) -> Self {
        let mut uncovered_disk = Quantity::ZERO;
        for volume in list(pod, "/spec/volumes") {
            if text(volume, "/emptyDir/medium").is_empty()
                && let Ok(size) = Quantity::from_json(&volume["emptyDir"]["sizeLimit"])
            {
                uncovered_disk = uncovered_disk + size;
            }
        }
        for container in list(pod, "/spec/containers") {
            uncovered_disk = uncovered_disk - amounts::of(&Side::Limits.of_json(container), DISK);
        }
        let bounds = ranges.iter().flat_map(|range| list(range, "/spec/limits"));
        Self {
            bounds: bounds.collect(),
            pod_limits: Side::Limits.of_json(&pod["spec"]),
            container_count: pod::sized_containers(pod).count().max(1) as i128,
            uncovered_disk,
        }
    }

    /// Changes the limits `names`, which the container has just got by default.
    pub(super) fn apply(&mut self, container: &mut Value, names: &[String]) {
        let requests = Side::Requests.of_json(container);
        let limits = Side::Limits.of_json(container);
        for name in names {
            let (request, mut limit) = (amounts::of(&requests, name), amounts::of(&limits, name));
            if name == DISK {
                limit = limit.max(self.uncovered_disk);
                self.uncovered_disk = Quantity::ZERO;
            }
            let limit = self
                .ceilings(name, request)
                .into_iter()
                .fold(limit, Ord::min);
            // Many charts state only requests.
            container["resources"]["limits"][name] = limit.max(request).to_string().into();
        }
    }

    /// The limits beyond which a container with this request would be refused.
    fn ceilings(&self, name: &str, request: Quantity) -> Vec<Quantity> {
        let of_pod = self.pod_limits.get(name).copied();
        let mut ceilings = Vec::from_iter(of_pod);
        let rounded_down = |millis: i128| {
            let step = if name == "cpu" { 1 } else { 1000 };
            Quantity::parse(&format!("{}m", millis - millis % step)).ok()
        };
        for bound in &self.bounds {
            let millis = |field: &str| {
                let amount = Quantity::from_json(&bound[field][name]);
                amount.ok().map(Quantity::wide_millis)
            };
            if let Some(ratio) = millis("maxLimitRequestRatio") {
                let most = request.wide_millis().saturating_mul(ratio) / 1000;
                ceilings.extend(rounded_down(most));
            }
            if text(bound, "/type") == "Pod"
                && of_pod.is_none()
                && let Some(max) = millis("max")
            {
                ceilings.extend(rounded_down(max / self.container_count));
            }
        }
        // A limit of 0 would mean none.
        ceilings.retain(|ceiling| *ceiling > Quantity::ZERO);
        ceilings
    }
}
