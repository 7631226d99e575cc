//! Which nodes a pod may run on, and in upstream's words why not.

use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{Pod, Taint, Toleration};

use super::{
    affinity, host_ports,
    node_info::{NodeInfo, Resident},
    pod_queue::Causes,
};

/// A pod that tolerates this may go to a cordoned node.
static CORDON: LazyLock<Taint> = LazyLock::new(|| Taint {
    key: "node.kubernetes.io/unschedulable".to_owned(),
    effect: "NoSchedule".to_owned(),
    ..Taint::default()
});

/// Why a pod cannot run on a node. As upstream, the first filter that refuses speaks.
#[derive(Clone, Copy)]
pub(super) enum Refusal<'a> {
    /// What would have to change, and the message.
    Plain(Causes, &'a str),
    Taint(&'a Taint),
    Resources,
}

impl Refusal<'_> {
    pub(super) fn cause(self) -> Causes {
        match self {
            Self::Plain(cause, _) => cause,
            Self::Taint(_) => Causes::NODES,
            Self::Resources => Causes::ROOM,
        }
    }

    /// Only a lack of resources can have several.
    pub(super) fn messages(self, wanted: &Resident, info: &NodeInfo) -> Vec<String> {
        match self {
            Self::Plain(_, message) => vec![message.to_owned()],
            Self::Taint(Taint { key, value, .. }) => {
                let value = value.as_deref().unwrap_or_default();
                vec![format!("node(s) had untolerated taint {{{key}: {value}}}")]
            }
            Self::Resources => {
                let full = is_full(info).then(|| "Too many pods".to_owned());
                let lacking = lacking(wanted, info).map(|name| format!("Insufficient {name}"));
                full.into_iter().chain(lacking).collect()
            }
        }
    }
}

/// Runs the filters that look only at the node and its pods.
pub(super) fn refusal<'a>(pod: &Pod, wanted: &Resident, info: &'a NodeInfo) -> Option<Refusal<'a>> {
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
    if wanted.picks_nodes && !affinity::allows(pod, node) {
        return of_node("node(s) didn't match Pod's node affinity/selector");
    }
    let taken = || info.residents().flat_map(|resident| &resident.ports);
    if wanted
        .ports
        .iter()
        .any(|port| taken().any(|taken| port.excludes(taken)))
    {
        return Some(Refusal::Plain(Causes::ROOM, host_ports::REASON));
    }
    (is_full(info) || lacking(wanted, info).next().is_some()).then_some(Refusal::Resources)
}

fn is_full(info: &NodeInfo) -> bool {
    info.count() >= info.pods_max
}

fn lacking<'a>(wanted: &'a Resident, info: &'a NodeInfo) -> impl Iterator<Item = &'a str> {
    let free = |name| {
        info.allocatable
            .get(name)
            .saturating_sub(info.requested.get(name))
    };
    let lacking = wanted
        .requests
        .iter()
        .filter(move |(name, amount)| *amount > free(*name).max(0));
    lacking.map(|(name, _)| name)
}

/// The first taint that keeps a pod off a node.
pub(super) fn untolerated<'a>(pod: &Pod, info: &'a NodeInfo) -> Option<&'a Taint> {
    let mut taints = info.taints.iter();
    taints.find(|taint| {
        matches!(&*taint.effect, "NoSchedule" | "NoExecute") && !is_tolerated(pod, taint)
    })
}

pub(super) fn is_tolerated(pod: &Pod, taint: &Taint) -> bool {
    let mut tolerations = pod
        .spec
        .iter()
        .flat_map(|spec| spec.tolerations.iter().flatten());
    tolerations.any(|toleration| tolerates(toleration, taint))
}

/// Whether a toleration covers a taint.
pub(crate) fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let is_named =
        |own: Option<&String>, of: &str| own.is_none_or(|own| own.is_empty() || own == of);
    let has_key = toleration.key.as_ref().is_some_and(|key| !key.is_empty());
    let value = taint.value.as_deref().unwrap_or_default();
    let is_value = match toleration.operator.as_deref() {
        None | Some("" | "Equal") => {
            has_key && toleration.value.as_deref().unwrap_or_default() == value
        }
        Some("Exists") => true,
        Some(_) => false,
    };
    is_named(toleration.effect.as_ref(), &taint.effect)
        && is_named(toleration.key.as_ref(), &taint.key)
        && is_value
}
