//! Prefers the nodes that need not pull a pod's images.
//!
//! Source: `k8s.io/kubernetes/pkg/scheduler/framework/plugins/imagelocality`.

use std::collections::HashMap;

use fairlead_oci::Reference;
use k8s_openapi::api::core::v1::{ContainerImage, Node, Pod};

use crate::{
    node_info::{NodeId, NodeInfo},
    scaling::as_f64,
};

/// Less than this is pulled in no time.
const BYTES_MIN: f64 = 23.0 * 1024.0 * 1024.0;
/// More than this for each container counts no further.
const BYTES_MAX: f64 = 1000.0 * 1024.0 * 1024.0;

/// For each complete name of an image: its size on the nodes that have it.
#[derive(Default)]
pub(crate) struct Images(HashMap<String, HashMap<NodeId, i64>>);

impl Images {
    pub(crate) fn replace(&mut self, id: NodeId, old: Option<&Node>, new: Option<&Node>) {
        let (old, new) = (listed(old), listed(new));
        if old == new {
            return;
        }
        for name in old.iter().flat_map(names) {
            if let Some(holders) = self.0.get_mut(&name) {
                holders.remove(&id);
                if holders.is_empty() {
                    self.0.remove(&name);
                }
            }
        }
        for image in new {
            for name in names(image) {
                let holders = self.0.entry(name).or_default();
                holders.insert(id, image.size_bytes.unwrap_or(0));
            }
        }
    }

    /// From 0 to 1 for each of `fitting`, of `node_count` nodes. An image counts less if few nodes have it, or all
    /// its pods would crowd onto them.
    pub(crate) fn scores(&self, pod: &Pod, fitting: &[&NodeInfo], node_count: usize) -> Vec<f64> {
        let Some(spec) = pod.spec.as_ref().filter(|_| !self.0.is_empty()) else {
            return Vec::new();
        };
        let containers = spec
            .init_containers
            .iter()
            .flatten()
            .chain(&spec.containers);
        let bytes_max = BYTES_MAX * containers.clone().count() as f64;
        let wanted = containers.filter_map(|container| complete(container.image.as_deref()?));
        let holders = Vec::from_iter(wanted.filter_map(|name| self.0.get(&name)));
        let score = |info: &&NodeInfo| {
            let present = holders.iter().filter_map(|holders| {
                Some(as_f64(*holders.get(&info.id)?) * holders.len() as f64 / node_count as f64)
            });
            ((present.sum::<f64>() - BYTES_MIN) / (bytes_max - BYTES_MIN)).clamp(0.0, 1.0)
        };
        fitting.iter().map(score).collect()
    }
}

fn listed(node: Option<&Node>) -> &[ContainerImage] {
    let images = node.and_then(|node| node.status.as_ref()?.images.as_deref());
    images.unwrap_or_default()
}

fn names(image: &ContainerImage) -> impl Iterator<Item = String> {
    image
        .names
        .iter()
        .flatten()
        .filter_map(|name| complete(name))
}

fn complete(name: &str) -> Option<String> {
    Some(name.parse::<Reference>().ok()?.to_string())
}
