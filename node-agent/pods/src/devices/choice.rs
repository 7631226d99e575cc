//! Which devices a container gets.

use std::collections::BTreeSet;

use fairlead_proto_device_plugin::{Device, DeviceChoice};
use fairlead_runtime::Topology;

pub(crate) const HEALTHY: &str = "Healthy";

/// A container's demand for one resource, and the devices that could meet it.
pub(super) struct DeviceRequest<'a> {
    resource: &'a str,
    count: usize,
    /// Each with whether the pod holds it already.
    free: Vec<(&'a Device, bool)>,
}

impl<'a> DeviceRequest<'a> {
    pub(super) fn new(
        resource: &'a str,
        count: usize,
        devices: &'a [Device],
        taken: &BTreeSet<String>,
        reusable: &BTreeSet<String>,
    ) -> Self {
        let free = devices
            .iter()
            .filter(|device| device.health == HEALTHY && !taken.contains(&device.id));
        let free = free
            .map(|device| (device, reusable.contains(&device.id)))
            .collect();
        Self {
            resource,
            count,
            free,
        }
    }

    /// The pod's own devices are required: the scheduler has counted them only once.
    pub(super) fn choice(&self, numa_node: Option<i64>) -> DeviceChoice {
        let own = self
            .on(numa_node)
            .filter(|(_, is_own)| *is_own)
            .take(self.count);
        DeviceChoice {
            available: self
                .on(numa_node)
                .map(|(device, _)| device.id.clone())
                .collect(),
            required: own.map(|(device, _)| device.id.clone()).collect(),
            count: self.count.try_into().unwrap_or(i32::MAX),
        }
    }

    /// A device that names no node is near to all.
    fn on(&self, numa_node: Option<i64>) -> impl Iterator<Item = &(&'a Device, bool)> {
        self.free.iter().filter(move |(device, _)| {
            numa_node.is_none_or(|node| {
                nodes(device).next().is_none() || nodes(device).any(|own| own == node)
            })
        })
    }
}

/// The first NUMA node that meets all requests, if the policy asks for one.
pub(super) fn numa_node(
    requests: &[DeviceRequest<'_>],
    policy: Topology,
) -> Result<Option<i64>, String> {
    if let Some(DeviceRequest {
        resource,
        count,
        free,
    }) = requests
        .iter()
        .find(|request| request.free.len() < request.count)
    {
        return Err(format!(
            "requested number of devices unavailable for {resource}. Requested: {count}, Available: {}",
            free.len()
        ));
    }
    let all = BTreeSet::from_iter(
        requests
            .iter()
            .flat_map(|request| &request.free)
            .flat_map(|(device, _)| nodes(device)),
    );
    let fits = |node: &i64| {
        requests
            .iter()
            .all(|request| request.on(Some(*node)).count() >= request.count)
    };
    match (policy, all.iter().copied().find(fits)) {
        (Topology::None, _) => Ok(None),
        (Topology::SingleNumaNode, None) if !all.is_empty() => Err(
            "no NUMA node has enough free devices, and pods.topology is single-numa-node"
                .to_owned(),
        ),
        (_, found) => Ok(found),
    }
}

/// The required devices, then those that the plugin prefers, then any.
pub(super) fn pick(choice: DeviceChoice, preferred: Vec<String>) -> Vec<String> {
    let mut free = BTreeSet::from_iter(&choice.available);
    for id in &choice.required {
        free.remove(id);
    }
    let others = preferred
        .iter()
        .chain(&choice.available)
        .filter(|id| free.remove(*id));
    let all = choice.required.iter().chain(others);
    all.take(choice.count.unsigned_abs() as usize)
        .cloned()
        .collect()
}

fn nodes(device: &Device) -> impl Iterator<Item = i64> {
    device
        .topology
        .iter()
        .flat_map(|topology| &topology.nodes)
        .map(|node| node.id)
}

#[cfg(test)]
mod tests {
    use fairlead_proto_device_plugin::{NumaNode, TopologyInfo};

    use super::*;

    #[test]
    fn devices_are_free_healthy_and_as_near_as_the_policy_asks() {
        let devices = [("a", 0), ("b", 1), ("c", 1), ("x", 0)].map(|(id, node)| Device {
            id: id.to_owned(),
            health: if id == "x" { "Unhealthy" } else { HEALTHY }.to_owned(),
            topology: Some(TopologyInfo {
                nodes: vec![NumaNode { id: node }],
            }),
        });
        let ids = |letters: &str| BTreeSet::from_iter(letters.chars().map(String::from));
        for (policy, count, [taken, reusable, preferred], expected) in [
            (Topology::None, 2, ["", "", ""], Some("ab")),
            (Topology::None, 2, ["a", "", "ax"], Some("bc")),
            (Topology::None, 2, ["", "c", "b"], Some("cb")),
            (Topology::None, 4, ["", "", ""], None),
            (Topology::BestEffort, 2, ["", "", ""], Some("bc")),
            (Topology::BestEffort, 2, ["b", "", ""], Some("ac")),
            (Topology::SingleNumaNode, 2, ["b", "", ""], None),
        ] {
            let requests = [DeviceRequest::new(
                "example.com/gpu",
                count,
                &devices,
                &ids(taken),
                &ids(reusable),
            )];
            let picked = numa_node(&requests, policy).map(|node| {
                pick(requests[0].choice(node), Vec::from_iter(ids(preferred))).concat()
            });
            assert_eq!(
                picked.ok().as_deref(),
                expected,
                "{policy:?} {count} {taken}"
            );
        }
    }
}
