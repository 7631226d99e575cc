use std::{collections::HashMap, sync::Arc};

use fairlead_api::{placement, storage, volume_backup::mover};
use fairlead_objects::{Object, ObjectName, any_controller, has_own_address};
use k8s_openapi::api::core::v1::{Node, Pod, Taint};

use crate::{
    host_ports::{self, HostPort},
    peer::Peer,
    precedence::Precedence,
    requests::{self, Amounts},
};

/// The most pods on a node, whatever it reports. The dataplane's maps hold as many. A node can delete its pods and never
/// confirm their end, so it could otherwise fill the store with their replacements.
pub(crate) const PODS_MAX: usize = 4096;

/// What the scheduler remembers of a pod on a node.
#[derive(Clone, Debug)]
pub(crate) struct PodInfo {
    pub(crate) requests: Amounts,
    pub(crate) scored: Amounts,
    /// While it is pending: the resources that a claim gives it on a node that does not report them.
    pub(crate) claimable: Vec<String>,
    pub(crate) ports: Vec<HostPort>,
    pub(crate) claims: Vec<ObjectName>,
    /// A backup's pod shares even a claim that is for one pod.
    pub(crate) is_mover: bool,
    /// Whether it has a node selector or a required node affinity.
    pub(crate) picks_nodes: bool,
    /// The uid of its controller.
    pub(crate) owner: Option<String>,
    /// Its namespace, if it has an address of its own.
    addressed_in: Option<String>,
    pub(crate) peer: Arc<Peer>,
    pub(crate) precedence: Precedence,
}

impl PodInfo {
    pub(crate) fn new(pod: &Pod) -> Self {
        Self {
            requests: requests::of_pod(pod),
            scored: requests::of_pod_for_scores(pod),
            claimable: Vec::new(),
            ports: host_ports::of_pod(pod),
            claims: storage::claim_names(pod)
                .map(|name| ObjectName::new(pod.object_name().namespace, name))
                .collect(),
            is_mover: mover::is_mover(pod),
            picks_nodes: placement::picks_nodes(pod),
            owner: any_controller(pod).map(|owner| owner.uid.clone()),
            addressed_in: has_own_address(pod).then(|| pod.object_name().namespace),
            peer: Arc::new(Peer::new(pod)),
            precedence: Precedence::of(pod),
        }
    }
}

/// A node's index. It is given out again once the node and its pods are gone.
pub(crate) type NodeId = usize;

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
    /// Boxed, because up to half of the table is empty.
    pod_infos: HashMap<String, Box<PodInfo>>,
    /// How many pods have an address of their own, by namespace.
    addressed_pods: HashMap<String, u64>,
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
        let reported = usize::try_from(self.allocatable.get("pods") / 1000).unwrap_or(0);
        self.pods_max = reported.min(PODS_MAX);
        self.node = node;
    }

    /// A label of the node.
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        let labels = self.node.as_ref()?.metadata.labels.as_ref()?;
        labels.get(key).map(String::as_str)
    }

    pub(crate) fn insert(&mut self, uid: &str, pod_info: PodInfo) {
        self.remove(uid);
        self.requested.add(&pod_info.requests);
        self.scored.add(&pod_info.scored);
        if let Some(namespace) = &pod_info.addressed_in {
            *self.addressed_pods.entry(namespace.clone()).or_default() += 1;
        }
        self.pod_infos.insert(uid.to_owned(), Box::new(pod_info));
    }

    pub(crate) fn remove(&mut self, uid: &str) -> Option<PodInfo> {
        let pod_info = self.pod_infos.remove(uid)?;
        if self.requested.is_saturated() || self.scored.is_saturated() {
            // A pod that names its node can ask for any amount.
            (self.requested, self.scored) = Default::default();
            for other in self.pod_infos.values() {
                self.requested.add(&other.requests);
                self.scored.add(&other.scored);
            }
        } else {
            self.requested.subtract(&pod_info.requests);
            self.scored.subtract(&pod_info.scored);
        }
        if let Some(namespace) = &pod_info.addressed_in
            && let Some(count) = self.addressed_pods.get_mut(namespace)
        {
            *count -= 1;
            if *count == 0 {
                self.addressed_pods.remove(namespace);
            }
        }
        Some(*pod_info)
    }

    pub(crate) fn pod_infos(&self) -> impl Iterator<Item = &PodInfo> {
        self.pod_infos.values().map(Box::as_ref)
    }

    /// How many pods of a namespace have an address of their own here.
    pub(crate) fn addressed_pods(&self, namespace: &str) -> u64 {
        self.addressed_pods.get(namespace).copied().unwrap_or(0)
    }

    pub(crate) fn count(&self) -> usize {
        self.pod_infos.len()
    }
}
