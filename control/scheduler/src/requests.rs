//! What a pod asks a node for.

use std::{collections::BTreeMap, sync::LazyLock};

use fairlead_api::{
    footprint::{self, Side},
    quantity::Quantity,
};
use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::api::resource};

/// Amounts by resource, in thousandths (of a CPU, of a byte, of a device).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    /// These two are read for every node of every decision.
    cpu: i64,
    memory: i64,
    others: BTreeMap<String, i64>,
}

impl Amounts {
    /// 0 for a resource that is not listed.
    pub(crate) fn get(&self, name: &str) -> i64 {
        match name {
            "cpu" => self.cpu,
            "memory" => self.memory,
            other => self.others.get(other).copied().unwrap_or(0),
        }
    }

    /// The amounts that are not 0.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, i64)> {
        let others = self
            .others
            .iter()
            .map(|(name, amount)| (name.as_str(), *amount));
        let all = [("cpu", self.cpu), ("memory", self.memory)]
            .into_iter()
            .chain(others);
        all.filter(|(_, amount)| *amount != 0)
    }

    /// Whether a sum has reached the end of its type, and so has forgotten its terms.
    pub(crate) fn is_saturated(&self) -> bool {
        self.iter().any(|(_, amount)| amount == i64::MAX)
    }

    pub(crate) fn add(&mut self, more: &Self) {
        more.iter()
            .for_each(|(name, amount)| self.change(name, amount));
    }

    pub(crate) fn subtract(&mut self, less: &Self) {
        less.iter()
            .for_each(|(name, amount)| self.change(name, amount.saturating_neg()));
    }

    fn change(&mut self, name: &str, step: i64) {
        let sum = match name {
            "cpu" => &mut self.cpu,
            "memory" => &mut self.memory,
            other => self.others.entry(other.to_owned()).or_default(),
        };
        *sum = sum.saturating_add(step);
        // Pods can name any resources, and a node's sums outlive them.
        if *sum == 0 {
            self.others.remove(name);
        }
    }
}

/// What a container counts as, for scores only, when it asks for nothing: an idle node must still
/// look emptier than one full of pods that ask for nothing.
static IDLE: LazyLock<[(&str, Quantity); 2]> = LazyLock::new(|| {
    [("cpu", "100m"), ("memory", "200Mi")]
        .map(|(name, amount)| (name, Quantity::parse(amount).expect("both are quantities")))
});

/// Reads a resource list.
pub(crate) fn amounts(of: Option<&BTreeMap<String, resource::Quantity>>) -> Amounts {
    in_millis(footprint::read(of))
}

/// A pod's own requests, or else the most that its containers need at one time.
pub(crate) fn of_pod(pod: &Pod) -> Amounts {
    with_overhead(pod, footprint::total_held(pod, Side::Requests))
}

/// The same with a floor for containers that do not say.
pub(crate) fn of_pod_for_scores(pod: &Pod) -> Amounts {
    let mut total = footprint::total(pod, |container| {
        let mut held = footprint::held(pod, container, Side::Requests);
        for (name, idle) in *IDLE {
            held.entry(name.to_owned()).or_insert(idle);
        }
        held
    });
    total.extend(footprint::pod_level_held(pod, Side::Requests));
    with_overhead(pod, total)
}

/// Whether a resize has freed something on the pod's node.
pub(crate) fn has_shrunk(old: &Pod, new: &Pod) -> bool {
    let now = of_pod(new);
    of_pod(old)
        .iter()
        .any(|(name, amount)| now.get(name) < amount)
}

fn with_overhead(pod: &Pod, total: footprint::Amounts) -> Amounts {
    let overhead = pod.spec.as_ref().and_then(|spec| spec.overhead.as_ref());
    let mut total = in_millis(total);
    total.add(&amounts(overhead));
    total
}

fn in_millis(amounts: footprint::Amounts) -> Amounts {
    let mut millis = Amounts::default();
    for (name, amount) in amounts {
        millis.change(&name, amount.millis());
    }
    millis
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pod_level_requests_count_for_filters_and_scores() {
        let spec = json!({
            "resources": {"requests": {"cpu": "2"}}, "overhead": {"cpu": "10m"},
            "containers": [{"name": "a", "resources": {"requests": {"cpu": "1", "memory": "7"}}}],
        });
        let pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        for found in [of_pod(&pod), of_pod_for_scores(&pod)] {
            assert_eq!(
                Vec::from_iter(found.iter()),
                [("cpu", 2010), ("memory", 7000)]
            );
        }
    }

    #[test]
    fn sum_forgets_the_resources_of_a_pod_that_has_left() {
        let listed =
            BTreeMap::from([("a.example/b".to_owned(), resource::Quantity("1".to_owned()))]);
        let (mut sum, of_one) = (Amounts::default(), amounts(Some(&listed)));
        sum.add(&of_one);
        assert_eq!(sum.get("a.example/b"), 1000);
        sum.subtract(&of_one);
        assert_eq!(sum, Amounts::default());
    }
}
