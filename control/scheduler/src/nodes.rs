//! All nodes, by number. A decision among thousands of them compares no names and no labels.

use std::{
    cell::{OnceCell, RefCell},
    collections::{BTreeMap, HashMap, HashSet},
    ops::{Index, IndexMut},
    sync::Arc,
};

use fairlead_api::balancing::ZONE_LABEL;
use k8s_openapi::api::core::v1::Node;

use crate::{
    image_locality::Images,
    node_info::{NodeId, NodeInfo},
    topology::Domains,
};

/// Users choose the labels, so the tables for them need a limit.
const LABELS_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct Nodes {
    infos: Vec<NodeInfo>,
    ids: BTreeMap<String, NodeId>,
    free: Vec<NodeId>,
    pub(crate) images: Images,
    /// By label. Like `order`, they are computed on demand, and forgotten when labels change.
    domains: RefCell<HashMap<String, Arc<Domains>>>,
    order: OnceCell<Vec<NodeId>>,
    label_keys: OnceCell<HashSet<String>>,
}

impl Nodes {
    pub(crate) fn get(&self, name: &str) -> Option<&NodeInfo> {
        self.ids.get(name).map(|id| &self.infos[*id])
    }

    /// The nodes that exist or still have pods, in the order of their names.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &NodeInfo> {
        self.ids.values().map(|id| &self.infos[*id])
    }

    /// The nodes that exist. Zones alternate, so that any stretch of the list is a fair sample.
    pub(crate) fn order(&self) -> &[NodeId] {
        self.order.get_or_init(|| {
            let mut counts: HashMap<Option<&str>, usize> = HashMap::new();
            let existing = self.iter().filter(|info| info.node.is_some());
            let mut ranked = Vec::from_iter(existing.map(|info| {
                let rank = counts.entry(info.label(ZONE_LABEL)).or_default();
                *rank += 1;
                (*rank, info.id)
            }));
            ranked.sort_by_key(|(rank, _)| *rank);
            ranked.into_iter().map(|(_, id)| id).collect()
        })
    }

    /// Whether any node has the label `key`.
    pub(crate) fn has_label(&self, key: &str) -> bool {
        let keys = self.label_keys.get_or_init(|| {
            let nodes = self.infos.iter().filter_map(|info| info.node.as_deref());
            let labels = nodes.filter_map(|node| node.metadata.labels.as_ref());
            let keys: HashSet<&String> = labels.flat_map(BTreeMap::keys).collect();
            keys.into_iter().cloned().collect()
        });
        keys.contains(key)
    }

    /// How the label `key` divides the nodes. A made-up key costs no table, and displaces none.
    pub(crate) fn domains(&self, key: &str) -> Arc<Domains> {
        let mut known = self.domains.borrow_mut();
        if let Some(domains) = known.get(key) {
            return Arc::clone(domains);
        }
        if !self.has_label(key) {
            return Arc::new(Domains::new(std::iter::empty()));
        }
        if known.len() == LABELS_MAX {
            known.clear();
        }
        let domains = Arc::new(Domains::new(self.infos.iter().map(|info| info.label(key))));
        known.insert(key.to_owned(), Arc::clone(&domains));
        domains
    }

    /// The number of a node, which need not exist yet.
    pub(crate) fn number(&mut self, name: &str) -> NodeId {
        if let Some(id) = self.ids.get(name) {
            return *id;
        }
        let id = self.free.pop().unwrap_or_else(|| {
            self.infos.push(NodeInfo::default());
            self.infos.len() - 1
        });
        self.infos[id] = NodeInfo::named(id, name);
        self.ids.insert(name.to_owned(), id);
        id
    }

    pub(crate) fn set(&mut self, name: &str, node: Option<Arc<Node>>) {
        let id = self.number(name);
        let (old, new) = (self.infos[id].node.as_deref(), node.as_deref());
        if old.map(|old| &old.metadata.labels) != new.map(|new| &new.metadata.labels) {
            self.domains.get_mut().clear();
            self.order.take();
            self.label_keys.take();
        }
        self.images.replace(id, old, new);
        self.infos[id].set_node(node);
        self.release(id);
    }

    /// Frees the number of a node if neither it nor a pod of it is left.
    pub(crate) fn release(&mut self, id: NodeId) {
        let info = &self.infos[id];
        if info.node.is_none() && info.count() == 0 {
            self.ids.remove(&info.name);
            self.free.push(id);
        }
    }
}

impl Index<NodeId> for Nodes {
    type Output = NodeInfo;

    fn index(&self, id: NodeId) -> &NodeInfo {
        &self.infos[id]
    }
}

impl IndexMut<NodeId> for Nodes {
    fn index_mut(&mut self, id: NodeId) -> &mut NodeInfo {
        &mut self.infos[id]
    }
}
