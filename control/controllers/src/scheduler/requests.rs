//! What a pod asks a node for.

use std::{collections::BTreeMap, sync::LazyLock};

use fairlead_api::{
    footprint::{self, Side},
    quantity::Quantity,
};
use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::api::resource};

/// Amounts by resource, in thousandths (of a CPU, of a byte, of a device).
pub(super) type Amounts = BTreeMap<String, i64>;

/// What a container counts as, for scores only, when it asks for nothing: an idle node must still
/// look emptier than one full of pods that ask for nothing.
static IDLE: LazyLock<[(&str, Quantity); 2]> = LazyLock::new(|| {
    [("cpu", "100m"), ("memory", "200Mi")]
        .map(|(name, amount)| (name, Quantity::parse(amount).expect("both are quantities")))
});

/// Reads a resource list.
pub(super) fn amounts(of: Option<&BTreeMap<String, resource::Quantity>>) -> Amounts {
    in_millis(footprint::read(of))
}

/// What a pod's containers need at the same time: all that run together, or the greediest moment
/// of its start, whichever is more.
pub(super) fn of_pod(pod: &Pod) -> Amounts {
    with_overhead(pod, footprint::total_held(pod, Side::Requests))
}

/// The same with a floor for containers that do not say.
pub(super) fn of_pod_for_scores(pod: &Pod) -> Amounts {
    let total = footprint::total(pod, |container| {
        let mut held = footprint::held(pod, container, Side::Requests);
        for (name, idle) in *IDLE {
            held.entry(name.to_owned()).or_insert(idle);
        }
        held
    });
    with_overhead(pod, total)
}

/// Whether a resize has freed something on the pod's node.
pub(super) fn has_shrunk(old: &Pod, new: &Pod) -> bool {
    let now = of_pod(new);
    let mut before = of_pod(old).into_iter();
    before.any(|(name, amount)| now.get(&name).copied().unwrap_or(0) < amount)
}

fn with_overhead(pod: &Pod, total: footprint::Amounts) -> Amounts {
    let overhead = pod.spec.as_ref().and_then(|spec| spec.overhead.as_ref());
    let mut total = in_millis(total);
    add(&mut total, &amounts(overhead));
    total
}

fn in_millis(amounts: footprint::Amounts) -> Amounts {
    let amounts = amounts.into_iter();
    amounts
        .map(|(name, amount)| (name, amount.millis()))
        .collect()
}

pub(super) fn add(to: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        let sum = to.entry(name.clone()).or_default();
        *sum = sum.saturating_add(*amount);
    }
}

pub(super) fn subtract(from: &mut Amounts, less: &Amounts) {
    for (name, amount) in less {
        if let Some(sum) = from.get_mut(name) {
            *sum = sum.saturating_sub(*amount);
        }
    }
}
