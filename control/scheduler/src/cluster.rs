//! The scheduler's picture of the cluster, and where a pod fits in it.

use std::{
    collections::{BTreeMap, HashMap, btree_map::Entry},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use fairlead_objects::{Object, Table};
use k8s_openapi::api::core::v1::{Namespace, Pod};

use crate::{
    filter::{self, Refusal},
    node_info::{NodeId, NodeInfo, PodInfo},
    nodes::Nodes,
    peers::Peers,
    pod_affinity::PodAffinity,
    pod_queue::Causes,
    pools::NO_COPY,
    profile::Profile,
    spread::Spread,
    supply::Supply,
    topology::Counts,
    volumes::{IN_USE, Needs},
};

/// The nodes and what is, or is about to be, on each of them.
#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) nodes: Nodes,
    pub(crate) peers: Peers,
    /// Where the pods of each controller are, by its uid.
    pub(crate) owned: HashMap<String, Counts>,
    /// Where each pod counts.
    pod_nodes: HashMap<String, NodeId>,
    /// How many pods have each priority.
    priorities: BTreeMap<i32, usize>,
    /// The pods that wait for their victims to leave a node, by uid.
    nominees: HashMap<String, (String, PodInfo)>,
    /// Where in [`Nodes::order`] the next search begins, so that all nodes get their turn.
    pub(crate) cursor: usize,
}

/// A pod that needs a node, and what decides where it fits.
pub(crate) struct PendingPod<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) pod_info: PodInfo,
    pub(crate) profile: &'a Profile,
    pub(crate) namespaces: &'a Table<Namespace>,
    /// Where it would get an address, if not everywhere.
    supply: Option<&'a Supply>,
    pub(crate) needs: &'a Needs,
}

impl<'a> PendingPod<'a> {
    pub(crate) fn new(
        pod: &'a Pod,
        supply: Option<&'a Supply>,
        namespaces: &'a Table<Namespace>,
        needs: &'a Needs,
        profile: &'a Profile,
    ) -> Self {
        let mut pod_info = PodInfo::new(pod);
        if let Some(devices) = &needs.devices {
            pod_info.claimable.clone_from(&devices.extended);
        }
        Self {
            pod,
            pod_info,
            profile,
            supply,
            namespaces,
            needs,
        }
    }
}

