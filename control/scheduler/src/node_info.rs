use std::{collections::HashMap, sync::Arc};

use fairlead_api::{placement, storage};
use fairlead_objects::{Object, ObjectName, any_controller, has_own_address};
use k8s_openapi::api::core::v1::{Node, Pod, Taint};

use crate::{
    host_ports::{self, HostPort},
    nodes::NodeId,
    peer::Peer,
    preemption::Standing,
    requests::{self, Amounts},
};

/// What the scheduler remembers of a pod on a node.
#[derive(Clone, Debug)]
pub(crate) struct Resident {
    pub(crate) requests: Amounts,
    pub(crate) scored: Amounts,
    pub(crate) ports: Vec<HostPort>,
    pub(crate) claims: Vec<ObjectName>,
    /// Whether it has a node selector or a required node affinity.
    pub(crate) picks_nodes: bool,
    /// The uid of its controller.
    pub(crate) owner: Option<String>,
    /// Its namespace, if it has an address of its own.
    lodges_in: Option<String>,
    pub(crate) peer: Arc<Peer>,
    pub(crate) standing: Standing,
}

impl Resident {
    pub(crate) fn new(pod: &Pod) -> Self {
        Self {
            requests: requests::of_pod(pod),
            scored: requests::of_pod_for_scores(pod),
            ports: host_ports::of_pod(pod),
            claims: storage::claim_names(pod)
                .map(|name| ObjectName::new(pod.object_name().namespace, name))
                .collect(),
            picks_nodes: placement::picks_nodes(pod),
            owner: any_controller(pod).map(|owner| owner.uid.clone()),
            lodges_in: has_own_address(pod).then(|| pod.object_name().namespace),
            peer: Arc::new(Peer::new(pod)),
            standing: Standing::of(pod),
        }
    }
}

/// A node and what is on it.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeInfo {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    /// `None` while only its pods are known. The next four fields repeat what most decisions need of it.
    pub(crate) node: Option<Arc<Node>>,
    pub(crate) is_cordoned: bool,
    pub(crate) taints: Vec<Taint>,
    pub(crate) pods_max: usize,
    pub(crate) allocatable: Amounts,
    pub(crate) requested: Amounts,
    pub(crate) scored: Amounts,
    residents: HashMap<String, Resident>,
    /// How many residents have an address of their own, by namespace.
    lodgers: HashMap<String, u64>,
}

impl NodeInfo {
    pub(crate) fn named(id: NodeId, name: &str) -> Self {
        Self {
            id,
            name: name.to_owned(),
            ..Self::default()
        }
    }

    pub(crate) fn set_node(&mut self, node: Option<Arc<Node>>) {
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
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        let labels = self.node.as_ref()?.metadata.labels.as_ref()?;
        labels.get(key).map(String::as_str)
    }

    pub(crate) fn insert(&mut self, uid: &str, resident: Resident) {
        self.remove(uid);
        self.requested.add(&resident.requests);
        self.scored.add(&resident.scored);
        if let Some(namespace) = &resident.lodges_in {
            *self.lodgers.entry(namespace.clone()).or_default() += 1;
        }
        self.residents.insert(uid.to_owned(), resident);
    }

    pub(crate) fn remove(&mut self, uid: &str) -> Option<Resident> {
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

    pub(crate) fn residents(&self) -> impl Iterator<Item = &Resident> {
        self.residents.values()
    }

    /// How many pods of a namespace have an address of their own here.
    pub(crate) fn lodgers(&self, namespace: &str) -> u64 {
        self.lodgers.get(namespace).copied().unwrap_or(0)
    }

    pub(crate) fn count(&self) -> usize {
        self.residents.len()
    }
}
