//! The scheduler's picture of the cluster, and where a pod fits in it.

use std::collections::{BTreeMap, HashMap};

use fairlead_objects::{Object, Table};
use k8s_openapi::api::core::v1::{Namespace, Pod};

use super::{
    filter,
    node_info::{NodeInfo, Resident},
    peers::Peers,
    pod_affinity::{self, PodAffinity},
    score,
    spread::{self, Spread},
    volumes::{IN_USE, Needs},
};
use crate::network::Supply;

/// The nodes and what is, or is about to be, on each of them.
#[derive(Default)]
pub(super) struct Cluster {
    pub(super) nodes: BTreeMap<String, NodeInfo>,
    /// Where each pod counts.
    places: HashMap<String, String>,
    peers: Peers,
    /// The pods that wait for their victims to leave a node, by uid.
    nominees: HashMap<String, (String, Resident)>,
}

/// A pod that needs a node, and what decides where it fits.
pub(super) struct Applicant<'a> {
    pub(super) pod: &'a Pod,
    pub(super) resident: Resident,
    /// Where it would get an address, if not everywhere.
    supply: Option<&'a Supply>,
    namespaces: &'a Table<Namespace>,
    needs: &'a Needs,
}

impl<'a> Applicant<'a> {
    pub(super) fn new(
        pod: &'a Pod,
        supply: Option<&'a Supply>,
        namespaces: &'a Table<Namespace>,
        needs: &'a Needs,
    ) -> Self {
        Self {
            pod,
            resident: Resident::new(pod),
            supply,
            namespaces,
            needs,
        }
    }
}

