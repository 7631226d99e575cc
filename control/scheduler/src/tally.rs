//! Counts of pods by the domains of one label.

use std::sync::Arc;

use crate::{node_info::NodeId, nodes::Nodes, topology::Domains};

/// A sum for each domain of a label.
pub(crate) struct Tally {
    pub(crate) domains: Arc<Domains>,
    pub(crate) sums: Vec<i64>,
}

impl Tally {
    pub(crate) fn new(nodes: &Nodes, key: &str) -> Self {
        let domains = nodes.domains(key);
        Self {
            sums: vec![0; domains.count],
            domains,
        }
    }

    pub(crate) fn add(&mut self, counts: impl Iterator<Item = (NodeId, i64)>, weight: i64) {
        for (node, count) in counts {
            if let Some(domain) = self.domains.of(node) {
                self.sums[domain] += count * weight;
            }
        }
    }

    /// The sum of a node's domain; `None` if the node lacks the label.
    pub(crate) fn around(&self, node: NodeId) -> Option<i64> {
        Some(self.sums[self.domains.of(node)?])
    }
}