impl Cluster {
    /// Returns the test that says why a pod cannot run on a node.
    pub(crate) fn filter<'a>(
        &'a self,
        pending_pod: &'a PendingPod<'a>,
    ) -> impl Fn(&'a NodeInfo) -> Option<Refusal<'a>> {
        let PendingPod {
            pod,
            pod_info,
            supply,
            namespaces,
            needs,
            ..
        } = pending_pod;
        let spread = Spread::new(pod, &pod_info.peer, &self.peers, &self.nodes);
        let affinity = PodAffinity::new(&pod_info.peer, &self.peers, &self.nodes, namespaces);
        let has_address = supply.map(|supply| supply.reach(self.addressed_pods(supply)));
        let is_in_use = !pod_info.is_mover
            && needs.exclusive.iter().any(|claim| {
                let mut others = self.nodes.iter().flat_map(NodeInfo::pod_infos);
                others.any(|other| {
                    other.claims.contains(claim)
                        && !other.is_mover
                        && other.precedence.uid != pod_info.precedence.uid
                })
            });
        let obstacle = needs.obstacle.as_deref().or(is_in_use.then_some(IN_USE));
        let with_copies = needs.pools.nodes_with_copies(|claim, node| {
            let mut others = self
                .nodes
                .get(node)
                .into_iter()
                .flat_map(NodeInfo::pod_infos);
            others.any(|other| {
                other.claims.contains(claim) && other.precedence.uid != pod_info.precedence.uid
            })
        });
        move |info: &'a NodeInfo| {
            if let Some(refusal) = filter::refusal(pod, pod_info, info) {
                Some(refusal)
            } else if let Some(message) = obstacle.or_else(|| needs.refusal(info)) {
                Some(Refusal::Plain(Causes::STORAGE, message))
            } else if with_copies
                .as_ref()
                .is_some_and(|nodes| !nodes.contains(info.name.as_str()))
            {
                Some(Refusal::Plain(Causes::STORAGE, NO_COPY))
            } else if let Some(message) = spread.refusal(info).or_else(|| affinity.refusal(info)) {
                Some(Refusal::Plain(Causes::PEERS, message))
            } else if has_address.as_ref().is_some_and(|has| !has(&info.name)) {
                let message = supply.map_or("", Supply::refusal);
                Some(Refusal::Plain(Causes::ADDRESSES, message))
            } else {
                let message = needs.devices.as_ref()?.refusal(&info.name)?;
                Some(Refusal::Plain(Causes::DEVICES, message))
            }
        }
    }

    /// Whether any pod has a lower priority than this.
    pub(crate) fn has_lower(&self, priority: i32) -> bool {
        self.priorities.range(..priority).next().is_some()
    }

    pub(crate) fn is_placed(&self, uid: &str) -> bool {
        self.pod_nodes.contains_key(uid)
    }

    /// The node that a pod has made room on.
    pub(crate) fn nominated(&self, uid: &str) -> Option<&NodeInfo> {
        self.nodes.get(&self.nominees.get(uid)?.0)
    }

    pub(crate) fn nominate(&mut self, pod: &Pod, node: Option<&str>) -> bool {
        let Some(node) = node else {
            return self.nominees.remove(pod.uid()).is_some();
        };
        self.nominees
            .insert(pod.uid().to_owned(), (node.to_owned(), PodInfo::new(pod)));
        false
    }

    /// Decides as if the nominees of at least the pending pod's priority were on their nodes already.
    pub(crate) fn with_nominees<T>(
        &mut self,
        pending_pod: &PendingPod<'_>,
        decide: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let own = &pending_pod.pod_info.precedence;
        let ahead = self.nominees.values().filter(|(_, nominee)| {
            nominee.precedence.priority >= own.priority && nominee.precedence.uid != own.uid
        });
        let ahead: Vec<_> = ahead.cloned().collect();
        for (node, nominee) in &ahead {
            self.set(&nominee.precedence.uid, node, nominee.clone());
        }
        // The nominees leave again even after a panic, or they would count as placed for ever.
        let decided = catch_unwind(AssertUnwindSafe(|| decide(self)));
        for (_, nominee) in &ahead {
            self.remove(&nominee.precedence.uid);
        }
        decided.unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// How many pods of a subnet the nodes have that have any.
    fn addressed_pods(&self, supply: &Supply) -> BTreeMap<&str, u64> {
        let nodes = self.nodes.iter().map(|info| {
            let counts = supply.namespaces.iter().map(|one| info.addressed_pods(one));
            (info.name.as_str(), counts.sum())
        });
        nodes.filter(|(_, count)| *count > 0).collect()
    }

    pub(crate) fn set(&mut self, uid: &str, node: &str, mut pod_info: PodInfo) {
        self.remove(uid);
        let id = self.nodes.number(node);
        self.pod_nodes.insert(uid.to_owned(), id);
        pod_info.peer = self.peers.insert(&pod_info.peer, id);
        if let Some(owner) = &pod_info.owner {
            self.owned.entry(owner.clone()).or_default().add(id, 1);
        }
        *self
            .priorities
            .entry(pod_info.precedence.priority)
            .or_default() += 1;
        self.nodes[id].insert(uid, pod_info);
    }

    pub(crate) fn remove(&mut self, uid: &str) {
        let Some(id) = self.pod_nodes.remove(uid) else {
            return;
        };
        let pod_info = self.nodes[id]
            .remove(uid)
            .expect("a placed pod is on its node");
        self.peers.remove(&pod_info.peer, id);
        if let Some(owner) = &pod_info.owner
            && let Some(siblings) = self.owned.get_mut(owner)
        {
            siblings.add(id, -1);
            if siblings.is_empty() {
                self.owned.remove(owner);
            }
        }
        if let Entry::Occupied(mut count) = self.priorities.entry(pod_info.precedence.priority) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        self.nodes.release(id);
    }
}
