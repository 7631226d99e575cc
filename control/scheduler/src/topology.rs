//! Counts of pods by node, and by the domains that a label of nodes defines: hosts, racks, zones.

use std::collections::HashMap;

use crate::node_info::NodeId;

/// The values of one label, numbered from 0.
pub(crate) struct Domains {
    of_nodes: Vec<Option<u32>>,
    pub(crate) count: usize,
}

impl Domains {
    /// `values` has each node's value of the label, in the order of the nodes' numbers.
    pub(crate) fn new<'a>(values: impl Iterator<Item = Option<&'a str>>) -> Self {
        let mut numbers: HashMap<&str, u32> = HashMap::new();
        let of_nodes = values.map(|value| {
            let next = u32::try_from(numbers.len()).ok()?;
            Some(*numbers.entry(value?).or_insert(next))
        });
        Self {
            of_nodes: of_nodes.collect(),
            count: numbers.len(),
        }
    }

    /// `None` if the node lacks the label.
    pub(crate) fn of(&self, node: NodeId) -> Option<usize> {
        Some((*self.of_nodes.get(node)?)? as usize)
    }
}

/// How many of some pods each node has.
#[derive(Default)]
pub(crate) struct Counts(HashMap<NodeId, i64>);

impl Counts {
    pub(crate) fn add(&mut self, node: NodeId, step: i64) {
        let count = self.0.entry(node).or_default();
        *count += step;
        if *count == 0 {
            self.0.remove(&node);
        }
    }

    pub(crate) fn on(&self, node: NodeId) -> i64 {
        self.0.get(&node).copied().unwrap_or(0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, i64)> {
        self.0.iter().map(|(node, count)| (*node, *count))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