impl Cluster {
    /// Returns the test that says why a pod cannot run on a node.
    pub(super) fn filter<'a>(
        &'a self,
        applicant: &'a Applicant<'a>,
    ) -> impl Fn(&NodeInfo) -> Vec<String> {
        let Applicant {
            pod,
            resident,
            supply,
            namespaces,
            needs,
        } = applicant;
        let spread = Spread::new(pod, &resident.peer, &self.peers, &self.nodes);
        let affinity = PodAffinity::new(&resident.peer, &self.peers, &self.nodes, namespaces);
        let addresses = supply.map(|supply| (supply, self.lodgers(supply)));
        let is_in_use = needs.exclusive.iter().any(|claim| {
            let mut others = self.nodes.values().flat_map(NodeInfo::residents);
            others.any(|other| {
                other.claims.contains(claim) && other.standing.uid != resident.standing.uid
            })
        });
        move |info: &NodeInfo| {
            let mut reasons = filter::reasons(pod, resident, info);
            if reasons.is_empty() {
                let refusal = needs
                    .obstacle
                    .as_deref()
                    .or(is_in_use.then_some(IN_USE))
                    .or_else(|| needs.refusal(info));
                let refusal = refusal
                    .or_else(|| spread.refusal(info))
                    .or_else(|| affinity.refusal(info));
                reasons.extend(refusal.map(str::to_owned));
            }
            if let Some((supply, lodgers)) = &addresses
                && reasons.is_empty()
                && !supply.reaches(&info.name(), lodgers)
            {
                reasons.push("node(s) had no free address of the pod's subnet".to_owned());
            }
            reasons
        }
    }

    pub(super) fn is_placed(&self, uid: &str) -> bool {
        self.places.contains_key(uid)
    }

    /// The node that a pod has made room on.
    pub(super) fn nominated(&self, uid: &str) -> Option<&NodeInfo> {
        self.nodes.get(&self.nominees.get(uid)?.0)
    }

    pub(super) fn best(&self, applicant: &Applicant<'_>) -> Result<String, String> {
        let Self { nodes, peers, .. } = self;
        let Applicant {
            pod,
            resident,
            namespaces,
            needs,
            ..
        } = applicant;
        if let Some(obstacle) = &needs.obstacle {
            let count = nodes.values().filter(|info| info.node.is_some()).count();
            return Err(format!("0/{count} nodes are available: {obstacle}."));
        }
        let reasons = self.filter(applicant);
        if let Some(info) = self
            .nominated(pod.uid())
            .filter(|info| reasons(info).is_empty())
        {
            return Ok(info.name());
        }
        let mut fitting = Vec::new();
        let mut refusals: BTreeMap<String, usize> = BTreeMap::new();
        let mut count = 0;
        for info in nodes.values().filter(|info| info.node.is_some()) {
            count += 1;
            let reasons = reasons(info);
            if reasons.is_empty() {
                fitting.push(info);
            }
            for reason in reasons {
                *refusals.entry(reason).or_default() += 1;
            }
        }
        if !needs.avoided.is_empty()
            && fitting
                .iter()
                .any(|info| !needs.avoided.contains(&info.name()))
        {
            fitting.retain(|info| !needs.avoided.contains(&info.name()));
        }
        let liked = pod_affinity::scores(&resident.peer, &fitting, peers, nodes, namespaces);
        let even = spread::scores(pod, &resident.peer, &fitting, peers, nodes);
        let company: Vec<f64> = liked
            .iter()
            .zip(even)
            .map(|(one, other)| one + other)
            .collect();
        let best = score::best(pod, resident, &fitting, &company);
        best.map(NodeInfo::name)
            .ok_or_else(|| explain(count, &refusals))
    }

    pub(super) fn nominate(&mut self, pod: &Pod, node: Option<&str>) -> bool {
        let Some(node) = node else {
            return self.nominees.remove(pod.uid()).is_some();
        };
        self.nominees
            .insert(pod.uid().to_owned(), (node.to_owned(), Resident::new(pod)));
        false
    }

    /// Decides as if the nominees of at least the applicant's priority were on their nodes already.
    pub(super) fn with_nominees<T>(
        &mut self,
        applicant: &Applicant<'_>,
        decide: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let own = &applicant.resident.standing;
        let ahead = self.nominees.values().filter(|(_, nominee)| {
            nominee.standing.priority >= own.priority && nominee.standing.uid != own.uid
        });
        let ahead: Vec<_> = ahead.cloned().collect();
        for (node, nominee) in &ahead {
            self.set(&nominee.standing.uid, node, nominee.clone());
        }
        let decided = decide(self);
        for (_, nominee) in &ahead {
            self.remove(&nominee.standing.uid);
        }
        decided
    }

    /// How many pods of a subnet each node has.
    fn lodgers(&self, supply: &Supply) -> BTreeMap<&str, u64> {
        let nodes = self.nodes.iter().map(|(name, info)| {
            let counts = supply.namespaces.iter().map(|one| info.lodgers(one));
            (name.as_str(), counts.sum())
        });
        nodes.collect()
    }

    pub(super) fn set(&mut self, uid: &str, node: &str, resident: Resident) {
        self.remove(uid);
        self.places.insert(uid.to_owned(), node.to_owned());
        self.peers.insert(&resident.peer, node);
        self.nodes
            .entry(node.to_owned())
            .or_default()
            .insert(uid, resident);
    }

    pub(super) fn remove(&mut self, uid: &str) {
        let Some(node) = self.places.remove(uid) else {
            return;
        };
        if let Some(info) = self.nodes.get_mut(&node) {
            if let Some(resident) = info.remove(uid) {
                self.peers.remove(&resident.peer, &node);
            }
            if info.node.is_none() && info.count() == 0 {
                self.nodes.remove(&node);
            }
        }
    }
}

/// Upstream's sentence about a pod that fits nowhere.
fn explain(nodes: usize, refusals: &BTreeMap<String, usize>) -> String {
    if nodes == 0 {
        return "no nodes available to schedule pods".to_owned();
    }
    let mut parts: Vec<String> = refusals
        .iter()
        .map(|(reason, count)| format!("{count} {reason}"))
        .collect();
    parts.sort();
    format!("0/{nodes} nodes are available: {}.", parts.join(", "))
}
