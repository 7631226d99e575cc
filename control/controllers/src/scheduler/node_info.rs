use std::{collections::HashMap, sync::Arc};

use fairlead_api::storage;
use fairlead_objects::{Object, ObjectName, has_own_address};
use k8s_openapi::api::core::v1::{Node, Pod, Taint};

use super::{
    affinity,
    host_ports::{self, HostPort},
    nodes::NodeId,
    peer::Peer,
    preemption::Standing,
    requests::{self, Amounts},
};
use crate::replica_set::claim;

/// What the scheduler remembers of a pod on a node.
#[derive(Clone, Debug)]
pub(super) struct Resident {
    pub(super) requests: Amounts,
    pub(super) scored: Amounts,
    pub(super) ports: Vec<HostPort>,
    pub(super) claims: Vec<ObjectName>,
    /// Whether it has a node selector or a required node affinity.
    pub(super) picks_nodes: bool,
    /// The uid of its controller.
    pub(super) owner: Option<String>,
    /// Its namespace, if it has an address of its own.
    lodges_in: Option<String>,
    pub(super) peer: Arc<Peer>,
    pub(super) standing: Standing,
}

impl Resident {
    pub(super) fn new(pod: &Pod) -> Self {
        Self {
            requests: requests::of_pod(pod),
            scored: requests::of_pod_for_scores(pod),
            ports: host_ports::of_pod(pod),
            claims: storage::claim_names(pod)
                .map(|name| ObjectName::new(pod.object_name().namespace, name))
                .collect(),
            picks_nodes: affinity::picks_nodes(pod),
            owner: claim::any_controller(pod).map(|owner| owner.uid.clone()),
            lodges_in: has_own_address(pod).then(|| pod.object_name().namespace),
            peer: Arc::new(Peer::new(pod)),
            standing: Standing::of(pod),
        }
    }
}

/// A node and what is on it.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeInfo {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// `None` while only its pods are known. The next four fields repeat what most decisions need of it.
    pub(super) node: Option<Arc<Node>>,
    pub(super) is_cordoned: bool,
    pub(super) taints: Vec<Taint>,
    pub(super) pods_max: usize,
    pub(super) allocatable: Amounts,
    pub(super) requested: Amounts,
    pub(super) scored: Amounts,
    residents: HashMap<String, Resident>,
    /// How many residents have an address of their own, by namespace.
    lodgers: HashMap<String, u64>,
}

impl NodeInfo {
    pub(super) fn named(id: NodeId, name: &str) -> Self {
        Self {
            id,
            name: name.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn set_node(&mut self, node: Option<Arc<Node>>) {
        let spec = node.as_ref().and_then(|node| node.spec.as_ref());
        self.is_cordoned = spec.and_then(|spec| spec.unschedulable).unwrap_or(false);
        self.taints = spec
            .and_then(|spec| spec.taints.clone())
            .unwrap_or_default();
        let status = node.as_ref().and_then(|node| node.status.as_ref());
        self.allocatable = requests::amounts(
            status.and_then(|status| status.allocatable.as_ref().or(status.capacity.as_ref())),
        );
        self.pods_max = usize::try_from(self.allocatable.get("pods") / 1000).unwrap_or(0);
        self.node = node;
    }

    /// A label of the node.
    pub(super) fn label(&self, key: &str) -> Option<&str> {
        let labels = self.node.as_ref()?.metadata.labels.as_ref()?;
        labels.get(key).map(String::as_str)
    }

    pub(super) fn insert(&mut self, uid: &str, resident: Resident) {
        self.remove(uid);
        self.requested.add(&resident.requests);
        self.scored.add(&resident.scored);
        if let Some(namespace) = &resident.lodges_in {
            *self.lodgers.entry(namespace.clone()).or_default() += 1;
        }
        self.residents.insert(uid.to_owned(), resident);
    }

    pub(super) fn remove(&mut self, uid: &str) -> Option<Resident> {
        let resident = self.residents.remove(uid)?;
        self.requested.subtract(&resident.requests);
        self.scored.subtract(&resident.scored);
        if let Some(namespace) = &resident.lodges_in
            && let Some(count) = self.lodgers.get_mut(namespace)
        {
            *count -= 1;
            if *count == 0 {
                self.lodgers.remove(namespace);
            }
        }
        Some(resident)
    }

    pub(super) fn residents(&self) -> impl Iterator<Item = &Resident> {
        self.residents.values()
    }

    /// How many pods of a namespace have an address of their own here.
    pub(super) fn lodgers(&self, namespace: &str) -> u64 {
        self.lodgers.get(namespace).copied().unwrap_or(0)
    }

    pub(super) fn count(&self) -> usize {
        self.residents.len()
    }
}
