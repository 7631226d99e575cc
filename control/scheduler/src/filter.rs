//! Which nodes a pod may run on, and in upstream's words why not.

use std::sync::LazyLock;

use fairlead_api::placement::{self, tolerates};
use k8s_openapi::api::core::v1::{Pod, Taint};

use crate::{
    host_ports,
    node_info::{NodeInfo, PodInfo},
    pod_queue::Causes,
};

/// A message names this many of the resources that one node lacks. A pod can request thousands.
const LACKING_MAX: usize = 16;

/// A pod that tolerates this may go to a cordoned node.
static CORDON: LazyLock<Taint> = LazyLock::new(|| Taint {
    key: "node.kubernetes.io/unschedulable".to_owned(),
    effect: "NoSchedule".to_owned(),
    ..Taint::default()
});

/// Why a pod cannot run on a node. As upstream, the first filter that refuses speaks.
#[derive(Clone, Copy)]
pub(crate) enum Refusal<'a> {
    /// What would have to change, and the message.
    Plain(Causes, &'a str),
    Taint(&'a Taint),
    Resources,
}

impl Refusal<'_> {
    pub(crate) fn cause(self) -> Causes {
        match self {
            Self::Plain(cause, _) => cause,
            Self::Taint(_) => Causes::NODES,
            Self::Resources => Causes::CAPACITY,
        }
    }

    /// Only a lack of resources can have several.
    pub(crate) fn messages(self, wanted: &PodInfo, info: &NodeInfo) -> Vec<String> {
        match self {
            Self::Plain(_, message) => vec![message.to_owned()],
            Self::Taint(Taint { key, value, .. }) => {
                let value = value.as_deref().unwrap_or_default();
                vec![format!("node(s) had untolerated taint {{{key}: {value}}}")]
            }
            Self::Resources => {
                let full = is_full(info).then(|| "Too many pods".to_owned());
                let lacking = lacking(wanted, info).map(|name| format!("Insufficient {name}"));
                full.into_iter().chain(lacking.take(LACKING_MAX)).collect()
            }
        }
    }
}

/// Runs the filters that look only at the node and its pods.
pub(crate) fn refusal<'a>(pod: &Pod, wanted: &PodInfo, info: &'a NodeInfo) -> Option<Refusal<'a>> {
    let of_node = |message| Some(Refusal::Plain(Causes::NODES, message));
    let Some(node) = &info.node else {
        return of_node("node(s) were not ready");
    };
    if info.is_cordoned && !is_tolerated(pod, &CORDON) {
        return of_node("node(s) were unschedulable");
    }
    if let Some(taint) = untolerated(pod, info) {
        return Some(Refusal::Taint(taint));
    }
    if wanted.picks_nodes && !placement::allows(pod, node) {
        return of_node("node(s) didn't match Pod's node affinity/selector");
    }
    let taken = || info.pod_infos().flat_map(|pod_info| &pod_info.ports);
    if wanted
        .ports
        .iter()
        .any(|port| taken().any(|taken| port.excludes(taken)))
    {
        return Some(Refusal::Plain(Causes::CAPACITY, host_ports::REASON));
    }
    (is_full(info) || lacking(wanted, info).next().is_some()).then_some(Refusal::Resources)
}

fn is_full(info: &NodeInfo) -> bool {
    info.count() >= info.pods_max
}

fn lacking<'a>(wanted: &'a PodInfo, info: &'a NodeInfo) -> impl Iterator<Item = &'a str> {
    let free = |name| {
        info.allocatable
            .get(name)
            .saturating_sub(info.requested.get(name))
    };
    let lacking = wanted
        .requests
        .iter()
        .filter(move |(name, amount)| *amount > free(*name).max(0));
    let is_claimable = |name: &str| {
        wanted.claimable.iter().any(|own| own == name) && info.allocatable.get(name) == 0
    };
    lacking
        .map(|(name, _)| name)
        .filter(move |name| !is_claimable(name))
}

/// The first taint that keeps a pod off a node.
pub(crate) fn untolerated<'a>(pod: &Pod, info: &'a NodeInfo) -> Option<&'a Taint> {
    let mut taints = info.taints.iter();
    taints.find(|taint| {
        matches!(&*taint.effect, "NoSchedule" | "NoExecute") && !is_tolerated(pod, taint)
    })
}

pub(crate) fn is_tolerated(pod: &Pod, taint: &Taint) -> bool {
    let mut tolerations = pod
        .spec
        .iter()
        .flat_map(|spec| spec.tolerations.iter().flatten());
    tolerations.any(|toleration| tolerates(toleration, taint))
}
